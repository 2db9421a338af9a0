package block

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// Flattening frees a table from its base while it is in use.
//
// The obvious way is to write the base's blocks to the head. That would race with the guest, leave
// every mark dependent on the base, and make all of the base a change between two marks. So the blocks
// go into the oldest generation that a view needs, wherever that view shows the base. Every later view
// then shows them where it showed the base, and no two views differ in anything new. A block that the
// head has overwritten is flagged as one that only pins show, as in Fill. Holes of the base are not
// copied. A remote block of the base becomes a remote block of the table.
//
// The copies change no content, so a crash between them leaves a table with a base and some blocks
// twice, and the next attempt skips them. One last record detaches the base. It follows all copies in
// the log, so it survives a crash only with all of them.
//
// A Flattening is not safe for concurrent use, but a table may have several at a time.
type Flattening struct {
	pin    *Pin // of the generation that gets the blocks
	except scstore.Tag
	bases  []*Base
	copied bool
}

// flattenBlocks is how many blocks are copied at a time: 1 MiB.
const flattenBlocks = 256

// Flatten begins to free the table from its base. The mark except, if there is one, is the only view
// that may lose the base's blocks: a mark of the empty table would keep them all for ever. The caller
// calls Release. Errors: ErrBusy if MaxPins views are held.
func (t *Table) Flatten(except scstore.Tag) (*Flattening, error) {
	t.store.logMu.Lock() // keeps rollbacks out until the pin is in place
	t.pinMu.Lock()
	gen := t.oldestPin(except)
	full := t.pins[gen] == 0 && len(t.pins) >= MaxPins
	if !full {
		t.pins[gen]++
	}
	t.pinMu.Unlock()
	t.store.logMu.Unlock()
	if full {
		return nil, fmt.Errorf("flatten volume %s: %d views are held: %w", t.id, MaxPins, scstore.ErrBusy)
	}
	pin := &Pin{table: t, gen: gen}
	return &Flattening{pin: pin, except: except, bases: t.Bases(pin)}, nil
}

// oldestPin returns the oldest generation that something other than the mark except pins, or else
// the current one. pinMu is held.
func (t *Table) oldestPin(except scstore.Tag) uint32 {
	oldest := t.gen.Load()
	skip, marked := t.marks[except]
	for gen, holders := range t.pins {
		if !marked || gen != skip || holders > 1 {
			oldest = min(oldest, gen)
		}
	}
	return oldest
}

// Release ends the flattening, finished or not. It may be called more than once.
func (f *Flattening) Release() { f.pin.Release() }

// Left returns how many bytes of the bases are still to be copied: those stored here, and remote ones.
// It reads only the map. Errors: ErrCorrupt, ctx's.
func (f *Flattening) Left(ctx context.Context) (storedBytes, remoteBytes int64, err error) {
	err = f.each(ctx, func(_ Reader, p scstore.Piece) error {
		if p.State == scstore.PieceRemote {
			remoteBytes += int64(p.Count) * scstore.BlockSize
		} else {
			storedBytes += int64(p.Count) * scstore.BlockSize
		}
		return nil
	})
	return storedBytes, remoteBytes, err
}

// each calls fn, in order, with the data and remote pieces that the pinned view takes from a base.
func (f *Flattening) each(ctx context.Context, fn func(from Reader, p scstore.Piece) error) error {
	var visit func(level int, r Reader, e scstore.Extent) error
	visit = func(level int, r Reader, e scstore.Extent) error {
		for e = e.Clamp(scstore.Extent{Count: uint64(r.SizeBytes()) / scstore.BlockSize}); e.Count > 0; {
			pieces, err := r.Status(e, nil)
			for i := 0; i < len(pieces) && err == nil; i++ {
				switch p := pieces[i]; {
				case p.State == scstore.PieceAbsent && level < len(f.bases):
					err = visit(level+1, f.bases[level], p.Extent)
				case level > 0 && (p.State == scstore.PieceData || p.State == scstore.PieceRemote):
					err = fn(r, p)
				}
			}
			if err := errors.Join(err, context.Cause(ctx)); err != nil {
				return err
			}
			end := pieces[len(pieces)-1].End()
			e = scstore.Extent{First: end, Count: uint64(e.End() - end)}
		}
		return nil
	}
	if len(f.bases) == 0 {
		return nil
	}
	return visit(0, f.pin, scstore.Extent{Count: uint64(f.pin.SizeBytes()) / scstore.BlockSize})
}

// Copy copies all that Left counts. It calls step with the size of each part of stored data before it
// is copied, and stops at an error of step.
//
// Durability: as for WriteBlocks.
// Errors: ErrBusy (call it again), ctx's, and those of ReadBlocks and WriteBlocks.
func (f *Flattening) Copy(ctx context.Context, step func(bytes int64) error) error {
	return f.transfer(ctx, true, step)
}

// CopyMap is Copy without the data: all that Left counts becomes remote blocks of the table, which takes no space.
// The caller must know that another host has the content.
func (f *Flattening) CopyMap(ctx context.Context) error { return f.transfer(ctx, false, nil) }

func (f *Flattening) transfer(ctx context.Context, withData bool, step func(bytes int64) error) error {
	l := newLookup(f.pin.table, f.pin.gen)
	defer l.release()
	buf := make([]byte, flattenBlocks*scstore.BlockSize)
	err := f.each(ctx, func(from Reader, p scstore.Piece) error {
		for e := p.Extent; e.Count > 0; {
			n, data := min(e.Count, resolveBlocks), []byte(nil)
			if p.State == scstore.PieceData && withData {
				n = min(n, flattenBlocks)
				data = buf[:n*scstore.BlockSize]
				if err := errors.Join(context.Cause(ctx), step(int64(len(data)))); err != nil {
					return err
				}
				if gaps, _, err := from.ReadBlocks(e.First, data, nil, false); err != nil {
					return err
				} else if len(gaps) > 0 {
					return fmt.Errorf("its base was flattened meanwhile: %w", scstore.ErrBusy)
				}
			}
			l.selectBlocks(uint64(e.First), int(n))
			if err := f.put(l, data); err != nil {
				return err
			}
			e = scstore.Extent{First: e.First + scstore.BlockIndex(n), Count: e.Count - n}
		}
		return nil
	})
	if f.copied = err == nil; err != nil {
		return fmt.Errorf("flatten volume %s: %w", f.pin.table.id, err)
	}
	return nil
}

// put stores the blocks that l has selected where the pinned view still knows none, as remote ones if
// data is nil. It looks again at a run that has changed between the lookup and the append.
func (f *Flattening) put(l *lookup, data []byte) error {
	t, first, n, shown, head := f.pin.table, l.first, l.count, l.shown, l.head
	for i, stuck := 0, 0; i < n; stuck++ {
		if stuck == MaxMoves {
			return fmt.Errorf("block %d changes too fast: %w", first+uint64(i), scstore.ErrBusy)
		}
		err := l.resolve()
		for err == nil && i < n {
			known, hidden, run := shown.locs[i] != 0, head.locs[i] != 0, 1
			for i+run < n && (shown.locs[i+run] != 0) == known && (head.locs[i+run] != 0) == hidden {
				run++
			}
			if !known {
				r, part := record{kind: flattenKind(data != nil, hidden), gen: f.pin.gen, table: t.no, first: first + uint64(i), count: uint64(run)}, data
				if data != nil {
					part = data[i*scstore.BlockSize : (i+run)*scstore.BlockSize]
				}
				err = t.appendUnderneath(r, part, l)
			}
			if err == nil {
				i, stuck = i+run, 0
			}
		}
		if err != nil && !errors.Is(err, errSuperseded) {
			return err
		}
	}
	return nil
}

// flattenKind returns the kind of record for blocks of a base.
func flattenKind(stored, hidden bool) recordKind {
	switch {
	case stored && hidden:
		return recordKept
	case stored:
		return recordData
	case hidden:
		return recordKeptRemote
	}
	return recordRemote
}

// appendUnderneath appends blocks that r's generation did not know when l looked them up.
// Errors: errSuperseded if they may have changed since.
func (t *Table) appendUnderneath(r record, data []byte, l *lookup) error {
	s := t.store
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.appendLocked(r, data, reserveDiscards, func(r *record) error {
		if err := s.throttle(r); err != nil {
			return err
		}
		covered, err := l.coveredByMemtable(r)
		if err != nil {
			return err
		}
		s.mapMu.RLock()
		defer s.mapMu.RUnlock()
		switch {
		case t.deleted.Load():
			return scstore.ErrNotFound
		case t.quarantined.Load():
			return t.quarantineError()
		case !covered, !slices.Equal(t.dead, l.dead):
			return errSuperseded
		}
		kept, known := r.kind == recordKept || r.kind == recordKeptRemote, false
		for _, gen := range s.mem.gens[r.table] {
			if !l.dead.has(gen) && (gen <= r.gen || !kept) {
				s.mem.layers[layerKey{r.table, gen}].scan(r.first, r.first+r.count, func(_, _ uint64, _ loc) bool {
					known = true
					return false
				})
			}
		}
		if known {
			return errSuperseded
		}
		return nil
	})
}

// Detach ends the table's use of its base, which can then be deleted or lose its mark. For a table
// without a base it only syncs.
//
// Durability: durable when it returns; a crash before that leaves the base attached or detached.
// Errors: ErrInvalid before Copy has succeeded; ErrBusy if an older view was opened since Flatten
// (begin again); ErrNotFound, ErrNoSpace, ErrPoisoned.
func (f *Flattening) Detach() error {
	t, s := f.pin.table, f.pin.table.store
	if !f.copied {
		return fmt.Errorf("detach volume %s from its base: not all is copied: %w", t.id, scstore.ErrInvalid)
	}
	s.logMu.Lock()
	err := s.appendLocked(record{kind: recordDetach, table: t.no}, nil, reserveCleaner, func(*record) error {
		t.pinMu.Lock()
		defer t.pinMu.Unlock()
		switch {
		case t.deleted.Load():
			return scstore.ErrNotFound
		case t.base == 0:
			return errSuperseded
		case t.oldestPin(f.except) < f.pin.gen:
			return fmt.Errorf("an older view is in use: %w", scstore.ErrBusy)
		}
		return nil
	})
	s.logMu.Unlock()
	if err != nil && !errors.Is(err, errSuperseded) {
		return fmt.Errorf("detach volume %s from its base: %w", t.id, err)
	}
	if err == nil {
		t.NoteAll() // the copies are in an old generation
	}
	return s.Sync()
}

// applyFlatten applies a record of a kind that release 0.3 does not know. logMu and mapMu are held.
func (s *Store) applyFlatten(r *record) {
	t := s.tables[r.table]
	if r.kind == recordKeptRemote {
		s.mem.put(entry{r.table, r.gen, r.first, r.count, locRemote | locKept}, s.noteDead)
		t.remote.Add(int64(r.count))
		return
	}
	t.detached.Store(true) // first: from here on no reader trusts what it has read of the base
	if base := s.tables[t.base]; base != nil {
		base.based--
		if t.baseGen != headGen {
			base.noteClone(t.baseGen, -1)
		}
	}
	t.base = 0
}

// Reader is a table's head, a view or a Base.
type Reader interface {
	ReadBlocks(first scstore.BlockIndex, p []byte, gaps []scstore.Piece, now bool) (_ []scstore.Piece, ok bool, err error)
	Status(e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error)
	SizeBytes() int64
}

// Base is one link of a table's base chain, which stays right when a table of the chain is flattened.
//
// A reader finds a block absent in the table and then asks the base. In between, the block may be copied
// and the base detached and deleted. So a Base checks after each call whether a table above it was
// detached. If so it asks that table instead, which has all that the base had.
type Base struct {
	top   Reader
	table *Table  // of which top is the head or a view
	views []*View // from the table's base down to this link
}

// Bases returns the table's base chain, the nearest first, for reads below top: the table itself or one
// of its views.
func (t *Table) Bases(top Reader) (chain []*Base) {
	t.store.mapMu.RLock()
	defer t.store.mapMu.RUnlock()
	var views []*View
	for clone := t; t.store.tables[clone.base] != nil; clone = t.store.tables[clone.base] {
		views = append(views, &View{table: t.store.tables[clone.base], gen: clone.baseGen})
		chain = append(chain, &Base{top: top, table: t, views: views})
	}
	return chain
}

// Beneath returns the same link for reads below another view of the table.
func (b *Base) Beneath(top Reader) *Base { return &Base{top: top, table: b.table, views: b.views} }

// attached returns how many of the views can still be reached from the table.
func (b *Base) attached() int {
	clone := b.table
	for i, v := range b.views {
		if clone.detached.Load() {
			return i
		}
		clone = v.table
	}
	return len(b.views)
}

// last returns the lowest reader of the chain when n views are attached.
func (b *Base) last(n int) Reader {
	if n == 0 {
		return b.top
	}
	return b.views[n-1]
}

// ReadBlocks reads the base; see Table.read.
func (b *Base) ReadBlocks(first scstore.BlockIndex, p []byte, gaps []scstore.Piece, now bool) ([]scstore.Piece, bool, error) {
	for {
		n := b.attached()
		if out, ok, err := b.last(n).ReadBlocks(first, p, gaps, now); b.attached() == n {
			return out, ok, err
		}
	}
}

// Status describes the extent in the base; see Table.status.
func (b *Base) Status(e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error) {
	for {
		n := b.attached()
		if out, err := b.last(n).Status(e, dst); b.attached() == n {
			return out, err
		}
	}
}

// SizeBytes returns how much of the base shows through the tables above it.
func (b *Base) SizeBytes() int64 {
	size := b.table.SizeBytes()
	for _, v := range b.views {
		size = min(size, v.SizeBytes())
	}
	return size
}
