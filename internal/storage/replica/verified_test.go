package replica

import (
	"testing"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
)

// TestSet_CopyGoesOnFromWhatItVerified has a copy follow an owner. What it verified is of use
// for the next step, until the volume is written here.
func TestSet_CopyGoesOnFromWhatItVerified(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, b)
		all := map[uint64]uint64{}
		next := func(n uint64) *volume.Verified {
			t.Helper()
			part := map[uint64]uint64{n: n, 500 + n: n}
			a.write(vol, part)
			all = merged(all, part)
			a.seal(vol)
			w.eventually("the copy is not complete", func() bool { at, head := a.copyAt(vol, b.disk); return at == head })
			at, _ := a.copyAt(vol, b.disk)
			r, _ := b.set.lookup(vol)
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.follower.verified.spans == nil || r.follower.verified.at != at {
				t.Fatalf("the copy is at %s, and what it remembers is of %s", at, r.follower.verified.at)
			}
			return r.follower.verified.spans
		}
		first := next(1)
		if next(2) != first {
			t.Error("nothing was remembered from one position to the next")
		}
		w.moveTo(a, b)
		part := map[uint64]uint64{3: 33}
		b.write(vol, part)
		all = merged(all, part)
		w.moveTo(b, a)
		if next(4) == first {
			t.Error("what was remembered is of before this host wrote")
		}
		b.shows(vol, all)
	})
}

// TestSet_CopyRemembersNothingOfSpansThatBecameZeros has a copy follow an owner that zeros a whole
// span: it comes without a digest, and the next step must not be verified with the old one.
func TestSet_CopyRemembersNothingOfSpansThatBecameZeros(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, b)
		all := map[uint64]uint64{}
		for i := range uint64(volume.SpanBlocks) {
			all[i] = 1
		}
		a.write(vol, all)
		follows := func() {
			t.Helper()
			a.seal(vol)
			w.eventually("the copy is not complete", func() bool { at, head := a.copyAt(vol, b.disk); return at == head })
		}
		follows()
		d, err := a.set.Open(t.Context(), vol)
		if err != nil {
			t.Fatal(err)
		}
		defer d.Release()
		if err := d.Zero(0, volume.SpanBlocks*scstore.BlockSize, false); err != nil {
			t.Fatal(err)
		}
		follows()
		r, _ := b.set.lookup(vol)
		r.mu.Lock()
		defer r.mu.Unlock()
		view, err := r.table.OpenHead()
		if err != nil {
			t.Fatal(err)
		}
		defer view.Close()
		got, err := r.follower.verified.spans.DigestSpan(view, 0, scstore.Position{}, nil) // nothing has changed since
		if err != nil || got != volume.HoleSpanDigest() {
			t.Errorf("a span of zeros has the digest %s, %v", got, err)
		}
	})
}

// TestSet_CopyGoesOnWithoutAMarkOfTheHistory has a copy whose marks were all left out by promotes,
// while a branch on the same host is based on one of them: the table has to stay.
func TestSet_CopyGoesOnWithoutAMarkOfTheHistory(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, b)
		a.write(vol, map[uint64]uint64{1: 1, 500: 2})
		follows := func() (at scstore.Position) {
			t.Helper()
			a.seal(vol)
			w.eventually("the copy is not complete", func() bool {
				var head scstore.Position
				at, head = a.copyAt(vol, b.disk)
				return at == head
			})
			return at
		}
		at := follows()
		r, _ := b.set.lookup(vol)
		r.mu.Lock()
		branch, err := table.Create(b.set.o.Blocks, scstore.VolumeID{9}, r.size(), vol, at)
		if err == nil {
			err = branch.Freeze()
		}
		if err == nil {
			err = r.forks.rewind(&core.View{}) // nothing is in the history
		}
		begins := r.head.shows(scstore.Position{})
		r.mu.Unlock()
		if err != nil || !begins {
			t.Fatalf("the head is at the beginning: %t, %v", begins, err)
		}
		a.write(vol, map[uint64]uint64{2: 3})
		follows()
		b.shows(vol, map[uint64]uint64{1: 1, 2: 3, 500: 2})
	})
}
