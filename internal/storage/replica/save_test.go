package replica

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/storage/replica/facts"
	"scstore/internal/storage/replica/table"
	"scstore/internal/testkit"
)

// powerCuts collects what a loss of power would leave of a host's store, at each operation of its disk.
type powerCuts struct {
	disk *crashdisk.Disk

	mu    sync.Mutex
	rng   *rand.Rand
	left  []*crashdisk.Disk
	syncs int
}

func (p *powerCuts) cut(o crashdisk.Op) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if o.Kind == crashdisk.Sync {
		p.syncs++
	} else if o.Kind != crashdisk.Write {
		return nil
	}
	for range testkit.Cases(3, 20) {
		p.left = append(p.left, p.disk.Crash(p.rng))
	}
	return nil
}

// newestAfterCut returns the first bytes of the newest position that the facts in a crashed store claim.
func newestAfterCut(t *testing.T, d *crashdisk.Disk, length int) []byte {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := block.Open(t.Context(), block.Options{FS: d, IndexDir: t.TempDir(), ReserveBytes: 1 << 20, Rebuild: true})
	check(err)
	defer func() { check(s.Close()) }()
	notes, err := s.Notes(t.Context())
	check(err)
	f, err := facts.Parse(notes[0].Text)
	check(err)
	stored, err := s.Table(vol)
	check(err)
	pin, err := stored.At(table.Tag(f.Holds[len(f.Holds)-1]))
	check(err)
	defer pin.Release()
	claimed, head := make([]byte, length), make([]byte, length)
	_, _, err = pin.ReadBlocks(0, claimed, nil, false)
	check(err)
	_, _, err = stored.ReadBlocks(0, head, nil, false)
	check(err)
	if f.Fence == 0 && f.Jump == nil && !bytes.Equal(head, claimed) {
		t.Error("the copy has blocks above its newest position, and its facts do not say so (I7)")
	}
	return claimed
}

func TestSyncFlush_TakesOneSyncAtEachHostAndSurvivesPowerLoss(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		cuts := map[*testHost]*powerCuts{}
		for _, h := range w.all {
			cuts[h] = &powerCuts{disk: crashdisk.New(crashdisk.Options{Seed: 1}), rng: rand.New(rand.NewPCG(1, 1))}
			h.memory = cuts[h].disk
			h.restart()
		}
		w.createInSync()
		d := w.hosts["A"].device(vol)
		commit := func(p []byte) {
			if err := d.WriteAt(p, 0); err != nil {
				t.Fatal(err)
			}
			if err := d.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		before, after := randomBytes(3*scstore.BlockSize, 1), randomBytes(3*scstore.BlockSize, 2)
		commit(before)
		for _, c := range cuts {
			c.disk.Fail(c.cut)
		}
		commit(after)

		flushed := map[*testHost]*crashdisk.Disk{}
		for h, c := range cuts {
			c.disk.Fail(nil)
			flushed[h] = c.disk.Crash(c.rng)
		}
		for h, c := range cuts {
			if c.syncs != 1 {
				t.Errorf("%s has synced %d times, want once", h.disk, c.syncs)
			}
			if !bytes.Equal(newestAfterCut(t, flushed[h], len(after)), after) {
				t.Errorf("%s has lost a flushed write", h.disk)
			}
			for _, left := range c.left {
				if got := newestAfterCut(t, left, len(after)); !bytes.Equal(got, before) && !bytes.Equal(got, after) {
					t.Errorf("%s claims a position with neither the old content nor the new", h.disk)
				}
			}
		}
	})
}

// A start that finds the note damaged trusts the file. So the file must be missing rather than old.
func TestSyncFlush_DelayedFileNeverFollowsNewerFacts(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		w.createInSync()
		h := w.hosts["A"]
		r := h.set.replica(vol)
		r.mu.Lock()
		defer r.mu.Unlock()
		if err := r.saveForFlush(); err != nil {
			t.Fatal(err)
		}
		mend := h.failFacts(vol)
		if r.save() == nil {
			t.Fatal("the file was written in spite of the fault")
		}
		mend()
		r.saveFile()
		if _, err := os.Stat(filepath.Join(h.factsDir(), facts.FileName(vol))); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("there is a file with older facts than those in the log: %v", err)
		}
	})
}
