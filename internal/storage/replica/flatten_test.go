package replica

import (
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

func TestFlatten_ANewCopyIsWholeFromASourceThatStillHasTheBase(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	s := withSnapshots(t, w)
	clone := w.createOn("A", meta.CreateVolume{ID: newID(), SizeBytes: testSize, Base: s.id, BasePosition: s.new, CreatedAtMs: 1}, "A")
	a.put(clone, 3, 0)
	head, want := a.seal(clone), a.read(clone)

	// A has not applied the entry: only the request tells it to list the blocks of the base too.
	delta := b.manifest("A", quicnet.ClassManifest, propagate.JumpOptions{Volume: clone, From: nowhere, To: head, Window: scstore.Extent{Count: testSize / testBlock}})
	if rest := propagate.Subtract([]scstore.Extent{delta.Window()}, delta.Changed()); len(propagate.Subtract(rest, delta.Zeros(volume.HoleSpanDigest()))) > 0 {
		t.Fatalf("of %v only %v are listed as data, and not all others as zeros", delta.Window(), delta.Changed())
	}

	// A has applied it, and has not detached its table.
	r, _ := a.set.lookup(clone)
	r.flattening.retry.RetryAt(r.set.now() + time.Hour)
	for _, op := range []meta.Op{meta.SetLevel{Level: meta.LevelPromises}, meta.Flatten{ID: clone, Fence: head.Fence}} {
		if _, err := a.set.o.Log.Propose(t.Context(), r.groupID(), op); err != nil {
			t.Fatal(err)
		}
	}
	b.acquire(clone)
	b.showsAt(clone, head, want)
	if b.hasTable(s.id) {
		t.Error("the new copy has fetched the former base")
	}
}
