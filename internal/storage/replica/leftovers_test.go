package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/facts"
)

// nothingOf reports whether a host has neither a table nor facts of a volume.
func (h *testHost) nothingOf(id scstore.VolumeID) bool {
	_, err := h.blocks.Table(id)
	notes, failed := h.blocks.Notes(h.w.t.Context())
	if failed != nil {
		h.w.t.Fatal(failed)
	}
	for _, n := range notes {
		if n.ID == id {
			return false
		}
	}
	_, missing := os.Stat(filepath.Join(h.factsDir(), facts.FileName(id)))
	return errors.Is(err, scstore.ErrNotFound) && errors.Is(missing, os.ErrNotExist)
}

// Whoever asks for a volume may go away at any moment of its making: it is made and taken
// back, and nothing of it is left, neither a record nor a table.
func TestCreate_CutOffLeavesNothing(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a := w.hosts["A"]
		a.createSmall(vol)
		a.write(vol, map[uint64]uint64{0: 1})
		golden, err := a.set.Snapshot(t.Context(), vol, "golden", nil)
		if err != nil {
			t.Fatal(err)
		}
		for round := range 20 {
			id := scstore.VolumeID{9, byte(round)}
			ctx, cut := context.WithCancel(t.Context())
			w.refusing(func(_ meta.DiskID, op meta.Op) error {
				switch op.(type) {
				case meta.CreateVolume:
					if round%4 == 0 {
						cut()
					}
					if round%4 == 1 {
						cut()
						return errAnswerLost
					}
				case meta.OpenFence:
					if round%4 >= 2 {
						cut()
					}
					if round%4 == 3 {
						return errAnswerLost
					}
				}
				return nil
			})
			err := a.set.Create(ctx, testGroup, meta.CreateVolume{
				ID: id, SizeBytes: smallBlocks * scstore.BlockSize, Base: vol, BasePosition: golden, CreatedAtMs: 1,
			})
			cut()
			w.refusing(nil)
			if err == nil {
				t.Fatalf("round %d: it was made, and nobody waited", round)
			}
			w.eventually(fmt.Sprintf("round %d: something is left", round), func() bool {
				known := false
				a.view(func(st *meta.State) { _, known = st.Get(id) })
				return !known && a.nothingOf(id)
			})
		}
		w.must(testGroup, meta.DeleteSnapshot{ID: vol, Name: "golden"})
	})
}

// What was removed long ago is not made once more by the log that a start reads again.
func TestRemoval_TheLogThatIsReadAgainLeavesNothing(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		var gone []scstore.VolumeID
		for i := range 20 {
			id := scstore.VolumeID{9, byte(i)}
			gone = append(gone, id)
			owner, copied := a, b
			if i%2 == 1 {
				owner, copied = b, a
			}
			owner.createSmall(id, a, b)
			owner.write(id, map[uint64]uint64{0: 1})
			owner.seal(id)
			w.eventually("there is no copy", func() bool { at, head := owner.copyAt(id, copied.disk); return at == head })
			w.must(testGroup, meta.Remove{ID: id})
			w.eventually("it is not forgotten", func() bool {
				known := false
				a.view(func(st *meta.State) { _, known = st.Get(id) })
				return !known && a.nothingOf(id) && b.nothingOf(id)
			})
		}
		for _, slowly := range []bool{true, false} {
			b.close()
			b.resumeAt(1)
			for slowly && b.log.step() {
				time.Sleep(50 * time.Millisecond)
			}
			b.log.hold(0)
			time.Sleep(time.Minute) // virtual
			for _, id := range gone {
				if !b.nothingOf(id) {
					t.Errorf("slowly %v: volume %s came back", slowly, id)
				}
			}
		}
	})
}

// What an owner wrote under a fence that it lost is kept when it returns, although the
// volume was removed meanwhile.
func TestRemoval_WhatAFencedOwnerWroteIsInTheTrash(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
		o := loseOwner(w)
		if _, err := c.set.Promote(t.Context(), vol, "", PromoteOptions{}); err != nil {
			t.Fatal(err)
		}
		w.losing(nil)
		a.close()
		w.must(testGroup, meta.Remove{ID: vol})
		a.resume()
		w.isolate(a, false)
		var branches []meta.Record
		w.eventually("there is no branch", func() bool {
			b.view(func(st *meta.State) { branches = st.Branches(vol) })
			return len(branches) == 1
		})
		if branches[0].Life != meta.Trash {
			t.Errorf("the branch is %+v, want it in the trash", branches[0])
		}
		a.close()
		a.resume()
		time.Sleep(time.Minute) // virtual
		opened, err := a.set.OpenAt(t.Context(), branches[0].ID, branches[0].Head)
		if err != nil {
			t.Fatal(err)
		}
		defer opened.Release()
		a.same(opened, merged(o.kept, o.lost))
	})
}
