package archive

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"scstore"
	"scstore/internal/backup/target"
)

const (
	// A restore sorts so many pieces at a time by their packs, and reads up to rangeBytes in each of rangesAtOnce requests.
	piecesAtOnce = 32 << 10
	rangeBytes   = 1 << 20
	rangesAtOnce = 6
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
}

// OpenDisk opens a disk of a manifest.
func (a *Archive) OpenDisk(ctx context.Context, m *Manifest, d *Disk) (*Reader, error) {
	runs, err := a.openRuns(ctx, d.allRuns(m.Backup.Series))
	return &Reader{a, m.Backup.Series, d, runs}, err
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

// walk calls data or zeros for all blocks of a window, in order.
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

// Read fetches a few MiB at most, for which somebody waits.
func (r *Reader) Read(ctx context.Context, extents []scstore.Extent, to Sink) error {
	var pieces []piece
	for _, e := range extents {
		if err := r.walk(ctx, e, func(p piece) error {
			pieces = append(pieces, p)
			return nil
		}, to.ZeroBlocks); err != nil {
			return err
		}
	}
	a := r.archive
	return inParallel(ctx, requestsAtOnce, byFrame(pieces), func(ctx context.Context, f wantedFrame) error {
		plain, err := cached(ctx, a, a.frames, f.Ref, func() ([]byte, error) { return a.frame(ctx, f.series, f.Ref) })
		if err != nil {
			return err
		}
		return f.deliver(plain, to)
	})
}

// Destination is a Sink that has some of the blocks already.
type Destination interface {
	Sink
	// Lacks counts the blocks of an extent that are still needed.
	Lacks(e scstore.Extent) (uint64, error)
	// Await returns when the next request may be made.
	Await(ctx context.Context) error
}

// ReadAll fetches everything that a destination lacks: first the zeros, which cost only the index, and then the blocks
// in the order of their packs. It goes on after damaged blocks, and reports the first of them at the end.
// Between the two steps, counted gets the blocks of the disk that are not zeros, and how many of them are needed.
func (r *Reader) ReadAll(ctx context.Context, to Destination, counted func(blocks, needed uint64)) error {
	var blocks, needed uint64
	if err := r.walk(ctx, r.blocks(), func(p piece) error {
		lacks, err := to.Lacks(p.Extent)
		blocks, needed = blocks+p.Count, needed+lacks
		return err
	}, to.ZeroBlocks); err != nil {
		return err
	}
	counted(blocks, needed)
	var pieces []piece
	var damage atomic.Pointer[DamageError]
	fetch := func() error {
		defer func() { pieces = pieces[:0] }()
		return inParallel(ctx, rangesAtOnce, ranges(byFrame(pieces)), func(ctx context.Context, frames []wantedFrame) error {
			return r.readRange(ctx, frames, to, &damage)
		})
	}
	err := r.walk(ctx, r.blocks(), func(p piece) error {
		if lacks, err := to.Lacks(p.Extent); lacks == 0 {
			return err
		} else if pieces = append(pieces, p); len(pieces) == piecesAtOnce {
			return fetch()
		}
		return nil
	}, func(scstore.Extent) error { return nil })
	if err == nil {
		err = fetch()
	}
	if first := damage.Load(); err == nil && first != nil {
		return first
	}
	return err
}

// ranges groups frames that one request can read.
func ranges(frames []wantedFrame) (list [][]wantedFrame) {
	for first, i := 0, 1; i <= len(frames); i++ {
		if i == len(frames) || frames[i].Pack != frames[first].Pack || int64(frames[i].Offset) != frames[i-1].end() || frames[i].end()-int64(frames[first].Offset) > rangeBytes {
			list, first = append(list, frames[first:i]), i
		}
	}
	return list
}

func (r *Reader) readRange(ctx context.Context, frames []wantedFrame, to Destination, damage *atomic.Pointer[DamageError]) error {
	if err := to.Await(ctx); err != nil {
		return err
	}
	frames = slices.DeleteFunc(frames, func(f wantedFrame) bool { // the guest has read these meanwhile
		return all(f.pieces, func(p piece) bool {
			lacks, err := to.Lacks(p.Extent)
			return lacks == 0 && err == nil
		})
	})
	if len(frames) == 0 {
		return nil
	}
	series, start := frames[0].series, int64(frames[0].Offset)
	content, err := r.archive.store.Get(ctx, target.Object{Name: frames[0].Pack.name(series)}, start, frames[len(frames)-1].end()-start)
	if err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return err
	}
	for _, f := range frames {
		plain, err := r.openOrFetch(ctx, f, content[min(int64(f.Offset)-start, int64(len(content))):])
		if err == nil {
			err = f.deliver(plain, to)
		}
		if damaged, is := errors.AsType[*DamageError](err); is {
			damage.CompareAndSwap(nil, damaged)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// openOrFetch decodes the frame at the beginning of some bytes. If it is not there, an earlier version of its pack may have it.
func (r *Reader) openOrFetch(ctx context.Context, f wantedFrame, content []byte) ([]byte, error) {
	if sealed := content[:min(len(content), int(f.Length))]; sumOf(sealed) == f.Sum {
		if plain, ok := r.archive.keys.open(sealed, ""); ok {
			return plain, nil
		}
	}
	return r.archive.frame(ctx, f.series, f.Ref)
}
