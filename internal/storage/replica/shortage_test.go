package replica

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// switchOff closes a host, and lets the others notice it.
func (h *testHost) switchOff() {
	h.close()
	h.silent.Store(true)
}

func (h *testHost) switchOn() {
	h.silent.Store(false)
	h.open()
}

// showsEventually waits until a copy or a map shows some content.
func (h *testHost) showsEventually(id scstore.VolumeID, at scstore.Position, want []byte) {
	h.w.t.Helper()
	h.w.eventually(string(h.disk)+" has the position", func() bool { return h.set.replica(id).marked(at) })
	if !bytes.Equal(h.read(id), want) {
		h.w.t.Errorf("%s shows other content", h.disk)
	}
}

// keptFor reports whether a host keeps a position of a volume for a reason.
func (h *testHost) keptFor(id scstore.VolumeID, why core.Reason) bool {
	return slices.ContainsFunc(h.set.Kept(id), func(k core.Keep) bool { return k.Reason == why })
}

var modes = map[string]meta.Mode{"async": meta.ModeAsync, "lazy": meta.ModeLazy}

func TestShortage_ACopyThatIsSwitchedOffDoesNotFillTheOwnersDisk(t *testing.T) {
	t.Parallel()
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			w := newSmallWorld(t, 48*mib)
			copyHost, owner := w.hosts["A"], w.hosts["B"]
			id := w.create("B", 24*mib)
			w.placeIn(mode, id, "A", "B")
			data := owner.fill(id, 1)
			copyHost.showsEventually(id, owner.seal(id), data)
			copyHost.switchOff()

			for seed := range uint64(2) { // fails if a write is refused
				data = owner.fill(id, 2+seed)
			}
			at := owner.seal(id)
			copyHost.switchOn()
			copyHost.showsEventually(id, at, data)
		})
	}
}

// The owner keeps the position of a read at another host for a minute, without a lease in the log.
func TestShortage_AReadAtAHostThatIsOffSinceDoesNotFillTheOwnersDisk(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	copyHost, owner := w.hosts["A"], w.hosts["B"]
	id := w.create("B", 24*mib, "A", "B")
	data := owner.fill(id, 1)
	copyHost.showsEventually(id, owner.seal(id), data)
	copyHost.newest(id)
	copyHost.switchOff()
	for seed := range uint64(2) { // fails if a write is refused
		data = owner.fill(id, 2+seed)
	}
	if !bytes.Equal(owner.read(id), data) {
		t.Error("the volume differs")
	}
}

func TestShortage_ACopyThatIsOffAndNoLongerPlacedHoldsNothing(t *testing.T) {
	t.Parallel()
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "A", "B")
			a, b := w.hosts["A"], w.hosts["B"]
			id := w.create("A", testSize)
			w.placeIn(mode, id, "A", "B")
			data := a.fill(id, 1)
			old := a.seal(id)
			b.showsEventually(id, old, data)
			w.eventually("the log knows the copy", func() (known bool) {
				a.view(func(st *meta.State) {
					known = slices.ContainsFunc(st.Replicas(id), func(m meta.Replica) bool { return m.Disk == "B" && core.NewestOf(m) == old })
				})
				return known
			})
			b.switchOff()
			a.fill(id, 2)
			a.seal(id)
			if !a.set.replica(id).marked(old) || !a.keptFor(id, core.ReasonAbsentHost) {
				t.Fatalf("with enough space the position of the copy should stay, and say why: %+v", a.set.Kept(id))
			}
			w.place(id, "A")
			w.eventually("the position is gone", func() bool { return !a.set.replica(id).marked(old) })
		})
	}
}

// readSeeded compares a volume with the MiBs that fillSeeded has written, in reads that begin within blocks.
func readSeeded(t *testing.T, d Device) {
	t.Helper()
	got := make([]byte, mib)
	for n := range d.Size() / mib {
		const cut = 300<<10 + 7
		_, first := d.ReadAt(got[:cut], n*mib, nil)
		_, second := d.ReadAt(got[cut:], n*mib+cut, nil)
		if err := errors.Join(first, second); err != nil || !bytes.Equal(got, randomBytes(mib, uint64(n))) {
			t.Fatalf("MiB %d differs, or can't be read: %v", n, err)
		}
	}
}

func (h *testHost) fillSeeded(id scstore.VolumeID) {
	d := h.device(id)
	for n := range d.Size() / mib {
		if err := d.WriteAt(randomBytes(mib, uint64(n)), n*mib); err != nil {
			h.w.t.Fatal(err)
		}
	}
}

// openLazy opens the lazy copy of a volume at B, once it shows a position.
func (w *world) openLazy(id scstore.VolumeID, at scstore.Position) Device {
	w.placeIn(meta.ModeLazy, id, "A", "B")
	w.eventually("B has the map", func() bool { return w.hosts["B"].set.replica(id).marked(at) })
	d := w.hosts["B"].device(id)
	w.t.Cleanup(d.Release)
	return d
}

//test:slow
func TestShortage_ALazyCopyReadsTenTimesItsDiskBesideAGuest(t *testing.T) {
	const disk = 48 * mib
	w := newSmallWorld(t, disk)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 10*disk)
	a.fillSeeded(id)
	d := w.openLazy(id, a.seal(id))

	local := w.create("B", 16*mib)
	data := b.fill(local, 1)
	ctx, stop := context.WithCancel(t.Context())
	var guest sync.WaitGroup
	defer guest.Wait()
	defer stop()
	guest.Go(func() {
		for d, n := b.device(local), uint64(0); ctx.Err() == nil; n++ {
			off := int(n*7%256) << 16
			copy(data[off:], randomBytes(64<<10, n))
			if err := d.WriteAt(data[off:off+64<<10], int64(off)); err != nil {
				t.Errorf("the guest's write %d: %v", n, err)
				return
			}
			pause(ctx, time.Millisecond)
		}
	})
	readSeeded(t, d)
	stop()
	if guest.Wait(); !bytes.Equal(b.read(local), data) {
		t.Error("the guest's volume differs")
	}
}

// The cache is in the base of a clone, and in a position that the clone's map has left behind for a reader.
func TestShortage_GuestsGetTheSpaceOfCaches(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	base := w.create("A", 16*mib)
	if err := a.device(base).WriteAt(slices.Concat(randomBytes(mib, 14), randomBytes(mib, 15)), 14*mib); err != nil {
		t.Fatal(err)
	}
	at, err := a.set.Snapshot(t.Context(), base, "golden", nil)
	if err != nil {
		t.Fatal(err)
	}
	id := w.createOn("A", meta.CreateVolume{ID: newID(), SizeBytes: 16 * mib, Base: base, BasePosition: at, CreatedAtMs: 1})
	for n := range int64(14) {
		if err := a.device(id).WriteAt(randomBytes(mib, uint64(n)), n*mib); err != nil {
			t.Fatal(err)
		}
	}
	d := w.openLazy(id, a.seal(id))
	readSeeded(t, d)
	sent := w.sent("A", "B")
	if readSeeded(t, d); w.sent("A", "B") > sent+mib {
		t.Error("what was read is not cached, although there is space")
	}
	a.fill(id, 99)
	next := a.seal(id)
	w.eventually("the map has moved on", func() bool { return b.set.replica(id).marked(next) })

	local := w.create("B", 39*mib) // a rest of the cache stays if it is too small to make room for a write
	data := b.fill(local, 1)       // fails if a write is refused
	if readSeeded(t, d); !bytes.Equal(b.read(local), data) {
		t.Error("the guest's volume differs")
	}
	b.view(func(st *meta.State) {
		if st.Level() < meta.LevelPromises {
			t.Error("the store has records that release 0.3 cannot read, and the level does not keep that release out")
		}
	})
}

func TestShortage_ALazyCopyGivesUpThePositionThatItOnceHadWhole(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 24*mib, "A", "B")
	a.fillSeeded(id)
	at := a.seal(id)
	w.eventually("the copy is complete", func() bool { return b.claims(id, at) && a.claims(id, at) })
	w.placeIn(meta.ModeLazy, id, "A", "B")
	w.eventually("the copy is spare", func() bool { return b.keptFor(id, core.ReasonUnplacedCopy) })

	b.fill(w.create("B", 36*mib), 1) // fails if a write is refused
	if b.claims(id, at) {
		t.Error("the log still says that B has all blocks")
	}
	b.restart()
	readSeeded(t, w.openLazy(id, at))
}

// A position becomes a cache in one review, and the plan for space can evict it before the next one.
func TestShortage_AnEvictionDoesNotDependOnTheLastReview(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 24*mib)
	a.fillSeeded(id)
	w.placeIn(meta.ModeLazy, id, "A", "B")
	d := w.openLazy(id, a.seal(id))
	readSeeded(t, d)

	r := b.set.replica(id)
	r.mu.Lock()
	r.copy.Retention().Evict = nil
	r.mu.Unlock()
	evicted, err := r.follower.cache.evict(t.Context(), 8*mib)
	if err != nil || evicted < 8*mib {
		t.Fatalf("%d bytes were evicted, want 8 MiB: %v", evicted, err)
	}
	sent := w.sent("A", "B")
	readSeeded(t, d)
	if w.sent("A", "B") < sent+mib {
		t.Error("the evicted blocks were not fetched again")
	}
}

func TestShortage_APromisedCopyStaysAndTheWriteIsRefused(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 24*mib, "A", "B")
	data := a.fill(id, 1)
	at := a.seal(id)
	w.eventually("the copy is complete", func() bool { return b.claims(id, at) })
	d := b.device(w.create("B", 48*mib))
	var err error
	for n := int64(0); n < 48 && err == nil; n++ {
		err = d.WriteAt(randomBytes(mib, uint64(n)), n*mib)
	}
	if a.switchOff(); !errors.Is(err, scstore.ErrNoSpace) || !b.claims(id, at) || !bytes.Equal(b.read(id), data) {
		t.Errorf("the write returns %v, or the copy has suffered", err)
	}
}

// Each epoch takes some of the space that the store keeps for discards and removals. A write that was stored in part
// does need one, or the copy would differ from the owner.
func TestShortage_ARefusedWriteMakesAnEpochOnlyIfItStoredSomething(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 12*mib)
	copyHost, owner := w.hosts["A"], w.hosts["B"]
	id := w.create("B", 16*mib)
	d := owner.device(id)
	for _, size := range []int{16 * mib, mib} { // the first is cut short, and the second takes what is left
		if err := d.WriteAt(randomBytes(size, 1), int64(16*mib-size)); !errors.Is(err, scstore.ErrNoSpace) {
			t.Fatalf("a write of %d bytes returns %v", size, err)
		}
	}
	before := owner.seal(id)
	if err := d.WriteAt(randomBytes(mib, 2), 14*mib); !errors.Is(err, scstore.ErrNoSpace) {
		t.Fatalf("a write to the full disk returns %v", err)
	}
	if after := owner.seal(id); after != before {
		t.Errorf("a write that stored nothing has led from %s to %s", before, after)
	}
	w.place(id, "A", "B")
	w.eventually("the copy is complete", func() bool { return copyHost.claims(id, before) })
	copyHost.showsEventually(id, before, owner.read(id))
}

// The host of the copy has not been missed yet. Few blocks have changed when it returns, although the owner can't say which.
//
//test:slow
func TestShortage_AWriteDoesNotFailForACopyThatHasJustStopped(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	copyHost, owner := w.hosts["A"], w.hosts["B"]
	id := w.create("B", 24*mib, "A", "B")
	owner.fill(id, 1)
	old := owner.seal(id)
	w.eventually("the copy is complete and has no lease", func() (done bool) {
		owner.view(func(st *meta.State) { done = len(st.Pins(id)) == 0 })
		return done && copyHost.claims(id, old)
	})
	copyHost.close()
	owner.fill(id, 2) // fails if a write is refused
	data := owner.fill(id, 1)
	copy(data[5*mib:], randomBytes(testBlock, 3))
	if err := owner.device(id).WriteAt(data[5*mib:6*mib], 5*mib); err != nil || owner.set.replica(id).marked(old) {
		t.Fatalf("the write returns %v, or the old position is still here", err)
	}
	at := owner.seal(id)
	copyHost.open()
	copyHost.showsEventually(id, at, data)
	r := copyHost.set.replica(id)
	if saved := r.traffic.tally.Sum(); saved.Lineage < 22*mib {
		t.Errorf("the copy has stored again what it had: %+v", saved)
	}
}

// The log forgets an old position once it is released.
//
//test:slow
func TestShortage_ACopyThatWasOffForLongMakesRoomForItsNextPosition(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 26*mib, "A", "B")
	a.fill(id, 1)
	old := a.seal(id)
	w.eventually("the copy is complete", func() bool { return b.claims(id, old) })
	b.switchOff()
	for n := range uint64(meta.MaxRecent + 1) {
		a.write(id, map[uint64]uint64{0: n + 1})
		a.seal(id)
	}
	data := a.fill(id, 2)
	at := a.seal(id)
	b.switchOn()
	w.eventually("the copy is complete again", func() bool { return b.claims(id, at) && b.lacks(id) == 0 })
	if !bytes.Equal(b.read(id), data) {
		t.Error("the copy differs")
	}
}

//test:slow
func TestShortage_ABranchThatDoesNotFitLeavesGuestsTheirSpace(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 48*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("B", 28*mib, "A", "B")
	b.write(id, map[uint64]uint64{0: 1})
	start := b.seal(id)
	w.eventually("the copy is complete", func() bool { return a.claims(id, start) })
	w.isolate(b, true)
	data := b.fill(id, 1)
	w.promote(id, "A", start)
	w.isolate(b, false)
	w.eventually("the lack of space is shown", func() bool { return b.lacks(id) > 0 })
	b.fill(w.create("B", 8*mib), 2) // fails if a write is refused

	b.close()
	b.capacity += 64 * mib
	b.open()
	var branches []meta.Record
	w.eventually("there is a branch", func() bool {
		b.view(func(st *meta.State) { branches = st.Branches(id) })
		return len(branches) == 1
	})
	if !bytes.Equal(b.read(branches[0].ID), data) {
		t.Error("the branch differs from what was written")
	}
}
