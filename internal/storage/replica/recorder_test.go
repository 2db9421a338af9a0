package replica

import "testing"

// A backup that asks while the seal for another target or for a copy runs must not take the volume for unchanged.
func TestUnsealed_IsTrueWhileASealRuns(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A")
	a, id := w.hosts["A"], w.create("A", testSize)
	a.fill(id, 1)
	before, err := a.set.Snapshot(t.Context(), id, "s", nil)
	if err != nil {
		t.Fatal(err)
	}
	recorder := Recorder{Set: a.set}
	if recorder.Unsealed(id, before) {
		t.Error("an unchanged volume counts as written")
	}
	a.fill(id, 2)
	r, _ := a.set.lookup(id)
	if err := r.writer.sealing.lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer r.writer.sealing.unlock()
	asked := false
	_, _, err = r.writer.sealLocked(t.Context(), sealOptions{meet: func() {
		if asked = true; !recorder.Unsealed(id, before) {
			t.Error("the writes that are being sealed do not count")
		}
	}})
	if err != nil || !asked {
		t.Errorf("the seal: %v; asked %v", err, asked)
	}
}
