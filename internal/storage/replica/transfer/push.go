package transfer

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"scstore"
	"scstore/fs/block"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/table"
	"scstore/propagate/codec"
)

// errNoPush says that a copy has to fetch the changes itself.
var errNoPush = fmt.Errorf("the changes are too many for a push, or not here: %w", scstore.ErrAbsent)

// pushScratch is the memory for coding one push. It is a hundred times the size of a small one, so it is reused.
type pushScratch struct {
	run     [codec.MaxRunBytes]byte
	encoder codec.Encoder
}

var pushScratches = sync.Pool{New: func() any { return new(pushScratch) }}

// Pack returns the changes between two marks as the runs of a push. Errors: ErrAbsent if they are beyond its
// limits, or at another host; those of the table.
func Pack(ctx context.Context, t *table.Table, from, to scstore.Position) ([]message.Run, error) {
	changed, err := t.Next(ctx, from, to, 0, message.MaxPushRuns)
	if err != nil {
		return nil, err
	}
	pin, err := t.At(to)
	if err != nil {
		return nil, err
	}
	defer pin.Release()
	var runs []message.Run
	data := uint64(0)
	for _, e := range changed {
		if err := table.EachPiece(pin, e, func(p scstore.Piece) error {
			if p.State == scstore.PieceHole {
				runs = append(runs, message.Run{Extent: p.Extent, Codec: codec.Hole})
				return nil
			}
			if data += p.Count * scstore.BlockSize; p.State != scstore.PieceData || data > message.MaxPushBytes {
				return errNoPush
			}
			for first := p.First; first < p.End(); first += codec.MaxRunBlocks {
				runs = append(runs, message.Run{First: first, Count: min(codec.MaxRunBlocks, uint64(p.End()-first))})
			}
			return nil
		}); err != nil {
			return nil, err
		}
	}
	if len(runs) >= message.MaxPushRuns { // there may be more changes
		return nil, errNoPush
	}
	return runs, encode(pin, runs)
}

// encode reads and compresses the runs that have no codec yet.
func encode(from *block.Pin, runs []message.Run) error {
	scratch := pushScratches.Get().(*pushScratch)
	defer pushScratches.Put(scratch)
	encoder, buf := &scratch.encoder, &scratch.run
	for i := range runs {
		if r := &runs[i]; r.Codec == 0 {
			p := buf[:r.Count*scstore.BlockSize]
			if _, _, err := from.ReadBlocks(r.First, p, nil, false); err != nil {
				return err
			}
			r.Codec, p = encoder.Encode(p, nil)
			r.Data = slices.Clone(p)
		}
	}
	return nil
}

// Unpack writes the runs of a push to a table's head, and tells stored the bytes that each one takes. Errors: ErrCorrupt;
// those of the table.
func Unpack(t *table.Table, runs []message.Run, stored func(bytes int64)) (err error) {
	scratch := pushScratches.Get().(*pushScratch)
	defer pushScratches.Put(scratch)
	buf := &scratch.run
	for _, r := range runs {
		if r.Codec == codec.Hole {
			err = t.ZeroBlocks(r.Extent, false)
		} else if err = codec.Decode(r.Codec, r.Data, nil, buf[:r.Count*scstore.BlockSize]); err == nil {
			err = t.WriteBlocks(r.First, buf[:r.Count*scstore.BlockSize])
			stored(int64(r.Count) * scstore.BlockSize)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
