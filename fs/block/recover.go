package block

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/fs/block/disk"
)

// RecoveryReport describes what opening the store found.
type RecoveryReport struct {
	Clean           bool          // the last process closed the store
	Checkpoint      uint64        // number of the checkpoint in force
	ReplayedRecords int           // records of the log applied after the checkpoint
	ReplayedBytes   int64         // their data
	CutRecords      int           // records of the unsynced end that were not whole on disk
	HealedHeaders   int           // headers with one damaged copy
	LostRecords     uint64        // durable records that are unreadable now
	IndexDamage     error         // why the index was rebuilt from the segments; nil: it was not, or on request
	Took            time.Duration // until ready to serve
}

// foundSegment is a segment file as recovery found it.
type foundSegment struct {
	*segment
	first *groupHeader // at slot 1; nil if there is none
	// suspect: slot 1 has neither zeros nor a valid header, so the segment may have been in
	// use.
	suspect bool
}

// recovery is the state while a store is opened.
type recovery struct {
	store *Store
	found map[uint64]*foundSegment
	root  *root
	used  map[uint64]bool  // segments that must survive the next checkpoint
	short map[uint64]int64 // segments with a truncated file, and its size
	// fault is the first read that the system refused. It proves nothing about the stored
	// data, so the opening fails without drawing conclusions.
	fault error
}

// recover reads the newest checkpoint, replays the log, and sorts the files into segments
// in use and free ones.
func (s *Store) recover() error {
	r := &recovery{store: s, found: map[uint64]*foundSegment{}, used: map[uint64]bool{}, short: map[uint64]int64{}}
	err := r.openSegments()
	if err == nil {
		err = errors.Join(r.findRoot(), r.fault)
	}
	if err == nil && r.root != nil {
		err = r.load()
	}
	if err == nil && r.root != nil {
		err = r.replay()
	}
	r.handOver()
	return err
}

// readHeader reads the group header at a slot. Errors: ErrCorrupt, ErrVersion; it records
// any other error as the fault.
func (r *recovery) readHeader(g *segment, page []byte, slot int) (h groupHeader, healed bool, err error) {
	h, healed, err = g.readHeader(r.store.id, page, slot)
	r.note(err)
	return h, healed, err
}

// note records an error that proves nothing about the stored data.
func (r *recovery) note(err error) {
	if err != nil && r.fault == nil && !errors.Is(err, scstore.ErrCorrupt) && !errors.Is(err, scstore.ErrVersion) {
		r.fault = fmt.Errorf("recover: %w", err)
	}
}

// checkLength refuses a segment with a truncated file. Errors: ErrCorrupt.
func (r *recovery) checkLength(g *segment) error {
	size, short := r.short[g.id]
	if !short {
		return nil
	}
	return scstore.Hint(fmt.Errorf("recover: segment %s ends at byte %d of %d: %w", g.name, size, int64(g.slots)*scstore.BlockSize, scstore.ErrCorrupt),
		"restore this segment file from a backup; nothing was changed")
}

// openSegments opens every segment file and reads its first two headers.
func (r *recovery) openSegments() error {
	s := r.store
	names, err := s.opts.FS.List()
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	page := make([]byte, scstore.BlockSize)
	for _, name := range names {
		if whole, ok := strings.CutSuffix(name, disk.NewSuffix); ok {
			if _, ok := parseSegmentName(whole); ok { // creation was interrupted: it never had data
				if err := s.opts.FS.Remove(name); err != nil {
					return fmt.Errorf("recover: %w", err)
				}
			}
			continue
		}
		id, ok := parseSegmentName(name)
		if !ok {
			continue
		}
		s.pool.nextID = max(s.pool.nextID, id+1)
		f, err := s.opts.FS.Open(name)
		if err != nil {
			return fmt.Errorf("recover: %w", err)
		}
		size, err := f.Size()
		if err != nil {
			return errors.Join(fmt.Errorf("recover: segment %s: %w", name, err), f.Close())
		}
		if size < int64(s.slots)*scstore.BlockSize {
			r.short[id] = size
		}
		err = readFull(f, page, 0)
		var h segmentHeader
		if err == nil {
			h, err = parseSegmentHeader(page, s.id)
		}
		if err != nil && !errors.Is(err, scstore.ErrCorrupt) {
			return errors.Join(fmt.Errorf("recover: segment %s: %w", name, err), f.Close())
		}
		g := newSegment(s.id, id, s.slots, f)
		if err != nil || h.id != id {
			// Slot 0 only identifies the segment, and its groups do too. So a segment with
			// a damaged first header is still readable.
			s.logger.Warn("segment header is unreadable", "segment", name, "err", err)
		}
		found := &foundSegment{segment: g}
		if first, _, err := r.readHeader(g, page, 1); err == nil {
			first.body = slices.Clone(first.body)
			found.first, g.stream = &first, first.stream
		} else {
			_, _, err := parseGroupHeader(page, s.id)
			found.suspect = err != nil && !isZero(page)
		}
		r.found[id] = found
	}
	return r.fault
}

// findRoot picks the newest checkpoint that is whole on disk. The index says which one is
// in force. The segments may have a newer one, whose commit was interrupted or was lost
// with a damaged index.
func (r *recovery) findRoot() error {
	s := r.store
	pages := map[uint64]map[uint32][]loc{} // checkpoint → page → copies
	for _, g := range r.found {
		if g.first != nil && g.first.stream == streamMap {
			r.collectRoots(g.segment, pages)
		}
	}
	named, err := s.openIndex()
	if errors.Is(err, scstore.ErrNotFound) {
		if len(pages) > 0 && s.incarnation > 2 && !s.opts.Rebuild && s.recovery.IndexDamage == nil {
			s.logger.Warn("the index names no checkpoint; taking the newest of the segments")
		}
	} else if err != nil {
		return err
	}
	for _, x := range named.places {
		for i := range x.count {
			copies := pages[named.checkpoint]
			if copies == nil {
				copies = map[uint32][]loc{}
				pages[named.checkpoint] = copies
			}
			copies[x.first+i] = append(copies[x.first+i], x.at.plus(uint64(i)))
		}
	}
	numbers := make([]uint64, 0, len(pages))
	for n := range pages {
		numbers = append(numbers, n)
	}
	slices.Sort(numbers)
	for _, n := range slices.Backward(numbers) {
		root, err := r.readRoot(pages[n])
		if err == nil && root.checkpoint == n {
			r.root = root
			for _, copies := range pages[n] {
				for _, at := range copies {
					r.used[at.segment()] = true
				}
			}
			return nil
		}
		if n <= named.checkpoint {
			if r.fault != nil {
				return nil
			}
			return scstore.Hint(fmt.Errorf("recover: checkpoint %d: %w", n, errors.Join(err, scstore.ErrCorrupt)),
				"restore the segments and index directories from the same backup; nothing was changed")
		}
	}
	return nil
}

// openIndex opens the index and returns the checkpoint in force. It replaces a damaged index
// with an empty one: the segments have all that it said. Errors: ErrNotFound, then too.
func (s *Store) openIndex() (named rootPointer, err error) {
	if s.opts.index != nil {
		s.index = s.opts.index
		return s.index.root()
	}
	if !s.opts.Rebuild {
		x, err := openIndex(s.opts.IndexDir)
		if err == nil {
			s.index = x
			named, err = x.root()
		}
		if !errors.Is(err, scstore.ErrCorrupt) {
			return named, err
		}
		s.logger.Warn("the index is damaged and is rebuilt from the segments: no data is lost", "err", err)
		s.recovery.IndexDamage = err
		if x != nil {
			_ = x.close() // its files are deleted next
		}
		s.index = nil
	}
	x, err := renewIndex(s.opts.IndexDir)
	if err != nil {
		return rootPointer{}, err
	}
	s.index = x
	return x.root()
}

// collectRoots finds the checkpoint pages in a map segment.
func (r *recovery) collectRoots(g *segment, pages map[uint64]map[uint32][]loc) {
	page := make([]byte, scstore.BlockSize)
	for at := 1; at < g.tableSlot; {
		h, _, err := r.readHeader(g, page, at)
		if err != nil {
			return
		}
		records, err := h.decode()
		if err != nil {
			return
		}
		slot := at + 1
		for _, rec := range records {
			if rec.kind == recordRootPage {
				if pages[rec.seq] == nil {
					pages[rec.seq] = map[uint32][]loc{}
				}
				for i := range rec.count {
					index := uint32(rec.first + i)
					pages[rec.seq][index] = append(pages[rec.seq][index], makeLoc(g.id, slot+int(i)))
				}
			}
			slot += int(rec.count)
		}
		at += 1 + h.dataSlots
	}
}

// readRoot reads a checkpoint and uses any valid copy of each page.
func (r *recovery) readRoot(copies map[uint32][]loc) (*root, error) {
	body := make([]byte, 0, len(copies)*scstore.BlockSize)
	page := make([]byte, scstore.BlockSize)
	for index := range uint32(len(copies)) {
		good := false
		for _, at := range copies[index] {
			g := r.found[at.segment()]
			if g == nil {
				continue
			}
			if err := readFull(g.file, page, int64(at.slot())*scstore.BlockSize); err != nil {
				r.note(err)
				continue
			}
			if rootPageIs(r.store.id, page, index, uint32(len(copies))) {
				good = true
				break
			}
			r.store.report(Damage{Kind: DamageRoot, Segment: at.segment(), Slot: at.slot(), Healed: true})
		}
		if !good {
			return nil, fmt.Errorf("checkpoint page %d: no good copy: %w", index, scstore.ErrCorrupt)
		}
		body = append(body, page...)
	}
	return parseRootPages(r.store.id, body)
}

// load initializes the store's state from the checkpoint.
func (r *recovery) load() error {
	s, root := r.store, r.root
	s.checkpoint = root.checkpoint
	s.inForce.Store(root.checkpoint)
	s.nextTable, s.nextRun = root.nextTable, root.nextRun
	s.pool.nextID = max(s.pool.nextID, root.nextSegment)
	for _, t := range root.tables {
		s.addTable(t)
	}
	s.recovery.Checkpoint, s.recovery.Clean = root.checkpoint, root.clean
	for _, rs := range root.segments {
		g := r.found[rs.id]
		if g == nil {
			return scstore.Hint(fmt.Errorf("recover: segment %s of checkpoint %d is missing: %w", segmentName(rs.id), root.checkpoint, scstore.ErrCorrupt),
				"restore this segment file from a backup; nothing was changed")
		}
		if err := r.checkLength(g.segment); err != nil {
			return err
		}
		g.next, g.stream = rs.next, rs.stream
		g.live.Store(rs.live)
		g.damaged.Store(rs.damaged)
		r.take(g.segment)
	}
	for _, g := range r.found {
		if g.first != nil && g.first.stream == streamLog && g.first.incarnation > root.incarnation {
			return scstore.Hint(fmt.Errorf("recover: checkpoint %d is older than the log in segment %s: %w", root.checkpoint, g.name, scstore.ErrCorrupt),
				"restore the segments and index directories from the same backup; nothing was changed")
		}
	}
	for _, n := range root.runs {
		for _, x := range n.places {
			if s.segments[x.at.segment()] == nil {
				return fmt.Errorf("recover: run %d names segment %x: %w", n.id, x.at.segment(), scstore.ErrCorrupt)
			}
		}
		r.note(s.findAddresses(n))
	}
	s.layout = arrange(root.runs)
	return r.fault
}

// take adds a found segment to the store, closed to appends.
func (r *recovery) take(g *segment) {
	g.retired.Store(true)
	g.visible.Store(int32(g.slots))
	r.store.segments[g.id] = g
	r.used[g.id] = true
}

// handOver gives unused files to the pool. The segments of the checkpoint's own pages stay
// until the next checkpoint is in force.
func (r *recovery) handOver() {
	s := r.store
	var free []*segment
	for id, g := range r.found {
		_, short := r.short[id]
		switch {
		case s.segments[id] != nil:
		case short && !r.used[id]: // leave the file as it is
			s.logger.Warn("a segment file is truncated, but not needed", "segment", g.name)
			r.close(g.segment)
		case r.used[id]:
			g.retired.Store(true)
			g.stream = streamMap
			s.segments[id] = g.segment
		default:
			free = append(free, g.segment)
		}
	}
	s.pool.give(free)
}

// close closes the file of a segment that stays unused.
func (r *recovery) close(g *segment) {
	if err := g.file.Close(); err != nil {
		r.store.logger.Warn("close segment file", "segment", g.name, "err", err)
	}
}

func isZero(p []byte) bool {
	for _, b := range p {
		if b != 0 {
			return false
		}
	}
	return true
}
