package replica

import (
	"context"
	"errors"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// The map of a clone's base may come after a newer map of the same volume, and then lies above it in the table. The head
// returns to the newer one by copying the blocks in which they differ, which a map may not have.

// awaitMoveOfBase keeps the map of a clone's base out of a table that another hand-off has prepared. The guest of that
// hand-off would wait for fetchToReturn. Replica.mu is not held.
func (f *follower) awaitMoveOfBase(ctx context.Context, clone *meta.Record) error {
	base, ok := f.r.set.lookup(clone.Base)
	if !ok {
		return nil
	}
	f.r.mu.Lock()
	own := f.r.target
	f.r.mu.Unlock()
	return base.wait(ctx, func() (bool, error) {
		return base.target == nil || base.target == own || base.table.Shows(clone.BasePosition), nil
	})
}

// lacksToReturn reports whether the head could not return to a map because of missing blocks.
func lacksToReturn(err error) bool {
	_, missing := errors.AsType[*volume.MissingError](err)
	return missing
}

// fetchToReturn fetches the blocks that the head needs to return to a map. Replica.mu is not held.
func (f *follower) fetchToReturn(ctx context.Context, at scstore.Position) error {
	r := f.r
	own, err := r.missingAt(at)
	if err != nil {
		return err
	}
	differing, err := own.Table.Since(ctx, at)
	if err != nil {
		return err
	}
	targets := []transfer.Target{own}
	for _, t := range r.incompleteChain(at) {
		if t.Table.ID() != r.id {
			targets = append(targets, t)
		}
	}
	for _, t := range targets {
		missing, err := t.Table.Lacks(t.At, differing...)
		if err == nil {
			err = r.set.fetcher.Exactly(ctx, t, missing, quicnet.ClassHot)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
