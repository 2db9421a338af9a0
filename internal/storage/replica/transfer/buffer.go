package transfer

import (
	"cmp"
	"slices"
	"sync"

	"scstore"
	"scstore/propagate"
)

// Buffer is the memory of a read, into which blocks are fetched without being stored. It is safe for concurrent use.
type Buffer struct {
	p   []byte
	off int64 // of p in the volume; it may lie within a block

	mu      sync.Mutex
	fetched []scstore.Extent // ascending
}

// NewBuffer returns the buffer of a read of p at an offset.
func NewBuffer(p []byte, off int64) *Buffer { return &Buffer{p: p, off: off} }

// part returns the bytes of the read that lie in an extent, and their offset in the volume.
func (b *Buffer) part(e scstore.Extent) ([]byte, int64) {
	from, to := max(e.First.Offset(), b.off), min(e.End().Offset(), b.off+int64(len(b.p)))
	return b.p[from-b.off : to-b.off], from
}

// WriteBlocks is that of propagate.Stage.
func (b *Buffer) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	e := scstore.Extent{First: first, Count: uint64(len(p)) / scstore.BlockSize}
	part, off := b.part(e)
	copy(part, p[off-first.Offset():])
	b.add(e)
	return nil
}

// ZeroBlocks is that of propagate.Stage.
func (b *Buffer) ZeroBlocks(e scstore.Extent) error {
	part, _ := b.part(e)
	clear(part)
	b.add(e)
	return nil
}

func (b *Buffer) add(e scstore.Extent) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fetched = append(b.fetched, propagate.Subtract([]scstore.Extent{e}, b.fetched)...)
	slices.SortFunc(b.fetched, func(x, y scstore.Extent) int { return cmp.Compare(x.First, y.First) })
}

func (b *Buffer) lacks(wanted []scstore.Extent) []scstore.Extent {
	b.mu.Lock()
	defer b.mu.Unlock()
	return propagate.Subtract(wanted, b.fetched)
}

// EachGap calls read for the parts of the read that were not fetched, in order, until it returns an error.
func (b *Buffer) EachGap(read func(p []byte, off int64) error) error {
	first, last := b.off/scstore.BlockSize, (b.off+int64(len(b.p))-1)/scstore.BlockSize
	for _, e := range b.lacks([]scstore.Extent{{First: scstore.BlockIndex(first), Count: uint64(last - first + 1)}}) {
		if err := read(b.part(e)); err != nil {
			return err
		}
	}
	return nil
}
