package block

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/fs/block/disk"
)

// fill is the filler: it runs until ctx ends.
func (p *pool) fill(ctx context.Context) error {
	poll := time.NewTicker(poolPollInterval)
	defer poll.Stop()
	for {
		for ctx.Err() == nil && p.fillOne() {
		}
		select {
		case <-ctx.Done():
			p.mu.Lock()
			p.closed = true
			p.cond.Broadcast()
			p.mu.Unlock()
			return nil
		case <-p.wake:
		case <-poll.C:
		}
	}
}

// fillOne makes one spare, or deletes a free file, and reports whether there may be more to
// do.
func (p *pool) fillOne() bool {
	p.measure()
	p.mu.Lock()
	if p.err != nil || p.closed {
		p.mu.Unlock()
		return false
	}
	haveFree := len(p.free)
	want := len(p.spares) < p.level(spareTarget) || haveFree > 0 && len(p.spares) < p.level(spareTarget+recycledSpares) && p.creatable == 0 && !p.crowded && !p.trims
	var free freeFile
	if haveFree > 0 && (want || haveFree > p.freeMax || p.crowded || p.trims) {
		free = p.free[haveFree-1]
		p.free = p.free[:haveFree-1]
		p.making = true
	}
	id, borrows, leave := p.nextID, p.borrowing, p.reserveBytes
	if borrows {
		leave = p.floorBytes()
		defer p.endBorrowing()
	}
	p.hurry = p.hurry && want
	p.mu.Unlock()

	switch {
	case want && free.File != nil:
		return p.done(p.recycle(free, id))
	case want:
		return p.done(p.create(id, leave))
	case free.File != nil:
		return p.done(nil, p.unlink(free.File, free.name))
	}
	return false
}

func (p *pool) endBorrowing() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.borrowing = false
	p.cond.Broadcast()
}

// done adds a new spare and reports whether the filler should continue.
func (p *pool) done(g *segment, err error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.cond.Broadcast()
	p.making = false
	switch {
	case errors.Is(err, scstore.ErrNoSpace):
		p.full, p.creatable = true, 0
		return false
	case err != nil:
		p.err = err
		return false
	}
	p.full = false
	if g != nil {
		p.spares = append(p.spares, g)
		p.nextID++
	}
	return true
}

// create creates a segment file and reserves its space. Errors: ErrNoSpace if less than leaveBytes
// would stay free; no file is left then.
func (p *pool) create(id, leaveBytes uint64) (*segment, error) {
	size := p.segmentBytes()
	u, err := p.fs.Usage()
	if err != nil {
		return nil, fmt.Errorf("make segment: %w", err)
	}
	if u.FreeBytes < uint64(size)+leaveBytes {
		return nil, fmt.Errorf("make segment: %d bytes free: %w", u.FreeBytes, scstore.ErrNoSpace)
	}
	name := segmentName(id)
	temp := name + disk.NewSuffix // NewSuffix marks it as incomplete: a file with a segment's name has its full length
	f, err := p.fs.Create(temp)
	if err != nil {
		return nil, fmt.Errorf("make segment: %w", err)
	}
	g := newSegment(p.store, id, p.slots, f)
	if err = f.Allocate(size); err == nil {
		g.allocated, err = p.writeZeros(f)
	}
	if err == nil {
		err = p.finish(g)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make segment %s: %w", name, err), p.unlink(f, temp))
	}
	if err := p.fs.Rename(temp, name); err != nil {
		return nil, errors.Join(fmt.Errorf("make segment %s: %w", name, err), p.unlink(f, temp))
	}
	if err := p.fs.SyncDir(); err != nil {
		return nil, fmt.Errorf("make segment %s: %w", name, err)
	}
	return g, nil
}

// writeZeros fills the file, for those who flush often. For others everything would be written
// twice. It returns how many slots it has filled.
func (p *pool) writeZeros(f disk.File) (slots int, err error) {
	for slots < p.slots && p.wantsZeros() {
		end := min(slots+minSlots, p.slots)
		if err := zeroSlots(f, slots, end); err != nil {
			return 0, err
		}
		slots = end
	}
	return slots, nil
}

// zeroPieceSlots are filled with one write. Linux caches a larger write in a larger folio, and each small write or
// sync of a part of that folio then takes longer.
const zeroPieceSlots = 32

// zeros is never changed.
var zeros [zeroPieceSlots * scstore.BlockSize]byte

// zeroSlots fills the slots [from, to) of a file with zeros.
func zeroSlots(f disk.File, from, to int) error {
	for ; from < to; from += zeroPieceSlots {
		piece := zeros[:min(to-from, zeroPieceSlots)*scstore.BlockSize]
		if _, err := f.WriteAt(piece, int64(from)*scstore.BlockSize); err != nil {
			return err
		}
	}
	return nil
}

// wantsZeros reports whether zeros in the next spare will save time.
func (p *pool) wantsZeros() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.hurry && (p.often || len(p.spares) < zeroedSpares)
}

// recycle gives a dead segment's file a new id. The old content stays, but no old header
// verifies under the new id.
func (p *pool) recycle(f freeFile, id uint64) (*segment, error) {
	g, name := newSegment(p.store, id, p.slots, f.File), f.name
	g.allocated = f.allocated
	if err := p.fs.Rename(name, g.name); err != nil {
		return nil, fmt.Errorf("recycle segment %s: %w", name, err)
	}
	if err := p.finish(g); err != nil {
		return g, err
	}
	if err := p.fs.SyncDir(); err != nil {
		return g, fmt.Errorf("recycle segment %s: %w", name, err)
	}
	return g, nil
}

// finish writes the header of a new segment and makes the file durable.
func (p *pool) finish(g *segment) error {
	h := segmentHeader{slots: p.slots, store: p.store, id: g.id, incarnation: p.incarnation}
	if _, err := g.file.WriteAt(h.appendTo(nil), 0); err != nil {
		return fmt.Errorf("make segment %s: %w", g.name, err)
	}
	if err := g.file.Datasync(); err != nil {
		return fmt.Errorf("make segment %s: %w", g.name, err)
	}
	return nil
}

func (p *pool) unlink(f disk.File, name string) error {
	if err := errors.Join(f.Close(), p.fs.Remove(name)); err != nil {
		return fmt.Errorf("remove segment %s: %w", name, err)
	}
	return nil
}
