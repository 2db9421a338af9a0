package block

import (
	"errors"
	"fmt"
	"sync"

	"scstore"
)

const (
	// resolveBlocks is how many blocks are looked up at a time (32 MiB).
	resolveBlocks = 8192
	// MaxMoves bounds how often a read restarts because the cleaner moved its blocks.
	MaxMoves = 100
)

// errMoved: a segment was recycled between lookup and read. Look the block up again.
var errMoved = errors.New("the block was moved")

// scratch has the buffers for looking up many blocks.
type scratch struct {
	locs [resolveBlocks]loc
	gens [resolveBlocks]uint32
}

var scratches = sync.Pool{New: func() any { return new(scratch) }}

// read fills p with whole blocks of the view, from first on, and verifies each one: steps
// R2 to R4. It appends to gaps the runs without data here. Holes are zeroed in p; the parts
// for absent and remote blocks are left unchanged. If now is set and the read would have to
// wait for the device, ok is false and p is undefined.
//
// Errors: ErrCorrupt for blocks that fail to verify, ErrInvalid, ErrNotFound once the
// volume was deleted.
func (t *Table) read(view uint32, first scstore.BlockIndex, p []byte, gaps []scstore.Piece, now bool) (_ []scstore.Piece, ok bool, err error) {
	count := uint64(len(p)) / scstore.BlockSize
	if len(p)%scstore.BlockSize != 0 {
		return gaps, false, fmt.Errorf("volume %s: read of %d bytes: %w", t.id, len(p), scstore.ErrInvalid)
	}
	if err := t.check(first, count); err != nil {
		return gaps, false, err
	}
	if t.quarantined.Load() {
		return gaps, false, t.quarantineError()
	}
	t.store.idle.noteRequest(count)
	t.readAhead(view, uint64(first), count)
	if count == 1 {
		var locs [1]loc
		var gens [1]uint32
		return t.readRun(view, uint64(first), p, gaps, now, locs[:], gens[:])
	}
	sc := scratches.Get().(*scratch)
	defer scratches.Put(sc)
	for done := uint64(0); done < count; {
		n := min(count-done, resolveBlocks)
		part := p[done*scstore.BlockSize : (done+n)*scstore.BlockSize]
		gaps, ok, err = t.readRun(view, uint64(first)+done, part, gaps, now, sc.locs[:n], sc.gens[:n])
		if err != nil || !ok {
			return gaps, ok, err
		}
		done += n
	}
	return gaps, true, nil
}

// readRun reads up to resolveBlocks blocks.
func (t *Table) readRun(view uint32, first uint64, p []byte, gaps []scstore.Piece, now bool, locs []loc, gens []uint32) ([]scstore.Piece, bool, error) {
	have := len(gaps)
	for range MaxMoves {
		gaps = gaps[:have]
		ok, err := t.store.resolve(t, view, first, locs, gens, now)
		waiting := false // for the device, which was told about all blocks that follow
		for i := 0; err == nil && ok && i < len(locs); {
			n := sameRun(locs[i:])
			part := p[i*scstore.BlockSize : (i+n)*scstore.BlockSize]
			extent := scstore.Extent{First: scstore.BlockIndex(first) + scstore.BlockIndex(i), Count: uint64(n)}
			switch {
			case locs[i] == 0:
				gaps = append(gaps, scstore.Piece{Extent: extent, State: scstore.PieceAbsent})
			case locs[i].isHole():
				clear(part)
				gaps = append(gaps, scstore.Piece{Extent: extent, State: scstore.PieceHole})
			case locs[i].isRemote():
				gaps = append(gaps, scstore.Piece{Extent: extent, State: scstore.PieceRemote})
			default:
				try := now || !waiting && (i+n < len(locs) || t.streams.suspected.Load())
				ok, err = t.store.readData(t.ID, uint64(extent.First), locs[i], part, try)
				if err == nil && !ok {
					t.streams.missed(first, uint64(len(locs)))
				}
				if err == nil && !ok && !now {
					t.store.prefetchAll(locs[i:])
					ok, waiting = true, true
					continue
				}
			}
			i += n
		}
		switch {
		case errors.Is(err, errMoved):
			continue
		case t.deleted.Load():
			return gaps, false, fmt.Errorf("read volume %s: %w", t.id, scstore.ErrNotFound)
		}
		return gaps, ok, err
	}
	return gaps, false, fmt.Errorf("read volume %s at block %d: moved %d times: %w", t.id, first, MaxMoves, scstore.ErrBusy)
}

// sameRun returns how many of locs continue the run that the first one begins.
func sameRun(locs []loc) int {
	n := 1
	if !locs[0].stored() {
		for n < len(locs) && locs[n] == locs[0] {
			n++
		}
		return n
	}
	for n < len(locs) && locs[n].stored() && locs[0].plus(uint64(n))&^locFlags == locs[n]&^locFlags {
		n++
	}
	return n
}

// resolve looks up the blocks [first, first+len(locs)) of a table in a view: step R2. A
// zero loc means that the table does not know the block. gens has the same length and is
// scratch space at the head.
//
// At the head, the newest source that knows a block is right, because versions that only
// pins show are flagged. A pinned view takes the newest generation that it may see, from
// any source. The head of a table with dead generations is resolved like a pinned view,
// until a merge has removed them from the map. In these two cases gens returns the
// generation of each block.
func (s *Store) resolve(t *Table, asked uint32, first uint64, locs []loc, gens []uint32, now bool) (ok bool, err error) {
	clear(locs)
	table, end, missing := t.no, first+uint64(len(locs)), len(locs)
	s.mapMu.RLock()
	dead := t.dead
	view := viewOf(asked, dead)
	fill := func(gen uint32, from, count uint64, at loc) {
		for i := from; i < from+count; i++ {
			old := &locs[i-first]
			switch {
			case *old == 0:
				missing--
			case view == headGen || gen <= gens[i-first]:
				continue
			}
			*old, gens[i-first] = at.plus(i-from), gen
		}
	}
	for _, m := range [2]*memtable{s.mem, s.frozen} {
		if m == nil || missing == 0 && view == headGen {
			continue
		}
		for _, gen := range m.gens[table] {
			if missing == 0 && view == headGen {
				break
			}
			if gen > view || dead.has(gen) {
				continue
			}
			m.layers[layerKey{table, gen}].scan(first, end, func(from, count uint64, at loc) bool {
				if view != headGen || !at.isKept() {
					fill(gen, from, count, at)
				}
				return true
			})
		}
	}
	l := s.layout
	s.mapMu.RUnlock()

	within := blocksOf(table, first, end)
	for r := range l.over(&within) {
		if missing == 0 && view == headGen {
			break
		}
		ok, err := s.scan(r, table, first, end, view, now, func(e entry) verdict {
			if view == headGen && e.loc.isKept() || dead.has(e.gen) {
				return scanOn
			}
			e = e.clip(first, end)
			fill(e.gen, e.first, e.count, e.loc)
			if missing == 0 && view == headGen {
				return scanStop
			}
			return scanBeyond // older versions of the interval are hidden
		})
		if err != nil || !ok {
			return ok, err
		}
	}
	return true, nil
}

// viewOf returns the view to resolve with: lastGen for the head of a table with dead
// generations.
func viewOf(view uint32, dead genRanges) uint32 {
	if view == headGen && dead != nil {
		return lastGen
	}
	return view
}

// readData reads and verifies the run of blocks stored at at: steps R3 and R4. The volume and its
// first block are for a report of damage.
func (s *Store) readData(volume func() scstore.VolumeID, first uint64, at loc, p []byte, now bool) (ok bool, err error) {
	count := len(p) / scstore.BlockSize
	g := s.segment(at.segment())
	if g == nil {
		return false, errMoved
	}
	if at.slot()+count > int(g.visible.Load()) {
		if err := s.Publish(); err != nil {
			return false, err
		}
	}
	if now {
		if ok, err = g.file.ReadNowAt(p, int64(at.slot())*scstore.BlockSize); err != nil || !ok {
			return false, s.movedOr(g, err)
		}
	} else if err := readFull(g.file, p, int64(at.slot())*scstore.BlockSize); err != nil {
		return false, s.movedOr(g, fmt.Errorf("read segment %x: %w", g.id, err))
	}
	for i := range count {
		slot := at.slot() + i
		sums, ok, err := g.sumPage(s.cache, slot, now)
		if err != nil || !ok {
			return false, s.movedOr(g, err)
		}
		block := p[i*scstore.BlockSize : (i+1)*scstore.BlockSize]
		if got := g.seed.sum(block, slot); got != sums.sum(slot) {
			if err := s.verifyAgain(volume(), g, slot, first+uint64(i), got); err != nil {
				return false, err
			}
		}
	}
	if g.gone.Load() {
		return false, errMoved
	}
	return true, nil
}

// movedOr returns errMoved in place of err if the segment was recycled meanwhile.
func (s *Store) movedOr(g *segment, err error) error {
	if g.gone.Load() {
		return errMoved
	}
	return err
}

// verifyAgain compares got, the checksum of the data, with the one in the group's header
// after the table's did not match: the data may be intact and the table damaged.
func (s *Store) verifyAgain(volume scstore.VolumeID, g *segment, slot int, block uint64, got uint32) error {
	want, err := g.headerSum(s.id, slot)
	switch {
	case g.gone.Load():
		return errMoved
	case err == nil && got == want:
		s.report(Damage{Kind: DamageTable, Segment: g.id, Slot: slot, Volume: volume, Block: block, Healed: true})
		return nil
	}
	damaged := &DamagedError{Damage{Kind: DamageData, Segment: g.id, Slot: slot, Volume: volume, Block: block}}
	d := damaged.Damage
	d.Err = damaged
	s.report(d)
	return damaged
}
