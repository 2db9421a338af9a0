package reuse

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"sync"
	"time"

	"scstore"
	"scstore/propagate"
	"scstore/propagate/codec"
	"scstore/propagate/wire"
)

const (
	// minBlocks is the shortest request that is worth a further round trip.
	minBlocks = 16
	// maxMissed is for how many blocks sums are requested although none is found: 64 MiB.
	maxMissed = 16 << 10
	// maxMissedNearby is the same for asking the other hosts of the site: 16 MiB.
	maxMissedNearby = 4 << 10
	// foundPays is for how many sums a block that was found pays.
	foundPays = 64
	// probeEvery: beyond maxMissed, one request in this many asks for sums.
	probeEvery = 8
	// claimPatience is the longest wait for another request.
	claimPatience = 30 * time.Second
)

// Host has the volumes in which blocks are found. Its methods are called concurrently.
type Host interface {
	// Project returns the project of a volume.
	Project(id scstore.VolumeID) string
	// MayReuse reports whether a project may get blocks of a volume.
	MayReuse(project string, from scstore.VolumeID) bool
	// ReadBlock reads what is at a place now. It returns false if there is no block.
	ReadBlock(at Place, p []byte) bool
	// Prepare is that of propagate.Shortcut. It may add the host's volumes to the Index.
	Prepare(ctx context.Context, blocks uint64)
}

// Getter gets blocks for one volume. Safe for concurrent use.
type Getter struct {
	Host
	Index  *Index
	Volume scstore.VolumeID

	asking, nearby odds // of asking the source for sums, and other hosts for blocks
}

var _ propagate.Shortcut = (*Getter)(nil)

// wanted is a block that is not staged yet.
type wanted struct {
	block scstore.BlockIndex
	sum   wire.Sum
}

var zeros [scstore.BlockSize]byte

// Hash calls add for each of some blocks, except for those of zeros.
func Hash(first scstore.BlockIndex, p []byte, add func(key uint64, block scstore.BlockIndex)) {
	for ; len(p) > 0; first, p = first+1, p[scstore.BlockSize:] {
		if block := p[:scstore.BlockSize]; !bytes.Equal(block, zeros[:]) {
			add(wire.SumOf(block, 0).Key, first)
		}
	}
}

// odds ends a kind of question while it finds nothing. Safe for concurrent use.
type odds struct {
	mu      sync.Mutex
	missed  int // blocks that were not found and not paid for
	skipped int // requests without the question
}

// poor reports whether so many blocks were missed.
func (o *odds) poor(limit int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.missed >= limit
}

// worth reports whether a request should ask, and counts its blocks as missed then.
func (o *odds) worth(blocks, limit int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.missed >= limit {
		if o.skipped++; o.skipped%probeEvery != 0 {
			return false
		}
	}
	o.missed = min(o.missed+blocks, limit)
	return true
}

// count adds blocks that were missed, and subtracts what those pay for that were found.
func (o *odds) count(missed, found, limit int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.missed = min(max(o.missed+missed-found*foundPays, 0), limit)
}

// Prepare is that of propagate.Shortcut. A transfer does not wait for the Index if nothing is found for its
// volume, or if it would delay a guest.
func (g *Getter) Prepare(ctx context.Context, blocks uint64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if g.asking.poor(maxMissed) || g.Awaited(g.Volume) {
		cancel()
	}
	g.Host.Prepare(ctx, blocks)
}

// Get is that of propagate.Shortcut.
func (g *Getter) Get(ctx context.Context, x *propagate.Exchange) error {
	project := g.Project(g.Volume)
	defer g.Staging(g.Volume)()
	r := &request{Getter: g, x: x, add: g.Index.Adder(g.Volume, project), finder: Finder{Host: g.Host, Index: g.Index, Project: project}}
	r.probes = g.asking.poor(maxMissed)
	if n := int(scstore.CountBlocks(x.Request.Extents)); n < minBlocks || !x.HasSums() || !g.asking.worth(n, maxMissed) {
		return x.Fetch(ctx, x.Request.Extents, func(first scstore.BlockIndex, p []byte) { Hash(first, p, r.add) })
	}
	rest, err := r.sums(ctx)
	if err == nil {
		rest, err = r.local(rest)
	}
	if err != nil {
		return err
	}
	own, later, others, release := g.Index.claims.take(project, rest)
	if own, err = r.local(own); err == nil { // another request may have ended just before
		err = r.fetch(ctx, own)
	}
	if release(); err != nil || len(later) == 0 {
		return err
	}
	await(ctx, others)
	if later, err = r.local(later); err != nil {
		return err
	}
	return r.fetch(ctx, later)
}

// await waits for other requests, but leaves the caller time to fetch the blocks itself.
func await(ctx context.Context, others map[chan struct{}]bool) {
	patience := claimPatience
	if end, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(end)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for done := range others {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

// request is one call of Get.
type request struct {
	*Getter
	x      *propagate.Exchange
	finder Finder
	add    func(key uint64, block scstore.BlockIndex)
	probes bool // it is one of the few that still ask for sums
}

// sums returns the requested blocks that the source has.
func (r *request) sums(ctx context.Context) (list []wanted, err error) {
	var salt [8]byte
	rand.Read(salt[:])
	r.finder.Salt = binary.BigEndian.Uint64(salt[:])
	sums, err := r.x.Sums(ctx, r.finder.Salt)
	if err != nil {
		return nil, err
	}
	for _, e := range r.x.Request.Extents {
		for block := e.First; block < e.End(); block, sums = block+1, sums[1:] {
			if sums[0] != (wire.Sum{}) {
				list = append(list, wanted{block, sums[0]})
			}
		}
	}
	return list, nil
}

// stage stages zeros, and the blocks whose content get returns. It returns the others, and how many it got.
func (r *request) stage(list []wanted, get func(i int) []byte) (rest []wanted, found int, err error) {
	hole, out := wire.SumOf(zeros[:], r.finder.Salt), runs{x: r.x}
	var got []wanted
	for i, w := range list {
		if w.sum == hole {
			err = out.add(w.block, nil)
		} else if p := get(i); p != nil {
			got, err = append(got, w), out.add(w.block, p)
		} else {
			rest = append(rest, w)
		}
		if err != nil {
			return nil, 0, err
		}
	}
	if err := out.flush(); err != nil {
		return nil, 0, err
	}
	for _, w := range got { // this volume may outlive the one that they came from
		r.add(w.sum.Key, w.block)
	}
	r.asking.count(0, len(got), maxMissed)
	return rest, len(got), nil
}

// local stages the blocks that this host has, and returns the others.
func (r *request) local(list []wanted) (rest []wanted, err error) {
	rest, _, err = r.stage(list, func(i int) []byte { return r.finder.Find(list[i].sum) })
	return rest, err
}

// borrow stages the blocks that nearby hosts have, and returns the others.
func (r *request) borrow(ctx context.Context, list []wanted) (rest []wanted, err error) {
	if len(list) == 0 || !r.probes && !r.nearby.worth(0, maxMissedNearby) {
		return list, nil
	}
	q := Query{Volume: r.Volume, Salt: r.finder.Salt, Sums: make(wire.Sums, len(list))}
	for i, w := range list {
		q.Sums[i] = w.sum
	}
	blocks, sure := r.Nearby(ctx, r.x.Source(), q)
	found := 0
	if rest = list; blocks != nil {
		rest, found, err = r.stage(list, func(i int) []byte { return blocks[i] })
	}
	missed := 0
	if sure {
		missed = len(rest)
	}
	r.nearby.count(missed, found, maxMissedNearby)
	return rest, err
}

// fetch gets blocks from nearby hosts or else from the source, and adds them to the Index.
func (r *request) fetch(ctx context.Context, list []wanted) error {
	list, err := r.borrow(ctx, list)
	if err != nil {
		return err
	}
	var extents []scstore.Extent
	keys := make(map[scstore.BlockIndex]uint64, len(list))
	for _, w := range list {
		if n := len(extents) - 1; n >= 0 && extents[n].End() == w.block {
			extents[n].Count++
		} else {
			extents = append(extents, scstore.Extent{First: w.block, Count: 1})
		}
		keys[w.block] = w.sum.Key
	}
	return r.x.Fetch(ctx, extents, func(first scstore.BlockIndex, p []byte) {
		for n := range scstore.BlockIndex(len(p) / scstore.BlockSize) {
			r.add(keys[first+n], first+n)
		}
	})
}

// runs stages neighbours together.
type runs struct {
	x    *propagate.Exchange
	run  scstore.Extent
	data []byte // empty for zeros
}

func (r *runs) add(block scstore.BlockIndex, p []byte) error {
	if block != r.run.End() || block%codec.MaxRunBlocks == 0 || (len(p) == 0) != (len(r.data) == 0) {
		if err := r.flush(); err != nil {
			return err
		}
		r.run.First = block
	}
	r.run.Count++
	r.data = append(r.data, p...)
	return nil
}

func (r *runs) flush() error {
	run, data := r.run, r.data
	if r.run.Count, r.data = 0, data[:0]; run.Count == 0 {
		return nil
	}
	if len(data) == 0 {
		data = nil
	}
	return r.x.Stage(run, data)
}
