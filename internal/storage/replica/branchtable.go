package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/internal/storage/replica/table"
)

// copy creates the branch's table and its facts. After that the table never changes. Blocks that
// are missing here stay remote.
func (l *leftover) copy(ctx context.Context, from scstore.Position, extents []scstore.Extent) error {
	r := l.r
	if err := r.set.slots.branch.lock(ctx); err != nil { // one at a time, so that they do not share space that is enough for one
		return err
	}
	defer r.set.slots.branch.unlock()
	r.mu.Lock()
	own, base, baseAt := r.table, r.facts.Base, r.facts.BasePosition
	r.mu.Unlock()
	if from != (scstore.Position{}) {
		base, baseAt = r.id, from
	}
	if old, err := table.Find(r.set.o.Blocks, l.Branch); err == nil {
		if old.Frozen() {
			return l.keep(old, base, baseAt)
		}
		if err := r.set.o.Blocks.Delete(l.Branch); err != nil { // of an interrupted attempt
			return err
		}
	}
	if err := l.fits(extents); err != nil {
		return err
	}
	branch, err := table.Create(r.set.o.Blocks, l.Branch, own.SizeBytes(), base, baseAt)
	if err != nil {
		return err
	}
	if err := branch.CopyFrom(ctx, own, l.Head, extents); err != nil {
		return errors.Join(err, branch.Delete()) // half a branch only takes space
	}
	if err := branch.Mark(l.Head); err != nil {
		return err
	}
	if err := branch.Freeze(); err != nil {
		return err
	}
	return l.keep(branch, base, baseAt)
}

// fits returns ErrNoSpace if a copy of some blocks would take the space of guests. Then status shows what is missing.
func (l *leftover) fits(extents []scstore.Extent) error {
	needs, left := int64(scstore.CountBlocks(extents))*scstore.BlockSize, l.r.set.space.forCopies()
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	if l.r.follower.setLack(nil); needs <= left {
		return nil
	}
	l.r.follower.setLack(&lack{l.Head, needs})
	return fmt.Errorf("it takes %d bytes, and %d are left for copies: %w", needs, max(left, 0), scstore.ErrNoSpace)
}

// keep writes the facts of the branch.
func (l *leftover) keep(t *table.Table, base scstore.VolumeID, baseAt scstore.Position) error {
	b := l.r.set.replica(l.Branch)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.setGroup(l.v.Group)
	b.table = t
	b.facts.SizeBytes, b.facts.Base, b.facts.BasePosition = t.SizeBytes(), base, baseAt
	b.facts.AddComplete(l.Head)
	return b.save()
}

// drop deletes the data of a branch that no promote waits for.
func (l *leftover) drop() error {
	t, err := table.Find(l.r.set.o.Blocks, l.Branch)
	if err != nil {
		return nil // there are none
	}
	b := l.r.set.replica(l.Branch)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.table = t
	_, err = b.forget()
	return err
}
