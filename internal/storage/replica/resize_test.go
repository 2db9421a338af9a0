package replica

import (
	"bytes"
	"errors"
	"testing"

	"scstore"
)

func TestResize_CopiesGrowAndSnapshotsStay(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B", "C")
	a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
	id := w.create("A", testSize, "A", "B")
	small := a.fill(id, 1)
	at, err := a.set.Snapshot(t.Context(), id, "small", nil)
	if err != nil {
		t.Fatal(err)
	}
	w.eventually("B has the snapshot", func() bool { return b.holds(id, at) })
	for range 2 { // a repeated resize changes nothing
		if err := a.set.Resize(t.Context(), id, 2*testSize); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.set.Resize(t.Context(), id, testSize); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("a smaller size: %v", err)
	}
	if err := b.set.Resize(t.Context(), newID(), testSize); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("a volume that does not exist: %v", err)
	}
	large := append(bytes.Clone(small), make([]byte, testSize)...)
	if !bytes.Equal(a.read(id), large) {
		t.Error("the new part of the volume is not zeros, or the old one changed")
	}
	w.eventually("the copy grows without a write", func() bool { return b.set.replica(id).tableSize() == 2*testSize })

	copy(large[testSize+testBlock:], randomBytes(3*testBlock, 2))
	if err := a.device(id).WriteAt(large[testSize:testSize+5*testBlock], testSize); err != nil {
		t.Fatal(err)
	}
	head := a.seal(id)
	w.place(id, "A", "B", "C")
	for _, h := range []*testHost{b, c} {
		w.eventually("the copies follow", func() bool { return h.holds(id, head) && h.holds(id, at) })
		if !bytes.Equal(h.read(id), large) {
			t.Errorf("the copy at %s differs", h.disk)
		}
		d, err := h.set.OpenAt(t.Context(), id, at)
		if err != nil {
			t.Fatal(err)
		}
		if got := readDevice(t, d); !bytes.Equal(got[:testSize], small) || !bytes.Equal(got[testSize:], make([]byte, len(got)-testSize)) {
			t.Errorf("the snapshot at %s differs", h.disk)
		}
		d.Release()
	}

	if err := a.set.RollBack(t.Context(), id, at, nil); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(a.read(id), append(bytes.Clone(small), make([]byte, testSize)...)) {
		t.Error("after a rollback, the volume is not the snapshot and zeros")
	}
}

// tableSize returns the size of the copy here.
func (r *Replica) tableSize() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.size()
}

func TestResize_IsFollowedByAMoveAtOnce(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, b)
		a.write(vol, map[uint64]uint64{1: 1})
		a.seal(vol)
		w.eventually("B has no copy", func() bool { at, head := a.copyAt(vol, b.disk); return at == head })
		if err := a.set.Resize(t.Context(), vol, 2*smallBlocks*scstore.BlockSize); err != nil {
			t.Fatal(err)
		}
		if _, err := a.set.Move(t.Context(), vol, b.disk, MoveOptions{}, nil); err != nil {
			t.Fatal(err)
		}
		b.write(vol, map[uint64]uint64{2*smallBlocks - 1: 2})
		b.shows(vol, map[uint64]uint64{1: 1, smallBlocks: 0, 2*smallBlocks - 1: 2})
	})
}
