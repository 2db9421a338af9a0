package replica

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/propagate/quicnet"
)

// twoSites has the hosts A1 and A2 at site a, and B1 to B3 at site b.
func twoSites(t *testing.T) *world {
	t.Helper()
	t.Parallel()
	return newWorld(t, "A1", "A2", "B1", "B2", "B3")
}

// onlyCopyAtB waits until one running host of site b has a table, and the log says that it has a position.
func (w *world) onlyCopyAtB(id scstore.VolumeID, at scstore.Position, except ...*testHost) (h *testHost) {
	w.t.Helper()
	w.eventually("site b has one copy", func() bool {
		var with []*testHost
		for _, o := range w.hosts {
			if siteOf(o.disk) == "b" && o.set != nil && !slices.Contains(except, o) && o.hasTable(id) {
				with, h = append(with, o), o
			}
		}
		return len(with) == 1 && h.claims(id, at)
	})
	return h
}

// madeByARelease makes a host's copy look like one of a release in which every host of a site copied.
func (h *testHost) madeByARelease(id scstore.VolumeID) {
	h.w.t.Helper()
	r, _ := h.set.lookup(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.facts.OnePerSite, r.facts.Acquired = false, false
	if err := r.save(); err != nil {
		h.w.t.Fatal(err)
	}
}

func TestSite_HasOneCopyWhichIsReplaced(t *testing.T) {
	w := twoSites(t)
	a := w.hosts["A1"]
	id := w.create("A1", testSize, "A1", "B1")
	data, head := a.fill(id, 1), a.seal(id)
	first := w.onlyCopyAtB(id, head)
	for _, h := range w.hosts {
		if n := w.sent("A1", h.disk); h != first && n > 0 {
			t.Errorf("%s got %d bytes", h.disk, n)
		}
	}
	first.madeByARelease(id)
	first.markTransient(true)
	w.onlyCopyAtB(id, head, first)
	if !first.keeps(id) {
		t.Error("the transient host does not keep its copy")
	}
	first.markTransient(false)
	w.onlyCopyAtB(id, head).destroy()
	if !bytes.Equal(w.onlyCopyAtB(id, head).read(id), data) {
		t.Error("the new copy differs")
	}

	a.markTransient(true)
	w.eventually("the owner's site has a second copy", func() bool { return w.hosts["A2"].claims(id, head) })
	a.markTransient(false)
	w.eventually("it is gone again", func() bool { return !w.hosts["A2"].hasTable(id) })
}

func TestSite_CopiesOfAReleaseStayAndFollow(t *testing.T) {
	w := twoSites(t)
	a := w.hosts["A1"]
	id := w.create("A1", testSize, "A1", "B1")
	a.fill(id, 1)
	first := w.onlyCopyAtB(id, a.seal(id))
	first.madeByARelease(id)
	second := w.hosts["A2"]
	second.acquire(id)
	second.madeByARelease(id)
	second.restart()
	a.put(id, 2, 0)
	head := a.seal(id)
	w.eventually("both follow", func() bool { return first.claims(id, head) && second.claims(id, head) })
	if !second.keeps(id) {
		t.Error("the copy beside the owner is not kept")
	}
}

func TestSite_AWitnessIsNotChosen(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A1", "B1")
	w.must(meta.GroupNamespace, meta.AddHost{Disk: "B9", Name: "witness", Site: "b", Witness: true, Fingerprint: meta.Fingerprint{9}, Addresses: []string{"127.0.0.1:1"}})
	w.must(testGroup, meta.AdmitDisk{Disk: "B9", Site: "b"})
	w.hosts["B1"].markTransient(true) // so the witness comes first
	id := w.create("A1", testSize, "A1", "B1")
	w.hosts["A1"].put(id, 1, 0)
	w.onlyCopyAtB(id, w.hosts["A1"].seal(id))
}

func TestSite_AMoveWaitsForAHostThatWasNotChosen(t *testing.T) {
	w := twoSites(t)
	a := w.hosts["A1"]
	id := w.create("A1", testSize, "A1", "B1")
	data, head := a.fill(id, 1), a.seal(id)
	to := w.hosts["B1"]
	if w.onlyCopyAtB(id, head) == to {
		to = w.hosts["B2"]
	}
	if _, err := a.set.Move(t.Context(), id, to.disk, MoveOptions{WaitComplete: true}, nil); err != nil {
		t.Fatal(err)
	}
	if w.sent("A1", to.disk) > testSize/20 || !to.holds(id, head) || !bytes.Equal(to.read(id), data) {
		t.Error("the target did not get it from its own site before the move")
	}
	if w.onlyCopyAtB(id, head) != to {
		t.Error("the owner does not count for its site")
	}
}

func TestSite_FlushedWritesSurviveAReplacedCopyAndTheOwner(t *testing.T) {
	w := twoSites(t)
	a := w.hosts["A1"]
	id := w.create("A1", testSize)
	w.must(testGroup, meta.SetLevel{Level: meta.LevelFailover})
	w.must(testGroup, meta.SetPlacement{ID: id, Placement: meta.Placement{Sites: []meta.SiteID{"a", "b"}, Mode: meta.ModeSync, Failover: meta.FailoverManual}})
	a.fill(id, 1)
	first := w.onlyCopyAtB(id, a.seal(id))
	w.eventually("site b is in sync", func() (yes bool) {
		a.view(func(st *meta.State) {
			_, inSync := st.PlacementOf(id)
			yes = slices.Contains(inSync, "b")
		})
		return yes
	})
	n := uint64(0)
	flush := func() {
		n++
		a.put(id, n, int64(n%100)*testBlock)
		if err := a.device(id).Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	copies := func(want int) func() bool {
		return func() (yes bool) {
			flush()
			a.view(func(st *meta.State) { yes = len(st.Replicas(id)) == want })
			return yes
		}
	}
	first.markTransient(true)
	w.eventually("site b has a second copy", copies(3))
	first.markTransient(false)
	w.eventually("one of them is released", copies(2))
	flush()
	want := a.read(id)
	a.close()
	if _, err := first.set.Promote(t.Context(), id, first.disk, PromoteOptions{}); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(first.read(id), want) {
		t.Error("a flushed write is lost")
	}
}

// A promote has two entries in the log. Between them the volume has no owner, and the lost one may look like the better copy.
//
//test:slow
func TestSite_ALostOwnerDoesNotCountAsTheCopy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "B1", "B2", "B3")
	owner := w.hosts["B1"]
	var ids []scstore.VolumeID
	for range 8 { // a hash of the id breaks the tie
		id := w.create("B1", testSize, "B1")
		owner.put(id, 1, 0)
		w.onlyCopyAtB(id, owner.seal(id), owner)
		ids = append(ids, id)
	}
	heads := map[scstore.VolumeID]scstore.Position{}
	for _, id := range ids {
		owner.view(func(st *meta.State) {
			rec, _ := st.Get(id)
			heads[id] = rec.Head
		})
	}
	owner.close()
	for _, id := range ids {
		spare := w.onlyCopyAtB(id, heads[id])
		w.must(testGroup, meta.Revoke{ID: id, Fence: 1})
		w.eventually("the spare has seen it", func() (yes bool) {
			spare.view(func(st *meta.State) {
				t, _ := st.Holder(id)
				yes = t.Phase == meta.PhaseRevoked
			})
			return yes
		})
		if !spare.keeps(id) {
			t.Fatal("the last copy that can be reached is given up")
		}
		w.must(testGroup, meta.Promote{ID: id, Fence: 2, Position: heads[id], Holder: spare.disk})
		w.onlyCopyAtB(id, heads[id], spare) // at the third host
	}
}

// The owner keeps writing, so the neighbour never has the very position that the new copy asks for at first.
func TestSite_ACopyComesFromItsOwnSite(t *testing.T) {
	t.Parallel()
	const size = 32 * mib
	w := newWorld(t, "A1", "B1", "B2")
	w.losing(func(_, _ meta.DiskID, kind quicnet.Kind) bool { return kind == quicnet.KindContent }) // that would find the blocks too
	a := w.hosts["A1"]
	id := w.create("A1", size, "A1", "B1")
	data := a.fill(id, 1)
	first := w.onlyCopyAtB(id, a.seal(id))
	second := w.hosts[map[meta.DiskID]meta.DiskID{"B1": "B2", "B2": "B1"}[first.disk]]

	ctx, stop := context.WithCancel(t.Context())
	var guest sync.WaitGroup
	guest.Go(func() {
		for d, n := a.device(id), uint64(0); ctx.Err() == nil; n++ {
			copy(data, randomBytes(testBlock, 2+n))
			if err := d.WriteAt(data[:testBlock], 0); err != nil {
				t.Error(err)
			}
			pause(ctx, time.Millisecond)
		}
	})
	err := second.set.Acquire(t.Context(), id, nil)
	d := second.device(id)
	defer d.Release()
	stop()
	if guest.Wait(); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(readDevice(t, d)[testBlock:], data[testBlock:]) {
		t.Error("the copy differs")
	}
	if far := w.sent("A1", second.disk); far > size/20 {
		t.Errorf("%d of %d bytes came over the WAN", far, size)
	}
}
