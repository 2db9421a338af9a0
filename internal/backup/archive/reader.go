package archive

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"scstore"
)

// Sink receives the blocks of a disk. It must be safe for concurrent use, and must not change or keep p.
type Sink interface {
	WriteBlocks(first scstore.BlockIndex, p []byte) error
	ZeroBlocks(e scstore.Extent) error
}

// Reader reads one disk of a backup. It loads only the parts of the index that it needs. Its errors are a *DamageError,
// and those of the store and the sink.
type Reader struct {
	archive *Archive
	series  SeriesID
	disk    *Disk
	runs    []openRun
	damaged damagedObjects
}

// OpenDisk opens a disk of a manifest.
func (a *Archive) OpenDisk(ctx context.Context, m *Manifest, d *Disk) (*Reader, error) {
	runs, err := a.openRuns(ctx, d.allRuns(m.Backup.Series))
	for i := range runs {
		runs[i].tolerant = true
	}
	return &Reader{archive: a, series: m.Backup.Series, disk: d, runs: runs}, err
}

func (r *Reader) blocks() scstore.Extent {
	return scstore.Extent{Count: uint64(r.disk.SizeBytes / scstore.BlockSize)}
}

// Boot returns Input.Boot; nil if the disk has none.
func (r *Reader) Boot(ctx context.Context) ([]byte, error) {
	if r.disk.Boot == (Ref{}) {
		return nil, nil
	}
	return r.archive.frame(ctx, r.series, r.disk.Boot)
}

// walk calls data or zeros for all blocks of a window, in order. Lost pieces count as data.
func (r *Reader) walk(ctx context.Context, window scstore.Extent, data func(piece) error, zeros func(scstore.Extent) error) error {
	next := window.First
	zerosBefore := func(end scstore.BlockIndex) error {
		if end == next {
			return nil
		}
		return zeros(scstore.Extent{First: next, Count: uint64(end - next)})
	}
	if err := r.archive.scanAll(ctx, r.runs, window).each(func(p piece) error {
		if p.zeros() {
			return nil
		} else if err := zerosBefore(p.First); err != nil {
			return err
		}
		next = p.End()
		return data(p)
	}); err != nil {
		return err
	}
	return zerosBefore(window.End())
}

// wantedFrame is the pieces that one frame has.
type wantedFrame struct {
	series SeriesID
	Ref
	pieces []piece
}

// byFrame groups pieces. The frames of a pack follow each other.
func byFrame(pieces []piece) (frames []wantedFrame) {
	slices.SortStableFunc(pieces, func(x, y piece) int {
		a, b := x.Frame, y.Frame
		return cmp.Or(cmp.Compare(a.Pack.Session, b.Pack.Session), cmp.Compare(a.Pack.Number, b.Pack.Number), cmp.Compare(a.Pack.Index, b.Pack.Index), cmp.Compare(a.Offset, b.Offset))
	})
	for first, i := 0, 1; i <= len(pieces); i++ {
		if i == len(pieces) || pieces[i].Frame != pieces[first].Frame {
			frames, first = append(frames, wantedFrame{pieces[first].series, pieces[first].Frame, pieces[first:i]}), i
		}
	}
	return frames
}

func (f wantedFrame) deliver(plain []byte, to Sink) error {
	for _, p := range f.pieces {
		from, end := int(p.Skip)*scstore.BlockSize, (int(p.Skip)+int(p.Count))*scstore.BlockSize
		if end > len(plain) {
			return f.damage(f.series)
		} else if err := to.WriteBlocks(p.First, plain[from:end]); err != nil {
			return err
		}
	}
	return nil
}

// firstDamage lets a read go on after damage, and remembers it. It is safe for concurrent use.
type firstDamage struct{ found atomic.Pointer[DamageError] }

// note returns an error unless it is damage.
func (d *firstDamage) note(err error) error {
	if damage, is := errors.AsType[*DamageError](err); is {
		d.found.CompareAndSwap(nil, damage)
		return nil
	}
	return err
}

// unless returns an error, or without one the damage.
func (d *firstDamage) unless(err error) error {
	if damage := d.found.Load(); err == nil && damage != nil {
		return damage
	}
	return err
}

// Read fetches a few MiB at most, for which somebody waits. It delivers the sound blocks even if others are damaged.
func (r *Reader) Read(ctx context.Context, extents []scstore.Extent, to Sink) error {
	var pieces []piece
	var damage firstDamage
	for _, e := range extents {
		if err := r.walk(ctx, e, func(p piece) error {
			if p.lost != nil {
				return damage.note(p.lost)
			}
			pieces = append(pieces, p)
			return nil
		}, to.ZeroBlocks); err != nil {
			return err
		}
	}
	a := r.archive
	return damage.unless(inParallel(ctx, requestsAtOnce, byFrame(pieces), func(ctx context.Context, f wantedFrame) error {
		plain, err := cached(ctx, a, a.frames, f.Ref, func() ([]byte, error) { return a.frame(ctx, f.series, f.Ref) })
		if err == nil {
			err = f.deliver(plain, to)
		}
		return damage.note(err)
	}))
}
