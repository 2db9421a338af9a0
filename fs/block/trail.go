package block

import (
	"context"

	"scstore"
	"scstore/fs/block/disk"
)

// A log writes every version to new pages. A long stream would fill the page cache with blocks that nobody reads soon, and evict those
// of other volumes. So the store frees the pages of a volume's large writes once the volume has written some more. The next writes get
// the same memory again, which is cheaper too.
const (
	// minTrailSlots in a row, for consecutive blocks of a volume, are a large write.
	minTrailSlots = directWriteBytes / scstore.BlockSize
	// defaultTrailSlots of a volume's latest large writes stay in memory, for the seals and copies that follow a writer. That is more than
	// can be unsynced, so the pages behind them are clean.
	defaultTrailSlots = 4 * MaxUnsyncedBytes / scstore.BlockSize
	// Beyond maxSpansBehind that wait to be freed, pages are left to the kernel.
	maxSpansBehind = 1024
)

// span is some consecutive slots of a segment.
type span struct {
	at    loc
	count int
}

// trail has the slots of one table's latest large writes. It does no I/O, and has no lock of its own.
//
// A group's header ends a span, so the headers stay in memory, where the cleaner finds them.
type trail struct {
	growing span   // the next write may continue it
	next    uint64 // the block that would do so
	spans   []span // oldest first
	slots   int    // of spans
}

// add records that the blocks from first on were written to some slots.
func (t *trail) add(first uint64, written span) {
	if first == t.next && t.growing.at.follows(uint64(t.growing.count), written.at) {
		t.growing.count += written.count
	} else {
		t.keep(t.growing)
		t.growing = written
	}
	t.next = first + uint64(written.count)
}

func (t *trail) keep(s span) {
	if s.count >= minTrailSlots {
		t.spans = append(t.spans, s)
		t.slots += s.count
	}
}

// shorten removes the oldest span and returns it, if at least so many slots are left without it.
func (t *trail) shorten(slots int) (oldest span, ok bool) {
	if len(t.spans) == 0 || t.slots-t.spans[0].count < slots {
		return span{}, false
	}
	oldest, t.spans = t.spans[0], t.spans[1:]
	t.slots -= oldest.count
	return oldest, true
}

// extendTrail records a write to a table, and has the pages freed that are too far behind it. logMu is held.
func (s *Store) extendTrail(t *Table, first uint64, written span) {
	t.trail.add(first, written)
	for {
		old, ok := t.trail.shorten(s.opts.trailSlots)
		if !ok {
			return
		}
		select {
		case s.behind <- old:
		default:
		}
	}
}

// dropBehind frees the pages that streams have left behind, until ctx ends.
func (s *Store) dropBehind(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case old := <-s.behind:
			s.dropSpan(old)
		}
	}
}

// dropSpan frees the memory of a span, if its segment still exists.
func (s *Store) dropSpan(old span) {
	g := s.segment(old.at.segment())
	if g == nil {
		return
	}
	if d, ok := g.file.(disk.Dropper); ok {
		d.Drop(int64(old.at.slot())*scstore.BlockSize, int64(old.count)*scstore.BlockSize)
	}
}
