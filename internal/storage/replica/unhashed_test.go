package replica

import (
	"bytes"
	"cmp"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// TestSnapshot_IsNotHashedUntilAnotherHostNeedsIt takes a snapshot of a volume without copies, kills
// the host, and then places a copy.
func TestSnapshot_IsNotHashedUntilAnotherHostNeedsIt(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", testSize)
	data := a.fill(id, 1)
	hashed := func(int64, int64) { t.Error("the snapshot waits until the volume is hashed") }
	at, err := a.set.Snapshot(t.Context(), id, "s", hashed)
	if err != nil {
		t.Fatal(err)
	}
	a.view(func(st *meta.State) {
		if rec, _ := st.Get(id); rec.Head != at || rec.Digest != (scstore.Digest{}) {
			t.Errorf("the log has %s with digest %s, want %s without one", rec.Head, rec.Digest, at)
		}
	})
	a.checkDigests(id, at, data)
	a.killAt(0)
	w.place(id, "A", "B")
	w.eventually("B has the snapshot", func() bool { return b.claims(id, at) })
	a.fill(id, 2)
	d, err := b.set.OpenAt(t.Context(), id, at)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Release()
	if !bytes.Equal(readDevice(t, d), data) {
		t.Error("the copy of the snapshot differs")
	}
}

// TestSet_MapsHaveNoDigests asks for a manifest as a map and as a copy do.
func TestSet_MapsHaveNoDigests(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	id := w.create("A", testSize)
	w.hosts["A"].fill(id, 1)
	at := w.hosts["A"].seal(id)
	for class, want := range map[quicnet.Class]uint64{quicnet.ClassManifest: testSize / testBlock, quicnet.ClassAsync: 0} {
		delta := w.hosts["B"].manifest("A", class, propagate.JumpOptions{Volume: id, To: at, Window: scstore.Extent{Count: testSize / testBlock}})
		if got := scstore.CountBlocks(delta.Zeros(scstore.Digest{})); got != want {
			t.Errorf("%s: %d blocks without a digest, want %d", class, got, want)
		}
	}
}

// TestSnapshot_MovesAtOnce moves a volume whose snapshot was not hashed, and back.
func TestSnapshot_MovesAtOnce(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		first, change := map[uint64]uint64{0: 1, 5: 2, 900: 3}, map[uint64]uint64{5: 4}
		a.write(vol, first)
		at, err := a.set.Snapshot(t.Context(), vol, "s", nil)
		if err != nil {
			t.Fatal(err)
		}
		w.moveTo(a, b)
		b.shows(vol, first)
		b.write(vol, change)
		w.settled(b)
		w.moveTo(b, a)
		a.shows(vol, merged(first, change))
		d, err := a.set.OpenAt(t.Context(), vol, at)
		if err != nil {
			t.Fatal(err)
		}
		defer d.Release()
		a.same(d, first)
	})
}

// manifest asks another host for the changes of a window that one manifest covers.
func (h *testHost) manifest(from meta.DiskID, class quicnet.Class, o propagate.JumpOptions) (delta *propagate.Jump) {
	h.w.t.Helper()
	if err := transfer.Manifests(h.w.t.Context(), transfer.Host{Hosts: &h.set.hosts, Disk: from}, class, o, func(got *propagate.Jump) error {
		delta = cmp.Or(delta, got)
		return nil
	}); err != nil {
		h.w.t.Fatal(err)
	}
	return delta
}
