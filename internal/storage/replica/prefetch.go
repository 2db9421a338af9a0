package replica

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/storage/replica/trace"
	"scstore/propagate/quicnet"
)

// An owner that lacks blocks fetches them all, in the order of their addresses (fill.go). A guest would wait
// a round trip for each read meanwhile. So the blocks that it will probably read go first, and fills pause:
// those of the last boot if it starts, and those that it used last if it has moved.
const (
	// MaxPrefetches is how many volumes are fetched by a trace at the same time.
	MaxPrefetches = 16

	prefetchChunks = 8  // of one request: 512 KiB
	prefetchAtOnce = 12 // requests; a read that the trace lacks waits behind them
	prefetchPoll   = 50 * time.Millisecond
	// fillYield is the longest pause of a fill, so that boots which follow each other do not starve it.
	fillYield = 30 * time.Second
)

// prefetch is the running fetch by a trace. Safe for concurrent use; mu is a leaf.
type prefetch struct {
	mu      sync.Mutex
	running bool
	coming  map[trace.Chunk]chan struct{} // closed when the request has ended
}

// startPrefetch fetches the blocks of a trace in the background, unless none is missing. mu is not held.
func (r *Replica) startPrefetch(revoked context.Context, find func(context.Context) trace.Trace) {
	p := &r.prefetch
	if !slices.ContainsFunc(r.chain(), func(l level) bool { return l.lacks }) {
		return
	}
	p.mu.Lock()
	running := p.running
	p.running = true
	p.mu.Unlock()
	end := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running, p.coming = false, nil
	}
	if !running && !r.set.take(r.set.prefetches, func(ctx context.Context) {
		defer end()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(revoked, cancel)()
		if err := r.fetchTrace(ctx, find(ctx)); err != nil && ctx.Err() == nil {
			r.set.log.Debug("not all was fetched ahead of the guest", "volume", r.id, "err", err)
		}
	}) {
		end()
	}
}

// nearestBoot returns the boot trace of the volume, or else of its nearest base that has one.
func (r *Replica) nearestBoot(ctx context.Context) trace.Trace {
	for _, l := range r.chain() {
		if t := l.r.bootTrace(ctx); t != nil {
			return t
		}
	}
	return nil
}

// level is a volume of a base chain, with the position at which its missing blocks are fetched.
type level struct {
	r     *Replica
	at    scstore.Position
	lacks bool
}

// chain returns the volume and its bases.
func (r *Replica) chain() (list []level) {
	for n := range maxChain {
		owner, at, err := r.level(n, scstore.Position{})
		if err != nil {
			break
		}
		owner.mu.Lock()
		lacks := owner.table != nil && owner.table.RemoteBlocks() > 0 && at != scstore.Position{} && !owner.has(at)
		owner.mu.Unlock()
		list = append(list, level{owner, at, lacks})
	}
	return list
}

func (r *Replica) fetchTrace(ctx context.Context, t trace.Trace) error {
	levels := slices.DeleteFunc(r.chain(), func(l level) bool { return !l.lacks })
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(prefetchAtOnce)
	for part := range slices.Chunk(t, prefetchChunks) {
		if ctx.Err() != nil || !r.set.roomy() {
			break
		}
		g.Go(func() error {
			defer r.prefetch.expect(part)()
			for _, l := range levels {
				if err := l.r.fetch(ctx, l.at, part.Extents(), quicnet.ClassHot); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// expect lets reads wait for some chunks, until the caller calls done.
func (p *prefetch) expect(part trace.Trace) (done func()) {
	ended := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.coming == nil {
		p.coming = map[trace.Chunk]chan struct{}{}
	}
	for _, c := range part {
		p.coming[c] = ended
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, c := range part {
			delete(p.coming, c)
		}
		close(ended)
	}
}

// await waits for the request that brings a block. It returns false at once if there is none.
func (p *prefetch) await(ctx context.Context, block scstore.BlockIndex) bool {
	p.mu.Lock()
	ended := p.coming[trace.ChunkOf(block)]
	p.mu.Unlock()
	if ended == nil {
		return false
	}
	select {
	case <-ended:
		return true
	case <-ctx.Done():
		return false
	}
}

// yieldToPrefetches waits while blocks are fetched by a trace.
func (s *Set) yieldToPrefetches(ctx context.Context) {
	for end := s.now() + fillYield; len(s.prefetches) > 0 && s.now() < end && ctx.Err() == nil; {
		pause(ctx, prefetchPoll)
	}
}

// stopwatch measures the time during which at least one request waits. Safe for concurrent use.
type stopwatch struct {
	mu      sync.Mutex
	waiting int
	since   time.Duration
	total   time.Duration
}

// add counts requests that begin or end to wait, and returns the total.
func (w *stopwatch) add(requests int, now time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiting > 0 {
		w.total += max(now-w.since, 0)
	}
	w.waiting, w.since = w.waiting+requests, max(w.since, now)
	return w.total
}

func (w *stopwatch) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total = 0
}

// Waited returns how long requests for a volume have waited for blocks of other hosts, since it was
// last booted from here.
func (s *Set) Waited(id scstore.VolumeID) time.Duration {
	if r, ok := s.lookup(id); ok {
		return r.waited.add(0, s.now())
	}
	return 0
}
