package block

import (
	"context"
	"errors"
	"fmt"

	"scstore"
)

// A remote block is one whose newest content is at another host. The map has an entry
// without a slot for it, in the generation in which this became known. Like any entry it
// hides older ones, is hidden by later writes, and is kept while a pin shows it.
//
// The obvious way to store fetched content is an ordinary write. It would overwrite
// whatever the guest has written since the fetch began, and older marks would not see it.
// So content is fetched for a view, and the rule is: where that view shows a remote entry,
// the content replaces this entry, in its generation; anywhere else the content is dropped.
// Every view that showed the entry now shows the content, the head and older marks alike.
// No other view changes: later writes stay, and a block that was marked remote again waits
// for its own content.
//
// If the head no longer shows the entry, the copy is flagged as one that only pins show: it
// enters a newer source than the version that hides it.

// maxZeroFill is how many blocks of zeros are written at a time: 1 MiB.
const maxZeroFill = 256

// errSuperseded: a block was overwritten between its lookup and the append of its content.
var errSuperseded = errors.New("overwritten meanwhile")

// MarkRemote records that the extents' content is at another host, with one record for each
// extent. It then marks that state with the tag, unless the tag is zero.
//
// Durability: as for Mark. If the tag survives a crash, so do all extents. If it does not,
// some of them may be at the head: roll back to an older mark.
// Errors: as for WriteBlocks and Mark.
func (t *Table) MarkRemote(extents []scstore.Extent, tag scstore.Tag) error {
	for _, e := range extents {
		if err := t.check(e.First, e.Count); err != nil {
			return fmt.Errorf("mark remote: %w", err)
		}
	}
	for _, e := range extents {
		r := record{kind: recordRemote, table: t.no, first: uint64(e.First), count: e.Count}
		if err := t.store.appendLog(t, r, reserveCleaner); err != nil {
			return fmt.Errorf("mark remote: %w", err)
		}
	}
	if tag.IsZero() {
		return nil
	}
	return t.Mark(tag)
}

// Remote returns the blocks that are remote at the head, in ascending order from start, in
// at most limit extents. If limit are returned, continue at the last one's End. Errors:
// ErrInvalid, ErrCorrupt if the map is unreadable.
func (t *Table) Remote(ctx context.Context, start scstore.BlockIndex, limit int) ([]scstore.Extent, error) {
	if t.remote.Load() == 0 {
		return nil, nil
	}
	remote := func(_ uint32, at loc) bool { return at.isRemote() }
	sel := selection{table: t, view: headGen, after: allGens, want: remote, shown: remote}
	out, err := sel.extents(ctx, start, limit)
	if err != nil {
		return nil, fmt.Errorf("list missing blocks of volume %s: %w", t.id, err)
	}
	return out, nil
}

// RemoteBlocks returns an upper bound of the table's remote blocks, at the head and at its
// marks. It may include overwritten blocks, and after a restart blocks that were filled. 0
// is exact.
func (t *Table) RemoteBlocks() uint64 { return uint64(max(t.remote.Load(), 0)) }

// Fill stores fetched content, whole blocks from first on, where the view of the mark at
// shows remote blocks, and drops the rest. It returns how many blocks it stored. The zero
// tag means the view of the head; then the caller must know that no block was marked remote
// since the content was requested.
//
// Durability: as for WriteBlocks.
// Errors: ErrNotFound if the mark no longer exists, ErrBusy (retry), and as for
// WriteBlocks.
func (t *Table) Fill(at scstore.Tag, first scstore.BlockIndex, p []byte) (filled uint64, err error) {
	if len(p)%scstore.BlockSize != 0 {
		return 0, fmt.Errorf("fill volume %s with %d bytes: %w", t.id, len(p), scstore.ErrInvalid)
	}
	return t.fill(at, scstore.Extent{First: first, Count: uint64(len(p)) / scstore.BlockSize}, p)
}

// FillZeros is Fill with zeros. They take no space, except where only marks show them.
func (t *Table) FillZeros(at scstore.Tag, e scstore.Extent) (filled uint64, err error) {
	return t.fill(at, e, nil)
}

// fill stores p, or zeros if it is nil.
func (t *Table) fill(at scstore.Tag, e scstore.Extent, p []byte) (filled uint64, err error) {
	if err := t.check(e.First, e.Count); err != nil {
		return 0, fmt.Errorf("fill: %w", err)
	}
	view := headGen
	if !at.IsZero() {
		pin, err := t.At(at)
		if err != nil {
			return 0, fmt.Errorf("fill: %w", err)
		}
		defer pin.Release()
		view = pin.gen
	}
	if t.remote.Load() == 0 {
		return 0, nil
	}
	l := newLookup(t, view)
	defer l.release()
	for done := uint64(0); done < e.Count; {
		n := min(e.Count-done, resolveBlocks)
		part := p
		if p != nil {
			part = p[done*scstore.BlockSize : (done+n)*scstore.BlockSize]
		}
		l.selectBlocks(uint64(e.First)+done, int(n))
		got, err := t.fillPart(l, part)
		filled += got
		if err != nil {
			return filled, fmt.Errorf("fill volume %s: %w", t.id, err)
		}
		done += n
	}
	return filled, nil
}

// fillPart fills the blocks that l has selected, with zeros if p is nil. It looks them up again
// whenever one has changed between the lookup and the append.
func (t *Table) fillPart(l *lookup, p []byte) (filled uint64, err error) {
	first, n, shown, head := l.first, l.count, l.shown, l.head
	for range MaxMoves {
		if err := l.resolve(); err != nil {
			return filled, err
		}
		for i := 0; i < n && err == nil; {
			run, kept := matchingRun(shown, head, i, n, loc.isRemote)
			if shown.locs[i].isRemote() {
				var data []byte
				r := record{kind: recordData, gen: shown.gens[i], table: t.no, first: first + uint64(i)}
				switch {
				case p != nil:
					data = p[i*scstore.BlockSize : (i+run)*scstore.BlockSize]
				case kept: // zeros that only pins show have no compact form
					run = min(run, maxZeroFill)
					data = make([]byte, run*scstore.BlockSize)
				default:
					r.kind = recordZero
				}
				if kept {
					r.kind = recordKept
				}
				r.count = uint64(run)
				var got uint64
				got, err = t.replaceEntries(r, data, l, loc.isRemote)
				t.remote.Add(-int64(got))
				filled += got
			}
			i += run
		}
		if !errors.Is(err, errSuperseded) {
			return filled, err
		}
		err = nil
	}
	return filled, fmt.Errorf("blocks %d+%d change too fast: %w", first, n, scstore.ErrBusy)
}

// matchingRun returns how many blocks from i on have the same state: their entries do not match, or they
// match, are of one generation, and are equally hidden from the head (kept) or not.
func matchingRun(shown, head *scratch, i, n int, match func(loc) bool) (run int, kept bool) {
	hidden := func(j int) bool { return !match(head.locs[j]) || head.gens[j] != shown.gens[j] }
	kept = hidden(i)
	for run = 1; i+run < n; run++ {
		j := i + run
		if match(shown.locs[j]) != match(shown.locs[i]) || match(shown.locs[i]) && (shown.gens[j] != shown.gens[i] || hidden(j) != kept) {
			break
		}
	}
	return run, kept
}

// replaceEntries appends a record that replaces matching entries of one generation, and returns how many
// blocks it appended. Errors: errSuperseded if the entries may have changed since l found them.
func (t *Table) replaceEntries(r record, p []byte, l *lookup, match func(loc) bool) (blocks uint64, err error) {
	s, reserve := t.store, reserveDiscards
	if r.kind == recordRemote || r.kind == recordKeptRemote { // these free space, so a full disk takes them
		reserve = reserveCleaner
	}
	s.logMu.Lock()
	defer s.logMu.Unlock()
	next := r.first
	err = s.appendLocked(r, p, reserve, func(r *record) error {
		next = r.first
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
		case s.planted(plantBlindFill):
			if r.kind == recordKept {
				r.kind = recordData
			}
			return nil
		case !covered, t.dead.has(r.gen), !s.mem.replaceable(r, t.dead, match):
			return errSuperseded
		}
		return nil
	})
	if err != nil {
		return next - r.first, err
	}
	return r.count, nil
}

// replaceable reports whether the memtable agrees that the entries for the blocks of r match in r's
// generation and, unless r is kept for pins alone, that nothing newer hides them.
func (m *memtable) replaceable(r *record, dead genRanges, match func(loc) bool) bool {
	for _, gen := range m.gens[r.table] {
		if gen < r.gen {
			break
		}
		if dead.has(gen) || gen > r.gen && (r.kind == recordKept || r.kind == recordKeptRemote) {
			continue
		}
		good := true
		m.layers[layerKey{r.table, gen}].scan(r.first, r.first+r.count, func(_, _ uint64, at loc) bool {
			good = gen == r.gen && match(at)
			return good
		})
		if !good {
			return false
		}
	}
	return true
}
