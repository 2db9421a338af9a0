package catalog

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/sums"
)

// A draft is a new file that this host shows before the log has it. So a program that makes many small files
// does not wait for an entry of the log for each of them: they reach it in groups. A draft that loses its
// name before that never reaches the log. A journal on this machine has the drafts, so they survive the end
// of the process.
//
// Only a host without others makes drafts, and only while no name is being given in another way. So the log
// refuses none of them. Whoever could miss a draft in the log waits for it first.

const (
	draftsAfter = 50 * time.Millisecond // from the first draft of a group to its proposal
	maxGroup    = 256                   // drafts
	// MaxDrafts is the maximum of drafts; further files are made in the log.
	MaxDrafts = 4096
	// maxTouched limits the folders whose times are those of discarded drafts.
	maxTouched   = 1024
	viewPatience = 5 * time.Second // how long a View waits for drafts
	draftPause   = 200 * time.Millisecond
)

type entryName struct {
	folder scstore.VolumeID
	name   string
}

type draft struct {
	entryName
	inode scstore.Inode // without links once it has lost its name
	made  scstore.Inode // as it was made
	set   *meta.SetAttr // all changes since then; may be nil
	group *draftGroup
}

// draftGroup is a group of drafts that reach the log together.
type draftGroup struct {
	journal *journal
	drafts  []*draft
	sent    bool
	done    chan struct{} // closed when the log has them
	gone    chan struct{} // closed when the journal is gone for good
}

// drafts are those of a host. The zero value makes none. Lock order: mu, Catalog.mu, the log's.
type drafts struct {
	mu      sync.Mutex
	dir     string       // of the journals; empty: no new drafts
	sums    *sums.Folder // of dir
	byID    map[scstore.VolumeID]*draft
	byName  map[entryName]*draft
	groups  map[*draftGroup]bool // whose journals exist
	next    *draftGroup          // which gets the next draft; may be nil
	naming  int                  // names that are being given in the log
	stuck   bool                 // the log takes no new files
	touched map[scstore.VolumeID]int64
	ctx     context.Context
	stop    context.CancelFunc
	sending sync.WaitGroup
}

// OpenDrafts lets MakeSoon make drafts, with journals in the folder dir. The drafts of the last process are
// proposed first, and shown if that takes long. CloseDrafts must be called afterwards. Nothing is proposed after
// the end of ctx.
func (c *Catalog) OpenDrafts(ctx context.Context, dir string) error {
	if err := c.openDrafts(ctx, dir); err != nil {
		return err
	}
	return c.View(func(*meta.State) {})
}

func (c *Catalog) openDrafts(ctx context.Context, dir string) error {
	d := &c.drafts
	d.mu.Lock()
	defer d.mu.Unlock()
	d.byID, d.byName = map[scstore.VolumeID]*draft{}, map[entryName]*draft{}
	d.groups, d.touched = map[*draftGroup]bool{}, map[scstore.VolumeID]int64{}
	d.ctx, d.stop = context.WithCancel(ctx)
	journals, err := openJournals(dir)
	if err == nil {
		d.sums, err = sums.Open(dir)
	}
	if err == nil {
		err = d.sums.Rewrite()
	}
	if err != nil {
		return err
	}
	for _, j := range journals {
		g := d.begin(j)
		for _, op := range j.ops {
			switch op := op.(type) {
			case meta.Make:
				op.Inode.Links = 1
				d.add(g, op) // a lost removal came before this
			case meta.SetAttr:
				if n := d.byID[op.ID]; n != nil {
					n.change(op)
				}
			case meta.Unlink:
				if n := d.byID[op.ID]; n != nil {
					c.unname(n, op.AtNs)
				}
			}
		}
		c.send(g)
	}
	d.dir = dir
	return nil
}

// FolderOfDraft returns the folder of a file that the log does not have yet.
func (c *Catalog) FolderOfDraft(id scstore.VolumeID) (folder scstore.VolumeID, ok bool) {
	c.drafts.mu.Lock()
	defer c.drafts.mu.Unlock()
	if n := c.drafts.byID[id]; n != nil {
		return n.folder, true
	}
	return folder, false
}

// Sums returns the checksums of the folder of OpenDrafts. Other files in that folder use them too.
func (c *Catalog) Sums() *sums.Folder {
	c.drafts.mu.Lock()
	defer c.drafts.mu.Unlock()
	return c.drafts.sums
}

// CloseDrafts returns once the log has all drafts, or at the end of ctx. Then the next process proposes them.
func (c *Catalog) CloseDrafts(ctx context.Context) error {
	d := &c.drafts
	d.mu.Lock()
	if d.ctx == nil {
		d.mu.Unlock()
		return nil
	}
	d.dir = ""
	touched := d.touched
	d.touched = map[scstore.VolumeID]int64{}
	d.mu.Unlock()
	err := c.commit(ctx, true)
	for id, at := range touched {
		if inode, missing := c.Inode(id); missing == nil && inode.MtimeNs < at && err == nil {
			_, err = c.SetAttr(ctx, meta.SetAttr{ID: id, Set: meta.AttrMtime, MtimeNs: at, AtNs: max(at, inode.CtimeNs)})
		}
	}
	d.stop()
	d.sending.Wait()
	return err
}

// begin starts a group. Precondition: mu is held.
func (d *drafts) begin(j *journal) *draftGroup {
	j.sums = d.sums
	g := &draftGroup{journal: j, done: make(chan struct{}), gone: make(chan struct{})}
	d.groups[g] = true
	return g
}

// add shows a draft, in the place of one with the same name. Precondition: mu is held.
func (d *drafts) add(g *draftGroup, op meta.Make) {
	op.Inode.AtimeNs, op.Inode.MtimeNs, op.Inode.CtimeNs = op.AtNs, op.AtNs, op.AtNs
	n := &draft{entryName: entryName{op.Folder, op.Name}, inode: op.Inode, made: op.Inode, group: g}
	d.forget(d.byName[n.entryName])
	d.byID[op.Inode.ID], d.byName[n.entryName] = n, n
	g.drafts = append(g.drafts, n)
}

// forget removes a draft, unless it is nil. Precondition: mu is held.
func (d *drafts) forget(n *draft) {
	if n == nil {
		return
	}
	delete(d.byID, n.inode.ID)
	if d.byName[n.entryName] == n {
		delete(d.byName, n.entryName)
	}
}

// MakeSoon makes an empty regular file that the log gets soon. It reports false if Make has to make it, or
// to refuse it.
//
// Durability: the file survives the end of the process; after SyncDrafts, a power loss too.
func (c *Catalog) MakeSoon(folder scstore.VolumeID, name string, inode scstore.Inode) (scstore.Inode, bool) {
	d := &c.drafts
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dir == "" || d.naming > 0 || d.stuck || len(d.byID) >= MaxDrafts || d.byName[entryName{folder, name}] != nil {
		return inode, false
	}
	if inode.ID.IsZero() {
		rand.Read(inode.ID[:])
	}
	ready := false
	err := c.view(func(s *meta.State) {
		in, known := s.Inode(folder)
		_, missing := s.Child(folder, name)
		ready = known && in.Type == scstore.FileFolder && in.Links > 0 && errors.Is(missing, scstore.ErrNotFound) && len(s.Hosts()) <= 1 && s.HasRoom(MaxDrafts)
		if in.Mode&scstore.ModeSetGID != 0 {
			inode.GID = in.GID
		}
	})
	op := meta.Make{Folder: folder, Name: name, Inode: inode, AtNs: now()}
	if err != nil || !ready || (meta.Command{Op: op}).Validate() != nil {
		return inode, false
	}
	if d.next == nil {
		j, err := newJournal(d.dir)
		if err != nil {
			return inode, false
		}
		g := d.begin(j)
		d.next = g
		time.AfterFunc(draftsAfter, func() {
			d.mu.Lock()
			defer d.mu.Unlock()
			if d.ctx.Err() == nil {
				c.send(g)
			}
		})
	}
	g := d.next
	if err := g.journal.add(op); err != nil {
		c.send(g) // nothing may follow half a record
		return inode, false
	}
	op.Inode.Links = 1
	d.add(g, op)
	d.touch(folder, op.AtNs)
	if len(g.drafts) == maxGroup {
		c.send(g)
	}
	return d.byID[inode.ID].inode, true
}

// change changes attributes.
func (n *draft) change(op meta.SetAttr) {
	op.Change(&n.inode)
	n.inode.CtimeNs = op.AtNs
	if n.set != nil {
		op = n.set.Then(op)
	}
	if op.Set&meta.AttrSize != 0 { // whose time is not that of a later change
		op.Set, op.MtimeNs = op.Set|meta.AttrMtime, n.inode.MtimeNs
	}
	n.set = &op
}

// setDraft changes the attributes of a draft, and reports false if the log has to do it.
func (c *Catalog) setDraft(op meta.SetAttr) (scstore.Inode, bool) {
	d := &c.drafts
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.byID[op.ID]
	if n == nil || n.group.sent || (meta.Command{Op: op}).Validate() != nil {
		return scstore.Inode{}, false
	}
	if err := n.group.journal.add(op); err != nil {
		c.send(n.group)
		return scstore.Inode{}, false
	}
	n.change(op)
	return n.inode, true
}

// touch sets the times of a folder whose entries have changed. Precondition: mu is held.
func (d *drafts) touch(folder scstore.VolumeID, atNs int64) {
	if len(d.touched) >= maxTouched {
		clear(d.touched)
	}
	d.touched[folder] = atNs
}

// Discard removes the name of a draft, and reports false if the log has to do it. A file that is open lasts
// until it is closed.
func (c *Catalog) Discard(folder scstore.VolumeID, name string) bool {
	d := &c.drafts
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.byName[entryName{folder, name}]
	if n == nil || n.group.sent || d.naming > 0 {
		return false
	}
	at := now()
	if err := n.group.journal.add(meta.Unlink{Folder: folder, Name: name, ID: n.inode.ID, AtNs: at}); err != nil {
		c.send(n.group)
		return false
	}
	d.touch(folder, at)
	c.unname(n, at)
	return true
}

// unname takes the name of a draft, which stays while it is open. Precondition: drafts.mu is held.
func (c *Catalog) unname(n *draft, atNs int64) {
	delete(c.drafts.byName, n.entryName)
	n.inode.Links, n.inode.CtimeNs = 0, atNs
	c.dropClosed(n)
}

// dropClosed forgets a draft without a name that is not open. Precondition: drafts.mu is held.
func (c *Catalog) dropClosed(n *draft) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n != nil && n.inode.Links == 0 && c.opens[n.inode.ID] == 0 && !n.group.sent {
		c.drafts.forget(n)
	}
}

// wait reports whether the log will soon have drafts that it does not have yet.
func (d *drafts) wait() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.byID) > 0 && !d.stuck
}

// draftOf returns the inode of a draft.
func (d *drafts) draftOf(id scstore.VolumeID) (scstore.Inode, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.byID[id]; n != nil {
		return n.inode, true
	}
	return scstore.Inode{}, false
}

// named returns the inode of a draft with a name.
func (d *drafts) named(folder scstore.VolumeID, name string) (scstore.Inode, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.byName[entryName{folder, name}]; n != nil {
		return n.inode, true
	}
	return scstore.Inode{}, false
}

// see gives a folder the time of the latest draft in it.
func (d *drafts) see(n *scstore.Inode) {
	if n.Type != scstore.FileFolder {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if at := d.touched[n.ID]; at > n.MtimeNs {
		n.MtimeNs, n.CtimeNs = at, max(at, n.CtimeNs)
	}
}

// setTimes ends the effect of earlier drafts on the times of a folder.
func (d *drafts) setTimes(id scstore.VolumeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.touched, id)
}
