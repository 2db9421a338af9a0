package replica

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/facts"
	"scstore/internal/storage/replica/message"
)

// The store has room for all that the agreed state keeps of a volume, and for what a host
// does besides: the limit that a user meets is meta.MaxSnapshots.
func TestLimits_TheStoreBearsWhatTheStateKeeps(t *testing.T) {
	const share = 256 // views, seals that are not in the history, jumps and maps
	if block.MaxPins < meta.MaxPoints+share {
		t.Errorf("the store keeps %d generations of a volume, the state %d positions", block.MaxPins, meta.MaxPoints)
	}
	if message.MaxHeldPositions < meta.MaxPoints {
		t.Errorf("an answer names %d positions, the state keeps %d", message.MaxHeldPositions, meta.MaxPoints)
	}
	f := core.Facts{ID: scstore.VolumeID{1}}
	for n := range meta.MaxPoints {
		f.Holds = append(f.Holds, scstore.Position{Fence: 1 << 62, Epoch: 1<<62 + scstore.Epoch(n)})
	}
	if b, err := facts.Encode(&f); err != nil || len(b) > facts.MaxBytes {
		t.Errorf("facts of %d positions: %d bytes, %v", len(f.Holds), len(b), err)
	}
}

// At the limit of snapshots everything goes on: writes, seals, a copy at another site, moves,
// and the removal of snapshots, after which there is room again.
//
//test:slow
func TestSnapshots_AtTheLimitEverythingGoesOn(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, b)
		content := map[uint64]uint64{}
		write := func(h *testHost, n uint64) {
			change := map[uint64]uint64{0: n + 1, 1 + n%40: n + 1}
			content = merged(content, change)
			h.write(vol, change)
		}
		snapshot := func(h *testHost, n int) error {
			_, err := h.set.Snapshot(t.Context(), vol, fmt.Sprintf("s%04d", n), nil)
			return err
		}
		for n := range manySnapshots {
			write(a, uint64(n))
			if err := snapshot(a, n); err != nil {
				t.Fatalf("snapshot %d: %v", n, err)
			}
		}
		refused := func(h *testHost) {
			t.Helper()
			if manySnapshots < meta.MaxSnapshots {
				return
			}
			err := snapshot(h, meta.MaxSnapshots)
			if !errors.Is(err, scstore.ErrNoSpace) || !strings.Contains(err.Error(), fmt.Sprintf("at most %d snapshots", meta.MaxSnapshots)) {
				t.Errorf("a snapshot beyond the limit: %v", err)
			}
		}
		refused(a)
		current := func() bool {
			at, head := a.copyAt(vol, b.disk)
			return at == head && head != scstore.Position{}
		}
		for range 100 { // each snapshot is a stop of the copy
			if current() {
				break
			}
			pause(t.Context(), 100*tickInterval)
		}
		write(a, 5000)
		w.eventually("the copy does not go on", current)
		w.moveTo(a, b)
		b.shows(vol, content)
		w.settled(b)
		write(b, 5001)
		refused(b)
		for n := range manySnapshots / 2 {
			w.must(testGroup, meta.DeleteSnapshot{ID: vol, Name: fmt.Sprintf("s%04d", 2*n)})
		}
		w.eventually("what the snapshots kept is kept still", func() bool {
			b.set.reviewer.wakeUp()
			r, _ := b.set.lookup(vol)
			r.mu.Lock()
			defer r.mu.Unlock()
			return len(r.table.Marks()) < manySnapshots*3/4
		})
		write(b, 5002)
		if err := snapshot(b, meta.MaxSnapshots); err != nil {
			t.Fatal(err)
		}
		w.moveTo(b, a)
		a.shows(vol, content)
		opened, err := a.set.OpenAt(t.Context(), vol, w.snapshotAt(vol, "s0051"))
		if err != nil {
			t.Fatal(err)
		}
		defer opened.Release()
		p := make([]byte, scstore.BlockSize)
		if _, err := opened.ReadAt(p, 0, nil); err != nil {
			t.Fatal(err)
		}
	})
}

// snapshotAt returns the position of a snapshot.
func (w *world) snapshotAt(id scstore.VolumeID, name string) (at scstore.Position) {
	w.t.Helper()
	w.hosts["A"].view(func(st *meta.State) {
		for _, s := range st.Snapshots(id) {
			if s.Name == name {
				at = s.Position
			}
		}
	})
	if at == (scstore.Position{}) {
		w.t.Fatalf("no snapshot %s", name)
	}
	return at
}
