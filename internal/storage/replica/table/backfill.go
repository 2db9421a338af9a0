package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/volume"
)

// A table only grows at its head, and at an owner the head belongs to the guest. So a snapshot that
// arrives after a newer position has no place in it. Such positions are in a second table, the
// volume's backfill. It is a clone of one mark of the first table, the anchor, and so stores only
// what differs from that:
//
//	table     0 ──── anchor ──── newer marks ──── head
//	backfill           └──── snapshot 2 ──── snapshot 1 ──── (staged)
//
// The marks of a backfill are, in this order: the anchor again; the positions, each marked after it
// was verified; and, below staged blocks, a mark that names their position. A crash leaves a prefix
// of the store's log. So a backfill describes itself, and needs no facts.

// backfillMask turns the id of a volume into that of its backfill, and back. Stored; never change.
var backfillMask = scstore.VolumeID{0x9d, 0x42, 0x6b, 0xf1, 0x37, 0xc8, 0x5e, 0xa4, 0x1b, 0xe6, 0x70, 0x2d, 0xb9, 0x84, 0x53, 0xca}

// BackfillID returns the id of a volume's backfill. For that of a backfill it returns the volume's.
func BackfillID(id scstore.VolumeID) scstore.VolumeID {
	for i := range id {
		id[i] ^= backfillMask[i]
	}
	return id
}

// IsBackfill reports whether a table of the store is a backfill, and no volume of its own.
func IsBackfill(t block.TableInfo) bool { return t.Base == BackfillID(t.ID) }

// Delete removes the table with its backfill. Errors: ErrNotFound; ErrBusy, and nothing is removed,
// while another volume is based on it.
func (t *Table) Delete() error {
	if t.backfill.Load() != nil && t.HasClones() {
		return fmt.Errorf("delete volume %s: others are based on it: %w", t.ID(), scstore.ErrBusy)
	}
	if err := t.deleteBackfill(); err != nil {
		return err
	}
	return t.store.Delete(t.ID())
}

func (t *Table) deleteBackfill() error {
	if b := t.backfill.Load(); b != nil {
		if err := t.store.Delete(b.ID()); err != nil && !errors.Is(err, scstore.ErrNotFound) {
			return err
		}
		t.backfill.Store(nil)
	}
	return nil
}

// Resize enlarges the table. Its backfill comes first, so that a repetition after a crash reaches both.
func (t *Table) Resize(sizeBytes int64) error {
	if b := t.backfill.Load(); b != nil && b.SizeBytes() < sizeBytes {
		if err := b.Table.Resize(sizeBytes); err != nil {
			return err
		}
	}
	return t.Table.Resize(sizeBytes)
}

// Anchor returns the position on which the backfill is based, if there is one. t may be nil.
func (t *Table) Anchor() (at scstore.Position, ok bool) {
	if marks := t.backfillMarks(); len(marks) > 0 {
		return marks[0], true
	}
	return at, false
}

func (t *Table) backfillMarks() []scstore.Position {
	if t == nil {
		return nil
	}
	return t.backfill.Load().Marks()
}

// Backfilled returns the positions in the backfill, ascending. All are complete. t may be nil.
func (t *Table) Backfilled() []scstore.Position {
	marks := t.backfillMarks()
	if len(marks) < 2 {
		return nil
	}
	slices.SortFunc(marks[1:], scstore.Position.Compare)
	return marks[1:]
}

// InBackfill reports whether a position is one of Backfilled. t may be nil.
func (t *Table) InBackfill(at scstore.Position) bool { return t != nil && t.holder(at) != t }

func (t *Table) onlyInBackfill(at scstore.Position) bool { return t.InBackfill(at) && !t.Marked(at) }

// Shows reports whether Open finds a position. t may be nil.
func (t *Table) Shows(at scstore.Position) bool { return t != nil && t.holder(at).Marked(at) }

// holder returns the table from which a position is read. The backfill comes first, because a mark
// of the same position in t may be only a map.
func (t *Table) holder(at scstore.Position) *Table {
	if b := t.backfill.Load(); b != nil && b.Marked(at) && slices.Index(b.Table.Marks(), Tag(at)) > 0 {
		return b
	}
	return t
}

// across lists the blocks of a window that may differ between a position in the backfill and another
// state of the volume. rest lists those between the anchor and that state.
func (t *Table) across(ctx context.Context, at scstore.Position, window scstore.Extent, rest func(anchor scstore.Position) ([]scstore.Extent, error)) ([]scstore.Extent, error) {
	b := t.backfill.Load()
	marks := b.Marks()
	if len(marks) == 0 {
		return nil, fmt.Errorf("changes of volume %s since %s: %w", t.ID(), at, scstore.ErrNotFound)
	}
	near, err := volume.Changed(ctx, b, Tag(marks[0]), Tag(at), window)
	if err != nil {
		return nil, err
	}
	far, err := rest(marks[0])
	if err != nil {
		return nil, err
	}
	return union(near, far), nil
}

// union returns the blocks of both lists, ascending, in extents that do not touch.
func union(a, b []scstore.Extent) (list []scstore.Extent) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y scstore.Extent) int { return cmp.Compare(x.First, y.First) })
	for _, e := range all {
		if n := len(list) - 1; n >= 0 && e.First <= list[n].End() {
			list[n].Count = uint64(max(e.End(), list[n].End()) - list[n].First)
		} else {
			list = append(list, e)
		}
	}
	return list
}

// Stage is the head of a backfill on its way from one position to another.
type Stage struct {
	*Table
	From, To scstore.Position
}

// StageBackfill prepares the backfill for the blocks of a position. Without a backfill it creates one
// on the mark of anchor, which must lack no block. Staged blocks of the same position stay, and others
// are discarded. Precondition: no other Stage is in use.
func (t *Table) StageBackfill(anchor, to scstore.Position) (Stage, error) {
	b := t.backfill.Load()
	if b == nil {
		made, err := t.store.Create(block.CreateOptions{ID: BackfillID(t.ID()), SizeBytes: t.SizeBytes(), Base: t.ID(), BaseMark: Tag(anchor)})
		if err != nil {
			return Stage{}, err
		}
		b = &Table{Table: made, store: t.store}
		t.backfill.Store(b)
		if err := b.Mark(anchor); err != nil {
			return Stage{}, err
		}
	}
	marks := b.Marks()
	if len(marks) == 0 { // its anchor is not known
		if err := t.deleteBackfill(); err != nil {
			return Stage{}, err
		}
		return t.StageBackfill(anchor, to)
	}
	s := Stage{b, marks[len(marks)-1], to}
	switch staged, ok := b.staging(); {
	case ok && staged == to:
		return s, nil
	case ok:
		if err := s.Discard(); err != nil {
			return Stage{}, err
		}
	}
	if err := b.DropRestored(); err != nil { // left by a crash in Arrive
		return Stage{}, err
	}
	return s, b.Table.Mark(restoredTag(to))
}

// staging returns the position whose blocks are staged in a backfill.
func (t *Table) staging() (at scstore.Position, ok bool) {
	if tags := t.Table.Marks(); len(tags) > 0 && tags[len(tags)-1].Kind == scstore.TagJump {
		return tags[len(tags)-1].Position(), true
	}
	return at, false
}

// Discard removes the staged blocks.
func (s Stage) Discard() error { return s.Rollback(s.From) }

// Arrive marks the staged blocks, which are verified, as their position, durably.
func (s Stage) Arrive() error {
	if err := s.Mark(s.To); err != nil {
		return err
	}
	if err := s.DropRestored(); err != nil {
		return err
	}
	return s.Sync(context.Background())
}

// PruneBackfill removes the positions and the staged blocks that are not needed, and the backfill
// when nothing is left. Precondition: no Stage is in use. Errors: ErrBusy if a part stays, because it
// is read or a clone is based on it.
func (t *Table) PruneBackfill(needed func(scstore.Position) bool) error {
	b := t.backfill.Load()
	if b == nil {
		return nil
	}
	marks := b.Marks()
	last := len(marks) - 1 // the newest mark that stays
	to, staged := b.staging()
	resumed := staged && needed(to)
	if resumed {
		var err error
		if resumed, err = b.above(restoredTag(to)); err != nil {
			return err
		}
	}
	for !resumed && last > 0 && !needed(marks[last]) {
		last--
	}
	if !resumed && last <= 0 {
		return t.deleteBackfill()
	}
	var errs []error
	if !resumed && (staged || last < len(marks)-1) {
		errs = append(errs, b.Rollback(marks[last])) // the newest mark has to show the head
	}
	for i := 1; i < last; i++ {
		if !needed(marks[i]) {
			errs = append(errs, b.Unmark(marks[i]))
		}
	}
	return errors.Join(errs...)
}

// HasBackfill reports whether there is a backfill, even an empty one. t may be nil.
func (t *Table) HasBackfill() bool { return t != nil && t.backfill.Load() != nil }
