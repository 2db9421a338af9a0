package replica

import (
	"bytes"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// Restore points postpone the seals by time, so they have to make the moments that the copies fetch.
func TestRecord_OfATiedDiskIsAMomentOfAll(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	w.must(testGroup, meta.SetLevel{Level: meta.LevelTies})
	a, ids := w.hosts["A"], []scstore.VolumeID{w.create("A", testSize, "A", "B"), w.create("A", testSize, "A", "B")}
	slices.SortFunc(ids, func(a, b scstore.VolumeID) int { return slices.Compare(a[:], b[:]) })
	w.must(testGroup, meta.Tie{Holder: "A", Volumes: ids})
	data := [][]byte{a.fill(ids[0], 1), a.fill(ids[1], 2)}

	var moment meta.SealMoment
	w.eventually("a recording is a moment of both disks", func() bool {
		recording, err := Recorder{Set: a.set}.Record(t.Context(), map[scstore.VolumeID]scstore.Position{ids[0]: {}})
		if err != nil {
			return false
		}
		defer recording.Release()
		if len(recording.Volumes) != 1 {
			t.Errorf("the point is for %v, want only the disk that has asked for it", recording.Volumes)
		}
		for _, op := range recording.Commits {
			moment, _ = op.(meta.SealMoment)
		}
		return len(moment.Volumes) == len(ids)
	})
	for i, id := range ids {
		if w.awaitMoment("B", id, moment.Volumes[i].Position); !bytes.Equal(w.hosts["B"].read(id), data[i]) {
			t.Errorf("the copy of disk %d differs", i)
		}
	}
}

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
