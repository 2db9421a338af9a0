package replica

import (
	"bytes"
	"context"
	"testing"

	"scstore/consensus/meta"
)

// A drain moves a volume and its clones at the same time.
func TestMove_SurvivesTheMapOfAClonesBaseAboveItsOwn(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 4*mib)
	old := a.fill(id, 1)
	at, err := a.set.Snapshot(t.Context(), id, "golden", nil)
	if err != nil {
		t.Fatal(err)
	}
	clone := w.createOn("A", meta.CreateVolume{ID: newID(), SizeBytes: 4 * mib, Base: id, BasePosition: at, CreatedAtMs: 1})
	data := a.fill(id, 2)
	if _, err := a.set.Move(t.Context(), id, "B", MoveOptions{Ready: func(ctx context.Context) error {
		if err := b.set.fetchBase(ctx, testGroup, id, at, "A", 0); err != nil {
			return err
		}
		_, err := a.set.Move(ctx, clone, "B", MoveOptions{}, nil)
		return err
	}}, nil); err != nil {
		t.Fatal(err)
	}
	w.eventually("the new owner serves the volume", b.set.replica(id).writes)
	if !bytes.Equal(b.read(id), data) || !bytes.Equal(b.read(clone), old) {
		t.Error("the volume or its clone differs at the new owner")
	}
}
