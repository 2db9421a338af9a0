package files

import (
	"context"
	"errors"

	"scstore"
	"scstore/fs/fusefs"
)

// Remember is that of fusefs.ResumableTree. The node is made again when it is first used.
func (w *WithPast) Remember(id, origin fusefs.ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.origins[id] = origin
}

// past returns a node, and false if the id is that of an ordinary inode, or of a snapshot that is gone.
func (w *WithPast) past(id fusefs.ID) (past, bool) {
	p, origin := w.known(id)
	if p.attr.ID.IsZero() && !origin.IsZero() && w.revive(w.life, id, origin) == nil {
		p, _ = w.known(id)
	}
	return p, !p.attr.ID.IsZero()
}

func (w *WithPast) known(id fusefs.ID) (p past, origin fusefs.ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.nodes[id], w.origins[id]
}

// revive makes a node of an earlier process again, from its folder or file. Errors: ErrNotFound.
func (w *WithPast) revive(ctx context.Context, id, origin fusefs.ID) error {
	for _, name := range []string{pastName, historyName} {
		if pastID(origin, name) == id {
			_, err := w.pastFolder(ctx, origin, name)
			return err
		}
	}
	inode, err := w.o.Catalog.Inode(origin)
	if err != nil {
		return err
	}
	list, err := w.o.Volumes.Snapshots(inode)
	if err != nil {
		return err
	}
	for _, s := range list {
		if pastID(origin, s.identity()) == id {
			_, err := w.snapshotOf(ctx, inode, s)
			return err
		}
	}
	return scstore.ErrNotFound
}

// Reopen is that of fusefs.ResumableTree.
func (w *WithPast) Reopen(ctx context.Context, f fusefs.InheritedFile) (reopened fusefs.File) {
	_, origin := w.known(f.ID)
	if origin.IsZero() {
		return w.FS.Reopen(ctx, f)
	}
	held := w.opened(f.ID)
	err := held.awaitReopen(ctx, func(ctx context.Context) error {
		err := w.revive(ctx, f.ID, origin)
		if errors.Is(err, scstore.ErrNotFound) && w.o.Catalog.CatchUp(ctx) == nil {
			return errChanged
		}
		if err == nil {
			reopened, err = w.Open(ctx, f.ID, false)
		}
		return err
	})
	if err != nil {
		return held.reopened(f, err)
	}
	_ = held.leave(false) // it has no volume to release
	return reopened
}
