package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/wire"
)

const (
	fetchTimeout = 10 * time.Second // for blocks from one source
	fetchAtOnce  = 16               // MiBs in parallel, while somebody waits for them
	fillAtOnce   = 8                // MiBs in parallel, while nobody does
	// DemandBlocks is the size of a read that does not wait for the MiB around it.
	DemandBlocks = 8
	// fillYield is the longest pause of a fill, so that boots which follow each other do not starve it.
	fillYield = 30 * time.Second
	yieldPoll = 50 * time.Millisecond
)

// Options configures a Fetcher. All fields are required.
type Options struct {
	// Spawn runs f in the background. It returns false if the host is closing.
	Spawn func(f func(ctx context.Context)) bool
	Now   func() time.Duration // of a monotonic clock
	Ended func()               // is called after each job
	Took  func(time.Duration)  // is told how long the fetch of a MiB took
}

// Fetcher gets what the volumes of one host lack. It runs the work in the background by priority, fetches each block
// once however many readers wait for it, and prefers the nearest source. It decides nothing about what is kept.
// It is safe for concurrent use. It calls only Options.Spawn and Options.Now while it holds a mutex.
type Fetcher struct {
	o       Options
	queue   queue
	Flights Flights
}

// NewFetcher returns a Fetcher without work.
func NewFetcher(o Options) *Fetcher {
	return &Fetcher{o: o, queue: queue{jobs: map[jobKey]*queued{}}, Flights: Flights{Spawn: o.Spawn}}
}

// Target is a position of a table at which blocks are missing.
type Target struct {
	Volume scstore.VolumeID
	Table  *table.Table // may be nil for Read
	At     scstore.Position
	// Sources returns those that have the position completely, and those that may have parts of it. It is called
	// for each request, because they change while a fill runs.
	Sources  func() (complete, partial []Source)
	Backup   Backup // has the blocks instead of the Sources; nil unless the volume is being restored
	Shortcut propagate.Shortcut
	Tally    *propagate.Tally
	Stored   func(bytes int64) // is told of the blocks that were stored
}

// Spans fetches the MiBs in which some blocks lie. Errors: those of Blocks.
func (f *Fetcher) Spans(ctx context.Context, t Target, extents []scstore.Extent, class quicnet.Class) error {
	return awaitSpans(ctx, extents, func(span uint64) *Flight { return f.start(t, span, nil, class) })
}

// Exactly fetches only some blocks. If their whole MiB is being fetched already, it waits for that instead.
func (f *Fetcher) Exactly(ctx context.Context, t Target, extents []scstore.Extent, class quicnet.Class) error {
	return awaitSpans(ctx, extents, func(span uint64) *Flight {
		if running := f.Flights.Find(Key{Volume: t.Volume, At: t.At, MiB: span}); running != nil {
			return running
		}
		return f.start(t, span, within(extents, span), class)
	})
}

// Demand is Spans for a guest's read. If only a few blocks are missing, it waits for just these, because a whole MiB
// takes 42 ms at 200 Mbit/s. The rest of their MiBs follows in the background.
func (f *Fetcher) Demand(ctx context.Context, t Target, extents []scstore.Extent) error {
	if scstore.CountBlocks(extents) > DemandBlocks {
		return f.Spans(ctx, t, extents, quicnet.ClassDemand)
	}
	spans := SpansOf(extents)
	few := f.start(t, spans[0], extents, quicnet.ClassDemand)
	f.Ahead(t, spans)
	return few.Wait(ctx)
}

// Ahead fetches MiBs in the background, unless many fetches are running.
func (f *Fetcher) Ahead(t Target, spans []uint64) {
	for _, span := range spans {
		if t.Table.RemoteBlocks() > 0 && int64(span)*SpanBytes < t.Table.SizeBytes() && f.Flights.Len() < fillAtOnce+fetchAtOnce {
			f.start(t, span, nil, quicnet.ClassHot)
		}
	}
}

// Fill goes through a target once, and fetches all missing blocks. It calls next with the number of blocks of each
// part before it fetches them, and next returns their class. It calls room before each MiB. An error of either ends
// the fill. With quicnet.ClassAsync the fill pauses while prefetches run.
func (f *Fetcher) Fill(ctx context.Context, t Target, next func(blocks uint64) (quicnet.Class, error), room func() error) error {
	return t.Table.EachLack(t.At, func(missing []scstore.Extent) error {
		class, err := next(scstore.CountBlocks(missing))
		if err != nil {
			return err
		}
		flights, running := errgroup.WithContext(ctx) // the next MiB starts when any ends, so a slow one does not leave the link idle
		if flights.SetLimit(fetchAtOnce); class == quicnet.ClassAsync {
			flights.SetLimit(fillAtOnce)
		}
		for _, span := range SpansOf(missing) {
			if class == quicnet.ClassAsync {
				f.yieldToPrefetches(running)
			}
			if running.Err() != nil {
				break
			}
			flights.Go(func() error {
				if err := room(); err != nil {
					return err
				}
				return f.start(t, span, nil, class).Wait(running)
			})
		}
		if err := flights.Wait(); err != nil {
			return err
		}
		return context.Cause(ctx)
	})
}

func (f *Fetcher) yieldToPrefetches(ctx context.Context) {
	for end := f.o.Now() + fillYield; f.runs(KindPrefetch) && f.o.Now() < end && ctx.Err() == nil; {
		select {
		case <-time.After(yieldPoll):
		case <-ctx.Done():
		}
	}
}

// Read fetches blocks into the buffer of a read, and does not store them. Errors: those of Blocks.
func (f *Fetcher) Read(ctx context.Context, t Target, extents []scstore.Extent, into *Buffer) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fetchAtOnce)
	for _, span := range SpansOf(extents) {
		g.Go(func() error {
			return t.fetch(ctx, quicnet.ClassDemand, into, func() ([]scstore.Extent, error) { return into.lacks(within(extents, span)), nil })
		})
	}
	return g.Wait()
}

// Blocks fetches and stores those of the wanted blocks that are missing, in one request. Errors: ErrUnreachable if
// no source has them; ErrNoSpace and others of the table.
func (f *Fetcher) Blocks(ctx context.Context, t Target, wanted []scstore.Extent, class quicnet.Class) error {
	return t.fetch(ctx, class, filling{t.Table, table.Tag(t.At), t.Stored}, func() ([]scstore.Extent, error) { return t.Table.Lacks(t.At, wanted...) })
}

// start fetches a MiB, or only some of its blocks, in the background. If the same fetch is running, it returns that.
func (f *Fetcher) start(t Target, span uint64, some []scstore.Extent, class quicnet.Class) *Flight {
	key, wanted := Key{Volume: t.Volume, At: t.At, MiB: span}, []scstore.Extent{SpanExtent(span)}
	if len(some) > 0 {
		key.First, wanted = some[0], some
	}
	return f.Flights.Join(key, class == quicnet.ClassPrefetch, func(ctx context.Context) error {
		began := f.o.Now()
		defer func() { f.o.Took(f.o.Now() - began) }()
		return f.Blocks(ctx, t, wanted, class)
	})
}

func within(extents []scstore.Extent, span uint64) []scstore.Extent {
	return propagate.Intersect(extents, []scstore.Extent{SpanExtent(span)})
}

// awaitSpans starts a fetch for each MiB of some extents, several in parallel, and waits for them.
func awaitSpans(ctx context.Context, extents []scstore.Extent, start func(span uint64) *Flight) error {
	for part := range slices.Chunk(SpansOf(extents), fetchAtOnce) {
		var flights []*Flight
		for _, span := range part {
			flights = append(flights, start(span))
		}
		for _, f := range flights {
			if err := f.Wait(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// fetch asks one source after the other, the nearest first, until lacks returns no block.
func (t Target) fetch(ctx context.Context, class quicnet.Class, into propagate.Stage, lacks func() ([]scstore.Extent, error)) error {
	missing, err := lacks()
	if err != nil || len(missing) == 0 {
		return err
	}
	if t.Backup != nil {
		ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		return t.Backup.Read(ctx, missing, into)
	}
	complete, partial := t.Sources()
	var errs []error
	for _, s := range append(nearestFirst(complete), partial...) {
		if err := t.request(ctx, Classed{s, class}, into, missing); errors.Is(err, scstore.ErrNoSpace) {
			return err // another source would not help
		} else if err != nil {
			if errs = append(errs, fmt.Errorf("%s: %w", s.Name(), err)); ctx.Err() != nil {
				break
			}
		}
		if missing, err = lacks(); err != nil || len(missing) == 0 {
			return err
		}
	}
	err = fmt.Errorf("fetch blocks %d+%d of volume %s at %s: none of %d holders has them: %w",
		missing[0].First, missing[0].Count, t.Volume, t.At, len(complete)+len(partial), scstore.ErrUnreachable)
	if len(errs) > 0 {
		err = fmt.Errorf("%w: %w", err, errors.Join(errs...))
	}
	return err
}

// request asks one source for blocks.
func (t Target) request(ctx context.Context, from Classed, into propagate.Stage, missing []scstore.Extent) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	v := &propagate.Receiver{Jump: asked{missing}, Stage: into, Tally: t.Tally}
	if from.Class != quicnet.ClassDemand { // a guest does not wait for a further round trip
		v.Shortcut = t.Shortcut
	}
	err := v.Get(ctx, from, 0, wire.BlocksRequest{Volume: t.Volume, Position: t.At, Extents: missing})
	if err != nil && ctx.Err() != nil { // this side ended the stream, whose error is only "closed"
		return fmt.Errorf("no answer: %w: %w", context.Cause(ctx), scstore.ErrUnreachable)
	}
	return err
}
