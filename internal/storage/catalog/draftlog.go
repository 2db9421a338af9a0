package catalog

import (
	"context"
	"errors"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// send proposes a group in the background, once. Precondition: mu is held.
func (c *Catalog) send(g *draftGroup) {
	d := &c.drafts
	if g.sent {
		return
	}
	g.sent = true
	if d.next == g {
		d.next = nil
	}
	var ops []meta.Op
	for _, n := range g.drafts {
		if d.byID[n.inode.ID] != n {
			continue
		}
		op := meta.Make{Folder: n.folder, Name: n.name, Inode: n.made, AtNs: n.made.MtimeNs}
		if n.inode.Links == 0 {
			op.Name = "" // removed while it is open
		}
		ops = append(ops, op)
		if n.set != nil {
			ops = append(ops, *n.set)
		}
	}
	d.sending.Go(func() { c.propagate(g, ops) })
}

// propagate returns once the log has a group, or when CloseDrafts ends it.
func (c *Catalog) propagate(g *draftGroup, ops []meta.Op) {
	d := &c.drafts
	proposed := len(ops) > 0
	later := map[scstore.VolumeID]meta.SetAttr{}
	if g.journal.ops != nil { // some of the files may be in the log, and have changed since
		ops = slices.DeleteFunc(ops, func(op meta.Op) bool {
			set, ok := op.(meta.SetAttr)
			if ok {
				later[set.ID] = set
			}
			return ok
		})
	}
	for len(ops) > 0 {
		results := c.decide(d.ctx, ops)
		if results == nil {
			g.journal.close() // the next process goes on
			return
		}
		ops = c.remaining(ops, results, later)
	}
	d.mu.Lock()
	for _, n := range g.drafts {
		if d.byID[n.inode.ID] == n {
			d.forget(n)
		}
	}
	d.mu.Unlock()
	close(g.done)
	for _, n := range g.drafts {
		if n.inode.Links == 0 {
			c.reportClosed(n.inode.ID)
		}
	}
	if err := g.journal.remove(proposed); err != nil {
		c.logger.Warn("a journal of new files is still here", "err", err)
	}
	d.mu.Lock()
	delete(d.groups, g)
	d.mu.Unlock()
	close(g.gone)
}

// decide proposes operations until the log has them. It returns nil if ctx ends first.
func (c *Catalog) decide(ctx context.Context, ops []meta.Op) []meta.Result {
	for ctx.Err() == nil {
		results, err := c.log.ProposeAll(ctx, meta.GroupNamespace, ops)
		c.drafts.mu.Lock()
		c.drafts.stuck = err != nil
		c.drafts.mu.Unlock()
		if err == nil {
			return results
		}
		c.logger.Debug("new files are not in the log yet", "files", len(ops), "err", err)
		select {
		case <-time.After(draftPause):
		case <-ctx.Done():
		}
	}
	return nil
}

// remaining returns what has to follow: the files whose name was taken by a host that has just joined, with
// another name, and the later changes of those that the log has as they were made.
func (c *Catalog) remaining(ops []meta.Op, results []meta.Result, later map[scstore.VolumeID]meta.SetAttr) (list []meta.Op) {
	renamed := scstore.VolumeID{}
	for i, r := range results {
		switch op := ops[i].(type) {
		case meta.Make:
			set, changed := later[op.Inode.ID]
			switch {
			case r.Code == meta.CodeNameTaken && r.ID != op.Inode.ID:
				renamed = op.Inode.ID
				op.Name = op.Name[:min(len(op.Name), 200)] + "~" + renamed.String()[:8]
				list = append(list, op)
			case changed && c.unchanged(op):
				list = append(list, set)
			}
		case meta.SetAttr:
			if op.ID == renamed {
				list = append(list, op)
			}
		}
	}
	return list
}

// unchanged reports whether the log has an inode as op made it: the last process may have ended after that entry, and
// before the one with the changes.
func (c *Catalog) unchanged(op meta.Make) (yes bool) {
	_ = c.view(func(s *meta.State) { // a group that stands still ends the host
		inode, known := s.Inode(op.Inode.ID)
		yes = known && inode.CtimeNs == op.AtNs
	})
	return yes
}

// commit returns once the log has all drafts. With forGood, their journals are gone as well, so that no power
// loss brings them back.
func (c *Catalog) commit(ctx context.Context, forGood bool) error {
	d := &c.drafts
	d.mu.Lock()
	var ends []chan struct{}
	for g := range d.groups {
		c.send(g)
		if forGood {
			ends = append(ends, g.gone)
		} else {
			ends = append(ends, g.done)
		}
	}
	d.mu.Unlock()
	return waitAll(ctx, ends...)
}

// forgotten returns once the journals of the drafts that the log has are gone. A file must not be deleted before:
// a power loss would bring it back.
func (c *Catalog) forgotten(ctx context.Context) {
	d := &c.drafts
	d.mu.Lock()
	var ends []chan struct{}
	for g := range d.groups {
		if g.sent {
			ends = append(ends, g.gone)
		}
	}
	d.mu.Unlock()
	_ = waitAll(ctx, ends...) // ctx has ended
}

func waitAll(ctx context.Context, ends ...chan struct{}) error {
	if len(ends) == 0 {
		return nil
	}
	waiting, end := retry.Wait(ctx, retry.Leader(uint64(meta.GroupNamespace)))
	defer end()
	for _, done := range ends {
		select {
		case <-done:
		case <-waiting.Done():
			return context.Cause(waiting)
		}
	}
	return nil
}

// Alone reports whether the cluster has only this host.
func (c *Catalog) Alone() (yes bool) {
	_ = c.view(func(s *meta.State) { yes = len(s.Hosts()) <= 1 }) // a group that stands still ends the host
	return yes
}

// Await returns once the log has an inode. With now it does not wait for others to share its entry.
func (c *Catalog) Await(ctx context.Context, id scstore.VolumeID, now bool) error {
	d := &c.drafts
	d.mu.Lock()
	n := d.byID[id]
	if n != nil && now {
		c.send(n.group)
	}
	d.mu.Unlock()
	if n == nil {
		return nil
	}
	return waitAll(ctx, n.group.done)
}

// awaitIn is Await for an inode whose times are set. For a folder it waits for the files in it, which would set them
// again.
func (c *Catalog) awaitIn(ctx context.Context, id scstore.VolumeID) error {
	d := &c.drafts
	d.mu.Lock()
	_, touched := d.touched[id]
	d.mu.Unlock()
	if touched {
		return c.commit(ctx, false)
	}
	return c.Await(ctx, id, true)
}

// naming returns once a name can be given or taken in the log. There are no new drafts until end is called.
func (c *Catalog) naming(ctx context.Context, all bool, names ...entryName) (end func(), err error) {
	d := &c.drafts
	d.mu.Lock()
	d.naming++
	for _, name := range names {
		all = all || d.byName[name] != nil
	}
	d.mu.Unlock()
	end = func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.naming--
	}
	if all {
		err = c.commit(ctx, false)
	}
	return end, err
}

// SyncDrafts makes all drafts durable.
func (c *Catalog) SyncDrafts() (err error) {
	d := &c.drafts
	d.mu.Lock()
	var open []*journal
	for g := range d.groups {
		open = append(open, g.journal)
	}
	d.mu.Unlock()
	for _, j := range open {
		err = errors.Join(err, j.sync())
	}
	return err
}
