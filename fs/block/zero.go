package block

import "scstore"

// ZeroBlocks makes the extent read as zeros. Parts that already do are skipped, so the cost
// depends on what is stored there: one record for each run of blocks. discard says that the
// guest does not need the space.
//
// A concurrent write to the extent comes before or after, block by block. Durability and
// errors are as for WriteBlocks.
func (t *Table) ZeroBlocks(e scstore.Extent, discard bool) error {
	return t.ZeroBlocksIf(nil, e, discard)
}

// ZeroBlocksIf is ZeroBlocks with the condition of WriteBlocksIf.
func (t *Table) ZeroBlocksIf(wanted func() error, e scstore.Extent, discard bool) error {
	if err := t.check(e.First, e.Count); err != nil {
		return err
	}
	if wanted != nil { // also if there are only holes: a write that comes later must learn that it was overtaken
		if err := wanted(); err != nil {
			return err
		}
	}
	if err := t.writable(); err != nil {
		return err
	}
	kind := recordZero
	if discard {
		kind = recordDiscard
	}
	var run scstore.Extent // found and not yet zeroed
	zero := func() error {
		if run.Count == 0 {
			return nil
		}
		r := record{kind: kind, table: t.no, first: uint64(run.First), count: run.Count}
		return t.store.appendIf(wanted, t, r, nil, reserveCleaner)
	}
	err := eachNonZero(t, t.Bases(t), e, func(x scstore.Extent) error {
		if run.Count > 0 && run.End() == x.First {
			run.Count += x.Count
			return nil
		}
		err := zero()
		run = x
		return err
	})
	if err != nil {
		return err
	}
	return zero()
}

// writable returns the error that a write would get, if any.
func (t *Table) writable() error {
	t.store.logMu.Lock()
	defer t.store.logMu.Unlock()
	if err := t.store.poison; err != nil {
		return err
	}
	return t.admit(&record{kind: recordZero, table: t.no})
}

// eachNonZero calls f, in order, with the runs of an extent that may contain anything but
// zeros, including those of bases.
func eachNonZero(v Reader, bases []*Base, e scstore.Extent, f func(scstore.Extent) error) error {
	e = e.Clamp(scstore.Extent{Count: uint64(v.SizeBytes()) / scstore.BlockSize}) // zeros show beyond
	var pieces []scstore.Piece
	for e.Count > 0 {
		var err error
		if pieces, err = v.Status(e, pieces[:0]); err != nil {
			return err
		}
		for _, p := range pieces {
			switch {
			case p.State == scstore.PieceData, p.State == scstore.PieceRemote:
				err = f(p.Extent)
			case p.State == scstore.PieceAbsent && len(bases) > 0:
				err = eachNonZero(bases[0], bases[1:], p.Extent, f)
			}
			if err != nil {
				return err
			}
		}
		end := pieces[len(pieces)-1].End()
		e = scstore.Extent{First: end, Count: uint64(e.End() - end)}
	}
	return nil
}
