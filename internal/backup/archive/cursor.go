package archive

import "scstore"

// piece is an entry on its way through a merge.
type piece struct {
	entry
	series SeriesID
	fresh  bool // its blocks have no frame yet
	// lost is the damage of the page that would say where its blocks are; nil for any other piece.
	lost *DamageError
}

func (p piece) zeros() bool { return !p.fresh && p.lost == nil && p.Frame == Ref{} }

// from returns the part of a piece from a block on.
func (p piece) from(first scstore.BlockIndex) piece {
	if first > p.First {
		n := min(uint64(first-p.First), p.Count)
		if p.First, p.Count = first, p.Count-n; p.Frame != (Ref{}) {
			p.Skip += uint16(n)
		}
	}
	return p
}

// before returns the part of a piece before a block, which must not be before the piece.
func (p piece) before(end scstore.BlockIndex) piece {
	p.Count = min(p.Count, uint64(end-p.First))
	return p
}

// cursor returns pieces in ascending order, and after the last one always a piece without blocks.
type cursor func() (piece, error)

func (c cursor) each(f func(piece) error) error {
	for {
		p, err := c()
		if err != nil || p.Count == 0 {
			return err
		}
		if err := f(p); err != nil {
			return err
		}
	}
}

// overlay returns the pieces of upper, and between them those of lower.
func overlay(upper, lower cursor) cursor {
	var top, bottom piece
	var done scstore.BlockIndex
	advance := func(c *cursor, p *piece) (err error) {
		for *p = p.from(done); p.Count == 0 && *c != nil && err == nil; *p = p.from(done) {
			if *p, err = (*c)(); p.Count == 0 {
				*c = nil
			}
		}
		return err
	}
	return func() (next piece, err error) {
		if err = advance(&upper, &top); err == nil {
			err = advance(&lower, &bottom)
		}
		switch {
		case top.Count == 0:
			next = bottom
		case bottom.Count == 0 || top.First <= bottom.First:
			next = top
		default:
			next = bottom.before(top.First)
		}
		done = next.End()
		return next, err
	}
}
