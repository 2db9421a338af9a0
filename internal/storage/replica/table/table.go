// Package table represents a store's table as the history of one volume. Each mark of the table
// shows the volume at one position. Above the newest mark, the table's head has newer blocks: at an
// owner the latest writes of guests, at a copy the blocks that were fetched for the next position
// (staged).
//
// Sometimes a copy's head has to return to an older position while a newer mark is still needed.
// Then the blocks that differ are copied to the head. A second mark of the same position, the
// restored mark, shows where staged blocks begin.
//
// Positions that arrive after a newer one are in a second table, the backfill (backfill.go).
//
// The package makes no decisions and has no state of its own. Package replica knows which marks are
// complete, and who may change the head.
package table

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/volume"
)

// Table is a volume's table. Its methods take positions where those of block.Table take tags.
// Errors and concurrency are the same.
type Table struct {
	*block.Table
	store    *block.Store
	backfill atomic.Pointer[Table] // nil: there is none
}

// Tag returns the tag of a position's mark.
func Tag(at scstore.Position) scstore.Tag { return scstore.PositionTag(scstore.TagSealed, at) }

func restoredTag(at scstore.Position) scstore.Tag { return scstore.PositionTag(scstore.TagJump, at) }

// since returns the tag after which the changes since a position begin. The zero position is the
// table's beginning, marked or not.
func since(at scstore.Position) scstore.Tag {
	if at == (scstore.Position{}) {
		return scstore.Tag{}
	}
	return Tag(at)
}

// Create makes an empty table. base is zero, or a volume whose mark of baseAt is in the store.
func Create(store *block.Store, id scstore.VolumeID, sizeBytes int64, base scstore.VolumeID, baseAt scstore.Position) (*Table, error) {
	o := block.CreateOptions{ID: id, SizeBytes: sizeBytes, Base: base}
	if !base.IsZero() {
		o.BaseMark = Tag(baseAt)
		if b, err := Find(store, base); err == nil {
			o.Base = b.holder(baseAt).ID()
		}
	}
	t, err := store.Create(o)
	if err != nil {
		return nil, err
	}
	return &Table{Table: t, store: store}, nil
}

// Find returns a volume's table. Errors: ErrNotFound.
func Find(store *block.Store, id scstore.VolumeID) (*Table, error) {
	found, err := store.Table(id)
	if err != nil {
		return nil, err
	}
	t := &Table{Table: found, store: store}
	if b, err := store.Table(BackfillID(id)); err == nil && b.Base() == found {
		t.backfill.Store(&Table{Table: b, store: store})
	}
	return t, nil
}

// MarkBeginning marks the beginning of an empty table as the zero position, so that the head of a
// copy can go back to it.
func (t *Table) MarkBeginning() error {
	if len(t.Table.Marks()) > 0 {
		return nil
	}
	return t.Mark(scstore.Position{})
}

// Marks returns the positions of all marks, the oldest mark first. t may be nil.
func (t *Table) Marks() (list []scstore.Position) {
	if t == nil {
		return nil
	}
	for _, tag := range t.Table.Marks() {
		if tag.Kind == scstore.TagSealed {
			list = append(list, tag.Position())
		}
	}
	return list
}

// Marked reports whether the mark of a position is here.
func (t *Table) Marked(at scstore.Position) bool { return t.Table.Marked(Tag(at)) }

// MarkedBefore reports whether two positions have marks, and that of the first is the older one. t may be nil.
func (t *Table) MarkedBefore(first, second scstore.Position) bool {
	marks := t.Marks()
	i := slices.Index(marks, first)
	return i >= 0 && i < slices.Index(marks, second)
}

// Mark marks the present content of the head as that of a position.
func (t *Table) Mark(at scstore.Position) error { return t.Table.Mark(Tag(at)) }

// Unmark removes the mark of a position.
func (t *Table) Unmark(at scstore.Position) error { return t.Table.Unmark(Tag(at)) }

// Rollback removes everything above a mark.
func (t *Table) Rollback(to scstore.Position) error { return t.Table.Rollback(Tag(to)) }

// At returns a view of a mark.
func (t *Table) At(at scstore.Position) (*block.Pin, error) { return t.Table.At(Tag(at)) }

// Open opens the volume at a mark, also one of the backfill, for reading. The caller calls release.
func (t *Table) Open(at scstore.Position) (v *volume.Volume, release func(), err error) {
	h := t.holder(at)
	return h.open(h.At(at))
}

// OpenPinned is Open for the present content of the head.
func (t *Table) OpenPinned() (v *volume.Volume, release func(), err error) { return t.open(t.Pin()) }

func (t *Table) open(pin *block.Pin, err error) (*volume.Volume, func(), error) {
	if err != nil {
		return nil, nil, err
	}
	v, err := volume.Open(volume.Options{ID: t.ID(), View: pin, Base: t.bases(pin)})
	if err != nil {
		pin.Release()
		return nil, nil, err
	}
	return v, pin.Release, nil
}

// OpenHead opens the volume as the head shows it, for reading.
func (t *Table) OpenHead() (*volume.Volume, error) {
	return volume.Open(volume.Options{ID: t.ID(), View: t, Base: t.bases(t.Table)})
}

// OpenToWrite opens the volume for writing under a fence. head is its newest position.
func (t *Table) OpenToWrite(fence scstore.Fence, head scstore.Position) (*volume.Volume, error) {
	return t.OpenThrough(Tagged{t.Table}, fence, head)
}

// OpenThrough is OpenToWrite with a wrapper of the table, which gets all writes.
func (t *Table) OpenThrough(wrapper volume.Table, fence scstore.Fence, head scstore.Position) (*volume.Volume, error) {
	return volume.Open(volume.Options{ID: t.ID(), Table: wrapper, Base: t.bases(t.Table), Fence: fence, Head: head})
}

// Tagged adapts a table's views to package volume.
type Tagged struct{ *block.Table }

// At returns a view of a mark.
func (t Tagged) At(tag scstore.Tag) (volume.View, error) {
	pin, err := t.Table.At(tag)
	if err != nil {
		return nil, err
	}
	return pin, nil
}

// bases returns the table's base chain below its head or one of its views, the nearest base first.
func (t *Table) bases(top block.Reader) (chain []volume.Reader) {
	for _, b := range t.Bases(top) {
		chain = append(chain, link{b})
	}
	return chain
}

// link adapts a base to package volume.
type link struct{ *block.Base }

// Beneath implements volume.Link.
func (l link) Beneath(top volume.Reader) volume.Reader { return link{l.Base.Beneath(top)} }

// Flatten begins to free the table from its base. The zero position shows an empty volume afterwards,
// unless it is in use.
func (t *Table) Flatten() (*block.Flattening, error) { return t.Table.Flatten(Tag(scstore.Position{})) }

// Digest returns the root of the digest tree over some extents, with their content at a position.
func (t *Table) Digest(ctx context.Context, at scstore.Position, extents []scstore.Extent) (scstore.Digest, error) {
	pin, err := t.At(at)
	if err != nil {
		return scstore.Digest{}, err
	}
	defer pin.Release()
	return volume.DigestExtents(ctx, append([]volume.Reader{pin}, t.bases(pin)...), t.SizeBytes(), extents)
}

// Restored reports whether the head shows a position again after Restore, with nothing staged
// above it.
func (t *Table) Restored(at scstore.Position) bool {
	if !t.Table.Marked(restoredTag(at)) {
		return false
	}
	above, err := t.above(restoredTag(at)) // after a crash, the restored mark may have staged blocks above it
	return !above && err == nil
}

// DropRestored removes the restored marks.
func (t *Table) DropRestored() error {
	var errs []error
	for _, tag := range t.Table.Marks() {
		if tag.Kind == scstore.TagJump {
			errs = append(errs, t.Table.Unmark(tag))
		}
	}
	return errors.Join(errs...)
}
