package block

import (
	"fmt"
	"sort"
	"sync"
	"sync/atomic"

	"scstore"
)

// run is an immutable sorted part of the extent map: a B+tree of map pages in the map
// stream. Runs are ordered by age: entries of a newer run hide those of an older one.
type run struct {
	id      uint32
	entries uint64
	pages   []pageRef // pages in memory; the last one is the tree's root
	places  []pageExtent

	addresses addressRange // from its first entry to the end of its last
	// flagged: it may have entries that are flagged as kept.
	flagged bool
	// unreadable: a page failed to verify, so merges leave the run alone.
	unreadable atomic.Bool
	// wasted is set for a base if most entries of its partition are not needed any more.
	wasted atomic.Bool

	// newest has the newest generation of each table in the run. For a run loaded from a
	// root, it is determined on first use.
	newestMu sync.Mutex
	newest   map[uint32]uint32
	complete bool // newest has all tables of the run
}

// pageExtent says where pages [first, first+count) of a run are.
type pageExtent struct {
	first, count uint32
	at           loc
}

// locate returns where page index is stored.
func (r *run) locate(index uint32) (at loc, consecutive uint32) {
	x := r.places[sort.Search(len(r.places), func(i int) bool { return r.places[i].first > index })-1]
	return x.at.plus(uint64(index - x.first)), x.first + x.count - index
}

// findAddresses determines the range of a run that was loaded from a root. If the pages that
// tell are damaged, the run may have any address.
func (s *Store) findAddresses(r *run) error {
	r.addresses, r.flagged = allAddresses, true
	page, _, err := s.page(r, uint32(len(r.pages)-1), false)
	if err != nil || page.count() == 0 {
		return err
	}
	from := page.entry(0).addresses().from
	for page.level() > 0 {
		if page, _, err = s.page(r, uint32(page.entry(page.count()-1).loc), false); err != nil {
			return err
		}
	}
	r.addresses = addressRange{from, page.entry(page.count() - 1).addresses().to}
	return nil
}

// page returns page index, from memory or disk. If now is set and it would have to wait for
// the device, ok is false. Errors: ErrCorrupt.
func (s *Store) page(r *run, index uint32, now bool) (page mapPage, ok bool, err error) {
	ref := &r.pages[index]
	if p := s.cache.get(ref); p != nil {
		return p.data[:], true, nil
	}
	at, _ := r.locate(index)
	g := s.segment(at.segment())
	if g == nil {
		return nil, false, errMoved
	}
	p := newCachedPage()
	off := int64(at.slot()) * scstore.BlockSize
	if now {
		if ok, err := g.file.ReadNowAt(p.data[:], off); err != nil || !ok {
			return nil, false, s.movedOr(g, err)
		}
	} else if err := readFull(g.file, p.data[:], off); err != nil {
		return nil, false, s.movedOr(g, fmt.Errorf("read map page %d of run %d: %w", index, r.id, err))
	}
	if err := s.verifyPage(r, index, g, p.data[:]); err != nil {
		return nil, false, err
	}
	return s.cache.add(ref, p).data[:], true, nil
}

// verifyPage checks a page that was read from g. Errors: ErrCorrupt, errMoved.
func (s *Store) verifyPage(r *run, index uint32, g *segment, p []byte) error {
	_, err := parseMapPage(p, s.id, r.id, index)
	switch {
	case err == nil:
		return nil
	case g.gone.Load():
		return errMoved
	}
	at, _ := r.locate(index)
	r.unreadable.Store(true)
	s.report(Damage{Kind: DamageMap, Segment: g.id, Slot: at.slot(), Err: err})
	return err
}

// runBuilder writes a run, in order, to the map stream. Store.ckptMu is held.
type runBuilder struct {
	store   *Store
	run     *run
	levels  []*pageBuilder
	pending []byte // finished pages not yet appended
	written uint32 // pages appended

	table, gen uint32 // of the last interval added: its table, and newest generation so far
}

func (s *Store) newRunBuilder() *runBuilder {
	r := &run{id: s.nextRun, newest: map[uint32]uint32{}, complete: true}
	s.nextRun++
	return &runBuilder{store: s, run: r, levels: []*pageBuilder{{}}}
}

// add appends the versions of one interval, newest first. They share a page if they fit on
// one.
func (b *runBuilder) add(versions []entry) error {
	if n := b.levels[0].count; n > 0 && n+len(versions) > entriesPerPage {
		if err := b.finishPage(0); err != nil {
			return err
		}
	}
	for _, e := range versions {
		if b.levels[0].full() {
			if err := b.finishPage(0); err != nil {
				return err
			}
		}
		b.levels[0].add(e)
		b.run.flagged = b.run.flagged || e.loc.isKept()
	}
	if b.run.addresses.to = versions[0].addresses().to; b.run.entries == 0 {
		b.run.addresses.from = versions[0].addresses().from
	}
	b.run.entries += uint64(len(versions))
	if e := versions[0]; b.run.entries == uint64(len(versions)) || e.table != b.table || e.gen > b.gen {
		b.table, b.gen = e.table, e.gen
		b.run.newest[e.table] = e.gen
	}
	return nil
}

// finishPage completes the page of a level and adds it to the level above.
func (b *runBuilder) finishPage(level int) error {
	builder := b.levels[level]
	first := mapPage(builder.page[:]).entry(0)
	index := b.written + uint32(len(b.pending)/scstore.BlockSize)
	b.pending = append(b.pending, builder.finish(b.store.id, b.run.id, index, level)...)
	if level+1 == len(b.levels) {
		b.levels = append(b.levels, &pageBuilder{})
	}
	above := b.levels[level+1]
	if above.full() {
		if err := b.finishPage(level + 1); err != nil {
			return err
		}
	}
	above.add(entry{table: first.table, gen: first.gen, first: first.first, count: 1, loc: loc(index)})
	if len(b.pending) < maxGroupBlocks*scstore.BlockSize {
		return nil
	}
	return b.flush()
}

// flush appends the finished pages.
func (b *runBuilder) flush() error {
	places, err := b.store.appendPages(record{kind: recordMapPage, table: b.run.id, first: uint64(b.written)}, b.pending)
	b.run.places = append(b.run.places, places...)
	b.written += uint32(len(b.pending) / scstore.BlockSize)
	b.pending = b.pending[:0]
	return err
}

// finish writes the remaining pages, the tree's root last, and returns the run. It returns
// nil if nothing was added.
func (b *runBuilder) finish() (*run, error) {
	if b.run.entries == 0 {
		return nil, nil
	}
	for level := 0; level < len(b.levels); level++ {
		top := level == len(b.levels)-1
		if top && b.levels[level].count == 1 && level > 0 {
			break // the page below is the root
		}
		if b.levels[level].count > 0 {
			if err := b.finishPage(level); err != nil {
				return nil, err
			}
		}
		if top {
			break
		}
	}
	if err := b.flush(); err != nil {
		return nil, err
	}
	b.run.pages = make([]pageRef, b.written)
	return b.run, b.store.mapLog.publish() // the next merge may read it
}
