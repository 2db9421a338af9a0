package catalog

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

const (
	// openGrace is how long a removed file can still be opened: a program that opens a path
	// may have found the file just before another program replaced it.
	openGrace = time.Second
	// maxClosed limits the removed files that wait for their report.
	maxClosed = 64 * meta.MaxWritten
)

// Open marks a file as open on this host until closed is called. Further calls of closed do
// nothing.
// Errors: ErrNotFound.
func (c *Catalog) Open(id scstore.VolumeID) (closed func(), err error) {
	closed = c.count(id)
	if _, err := c.Inode(id); err != nil {
		closed()
		return nil, err
	}
	return closed, nil
}

// Hold is Open for a file that a program has opened through an earlier process. This host need not know the file yet. If it
// has no name, its lease has not been renewed since that process ended, so Serve does so at once.
func (c *Catalog) Hold(id scstore.VolumeID) (closed func()) {
	closed = c.count(id)
	signal(c.renew)
	return closed
}

func (c *Catalog) count(id scstore.VolumeID) (closed func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.opens[id]++
	return sync.OnceFunc(func() { c.close(id) })
}

// close ends one use of a file. The last use of a file without a name deletes the file if
// this is the only host; otherwise the end of its lease does.
func (c *Catalog) close(id scstore.VolumeID) {
	c.mu.Lock()
	if c.opens[id]--; c.opens[id] == 0 {
		delete(c.opens, id)
	}
	c.mu.Unlock()
	c.drafts.mu.Lock()
	c.dropClosed(c.drafts.byID[id])
	c.drafts.mu.Unlock()
	c.reportClosed(id)
}

// mayBeOpen reports whether an inode could be open when its name is removed. A regular file
// can be opened until the very moment, so it always keeps its inode first.
func (c *Catalog) mayBeOpen(inode scstore.Inode) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return inode.Type == scstore.FileRegular || c.opens[inode.ID] > 0
}

// reportClosed has Serve report a file that has no name and is not open. If it can't, the
// lease of the file ends.
func (c *Catalog) reportClosed(id scstore.VolumeID) {
	inode, err := c.Inode(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || inode.Links > 0 || c.opens[id] > 0 || len(c.closed) == maxClosed {
		return
	}
	c.closed = append(c.closed, id)
	signal(c.wake)
}

// Serve renews the leases of open files without a name, and reports when they are closed,
// until ctx ends.
func (c *Catalog) Serve(ctx context.Context) {
	again := time.NewTicker(keepEvery)
	defer again.Stop()
	var due <-chan time.Time
	for {
		select {
		case <-c.wake:
			if due == nil {
				due = time.After(openGrace)
			}
			continue
		case <-due:
			due = nil
			c.forgotten(ctx)
			for ids := range slices.Chunk(c.takeClosed(), meta.MaxWritten) {
				c.tell(ctx, meta.KeepOpen{Closed: true, IDs: ids})
			}
			continue
		case <-again.C:
		case <-c.renew:
		case <-ctx.Done():
			return
		}
		for ids := range slices.Chunk(c.nameless(), meta.MaxWritten) {
			c.tell(ctx, meta.KeepOpen{IDs: ids})
		}
	}
}

// takeClosed returns the files to report, except for those that were opened again.
func (c *Catalog) takeClosed() []scstore.VolumeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	closed := slices.DeleteFunc(c.closed, func(id scstore.VolumeID) bool { return c.opens[id] > 0 })
	c.closed = nil
	return closed
}

// nameless returns the open files without a name.
func (c *Catalog) nameless() (list []scstore.VolumeID) {
	c.mu.Lock()
	open := slices.Collect(maps.Keys(c.opens))
	c.mu.Unlock()
	_ = c.view(func(s *meta.State) { // a group that stands still ends the host
		for _, id := range open {
			if inode, ok := s.Inode(id); ok && inode.Links == 0 {
				list = append(list, id)
			}
		}
	})
	return list
}

// tell proposes a report. A lost one is repeated, or the lease ends.
func (c *Catalog) tell(ctx context.Context, op meta.KeepOpen) {
	if _, err := c.log.ProposeSoon(ctx, meta.GroupNamespace, op); err != nil && ctx.Err() == nil {
		c.logger.Debug("leases of removed files not renewed or ended", "files", len(op.IDs), "err", err)
	}
}
