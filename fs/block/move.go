package block

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// moveBlocks is how many blocks the cleaner reads at a time.
const moveBlocks = 256

// relocation copies blocks to the cold stream, as a part of a checkpoint.
//
// The obvious way is to append the copies to the log, like writes. Then each flush of a guest
// has to wait for them, a restart has to replay them, and each has to be checked against the
// writes that happen meanwhile. Blocks that have outlived their segment would also be mixed with
// new ones, which die sooner, and be copied again and again.
//
// So the copies have segments of their own, which are not replayed, and their places become a
// run of the checkpoint. That run is older than the memtable, so later writes hide the copies as
// they hide the originals. A crash before the root is whole leaves the originals in force.
type relocation struct {
	ctx context.Context //nolint:containedctx // it lives for one call
	// choose returns the blocks to copy from the draft's map.
	choose func(*draft) (survivors, error)
	// victims are the segments that have nothing live besides these blocks.
	victims []*segment

	copied int // blocks, also those of an attempt that has failed
	freed  int // victims
}

// survivors are versions that are still needed, in lists that are ascending by address. The
// first list has those that the head shows. The others have those that only pins show, which
// are flagged.
type survivors [][]entry

// add adds a version to a list, which may be the first one beyond the end.
func (v *survivors) add(list int, e entry) {
	for list >= len(*v) {
		*v = append(*v, nil)
	}
	if e.loc &^= locKept; list > 0 {
		e.loc |= locKept
	}
	(*v)[list] = appendEntry((*v)[list], e)
}

func appendEntry(list []entry, e entry) []entry {
	if n := len(list); n > 0 && list[n-1].continuedBy(e) {
		list[n-1].count += e.count
		return list
	}
	return append(list, e)
}

// run copies the blocks and adds their run to the draft.
func (r *relocation) run(d *draft) error {
	s := d.store
	lists, err := r.choose(d)
	if err != nil {
		return err
	}
	c := copier{store: s, vacated: map[uint64]uint64{}, buf: make([]byte, moveBlocks*scstore.BlockSize)}
	defer func() { r.copied += c.copied }()
	var cursors []cursor
	for _, list := range lists {
		copies, err := c.copyAll(r.ctx, list)
		if err != nil {
			return errors.Join(err, s.syncCold())
		}
		cursors = append(cursors, &listCursor{copies})
		d.fresh += uint64(len(copies))
	}
	if err := s.syncCold(); err != nil {
		return err
	}
	made, err := s.writeRuns(newMerger(cursors), allAddresses, nil, unlimitedEntries)
	if err != nil {
		return err
	}
	d.layout, d.vacated = d.layout.withWide(0, made), c.vacated
	d.emptied = slices.DeleteFunc(slices.Clone(r.victims), func(g *segment) bool { return g.damaged.Load() })
	r.freed = len(d.emptied)
	return nil
}

// syncCold makes the cold stream durable. A restart does not append to its active segment
// again, so the checksum table is written as far as it goes. An error poisons the store: a later
// sync may report success for pages that the kernel has dropped.
func (s *Store) syncCold() error {
	a := s.cold
	if a.seg == nil || !a.open && len(a.unsynced) == 1 {
		return nil
	}
	err := a.closeGroup()
	if err == nil {
		err = a.seg.writeSums()
	}
	if err == nil {
		err = a.sync()
	}
	if err == nil {
		return nil
	}
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.poisonLocked(err)
}

// emptying returns the relocation that empties segments. They are covered by a checkpoint.
func emptying(ctx context.Context, victims []*segment) *relocation {
	r := &relocation{ctx: ctx, victims: victims}
	r.choose = func(d *draft) (survivors, error) {
		var written []addressRange
		prefetchVictims(victims)
		for _, g := range victims {
			written = d.store.appendWritten(written, g)
		}
		return d.survivorsOf(victims, written)
	}
	return r
}

// appendWritten appends the addresses of all blocks that were written to a segment. If a header
// is unreadable, it marks the segment as damaged, which keeps it.
func (s *Store) appendWritten(written []addressRange, g *segment) []addressRange {
	page := make([]byte, scstore.BlockSize)
	for at := 1; at < g.next; {
		h, _, err := g.readHeader(s.id, page, at)
		var records []record
		if err == nil {
			records, err = h.decode()
		}
		if err != nil {
			g.damaged.Store(true)
			s.report(Damage{Kind: DamageHeader, Segment: g.id, Slot: at, Err: err})
			return written
		}
		for i := range records {
			if r := &records[i]; r.kind.hasSlots() {
				written = append(written, blocksOf(r.table, r.first, r.first+r.count))
			}
		}
		at += 1 + h.dataSlots
	}
	return written
}

// survivorsOf looks up the addresses that were written to the victims, and returns the versions
// in them that are still needed. In the order of addresses, each page of the map is read once.
func (d *draft) survivorsOf(victims []*segment, written []addressRange) (found survivors, err error) {
	leaving := map[uint64]bool{}
	for _, g := range victims {
		leaving[g.id] = !g.damaged.Load()
	}
	keep := &retention{table: d.store.retained()}
	collect := func(versions []entry) bool {
		hidden := 0
		for i, e := range keep.keep(versions) {
			if e.loc.stored() && leaving[e.loc.segment()] {
				hidden += min(i, 1)
				found.add(hidden, e)
			}
		}
		return true
	}
	slices.SortFunc(written, func(a, b addressRange) int { return a.from.compare(b.from) })
	w := d.store.newMapWalker(d.layout)
	for _, within := range written {
		if within.from = later(within.from, w.reached); within.empty() {
			continue
		}
		if err := w.visit(within, collect); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// copier copies blocks to the cold stream.
type copier struct {
	store   *Store
	buf     []byte
	batch   []entry // to be read together
	vacated map[uint64]uint64
	copied  int
}

// copyAll copies the blocks of the entries, and returns the entries for the copies. Blocks of
// zeros become holes. It leaves out damaged blocks, and marks their segments.
func (c *copier) copyAll(ctx context.Context, list []entry) (copies []entry, err error) {
	copies = make([]entry, 0, len(list))
	for len(list) > 0 {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		c.batch = c.batch[:0]
		for room := uint64(moveBlocks); room > 0 && len(list) > 0; {
			e := list[0]
			if e.count > room {
				list[0], e = e.clip(e.first+room, e.end()), e.clip(e.first, e.first+room)
			} else {
				list = list[1:]
			}
			c.batch, room = append(c.batch, e), room-e.count
		}
		if copies, err = c.copyBatch(copies); err != nil {
			return nil, err
		}
		c.store.cold.writeBack()
	}
	return copies, nil
}

func (c *copier) copyBatch(copies []entry) ([]entry, error) {
	s, waiting := c.store, false
	for i, e := range c.batch {
		data := c.buf[:e.count*scstore.BlockSize]
		owner := func() scstore.VolumeID { return s.capture.volume(e.table) }
		ok, err := s.readData(owner, e.first, e.loc, data, !waiting)
		if err == nil && !ok {
			for _, rest := range c.batch[i:] {
				s.prefetch(rest.loc, int(rest.count))
			}
			waiting = true
			_, err = s.readData(owner, e.first, e.loc, data, false)
		}
		if errors.Is(err, scstore.ErrCorrupt) {
			s.segment(e.loc.segment()).damaged.Store(true)
			continue
		}
		if err == nil {
			copies, err = c.write(copies, e, data)
		}
		if err != nil {
			return nil, fmt.Errorf("copy live blocks: %w", err)
		}
		c.vacated[e.loc.segment()] += e.count
	}
	return copies, nil
}

// write appends the data of an entry to the cold stream, and the entries for it to copies.
func (c *copier) write(copies []entry, e entry, data []byte) ([]entry, error) {
	for len(data) > 0 {
		n, blank := scstore.LeadingBlocks(data)
		at := locHole
		if !blank {
			var err error
			r := record{kind: recordData, gen: e.gen, table: e.table, first: e.first, count: uint64(n)}
			if n, at, err = c.store.appendTo(c.store.cold, r, data, reserveCheckpoint); err != nil {
				return nil, err
			}
			c.copied += n
			c.store.metrics.copiedBytes.Add(float64(n * scstore.BlockSize))
		}
		copies = appendEntry(copies, entry{e.table, e.gen, e.first, uint64(n), at | e.loc&locKept})
		e.first, data = e.first+uint64(n), data[n*scstore.BlockSize:]
	}
	return copies, nil
}

// volume returns the id of a captured table.
func (c *capture) volume(no uint32) scstore.VolumeID {
	if i := slices.IndexFunc(c.tables, func(t rootTable) bool { return t.no == no }); i >= 0 {
		return c.tables[i].id
	}
	return scstore.VolumeID{}
}
