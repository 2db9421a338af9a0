package table

import (
	"context"
	"errors"
	"slices"

	"scstore"
	"scstore/fs/block"
)

// errEnough ends a walk through pieces early.
var errEnough = errors.New("enough blocks are listed")

// StoredWith lists stored blocks that came into the table with a mark, and which no earlier mark shows. It begins at
// start, and ends at limit blocks. The list is empty if there are no more.
func (t *Table) StoredWith(ctx context.Context, at scstore.Position, start scstore.BlockIndex, limit uint64) (list []scstore.Extent, err error) {
	marks, previous := t.Marks(), scstore.Position{}
	if i := slices.Index(marks, at); i > 0 {
		previous = marks[i-1]
	}
	pin, err := t.At(at)
	if err != nil {
		return nil, err
	}
	defer pin.Release()
	for {
		changed, err := t.Next(ctx, previous, at, start, listBatch)
		for i := 0; i < len(changed) && err == nil; i++ {
			start = changed[i].End()
			err = EachPiece(pin, changed[i], func(p scstore.Piece) error {
				if p.State == scstore.PieceData {
					n := min(p.Count, limit)
					list, limit = append(list, scstore.Extent{First: p.First, Count: n}), limit-n
				}
				if limit == 0 {
					return errEnough
				}
				return nil
			})
		}
		if errors.Is(err, errEnough) {
			return list, nil
		} else if err != nil || len(changed) < listBatch {
			return list, err
		}
	}
}

// HasBranch reports whether the table of a branch in this store is based on this one.
func (t *Table) HasBranch() bool {
	return slices.ContainsFunc(t.store.Tables(), func(o block.TableInfo) bool { return o.Base == t.ID() && o.Frozen })
}
