package stock

import (
	"bufio"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/reuse"
)

const (
	// MaxNeighbours is how many hosts of the site are asked for a block. In a larger site they take turns.
	MaxNeighbours = 8

	// A neighbour has greetTimeout for the first byte of its answer, and answerTimeout for all of it.
	greetTimeout  = 250 * time.Millisecond
	answerTimeout = roundPatience + time.Second
	// After a failure it is not asked for restMin, and twice as long after each further one.
	restMin = 5 * time.Second
	restMax = 5 * time.Minute
	// favourFor is for how many queries a neighbour that had blocks is asked before the others.
	favourFor = 64
)

// neighbour is what is known about another host of the site. It is guarded by Stock.mu.
type neighbour struct {
	favour int           // queries that are left
	rest   time.Duration // the latest one; 0 after an answer
	until  time.Time     // its end
}

// Nearby is that of reuse.SiteHost. Neighbours that had blocks lately are asked first, one after the other, so that
// no block comes twice. The others are asked together, so that those without any cost one round trip.
func (k *Stock) Nearby(ctx context.Context, source propagate.Source, q reuse.Query) (blocks [][]byte, sure bool) {
	asked, _ := source.(transfer.Classed)
	peer, ok := asked.Source.(transfer.Host)
	if !ok {
		return nil, false
	}
	favoured, others, round := k.choose(peer.Disk)
	if len(favoured)+len(others) == 0 {
		return nil, false
	}
	if k.Awaited(q.Volume) {
		round.blocks = 0
	}
	if end, ok := ctx.Deadline(); ok { // the source needs time, too
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	s := &search{k: k, class: asked.Class, all: query{q, round}, blocks: make([][]byte, len(q.Sums))}
	for _, disk := range favoured {
		s.ask(ctx, disk, s.missing())
	}
	missing := s.missing()
	var asking sync.WaitGroup
	for _, disk := range others {
		asking.Go(func() { s.ask(ctx, disk, missing) })
	}
	asking.Wait()
	return s.blocks, !s.unsure
}

// choose returns the neighbours that are asked instead of a source, and the round.
func (k *Stock) choose(source scstore.DiskID) (favoured, others []scstore.DiskID, r round) {
	all := slices.DeleteFunc(k.o.Cluster.Neighbours(source), func(d scstore.DiskID) bool {
		v := k.o.Net.Version(d) // two hosts that have never met find it out with the first query
		return v != 0 && v < quicnet.WireContent
	})
	now := time.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	for i := range all {
		disk := all[(k.turn+i)%len(all)]
		switch n := k.neighbours[disk]; {
		case n != nil && now.Before(n.until):
		case n != nil && n.favour > 0 && len(favoured) < MaxNeighbours/2:
			favoured = append(favoured, disk)
		default:
			others = append(others, disk)
		}
	}
	others = others[:min(len(others), MaxNeighbours-len(favoured))]
	k.turn += len(others)
	return favoured, others, k.round
}

// judge records how a query has ended.
func (k *Stock) judge(disk scstore.DiskID, found bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	n := k.neighbours[disk]
	if n == nil {
		n = &neighbour{}
		k.neighbours[disk] = n
	}
	switch now := time.Now(); {
	case now.Before(n.until): // queries that ran together fail together, and count once
	case err != nil:
		n.rest = min(max(2*n.rest, restMin), restMax)
		n.favour, n.until = 0, now.Add(n.rest)
	case found:
		n.favour, n.rest = favourFor, 0
	default:
		n.favour, n.rest = max(n.favour-1, 0), 0
	}
}

// search is one call of Nearby.
type search struct {
	k     *Stock
	class quicnet.Class
	all   query

	mu     sync.Mutex
	blocks [][]byte
	unsure bool
}

// missing returns the numbers of the blocks that have not come. No query is running.
func (s *search) missing() (list []int) {
	for i, p := range s.blocks {
		if p == nil {
			list = append(list, i)
		}
	}
	return list
}

// ask asks one neighbour for some of the blocks.
func (s *search) ask(ctx context.Context, disk scstore.DiskID, numbers []int) {
	for part := range slices.Chunk(numbers, MaxSums) {
		q, found := s.all, false
		q.Sums = nil
		for _, n := range part {
			q.Sums = append(q.Sums, s.all.Sums[n])
		}
		sure, err := s.k.exchange(ctx, disk, s.class, q, func(i int, p []byte) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.blocks[part[i]], found = p, true
		})
		s.mu.Lock()
		s.unsure = s.unsure || err == nil && !sure
		s.mu.Unlock()
		if ctx.Err() != nil { // that is not the neighbour's fault
			return
		}
		if s.k.judge(disk, found, err); err != nil {
			s.k.o.Logger.Debug("a host of this site is not asked for blocks for a while", "host", disk, "err", err)
			return
		}
	}
}

// exchange sends a query and reads its answer. Errors: ErrUnreachable if that takes too long; those of the
// network and of readBlocks.
func (k *Stock) exchange(ctx context.Context, disk scstore.DiskID, class quicnet.Class, q query, found func(i int, p []byte)) (sure bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(k.atLeast(greetTimeout), cancel)
	defer timer.Stop()
	stream, err := k.o.Net.OpenStream(ctx, disk, class, quicnet.KindContent)
	if err != nil {
		return false, fmt.Errorf("ask for blocks: %w", err)
	}
	defer stream.Close()
	defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
	r := bufio.NewReader(stream)
	if _, err = stream.Write(q.encode()); err == nil {
		err = stream.CloseWrite()
	}
	if err == nil {
		err = readVersion(r)
	}
	if err == nil {
		timer.Reset(k.atLeast(answerTimeout))
		sure, err = readBlocks(r, q.Query, found)
	}
	switch {
	case err == nil:
		_, _ = r.ReadByte() // a stream that is closed before its end looks like a failure to the other side
		return sure, nil
	case ctx.Err() != nil: // this side ended the stream, whose error is only "closed"
		err = scstore.ErrUnreachable
	}
	return false, fmt.Errorf("ask for blocks: %w", err)
}
