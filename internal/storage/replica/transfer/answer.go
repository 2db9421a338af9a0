package transfer

import (
	"fmt"

	"scstore"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/wire"
)

// asked accepts the reply to a request for some blocks, outside of a jump: these blocks, and
// nothing else.
type asked struct{ extents []scstore.Extent }

// Run accepts blocks that were requested.
func (a asked) Run(_ propagate.RequestID, m wire.Run) (bool, error) {
	e := scstore.Extent{First: m.First, Count: uint64(m.Blocks)}
	if scstore.CountBlocks(propagate.Intersect(a.extents, []scstore.Extent{e})) != e.Count {
		return false, fmt.Errorf("blocks %d+%d were not asked for: %w", e.First, e.Count, scstore.ErrCorrupt)
	}
	return true, nil
}

// Manifest refuses the frame: it was not requested.
func (asked) Manifest(wire.Manifest) error { return errUnasked }

// ZeroRuns refuses the frame: it was not requested.
func (asked) ZeroRuns([]scstore.Extent) error { return errUnasked }

// Extents refuses the frame: it was not requested.
func (asked) Extents([]scstore.Extent) error { return errUnasked }

// Spans refuses the frame: it was not requested.
func (asked) Spans(wire.Spans) error { return errUnasked }

// ManifestEnd refuses the frame: it was not requested.
func (asked) ManifestEnd() error { return errUnasked }

// Staged does nothing: the table has the blocks.
func (asked) Staged(propagate.RequestID, wire.Run) {}

// BadBase does nothing: the request named no base.
func (asked) BadBase(wire.Run) {}

// Absent does nothing: the table knows which blocks are still missing.
func (asked) Absent(propagate.RequestID, []scstore.Extent) {}

// Close does nothing.
func (asked) Close(propagate.RequestID, bool) {}

var errUnasked = fmt.Errorf("a manifest in an answer with blocks: %w", scstore.ErrCorrupt)

// filling stores the blocks of such a reply.
type filling struct {
	t      *table.Table
	at     scstore.Tag
	stored func(bytes int64)
}

// WriteBlocks stores those of the blocks that are missing.
func (f filling) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	blocks, err := f.t.Fill(f.at, first, p)
	f.stored(int64(blocks) * scstore.BlockSize)
	return err
}

// ZeroBlocks fills in zeros.
func (f filling) ZeroBlocks(e scstore.Extent) error {
	_, err := f.t.FillZeros(f.at, e)
	return err
}
