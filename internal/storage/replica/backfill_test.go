package replica

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
)

// snapshotted is a volume with two snapshots and later writes.
type snapshotted struct {
	id       scstore.VolumeID
	old, new scstore.Position
	content  map[scstore.Position][]byte
	now      []byte
}

// withSnapshots makes one at A. About 3 MiB differ between the older snapshot and the head.
func withSnapshots(t *testing.T, w *world) snapshotted {
	t.Helper()
	a := w.hosts["A"]
	id, old, then, between := changedSince(t, w)
	newer, err := a.set.Snapshot(t.Context(), id, "later", nil)
	if err != nil {
		t.Fatal(err)
	}
	a.put(id, 7, 40*testBlock)
	a.seal(id)
	return snapshotted{id, old, newer, map[scstore.Position][]byte{old: then, newer: between}, a.read(id)}
}

// put writes three random blocks.
func (h *testHost) put(id scstore.VolumeID, seed uint64, off int64) {
	h.w.t.Helper()
	if err := h.device(id).WriteAt(randomBytes(3*testBlock, seed), off); err != nil {
		h.w.t.Fatal(err)
	}
}

// handOver moves a volume, and waits until the new owner has its head.
func (h *testHost) handOver(id scstore.VolumeID, to *testHost) {
	h.w.t.Helper()
	report, err := h.set.Move(h.w.t.Context(), id, to.disk, MoveOptions{}, nil)
	if err != nil {
		h.w.t.Fatal(err)
	}
	h.w.eventually("the new owner has the head", func() bool { return to.claims(id, report.Position) })
}

// pauseBackfills keeps a host from fetching snapshots in the background.
func (h *testHost) pauseBackfills() (resume func()) {
	return occupy(h.set, transfer.KindBackfill, MaxBackfills)
}

func (h *testHost) showsAt(id scstore.VolumeID, at scstore.Position, want []byte) {
	h.w.t.Helper()
	d, err := h.set.OpenAt(h.w.t.Context(), id, at)
	if err != nil {
		h.w.t.Fatalf("open %s at %s: %v", at, h.disk, err)
	}
	defer d.Release()
	if got := readDevice(h.w.t, d); !bytes.Equal(got[:len(want)], want) {
		h.w.t.Errorf("%s shows other bytes at %s", h.disk, at)
	}
}

// gets waits until the log says that a host has both snapshots, and reads them there.
func (s snapshotted) gets(h *testHost) {
	h.w.t.Helper()
	h.w.eventually(string(h.disk)+" has the snapshots", func() bool { return h.claims(s.id, s.old) && h.claims(s.id, s.new) })
	for at, want := range s.content {
		h.showsAt(s.id, at, want)
	}
}

func (h *testHost) hasTable(id scstore.VolumeID) bool {
	_, err := h.blocks.Table(id)
	return err == nil
}

// destroy ends a host for good.
func (h *testHost) destroy() {
	h.close()
	h.w.must(testGroup, meta.RemoveDisk{Disk: h.disk})
}

func TestBackfill_SnapshotsFollowTwoMoves(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B", "C")
	a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
	s := withSnapshots(t, w)
	resume := b.pauseBackfills()
	a.handOver(s.id, b)
	before := w.sent("A", "B")
	b.put(s.id, 8, 0)
	resume()
	s.gets(b)
	if n := w.sent("A", "B") - before; n > 3<<20 {
		t.Errorf("the snapshots took %d bytes, more than differ", n)
	}
	a.destroy()
	if err := b.set.Resize(t.Context(), s.id, 2*testSize); err != nil {
		t.Fatal(err)
	}
	b.killAt(0)
	if list := b.set.Doubts(); len(list) > 0 {
		t.Fatalf("in doubt after a restart: %v", list)
	}
	b.seal(s.id)
	b.handOver(s.id, c)
	s.gets(c)
	b.destroy()
	if err := c.set.RollBack(t.Context(), s.id, s.old, nil); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(c.read(s.id), append(s.content[s.old], make([]byte, testSize)...)) {
		t.Error("the volume is not what the snapshot was")
	}
	w.must(testGroup, meta.DeleteSnapshot{ID: s.id, Name: "before"})
	c.showsAt(s.id, s.new, s.content[s.new])
	w.must(testGroup, meta.DeleteSnapshot{ID: s.id, Name: "later"})
	w.eventually("the backfill is gone", func() bool { return !c.hasTable(table.BackfillID(s.id)) })
}

func TestBackfill_OnDemand(t *testing.T) {
	t.Parallel()
	for name, use := range map[string]func(t *testing.T, b *testHost, s snapshotted){
		"open": func(_ *testing.T, b *testHost, s snapshotted) { // the older one first: any order works
			b.showsAt(s.id, s.old, s.content[s.old])
			b.showsAt(s.id, s.new, s.content[s.new])
		},
		"rollback": func(t *testing.T, b *testHost, s snapshotted) {
			if n, err := b.set.WrittenSince(t.Context(), s.id, s.new); err != nil || n != 3*testBlock {
				t.Errorf("%d bytes were written since, %v", n, err)
			}
			b.put(s.id, 9, 4<<20)
			if err := b.set.RollBack(t.Context(), s.id, s.old, nil); err != nil || !bytes.Equal(b.read(s.id), s.content[s.old]) {
				t.Errorf("the volume is not what the snapshot was: %v", err)
			}
		},
		"clone": func(t *testing.T, b *testHost, s snapshotted) {
			clone := b.w.createOn("B", meta.CreateVolume{ID: newID(), SizeBytes: testSize, Base: s.id, BasePosition: s.old, CreatedAtMs: 1})
			b.w.hosts["A"].close()
			if b.restart(); !bytes.Equal(b.read(clone), s.content[s.old]) {
				t.Error("the clone is not what the snapshot was")
			}
		},
		"diff": func(t *testing.T, b *testHost, s snapshotted) {
			want, err := b.w.hosts["A"].set.Diff(t.Context(), s.id, s.old, s.new, 10, 3)
			got, failed := b.set.Diff(t.Context(), s.id, s.old, s.new, 10, 3)
			if err != nil || failed != nil || len(want) != 3 || fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("got %v, %v; want %v, %v", got, failed, want, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, "A", "B")
			s := withSnapshots(t, w)
			w.hosts["B"].pauseBackfills()
			w.hosts["A"].handOver(s.id, w.hosts["B"])
			use(t, w.hosts["B"], s)
		})
	}
}

func TestBackfill_HalfASnapshotIsNeverShownAndGoesOnAfterACrash(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	s := withSnapshots(t, w)
	a.fill(s.id, 2)
	now := a.read(s.id)
	b.pauseBackfills()
	a.handOver(s.id, b)
	w.limit("A", "B", testSize/3)
	if err := b.set.RollBack(t.Context(), s.id, s.new, nil); !errors.Is(err, scstore.ErrAbsent) {
		t.Fatalf("rollback while the link is cut: %v", err)
	}
	b.killAt(0)
	if _, err := b.set.OpenAt(t.Context(), s.id, s.new); !errors.Is(err, scstore.ErrAbsent) || b.claims(s.id, s.new) {
		t.Fatalf("half a snapshot counts: %v", err)
	}
	if !bytes.Equal(b.read(s.id), now) {
		t.Error("the volume has changed")
	}
	w.heal("A", "B")
	b.showsAt(s.id, s.old, s.content[s.old]) // not above the staged blocks of the other one
	s.gets(b)
}

func TestBackfill_WrongStagedBlocksAreNotKept(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	s := withSnapshots(t, w)
	resume := b.pauseBackfills()
	a.handOver(s.id, b)
	r, _ := b.set.lookup(s.id)
	r.mu.Lock()
	stage, err := r.table.StageBackfill(r.facts.Head, s.new)
	if err == nil {
		err = stage.WriteBlocks(40, randomBytes(3*testBlock, 66))
	}
	if r.mu.Unlock(); err != nil {
		t.Fatal(err)
	}
	resume()
	s.gets(b)
}

func TestBackfill_ACopyThatBeganLaterAndThePromotedOwner(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B", "C")
	a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
	s := withSnapshots(t, w)
	resume := b.pauseBackfills()
	a.handOver(s.id, b)
	w.place(s.id, "A", "B")
	b.handOver(s.id, a)
	resume()
	s.gets(b)
	a.close()
	if _, err := c.set.Promote(t.Context(), s.id, "C", PromoteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.gets(c)
	if !bytes.Equal(c.read(s.id), s.now) {
		t.Error("the volume has changed")
	}
}

func TestBackfill_ASnapshotThatNoHostHasHoldsUpNoCopy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B", "C")
	a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
	s := withSnapshots(t, w)
	b.pauseBackfills()
	a.handOver(s.id, b)
	a.destroy()
	w.place(s.id, "B", "C")
	head := b.seal(s.id)
	w.eventually("the copy has the head", func() bool { return c.claims(s.id, head) })
	if err := b.set.RollBack(t.Context(), s.id, s.old, nil); !errors.Is(err, scstore.ErrAbsent) {
		t.Errorf("rollback to what is lost: %v", err)
	}
}

func TestBackfill_AnOwnerFillsTheMapsOfItsLazyCopy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	s := withSnapshots(t, w)
	w.must(testGroup, meta.SetPlacement{ID: s.id, Placement: meta.Placement{Sites: []meta.SiteID{"b"}, Mode: meta.ModeLazy, Failover: meta.FailoverManual}})
	w.eventually("the lazy copy has the maps", func() bool {
		r, ok := b.set.lookup(s.id)
		return ok && r.marked(s.new)
	})
	a.handOver(s.id, b)
	w.eventually("B has the snapshots", func() bool { return b.claims(s.id, s.old) && b.claims(s.id, s.new) })
	a.close()
	s.gets(b)
}
