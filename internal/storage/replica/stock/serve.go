package stock

import (
	"context"
	"fmt"
	"time"

	"scstore"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/reuse"
)

const (
	// MaxServed is how many queries of neighbours are answered at the same time.
	MaxServed = 256

	// The queries of a round wait at most this long for a scan, because the asker has another way to its blocks.
	roundPatience = time.Second
	// serveTimeout ends the stream of an asker that has stopped.
	serveTimeout = 10 * time.Second
)

// asker is the latest round of a neighbour.
type asker struct {
	round uint64
	scan  *scan // that it waits for; nil: none
	until time.Time
}

// Serve answers a stream of quicnet.KindContent. Errors: ErrBusy, ErrVersion, ErrCorrupt, those of the stream.
func (k *Stock) Serve(ctx context.Context, from scstore.DiskID, _ quicnet.Class, s propagate.Stream) error {
	select {
	case k.serving <- struct{}{}:
		defer func() { <-k.serving }()
	default:
		return fmt.Errorf("answer more than %d queries for blocks at once: %w", MaxServed, scstore.ErrBusy)
	}
	defer time.AfterFunc(k.atLeast(serveTimeout), func() { _ = s.Close() }).Stop()
	q, err := readQuery(s)
	if err != nil {
		return fmt.Errorf("read a query for blocks: %w", err)
	}
	if _, err = s.Write([]byte{version}); err == nil {
		a := k.enter(from, q.round)
		sure := a.scan == nil || a.scan.ended() || q.round.blocks > 0 && a.scan.await(ctx, k.atLeast(time.Until(a.until)))
		f := reuse.Finder{Host: k, Index: &k.Index, Project: k.Project(q.Volume), Salt: q.Salt}
		err = writeBlocks(s, q.Sums, f.Find, sure)
	}
	if err != nil {
		return fmt.Errorf("answer a query for blocks: %w", err)
	}
	return s.CloseWrite()
}

// enter does for the first query of a round what Prepare does for a transfer of this host.
func (k *Stock) enter(from scstore.DiskID, r round) asker {
	k.mu.Lock()
	a, known := k.askers[from]
	begin := false
	if r.blocks >= scanAfter && (!known || a.round != r.number) {
		a = asker{round: r.number}
		if a.scan, begin = k.want(uint64(r.blocks)); a.scan != nil {
			a.until = a.scan.wanted.Add(min(max(waitFor(uint64(r.blocks)), scanGrace), roundPatience))
		}
		k.askers[from] = a
	}
	k.mu.Unlock()
	if begin {
		k.begin()
	}
	return a
}
