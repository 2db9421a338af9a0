package replica

import (
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// TestSet_LongCutOff has an owner write for long while it, or the copy, is cut off: what
// waits to be told or fetched does not grow with what is written.
//
//test:slow
func TestSet_LongCutOff(t *testing.T) {
	for name, alone := range map[string]meta.DiskID{"the owner": "A", "the copy": "B"} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) { cutOffForLong(t, w, w.hosts[alone]) })
		})
	}
}

func cutOffForLong(t *testing.T, w *world, alone *testHost) {
	const spans, perSpan, pause = 3, 60, 10 * time.Second // each write is sealed before the next
	a, b := w.hosts["A"], w.hosts["B"]
	a.createSmall(vol, a, b)
	all := map[uint64]uint64{}
	write := func(n uint64) {
		t.Helper()
		part := map[uint64]uint64{n % smallBlocks: n, (7 * n) % smallBlocks: n}
		a.write(vol, part)
		all = merged(all, part)
	}
	write(1)
	w.eventually("the copy is not complete", func() bool { at, head := a.copyAt(vol, b.disk); return at == head && head.Epoch > 0 })
	w.isolate(alone, true)
	marks := 0
	for span := range uint64(spans) {
		for n := range uint64(perSpan) {
			write(2 + span*perSpan + n)
			time.Sleep(pause)
		}
		if span == 0 {
			marks = bounded(t, a)
		} else if now := bounded(t, a); now > marks+1 {
			t.Fatalf("after %d spans the owner keeps %d marks, after one it kept %d", span+1, now, marks)
		}
	}
	w.isolate(alone, false)
	write(1 << 20)
	var head scstore.Position
	w.eventually("the copy is not complete after that", func() bool {
		var at scstore.Position
		at, head = a.copyAt(vol, b.disk)
		r, _ := a.set.lookup(vol)
		r.mu.Lock()
		defer r.mu.Unlock()
		return at == head && at == r.facts.Head && !r.writer.device.Written()
	})
	b.shows(vol, all)
	a.shows(vol, all)
}

// bounded checks what an owner keeps in memory and on disk of what nobody took, and returns
// the number of marks.
func bounded(t *testing.T, h *testHost) int {
	t.Helper()
	var history []meta.Point
	h.view(func(st *meta.State) { history = st.History(vol) }) // its lock comes before Replica.mu
	r, _ := h.set.lookup(vol)
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.facts.Pending) > protocol.MaxPending || r.writer.ages.Len() > core.MaxAges || len(history) > meta.MaxRecent+2 {
		t.Fatalf("%d epochs wait to be committed, %d ages, %d points of the history", len(r.facts.Pending), r.writer.ages.Len(), len(history))
	}
	return len(r.table.Marks())
}
