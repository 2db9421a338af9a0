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

	mu      sync.Mutex
	missed  int // sums that found nothing and were not paid for
	skipped int // requests without sums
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

// worth reports whether a request should ask for sums.
func (g *Getter) worth(blocks int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.missed >= maxMissed {
		if g.skipped++; g.skipped%probeEvery != 0 {
			return false
		}
	}
	g.missed = min(g.missed+blocks, maxMissed)
	return true
}

func (g *Getter) found(blocks int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.missed = max(g.missed-blocks*foundPays, 0)
}

// Get is that of propagate.Shortcut.
func (g *Getter) Get(ctx context.Context, x *propagate.Exchange) error {
	project := g.Project(g.Volume)
	r := &request{Getter: g, x: x, project: project, add: g.Index.Adder(g.Volume, project), allowed: map[scstore.VolumeID]bool{}}
	if n := int(scstore.CountBlocks(x.Request.Extents)); n < minBlocks || !x.HasSums() || !g.worth(n) {
		return x.Fetch(ctx, x.Request.Extents, func(first scstore.BlockIndex, p []byte) { Hash(first, p, r.add) })
	}
	rest, err := r.sums(ctx)
	if err == nil {
		rest, err = r.stage(rest)
	}
	if err != nil {
		return err
	}
	own, later, others, release := g.Index.claims.take(project, rest)
	if own, err = r.stage(own); err == nil { // another request may have ended just before
		err = r.fetch(ctx, own)
	}
	if release(); err != nil || len(later) == 0 {
		return err
	}
	await(ctx, others)
	if later, err = r.stage(later); err != nil {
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
	x       *propagate.Exchange
	project string
	salt    uint64
	add     func(key uint64, block scstore.BlockIndex)
	allowed map[scstore.VolumeID]bool
	places  []Place
}

// sums returns the requested blocks that the source has.
func (r *request) sums(ctx context.Context) (list []wanted, err error) {
	var salt [8]byte
	rand.Read(salt[:])
	r.salt = binary.BigEndian.Uint64(salt[:])
	sums, err := r.x.Sums(ctx, r.salt)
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

// stage stages the blocks that this host has, and returns the others.
func (r *request) stage(list []wanted) (rest []wanted, err error) {
	hole, found := wire.SumOf(zeros[:], r.salt), 0
	out := runs{x: r.x}
	var block [scstore.BlockSize]byte
	var next Place // after the previous block, if that was found
	for _, w := range list {
		if w.sum == hole {
			err = out.add(w.block, nil)
		} else if next = r.find(w.sum, next, block[:]); next != (Place{}) {
			err = out.add(w.block, block[:])
			next.Block++
			found++
		} else {
			rest = append(rest, w)
		}
		if err != nil {
			return nil, err
		}
	}
	r.found(found)
	return rest, out.flush()
}

// find reads a block with the sum into p, and returns its place, or the zero Place. It tries guess first:
// files have many blocks, so a full Index that knows one of them finds the rest.
func (r *request) find(sum wire.Sum, guess Place, p []byte) Place {
	has := func(at Place) bool { return r.ReadBlock(at, p) && wire.SumOf(p, r.salt) == sum }
	if guess != (Place{}) && has(guess) {
		return guess
	}
	r.places = r.Index.find(r.places[:0], sum.Key)
	for _, at := range r.places {
		may, known := r.allowed[at.Volume]
		if !known {
			may = r.MayReuse(r.project, at.Volume)
			r.allowed[at.Volume] = may
		}
		if !may {
			continue
		}
		if has(at) {
			return at
		}
		r.Index.forget(sum.Key, at)
	}
	return Place{}
}

// fetch gets blocks from the source, and adds them to the Index.
func (r *request) fetch(ctx context.Context, list []wanted) error {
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
