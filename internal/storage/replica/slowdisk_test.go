package replica

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
)

// syncGate is a folder whose files wait in Datasync while the gate is shut.
type syncGate struct {
	disk.FS
	shut    sync.RWMutex
	waiting atomic.Int32
}

type gatedFile struct {
	disk.File
	gate *syncGate
}

func (g *syncGate) Create(name string) (disk.File, error) { return g.wrap(g.FS.Create(name)) }
func (g *syncGate) Open(name string) (disk.File, error)   { return g.wrap(g.FS.Open(name)) }

func (g *syncGate) wrap(f disk.File, err error) (disk.File, error) {
	if err != nil {
		return nil, err
	}
	return gatedFile{f, g}, nil
}

func (f gatedFile) Datasync() error {
	f.gate.waiting.Add(1)
	defer f.gate.waiting.Add(-1)
	f.gate.shut.RLock()
	defer f.gate.shut.RUnlock()
	return f.File.Datasync()
}

// TestSet_SlowDiskHoldsUpOneVolume has an owner's disk stop in the middle of a sync, while this
// host gives up the right to write one volume. The log is applied and read meanwhile, and what
// was sealed of another volume gets into the history.
func TestSet_SlowDiskHoldsUpOneVolume(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a := w.hosts["A"]
	a.close()
	a.gate = &syncGate{}
	a.open()
	lost, other := w.create("A", testSize), w.create("A", testSize)
	a.fill(lost, 1)
	data := a.fill(other, 2)

	a.log.disconnect(true)
	r, _ := a.set.lookup(other)
	sealed, _, err := r.writer.seal(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w.append(testGroup, meta.Revoke{ID: lost, Fence: 1})
	a.gate.shut.Lock()
	open := sync.OnceFunc(a.gate.shut.Unlock)
	defer open()
	a.log.disconnect(false)

	w.eventually("the disk is waited for", func() bool { return a.gate.waiting.Load() > 0 })
	w.eventually("the other volume's epoch is committed", func() bool {
		var rec meta.Record
		a.view(func(st *meta.State) { rec, _ = st.Get(other) })
		return rec.Head == sealed.Position
	})
	w.must(testGroup, meta.SetPlacement{ID: lost, Placement: meta.Placement{Mode: meta.ModeAsync, Failover: meta.FailoverManual, Sites: []meta.SiteID{"a"}}})
	if got := a.read(other); !bytes.Equal(got, data) {
		t.Error("the other volume does not show what was written")
	}
	if err := a.device(other).WriteAt(data[:scstore.BlockSize], scstore.BlockSize); err != nil {
		t.Error(err)
	}
	if info, err := a.set.Info(other); err != nil || info.Role != RoleOwner {
		t.Errorf("%+v, %v", info, err)
	}
	if doubts, lacking := a.set.Doubts(), a.set.Lacking(); len(doubts)+len(lacking) > 0 || a.set.lag() < 0 || a.set.missingBlocks() > 0 {
		t.Errorf("doubts %v, copies without space %v", doubts, lacking)
	}
	if a.gate.waiting.Load() == 0 {
		t.Error("nobody waits for the disk any more")
	}
	open()
	r, _ = a.set.lookup(lost)
	w.eventually("the right to write is given up", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.facts.Fence == 0 && r.refused >= 1
	})
}
