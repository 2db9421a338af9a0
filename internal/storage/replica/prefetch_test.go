package replica

import (
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/trace"
)

// hasTrace reports whether a host has the blocks of a trace, and lacks others.
func hasTrace(s *Set, id scstore.VolumeID, t trace.Trace) bool {
	chain := s.replica(id).incompleteChain(scstore.Position{})
	if len(chain) == 0 || chain[0].Table.ID() != id {
		return false
	}
	missing, err := chain[0].Table.Lacks(chain[0].At, t.Extents()...)
	return err == nil && len(missing) == 0
}

func readChunks(t *testing.T, d Device, chunks trace.Trace) {
	t.Helper()
	for _, c := range chunks {
		if _, err := d.ReadAt(make([]byte, 512), int64(c)*trace.ChunkBlocks*scstore.BlockSize, nil); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPrefetch_ACloneBootsLikeTheLastOne(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "a", "b")
	a, b := w.hosts["a"], w.hosts["b"]
	base := w.create("a", device.MinTracedBytes)
	a.fill(base, 1)
	at, err := a.set.Snapshot(t.Context(), base, "s", nil)
	if err != nil {
		t.Fatal(err)
	}
	clone := func(host meta.DiskID) scstore.VolumeID {
		return w.createOn(host, meta.CreateVolume{
			ID: newID(), SizeBytes: device.MinTracedBytes, Base: base, BasePosition: at, CreatedAtMs: 1,
		})
	}
	var boot trace.Trace
	for n := range trace.Chunk(40) {
		boot = append(boot, n*37%256)
	}
	first := clone("a")
	readChunks(t, a.device(first), boot)
	w.eventually("the base has no trace", func() bool { return slices.Equal(a.set.traces.Get(base), boot) })
	a.restart()

	defer stopFill(b.set)()
	d := b.device(clone("b"))
	w.eventually("the blocks of the boot do not come", func() bool { return hasTrace(b.set, base, boot) })
	readChunks(t, d, boot)
	if waited := b.set.Waited(d.(*device.Handle).ID()); waited != 0 {
		t.Errorf("the guest has waited for %v", waited)
	}
	if readChunks(t, d, trace.Trace{255}); b.set.Waited(d.(*device.Handle).ID()) == 0 {
		t.Error("a read beside the trace has not waited")
	}
	w.must(testGroup, meta.Remove{ID: first})
	w.eventually("the trace of a removed volume stays", func() bool { return a.set.traces.Get(first) == nil })
}

func TestPrefetch_WhatTheGuestUsedLastFollowsIt(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "a", "b")
	a, b := w.hosts["a"], w.hosts["b"]
	id := w.create("a", device.MinTracedBytes)
	a.fill(id, 1)
	a.seal(id)
	a.restart()
	used := trace.Trace{200, 77, 130}
	readChunks(t, a.device(id), used)
	defer stopFill(b.set)()
	w.handOver(id, "a", "b")
	readChunks(t, b.device(id), trace.Trace{20})
	w.eventually("the blocks do not come", func() bool { return hasTrace(b.set, id, used) })
}
