package replica

import (
	"bytes"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// The snapshot and the present content have no block in common, and B has room for only one of them.
//
//test:slow
func TestThrough_ANewOwnerReadsASnapshotThatDoesNotFitAndItsClone(t *testing.T) {
	t.Parallel()
	w := newWorldWithReserve(t)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 16*mib)
	then := a.fill(id, 1)
	at := w.snapshot(a, id, "old")
	clone := w.createOn("A", meta.CreateVolume{ID: newID(), SizeBytes: int64(len(then)), Base: id, BasePosition: at, CreatedAtMs: 1})
	a.put(clone, 3, 0)
	a.fill(id, 2)
	a.handOver(id, b)
	b.showsAt(id, at, then)
	if !bytes.Equal(b.newest(clone), a.read(clone)) {
		t.Error("the clone has other bytes")
	}
	if b.holds(id, at) || b.claims(id, at) {
		t.Error("the snapshot has fitted")
	}
}

func TestMove_ACloneLeavesAHostThatReadsTheNewerContentOfItsBase(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		old := map[uint64]uint64{1: 1, 700: 2}
		a.write(vol, old)
		at := w.snapshot(a, vol, "s")
		a.write(vol, map[uint64]uint64{2: 3, 800: 4})
		op := meta.CreateVolume{ID: newID(), SizeBytes: smallBlocks * scstore.BlockSize, Base: vol, BasePosition: at, CreatedAtMs: 1}
		clone := w.createOn("A", op)
		a.write(clone, map[uint64]uint64{5: 5})
		a.handOver(clone, b)
		d, err := b.set.OpenNewest(t.Context(), vol)
		if err != nil {
			t.Fatal(err)
		}
		b.same(d, map[uint64]uint64{2: 3})
		d.Release()
		b.handOver(clone, a)
		a.shows(clone, merged(old, map[uint64]uint64{5: 5}))
	})
}
