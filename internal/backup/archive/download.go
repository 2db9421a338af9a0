package archive

import (
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/backup/target"
)

const (
	// A download sorts so many pieces at a time by their packs, and reads up to rangeBytes in each of rangesAtOnce requests.
	piecesAtOnce = 64 << 10
	firstPieces  = 24 << 10 // fewer, because the link waits for them
	rangeBytes   = 1 << 20
	rangesAtOnce = 10
	// gapBytes is the most that a request reads in vain between two frames, to save another request.
	gapBytes = 32 << 10
)

// Destination is a Sink that has some of the blocks already.
type Destination interface {
	Sink
	// Lacks counts the blocks of an extent that are still needed.
	Lacks(e scstore.Extent) (uint64, error)
	// Await returns when the next request may be made.
	Await(ctx context.Context) error
}

// download is one call of ReadAll.
type download struct {
	*Reader
	to      Destination
	damage  firstDamage
	counted func(blocks, needed uint64)
}

// ReadAll fetches everything that a destination lacks, in the order of the packs. It goes on after damaged blocks and
// pages, and reports the first of them at the end. While the first blocks arrive it delivers all zeros, which cost only the
// index. Then counted gets the blocks of the disk that are not zeros, and how many of them are needed.
func (r *Reader) ReadAll(ctx context.Context, to Destination, counted func(blocks, needed uint64)) error {
	// The next batch is planned while the last one arrives, so that the link never rests.
	d, batches := &download{Reader: r, to: to, counted: counted}, make(chan [][]wantedFrame)
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(1 + rangesAtOnce)
	work.Go(func() error {
		defer close(batches)
		return d.plan(ctx, batches)
	})
	for batch := range batches {
		for _, frames := range batch {
			work.Go(func() error { return d.readRange(ctx, frames) })
		}
	}
	return d.damage.unless(work.Wait())
}

// note returns an error unless it is damage.
func (d *download) note(err error) error {
	if damage, is := errors.AsType[*DamageError](err); is {
		d.damaged.add(damage.Object)
	}
	return d.damage.note(err)
}

// plan sends the requests for the blocks that the destination lacks.
func (d *download) plan(ctx context.Context, batches chan<- [][]wantedFrame) error {
	var pieces []piece
	limit := firstPieces
	send := func() error {
		batches <- ranges(byFrame(pieces))
		pieces = nil
		if limit == firstPieces {
			limit = piecesAtOnce
			return d.zeroAndCount(ctx)
		}
		return context.Cause(ctx)
	}
	if err := d.walk(ctx, d.blocks(), func(p piece) error {
		if lacks, err := d.to.Lacks(p.Extent); lacks == 0 {
			return err
		} else if p.lost != nil {
			return d.note(p.lost)
		}
		if pieces = append(pieces, p); len(pieces) == limit {
			return send()
		}
		return nil
	}, func(scstore.Extent) error { return nil }); err != nil {
		return err
	}
	return send()
}

func (d *download) zeroAndCount(ctx context.Context) error {
	var blocks, needed uint64
	err := d.walk(ctx, d.blocks(), func(p piece) error {
		lacks, err := d.to.Lacks(p.Extent)
		blocks += p.Count
		needed += lacks
		return err
	}, d.to.ZeroBlocks)
	if err == nil {
		d.counted(blocks, needed)
	}
	return err
}

// ranges groups frames that one request can read.
func ranges(frames []wantedFrame) (list [][]wantedFrame) {
	joins := func(first, i int) bool {
		return frames[i].Pack == frames[first].Pack && int64(frames[i].Offset)-frames[i-1].end() <= gapBytes && frames[i].end()-int64(frames[first].Offset) <= rangeBytes
	}
	for first, i := 0, 1; i <= len(frames); i++ {
		if i == len(frames) || !joins(first, i) {
			list, first = append(list, frames[first:i]), i
		}
	}
	return list
}

func (d *download) readRange(ctx context.Context, frames []wantedFrame) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	} else if err := d.to.Await(ctx); err != nil {
		return err
	}
	frames = slices.DeleteFunc(frames, func(f wantedFrame) bool { // the guest has read these meanwhile
		return all(f.pieces, func(p piece) bool {
			lacks, err := d.to.Lacks(p.Extent)
			return lacks == 0 && err == nil
		})
	})
	if len(frames) == 0 {
		return nil
	}
	series, start := frames[0].series, int64(frames[0].Offset)
	content, err := d.archive.store.Get(ctx, target.Object{Name: frames[0].Pack.name(series)}, start, frames[len(frames)-1].end()-start)
	if err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return err
	}
	for _, f := range frames {
		plain, err := d.openOrFetch(ctx, f, content[min(int64(f.Offset)-start, int64(len(content))):])
		if err == nil {
			err = f.deliver(plain, d.to)
		}
		if err := d.note(err); err != nil {
			return err
		}
	}
	return nil
}

// openOrFetch decodes the frame at the beginning of some bytes. If it is not there, an earlier version of its pack may have it.
func (d *download) openOrFetch(ctx context.Context, f wantedFrame, content []byte) ([]byte, error) {
	if sealed := content[:min(len(content), int(f.Length))]; sumOf(sealed) == f.Sum {
		if plain, ok := d.archive.keys.open(sealed, ""); ok {
			return plain, nil
		}
	}
	return d.archive.frame(ctx, f.series, f.Ref)
}

// damagedObjects has texts as for WriteOptions.Damaged. It is safe for concurrent use.
type damagedObjects struct {
	mu    sync.Mutex
	names []string
}

func (d *damagedObjects) add(name string) {
	const most = 256
	d.mu.Lock()
	defer d.mu.Unlock()
	d.names = Summarize(append(d.names, name), most)
}

// Damage returns all that ReadAll has found, for WriteOptions.Damaged.
func (r *Reader) Damage() []string {
	r.damaged.mu.Lock()
	defer r.damaged.mu.Unlock()
	return slices.Clone(r.damaged.names)
}
