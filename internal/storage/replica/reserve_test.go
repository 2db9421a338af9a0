package replica

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// These tests are about copies that do not fit. They must starve neither the guests of their host nor those of the owner.

// newWorldWithReserve is newSmallWorld with room for about 20 MiB of copies. As on a real disk, the 16 MiB that copies
// leave to guests are more than a segment of the store, and more than a copy has in flight.
func newWorldWithReserve(t *testing.T) *world {
	w := newSmallWorld(t, 42*mib)
	b := w.hosts["B"]
	b.foreign = 1024*mib - b.capacity
	b.restart()
	return w
}

// A guest that writes slowly makes jumps that are each too small to be worth a measurement of the free space.
//
//test:slow
func TestReserve_ACopyThatGrowsInSmallStepsLeavesItToGuests(t *testing.T) {
	t.Parallel()
	w := newWorldWithReserve(t)
	a, b := w.hosts["A"], w.hosts["B"]
	local, id := w.create("B", 4*mib), w.create("A", 128*mib, "A", "B")
	d := a.device(id)
	for n := int64(0); b.lacks(id) == 0; n++ {
		if err := d.WriteAt(randomBytes(mib, uint64(n)), n*mib); err != nil {
			t.Fatal(err)
		}
		at := a.seal(id)
		w.eventually("the copy has followed, or lacks space", func() bool { return b.holds(id, at) || b.lacks(id) > 0 })
	}
	if data := b.fill(local, 1); !bytes.Equal(b.read(local), data) {
		t.Error("the guest's volume differs")
	}
}

// A lazy copy that becomes complete fetches the blocks of its map, without a jump.
//
//test:slow
func TestReserve_AFillThatDoesNotFitLeavesItToGuests(t *testing.T) {
	t.Parallel()
	w := newWorldWithReserve(t)
	a, b := w.hosts["A"], w.hosts["B"]
	local, id := w.create("B", 4*mib), w.create("A", 48*mib)
	a.fill(id, 1)
	at := a.seal(id)
	w.placeIn(meta.ModeLazy, id, "A", "B")
	w.eventually("B has the map", func() bool { return b.set.replica(id).marked(at) })
	w.place(id, "A", "B")
	w.eventually("the fill has stopped", func() bool {
		r := b.set.replica(id)
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.copy.Failures() > 0
	})
	if data := b.fill(local, 1); !bytes.Equal(b.read(local), data) {
		t.Error("the guest's volume differs")
	}
	if b.lacks(id) == 0 {
		t.Error("the host does not say that the copy lacks space")
	}
}

// The estimate of the free space does not know yet that overwritten blocks are free.
//
//test:slow
func TestReserve_ACopyThatIsOnlyOverwrittenKeepsFollowing(t *testing.T) {
	t.Parallel()
	w := newWorldWithReserve(t)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 12*mib, "A", "B")
	d := a.device(id)
	for n := range int64(40) {
		if err := d.WriteAt(randomBytes(mib, uint64(n)), n%12*mib); err != nil {
			t.Fatal(err)
		}
		at := a.seal(id)
		w.eventually("the copy has followed, or lacks space", func() bool { return b.claims(id, at) || b.lacks(id) > 0 })
		if b.lacks(id) > 0 {
			t.Fatalf("after %d MiB the copy lacks space although it has not grown", n)
		}
	}
	if !bytes.Equal(b.read(id), a.read(id)) {
		t.Error("the copy differs")
	}
}

func TestReserve_ACopyStopsWaitingWhenItHasNothingLeftToFetch(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*world, scstore.VolumeID, scstore.Position){
		"it is promoted": func(w *world, id scstore.VolumeID, at scstore.Position) {
			w.hosts["A"].switchOff()
			w.promote(id, "B", at)
		},
		"the volume is removed": func(w *world, id scstore.VolumeID, _ scstore.Position) { w.must(testGroup, meta.Remove{ID: id}) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newSmallWorld(t, 16*mib)
			a, b := w.hosts["A"], w.hosts["B"]
			id := w.create("A", 16*mib, "A", "B")
			a.write(id, map[uint64]uint64{0: 1})
			at := a.seal(id)
			w.eventually("the copy is complete", func() bool { return b.claims(id, at) })
			a.fillInOneEpoch(id, 1)
			w.eventually("the copy lacks space", func() bool { return b.lacks(id) > 0 })
			end(w, id, at)
			w.eventually("nothing waits for space", func() bool { return b.lacks(id) == 0 && b.set.space.ReservedBytes() == 0 })
		})
	}
}

// createMachine makes a VM with a small and a large disk at one of the hosts A and B, and returns the large one when the
// other host has a moment of both.
func (w *world) createMachine(owner, other meta.DiskID, size int64) scstore.VolumeID {
	w.must(testGroup, meta.SetLevel{Level: meta.LevelPromises})
	small, large := w.create(owner, mib), w.create(owner, size)
	w.must(testGroup, meta.CreateVM{
		ID: meta.VMID{1}, Name: "vm", CPUs: 1, CPUModel: "qemu64", MemoryBytes: 1 << 30, Disks: []meta.VMDisk{{Volume: small}, {Volume: large}},
		Restart: meta.RestartOnFailure, CreatedAtMs: 1, Wanted: meta.VMStopped})
	w.place(small, "A", "B")
	w.place(large, "A", "B")
	w.awaitMoment(other, large, w.hosts[owner].seal(large))
	return large
}

// awaitMoment waits until a host has a moment of a VM in which one of its disks has reached a position.
func (w *world) awaitMoment(disk meta.DiskID, id scstore.VolumeID, at scstore.Position) {
	w.t.Helper()
	w.eventually("the copy has the moment", func() (has bool) {
		w.hosts[disk].view(func(st *meta.State) {
			has = slices.ContainsFunc(st.Replicas(id), func(m meta.Replica) bool {
				return m.Disk == disk && m.Kept != scstore.Position{} && m.Kept.Compare(at) >= 0
			})
		})
		return has
	})
}

// fillInOneEpoch is fill without a seal between the writes.
func (h *testHost) fillInOneEpoch(id scstore.VolumeID, seed uint64) {
	sealing := h.set.replica(id).writer.sealing
	if err := sealing.lock(h.w.t.Context()); err != nil {
		h.w.t.Fatal(err)
	}
	defer sealing.unlock()
	h.fill(id, seed)
}

func TestReserve_TheCopyOfAVMSkipsAMomentThatDoesNotFit(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 20*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.createMachine("A", "B", 32*mib)
	a.fillInOneEpoch(id, 1)
	w.eventually("the copy lacks space", func() bool { return b.lacks(id) > 0 })
	if err := a.device(id).Discard(4*mib, 28*mib); err != nil {
		t.Fatal(err)
	}
	if w.awaitMoment("B", id, a.seal(id)); !bytes.Equal(b.read(id), a.read(id)) {
		t.Error("the copy differs")
	}
}

//test:slow
func TestReserve_TheCopyOfAVMThatIsStuckDoesNotFillTheOwnersDisk(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	copyHost, owner := w.hosts["A"], w.hosts["B"]
	copyHost.close()
	copyHost.capacity, copyHost.dir = 16*mib+indexSpace, t.TempDir()
	copyHost.open()
	id := w.createMachine("B", "A", 26*mib)
	owner.fillInOneEpoch(id, 1)
	w.eventually("the copy lacks space", func() bool { return copyHost.lacks(id) > 0 })
	owner.fill(id, 2) // fails if a write is refused
	data := owner.fill(id, 3)
	w.awaitMoment("A", id, scstore.Position{}) // a successor could still continue from the old one

	copyHost.close()
	copyHost.capacity += 64 * mib
	copyHost.open()
	if w.awaitMoment("A", id, owner.seal(id)); !bytes.Equal(copyHost.read(id), data) {
		t.Error("the copy differs")
	}
}

// newCopyThatLacksSpace returns a volume of A whose copy at B shows its first MiB, and has no room for the rest.
func newCopyThatLacksSpace(w *world) (id scstore.VolumeID, data []byte) {
	a, b := w.hosts["A"], w.hosts["B"]
	id = w.create("A", 48*mib, "A", "B")
	a.write(id, map[uint64]uint64{0: 1})
	at := a.seal(id)
	w.eventually("the copy is complete", func() bool { return b.claims(id, at) })
	a.fillInOneEpoch(id, 1)
	w.eventually("the copy lacks space", func() bool { return b.lacks(id) > 0 })
	return id, a.read(id)
}

// The new owner could neither store the writes of its guest, nor hand the volume back.
//
//test:slow
func TestReserve_AMoveThatDoesNotFitIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorldWithReserve(t)
	a, b := w.hosts["A"], w.hosts["B"]
	id, data := newCopyThatLacksSpace(w)
	if _, err := a.set.Move(t.Context(), id, "B", MoveOptions{}, nil); !errors.Is(err, scstore.ErrNoSpace) {
		t.Fatalf("move: got %v, want ErrNoSpace", err)
	}
	if err := a.device(id).Discard(4*mib, 44*mib); err != nil {
		t.Fatal(err)
	}
	clear(data[4*mib:])
	w.eventually("the smaller volume moves", func() bool {
		_, err := a.set.Move(t.Context(), id, "B", MoveOptions{}, nil)
		return err == nil
	})
	if !bytes.Equal(b.read(id), data) {
		t.Error("the volume differs at its new owner")
	}
}

//test:slow
func TestReserve_CachesMakeRoomForAMove(t *testing.T) {
	t.Parallel()
	w := newWorldWithReserve(t)
	a, b := w.hosts["A"], w.hosts["B"]
	b.foreign -= 768 * mib // the headroom of a larger disk would leave no room for a cache
	b.capacity += 32 * mib
	b.restart()
	cached, id := w.create("A", 32*mib), w.create("A", 56*mib)
	a.fillSeeded(cached)
	reader := w.openLazy(cached, a.seal(cached))
	readSeeded(t, reader)
	data := a.fill(id, 1)
	if left := (inventory{holder{b.set}}).Measure().ForWork(); left >= 56*mib {
		t.Fatalf("the volume fits beside the cache: %d bytes are left", left)
	}
	if _, err := a.set.Move(t.Context(), id, "B", MoveOptions{}, nil); err != nil {
		t.Fatal(err)
	}
	w.eventually("all blocks have arrived", func() bool { return b.set.replica(id).missingBytes() == 0 })
	if !bytes.Equal(b.read(id), data) {
		t.Error("the volume differs at its new owner")
	}
}

// Guests can take the space between the hand-off and the arrival of the blocks. Until the next owner has everything, the
// writes of the full host exist only in its map, which must neither be evicted as a cache nor deleted as an unplaced copy.
func TestReserve_AnOwnerWithoutRoomForItsBlocksHandsOver(t *testing.T) {
	t.Parallel()
	w := newWorldWithReserve(t)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 48*mib, "A")
	data := a.fill(id, 1)
	a.seal(id)
	w.handOver(id, "A", "B")
	w.eventually("the owner lacks space", func() bool { return b.lacks(id) > 0 })
	own := data[5*mib+testBlock : 9*mib]
	copy(own, randomBytes(len(own), 2))
	if err := b.device(id).WriteAt(own, 5*mib+testBlock); err != nil {
		t.Fatal(err)
	}
	resume := stopFill(a.set)
	if _, err := b.set.Move(t.Context(), id, "A", MoveOptions{}, nil); err != nil {
		t.Fatal(err)
	}
	b.restart()
	guest := b.device(w.create("B", 64*mib))
	for n := int64(0); guest.WriteAt(randomBytes(mib, 3), n*mib) == nil; {
		n++
	}
	if !slices.Contains(Relayed(b.set), id) {
		t.Error("the host does not say that the volume still depends on it")
	}
	resume()
	w.eventually("the full host is free of the volume", func() bool { return b.gone(id) })
	if !bytes.Equal(a.read(id), data) {
		t.Error("the volume differs at its next owner")
	}
}
