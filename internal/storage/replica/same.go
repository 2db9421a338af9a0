package replica

import (
	"bytes"
	"context"
	"errors"

	"scstore"
)

// compareBytes is how much of each position SameContent reads at a time.
const compareBytes = 1 << 20

// SameContent reports whether two positions of a volume have the same bytes, as a snapshot and the rollback to it do. It
// reads only the blocks that were written between them. Errors: ErrAbsent or ErrNotFound if one of them is not kept.
func SameContent(ctx context.Context, s *Set, id scstore.VolumeID, from, to scstore.Position) (bool, error) {
	if from == to {
		return true, nil
	}
	var views [2]Device
	for i, at := range []scstore.Position{from, to} {
		view, err := s.openCopyAt(ctx, id, at)
		if err != nil {
			return false, err
		}
		defer view.Release()
		views[i] = view
	}
	changed, err := s.replica(id).changed(ctx, from, to)
	if err != nil {
		return false, err
	}
	old, now := make([]byte, compareBytes), make([]byte, compareBytes)
	for _, e := range changed {
		for off, end := e.First.Offset(), e.End().Offset(); off < end; off += compareBytes {
			n := min(end-off, compareBytes)
			_, oldErr := views[0].ReadAt(old[:n], off, nil)
			_, nowErr := views[1].ReadAt(now[:n], off, nil)
			if err := errors.Join(oldErr, nowErr, ctx.Err()); err != nil || !bytes.Equal(old[:n], now[:n]) {
				return false, err
			}
		}
	}
	return true, nil
}
