package table

import (
	"scstore"
	"scstore/fs/volume"
)

// A copy writes its owner's stream to the head, above its newest position. If other work needs the head, these writes are set aside under
// a mark that is no position's.

var tailTag = scstore.Tag{Kind: scstore.TagTail}

// TailAside reports whether the tail has its mark. t may be nil.
func (t *Table) TailAside() bool { return t != nil && t.Table.Marked(tailTag) }

// SetTailAside marks the present content of the head as the tail, unless that has its mark already.
func (t *Table) SetTailAside() error {
	if t.TailAside() {
		return nil
	}
	return t.Table.Mark(tailTag)
}

// DropTail removes the mark of the tail, if there is one. t may be nil.
func (t *Table) DropTail() error {
	if !t.TailAside() {
		return nil
	}
	return t.Table.Unmark(tailTag)
}

// OpenTail is Open for the mark of the tail.
func (t *Table) OpenTail() (v *volume.Volume, release func(), err error) {
	return t.open(t.Table.At(tailTag))
}

// NameTail gives the content under the mark of the tail a position.
func (t *Table) NameTail(at scstore.Position) error { return t.Alias(tailTag, Tag(at)) }

// Rename gives the content of a position another one as well.
func (t *Table) Rename(from, to scstore.Position) error { return t.Alias(Tag(from), Tag(to)) }
