package replica

import (
	"context"
	"fmt"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// changesAtOnce is how many extents of the map one call of Export.Changes reads.
const changesAtOnce = 16 << 10

// Export is one complete position of a volume, opened for a backup. Its reads count neither as a guest's nor against a limit.
type Export struct {
	ID scstore.VolumeID
	At scstore.Position
	// Base and BaseAt are what lies beneath it in this host's store; zero if nothing does.
	Base   scstore.VolumeID
	BaseAt scstore.Position

	r       *Replica
	table   *table.Table
	volume  *volume.Volume
	release func()
	since   scstore.Position // zero: the changes are those to the base
}

// PrepareExport fetches a position that an earlier owner has sealed. Errors: ErrBusy while the volume itself is arriving;
// ErrAbsent, ErrNotFound.
func PrepareExport(ctx context.Context, s *Set, id scstore.VolumeID, at scstore.Position) error {
	r, err := s.known(id)
	if err != nil {
		return err
	} else if err := r.backfill.obtain(ctx, at); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lacksBlocks() {
		return errStillFetching
	}
	return nil
}

var errStillFetching = fmt.Errorf("its host is still fetching its blocks: %w", scstore.ErrBusy)

// OpenExport opens a position that the log keeps. The caller must call Close. Errors: ErrNotFound.
func OpenExport(s *Set, id scstore.VolumeID, at scstore.Position) (*Export, error) {
	r, err := s.known(id)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.table.Shows(at) {
		return nil, fmt.Errorf("volume %s at %s: %w", id, at, scstore.ErrNotFound)
	}
	x := &Export{ID: id, At: at, r: r, table: r.table}
	if r.keepsBase() {
		x.Base, x.BaseAt = r.facts.Base, r.facts.BasePosition
	}
	v, unpin, err := r.table.Open(at)
	if err != nil {
		return nil, err
	}
	s.exports.Store(x, nil)
	x.volume, x.release = v, func() {
		unpin()
		s.exports.Delete(x)
		if !x.table.Shows(at) { // it was given up, and only this export has kept its blocks
			s.space.Freed()
		}
		r.scheduleReview() // which wakes inventory.AwaitRemoval
	}
	return x, nil
}

// isExported reports whether a backup has a position open.
func isExported(s *Set, id scstore.VolumeID, at scstore.Position) bool {
	for key := range s.exports.Range {
		if x := key.(*Export); x.ID == id && x.At == at {
			return true
		}
	}
	return false
}

// Exporting returns the volumes and images that backups have open.
func Exporting(s *Set) (ids []scstore.VolumeID) {
	for x := range s.exports.Range {
		ids = append(ids, x.(*Export).ID)
	}
	return ids
}

// keepsBase reports whether the table has a base from which no flattening detaches it. mu is held.
func (r *Replica) keepsBase() bool {
	v, err := r.view()
	return err == nil && !r.facts.Base.IsZero() && v.Record.Base == r.facts.Base && !r.flattening.running
}

// Close ends the use.
func (x *Export) Close() { x.release() }

// Reader returns the content.
func (x *Export) Reader() *volume.Volume { return x.volume }

// Boot returns the order in which the volume was read at its last boot; empty if that is unknown here.
func (x *Export) Boot() []byte {
	if t := x.r.set.traces.Get(x.ID); len(t) > 0 {
		return t.Encode()
	}
	return nil
}

// Since returns the same export with the changes since an earlier position, which a new owner fetches first. It is closed
// together with x. Errors: ErrAbsent.
func (x *Export) Since(ctx context.Context, from scstore.Position) (*Export, error) {
	if err := x.r.backfill.obtainMap(ctx, from); err != nil {
		return nil, err
	} else if !x.r.marked(from) {
		return nil, fmt.Errorf("the content of its last backup: %w", scstore.ErrAbsent)
	}
	since := *x
	since.since = from
	return &since, nil
}

// Whole returns the same export with all its blocks as changes, also those of its bases. It is closed together with x.
func (x *Export) Whole() *Export {
	whole := *x
	whole.Base, whole.BaseAt = scstore.VolumeID{}, scstore.Position{}
	return &whole
}

// Read reads whole blocks, and repairs damaged ones from other hosts.
func (x *Export) Read(first scstore.BlockIndex, p []byte) error {
	for {
		if _, err := x.volume.ReadAt(p, first.Offset(), nil); err == nil {
			return nil
		} else if err := x.r.repaired(x.r.set.ctx, x.At, err, quicnet.ClassHot); err != nil {
			return err
		}
	}
}

// Changes returns some of the changed blocks from start on, as data and holes. It is empty after the last.
// Errors: ErrBusy if the volume is being flattened; ErrNotFound if a position was given up.
func (x *Export) Changes(ctx context.Context, start scstore.BlockIndex) (list []scstore.Piece, err error) {
	extents, err := x.changed(ctx, start)
	for i := 0; i < len(extents) && err == nil; i++ {
		var ranges []scstore.Range
		for off, end := max(extents[i].First, start).Offset(), extents[i].End().Offset(); off < end && err == nil; {
			if len(list) >= changesAtOnce {
				return list, nil
			}
			ranges, err = x.volume.Status(off, end-off, ranges[:0])
			for _, r := range ranges {
				list, off = append(list, pieceOf(r)), r.Offset+r.Length
			}
		}
	}
	return list, err
}

func pieceOf(r scstore.Range) scstore.Piece {
	p := scstore.Piece{First: scstore.BlockIndex(r.Offset / scstore.BlockSize), Count: uint64(r.Length / scstore.BlockSize),
		State: scstore.PieceHole}
	if r.State == scstore.RangeData {
		p.State = scstore.PieceData
	}
	return p
}

func (x *Export) changed(ctx context.Context, start scstore.BlockIndex) ([]scstore.Extent, error) {
	whole, toBase := scstore.Extent{Count: uint64(x.volume.Size() / scstore.BlockSize)}, x.since == scstore.Position{}
	switch {
	case toBase && x.Base.IsZero():
		return []scstore.Extent{whole}, nil
	case x.since == x.At || start >= whole.End():
		return nil, nil
	}
	list, err := x.table.Next(ctx, x.since, x.At, start, changesAtOnce)
	x.r.mu.Lock()
	defer x.r.mu.Unlock()
	if toBase && !x.r.keepsBase() { // the table may have forgotten the holes that hid blocks of the base
		return nil, fmt.Errorf("it is being flattened: %w", scstore.ErrBusy)
	}
	return propagate.Intersect(list, []scstore.Extent{whole}), err
}
