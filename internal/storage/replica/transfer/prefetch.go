package transfer

import (
	"context"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/storage/replica/trace"
	"scstore/propagate/quicnet"
)

const (
	prefetchChunks = 8  // of one request: 512 KiB
	prefetchAtOnce = 12 // requests; a read that the trace lacks waits behind them
)

// Prefetch lets the reads of one volume wait for the requests of a prefetch, instead of asking again. The zero value
// is ready for use.
type Prefetch struct {
	mu     sync.Mutex
	coming map[trace.Chunk]chan struct{} // is closed when the request for the chunk has ended
}

// Prefetch fetches the blocks of a trace in its order, at each volume of a base chain, as long as more returns true.
func (f *Fetcher) Prefetch(ctx context.Context, p *Prefetch, chain []Target, t trace.Trace, more func() bool) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(prefetchAtOnce)
	for part := range slices.Chunk(t, prefetchChunks) {
		if ctx.Err() != nil || !more() {
			break
		}
		g.Go(func() error {
			defer p.expect(part)()
			for _, target := range chain {
				if err := f.Blocks(ctx, target, part.Extents(), quicnet.ClassHot); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// expect lets reads wait for some chunks, until the caller calls done.
func (p *Prefetch) expect(part trace.Trace) (done func()) {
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

// Await waits for the request that brings a block. It returns false at once if there is none.
func (p *Prefetch) Await(ctx context.Context, block scstore.BlockIndex) bool {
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
