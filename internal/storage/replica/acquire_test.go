package replica

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/table"
)

var imageAt = scstore.Position{Fence: 1, Epoch: 1}

// image makes an image at a host, and returns it with its content.
func (h *testHost) image() (scstore.VolumeID, []byte) {
	id, data := newID(), randomBytes(testSize, 5)
	h.w.t.Helper()
	if err := h.importImage(id, data); err != nil {
		h.w.t.Fatal(err)
	}
	h.w.eventually("the log has the image", func() bool { return h.claims(id, imageAt) })
	return id, data
}

func (h *testHost) importImage(id scstore.VolumeID, data []byte) error {
	t := h.w.t
	t.Helper()
	if err := h.set.Reserve(testGroup, id, testSize); err != nil {
		t.Fatal(err)
	}
	made, err := table.Create(h.blocks, id, testSize, scstore.VolumeID{}, scstore.Position{})
	if err != nil {
		t.Fatal(err)
	}
	op := meta.CreateImage{ID: id, SizeBytes: testSize, Position: imageAt, Digest: scstore.Digest{1}, CreatedAtMs: 1}
	return errors.Join(made.WriteBlocks(0, data), made.Mark(imageAt), made.Freeze(), h.set.Adopt(t.Context(), op, testGroup))
}

func TestAdopt_ThatFailsAfterTheRecordLeavesNoData(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A")
	a, id := w.hosts["A"], newID()
	mend := func() {}
	w.refusing(func(_ meta.DiskID, op meta.Op) error {
		if _, is := op.(meta.CreateImage); is { // the disk fills up at this moment
			mend = a.failFacts(id)
		}
		return nil
	})
	if err := a.importImage(id, randomBytes(testSize, 5)); err == nil {
		t.Fatal("the import has succeeded without its facts")
	}
	mend()
	w.eventually("the image is gone", func() bool { return !a.hasTable(id) })
}

func (h *testHost) acquire(id scstore.VolumeID) {
	h.w.t.Helper()
	if err := h.set.Acquire(h.w.t.Context(), id, nil); err != nil {
		h.w.t.Fatal(err)
	}
}

func (h *testHost) markTransient(yes bool) {
	h.w.t.Helper()
	h.w.must(testGroup, meta.SetLevel{Level: meta.LevelSchedule})
	h.w.must(testGroup, meta.MarkDisk{Disk: h.disk, Transient: yes})
}

// keeps reviews a volume with a current state, and reports whether the host then still wants its copy.
func (h *testHost) keeps(id scstore.VolumeID) bool {
	h.w.t.Helper()
	r, _ := h.set.lookup(id)
	h.w.eventually("the state is current", func() bool {
		v, err := r.view()
		return err == nil && v.Current()
	})
	r.review()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table != nil && r.copy.Retention().Wanted
}

func TestAcquire_AnImageStaysOnlyWhileItIsNeeded(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	id, data := a.image()
	a.markTransient(true)
	var done, total int64
	if err := b.set.Acquire(t.Context(), id, func(d, of int64) { done, total = d, of }); err != nil || done != testSize || total != testSize {
		t.Fatalf("progress ended at %d of %d, %v", done, total, err)
	}
	if !b.claims(id, imageAt) {
		t.Fatal("the log does not have the copy")
	}
	if b.restart(); !b.keeps(id) {
		t.Fatal("the only copy on a host that stays is not kept")
	}
	b.inDrive.Store(true)
	if a.markTransient(false); !b.keeps(id) {
		t.Fatal("the image in a drive is not kept")
	}
	b.showsAt(id, imageAt, data)
	b.inDrive.Store(false)
	b.set.scheduleReview(id) // the timer does, which the tests have turned off
	w.eventually("the extra copy is gone", func() bool { return !b.hasTable(id) && !b.claims(id, imageAt) })
	if !a.keeps(id) {
		t.Error("the first copy is not kept")
	}
}

func TestAcquire_AVolumeWithItsSnapshotsAndBases(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	s := withSnapshots(t, w)
	clone := w.createOn("A", meta.CreateVolume{ID: newID(), SizeBytes: testSize, Base: s.id, BasePosition: s.new, CreatedAtMs: 1}, "A")
	a.put(clone, 3, 0)
	head, want := a.seal(clone), a.read(clone)
	a.markTransient(true)
	if b.acquire(clone); !b.claims(clone, head) || !b.claims(s.id, s.new) || b.claims(s.id, s.old) {
		t.Fatal("the log does not have just the clone and its base")
	}
	if b.acquire(s.id); !b.claims(s.id, s.old) || !b.claims(s.id, a.seal(s.id)) {
		t.Fatal("the log does not have the volume and its snapshots")
	}
	s.gets(b)
	b.showsAt(clone, head, want)
	a.markTransient(false)
	w.eventually("the extra copies are gone", func() bool {
		b.set.scheduleReview(s.id)
		return !b.hasTable(clone) && !b.hasTable(s.id) && !b.hasTable(table.BackfillID(s.id))
	})
}

func TestAcquire_ABranch(t *testing.T) {
	t.Parallel()
	for name, copied := range map[string]bool{"of a position": true, "of the beginning": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, "A", "B", "C")
			a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
			id := w.create("A", testSize)
			a.fill(id, 1)
			if a.seal(id); copied {
				b.acquire(id)
			}
			a.put(id, 2, 0)
			want := a.read(id)
			a.close()
			if _, err := b.set.Promote(t.Context(), id, "B", PromoteOptions{LoseEverything: !copied}); err != nil {
				t.Fatal(err)
			}
			a.open()
			var branches []meta.Record
			w.eventually("there is a branch", func() bool {
				c.view(func(st *meta.State) { branches = st.Branches(id) })
				return len(branches) == 1
			})
			c.acquire(branches[0].ID)
			a.destroy()
			b.close()
			c.showsAt(branches[0].ID, branches[0].Head, want)
		})
	}
}

func TestAcquire_ACancelledCallLeavesNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	id, _ := a.image()
	a.markTransient(true)
	w.limit("A", "B", testSize/2)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := b.set.Acquire(ctx, id, func(_, _ int64) {
		if w.isCut("A", "B") && b.hasTable(id) {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	w.eventually("the part is gone", func() bool { return !b.hasTable(id) })
	if err := b.set.Acquire(t.Context(), newID(), nil); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("a volume that does not exist: %v", err)
	}
}

func TestOpenAt_FetchesAnImage(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	id, data := a.image()
	w.place(id, "A")
	w.cut("A", "B")
	if _, err := b.set.OpenAt(t.Context(), id, imageAt); !errors.Is(err, scstore.ErrAbsent) {
		t.Errorf("while no host gives it: %v", err)
	}
	w.heal("A", "B")
	d, err := b.set.OpenAt(t.Context(), id, imageAt)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Release()
	if !bytes.Equal(readDevice(t, d), data) {
		t.Error("the image differs")
	}
}
