package replica

import (
	"context"
	"errors"

	"scstore"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/space/budget"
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
	work, err := l.reserve(ctx, extents)
	if err != nil {
		return err
	}
	defer work.End()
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

// reserve reserves the space for a copy of some blocks. If they do not fit, status shows what is missing.
func (l *leftover) reserve(ctx context.Context, extents []scstore.Extent) (*budget.Work, error) {
	work, err := l.r.set.space.Reserve(ctx, l.r.copyRequest(bytesOf(extents)))
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	if errors.Is(err, scstore.ErrNoSpace) {
		l.r.follower.setLack(&lack{l.Head, bytesOf(extents)})
	} else {
		l.r.follower.setLack(nil)
	}
	return work, err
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
