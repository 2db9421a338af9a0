package block

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/testkit"
)

func TestSpace_FullDiskRefusesWritesUntilSpaceIsFreed(t *testing.T) {
	d, index := crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 24 << 20}), &memoryIndex{}
	s := openTest(t, d, index)
	const blocks = 8192 // 32 MiB on a disk of 24
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
	other := mustCreate(t, s, CreateOptions{ID: testID(2), SizeBytes: 64 * scstore.BlockSize})
	written := uint64(0)
	p := make([]byte, scstore.BlockSize)
	var full error
	for b := range uint64(blocks) {
		fillBlock(p, b, b+1)
		if full = tab.WriteBlocks(scstore.BlockIndex(b), p); full != nil {
			break
		}
		written++
	}
	if !errors.Is(full, scstore.ErrNoSpace) {
		t.Fatalf("writing 32 MiB to a disk of 24: got %v, want ErrNoSpace", full)
	}
	if written < 2000 {
		t.Fatalf("only %d blocks fitted on a disk of 24 MiB", written)
	}
	if err := s.Sync(); err != nil {
		t.Fatalf("flush on a full disk: %v", err)
	}
	for b := range written {
		wantVersion(t, tab, b, b+1)
	}
	if err := s.Checkpoint(); err != nil {
		t.Fatalf("checkpoint on a full disk: %v", err)
	}
	// The guest discards half: the cleaner makes room of it, without a restart.
	if err := tab.ZeroBlocks(scstore.Extent{Count: written / 2}, true); err != nil {
		t.Fatalf("discard on a full disk: %v", err)
	}
	testkit.Eventually(t, "writes after a discard", func() bool {
		fillBlock(p, 3, 7)
		err := other.WriteBlocks(3, p)
		if err != nil && !errors.Is(err, scstore.ErrNoSpace) {
			t.Fatal(err)
		}
		return err == nil
	})
	wantVersion(t, other, 3, 7)
	wantVersion(t, tab, written-1, written)
	wantVersion(t, tab, 0, 0)
	// Deleting the volume frees the rest.
	if err := s.Delete(testID(1)); err != nil {
		t.Fatal(err)
	}
	third := mustCreateSoon(t, s, CreateOptions{ID: testID(3), SizeBytes: 1500 * scstore.BlockSize})
	for b := range uint64(1500) {
		fillBlock(p, b, b+9)
		testkit.Eventually(t, "write after a delete", func() bool { return third.WriteBlocks(scstore.BlockIndex(b), p) == nil })
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openTest(t, d, index)
	defer s.Close()
	third, err := s.Table(testID(3))
	if err != nil {
		t.Fatal(err)
	}
	for b := range uint64(1500) {
		wantVersion(t, third, b, b+9)
	}
}

func mustCreateSoon(t *testing.T, s *Store, o CreateOptions) (tab *Table) {
	t.Helper()
	testkit.Eventually(t, "create", func() bool {
		var err error
		tab, err = s.Create(o)
		return err == nil
	})
	return tab
}

func TestSpace_OverwritingForEverNeedsNoMoreThanTheVolume(t *testing.T) {
	d, index := crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 24 << 20}), &memoryIndex{}
	s := openTest(t, d, index)
	defer s.Close()
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 1024 * scstore.BlockSize})
	p := make([]byte, 16*scstore.BlockSize)
	for v := range uint64(60) { // 240 MiB into 4 MiB
		for b := uint64(0); b < 1024; b += 16 {
			for i := range uint64(16) {
				fillBlock(p[i*scstore.BlockSize:(i+1)*scstore.BlockSize], b+i, v+1)
			}
			testkit.Eventually(t, "overwrite", func() bool {
				err := tab.WriteBlocks(scstore.BlockIndex(b), p)
				if err != nil && !errors.Is(err, scstore.ErrNoSpace) {
					t.Fatal(err)
				}
				return err == nil
			})
		}
	}
	for b := range uint64(1024) {
		wantVersion(t, tab, b, 60)
	}
}

func TestPoison_AFailedSyncIsNeverTakenBack(t *testing.T) {
	d, index := crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{}
	s := openTest(t, d, index)
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 64 * scstore.BlockSize})
	writeVersion(t, tab, 1, 1)
	if err := s.Sync(); err != nil {
		t.Fatal(err)
	}
	writeVersion(t, tab, 2, 2)
	active := s.log.seg.name
	d.Fail(func(op crashdisk.Op) error {
		if op.Kind == crashdisk.Sync && strings.HasPrefix(op.Name, active) { // its file is called as when it was opened
			return syscall.EIO
		}
		return nil
	})
	if err := s.Sync(); !errors.Is(err, scstore.ErrPoisoned) {
		t.Fatalf("flush over a failing device: got %v, want ErrPoisoned", err)
	}
	d.Fail(nil) // the device works again; lost data stay lost
	if err := s.Sync(); !errors.Is(err, scstore.ErrPoisoned) {
		t.Fatalf("second flush: got %v, want ErrPoisoned", err)
	}
	if err := tab.WriteBlocks(3, make([]byte, scstore.BlockSize)); !errors.Is(err, scstore.ErrPoisoned) {
		t.Fatalf("write: got %v, want ErrPoisoned", err)
	}
	if err := s.Checkpoint(); !errors.Is(err, scstore.ErrPoisoned) {
		t.Fatalf("checkpoint: got %v, want ErrPoisoned", err)
	}
	wantVersion(t, tab, 1, 1) // flushed data are still served
	s.abandon()
	_, tab = reopen(t, d.Kill(), index)
	wantVersion(t, tab, 1, 1)
}

// TestPoison_ARestartShowsWhatTheDeviceHas has a sync fail, the process die and the
// device work again: whatever the next process shows and flushes, a power loss
// afterwards must not take back.
func TestPoison_ARestartShowsWhatTheDeviceHas(t *testing.T) {
	const blocks = 40
	for seed := range uint64(60) {
		d, index := crashdisk.New(crashdisk.Options{Seed: seed}), &memoryIndex{}
		s := openTest(t, d, index)
		tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
		for b := range uint64(blocks) {
			writeVersion(t, tab, b, 1)
		}
		if err := s.Sync(); err != nil {
			t.Fatal(err)
		}
		for b := range uint64(blocks) {
			writeVersion(t, tab, b, 2)
			if b%8 == 7 {
				s.logMu.Lock()
				err := s.log.closeGroup()
				s.logMu.Unlock()
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		d.Fail(func(op crashdisk.Op) error {
			if op.Kind == crashdisk.Sync {
				return syscall.EIO
			}
			return nil
		})
		if err := s.Sync(); !errors.Is(err, scstore.ErrPoisoned) {
			t.Fatalf("flush over a failing device: got %v, want ErrPoisoned", err)
		}
		d.Fail(nil)
		s.abandon()
		d = d.Kill()
		s, tab = reopen(t, d, index)
		var shown [blocks]uint64
		for b := range uint64(blocks) {
			shown[b] = versionOf(t, tab, b)
		}
		if err := s.Sync(); err != nil {
			t.Fatal(err)
		}
		s.abandon()
		_, tab = reopen(t, d.Crash(rand.New(rand.NewPCG(seed, 1))), index)
		for b, v := range shown {
			wantVersion(t, tab, uint64(b), v)
		}
	}
}

// TestOpen_OrderOfFileOperations is the order in which a new store reaches the
// disk: a sync that goes missing shows here.
func TestOpen_OrderOfFileOperations(t *testing.T) {
	d := crashdisk.New(crashdisk.Options{Seed: 1})
	d.Trace()
	if _, err := openSuperblock(Options{FS: d, SegmentSlots: testSlots}); err != nil {
		t.Fatal(err)
	}
	want := []string{"remove store.new failed", "create store.new", "write store.new 0 4096", "sync store.new", "rename store.new store", "syncdir"}
	if got := d.TakeTrace(); !bytes.Equal([]byte(strings.Join(got, "\n")), []byte(strings.Join(want, "\n"))) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSpace_ScatteredBlocksFillTheDiskAndNoMore(t *testing.T) {
	d, index := crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 48 << 20}), &memoryIndex{}
	s := openTest(t, d, index)
	defer s.Close()
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 1 << 30})
	p := make([]byte, scstore.BlockSize)
	n := uint64(0)
	for ; ; n++ {
		fillBlock(p, 2*n, n+1)
		err := tab.WriteBlocks(scstore.BlockIndex(2*n), p)
		if errors.Is(err, scstore.ErrNoSpace) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if n < 5000 {
		t.Fatalf("full after %d blocks", n)
	}
	for b := range n {
		wantVersion(t, tab, 2*b, b+1)
	}
}

func TestGC_GivesBackWhatNobodyNeeds(t *testing.T) {
	const blocks = 2048
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 64 << 20}), &memoryIndex{})
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
	kept := mustCreate(t, s, CreateOptions{ID: testID(2), SizeBytes: blocks * scstore.BlockSize})
	p := make([]byte, scstore.BlockSize)
	for b := range uint64(blocks) {
		for i, to := range []*Table{tab, kept} {
			if i == 1 && b%8 != 0 {
				continue
			}
			fillBlock(p, b, b+1)
			if err := to.WriteBlocks(scstore.BlockIndex(b), p); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.pool.has(spareTarget) // the filler is done
	full := s.Stats()
	if err := tab.ZeroBlocks(scstore.Extent{Count: blocks}, true); err != nil {
		t.Fatal(err)
	}
	freed, err := s.GC(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	st := s.Stats()
	if gone := int64(st.FreeBytes) - int64(full.FreeBytes); gone < 6<<20 || freed < 6<<20 {
		t.Errorf("8 MiB are not needed any more: %d bytes came back to the disk, %d by its own word", gone, freed)
	}
	if st.ReusableBytes > 1<<20 {
		t.Errorf("%d bytes are still kept to be written anew", st.ReusableBytes)
	}
	for b := uint64(0); b < blocks; b += 8 {
		wantVersion(t, kept, b, b+1)
	}
	if again, err := s.GC(t.Context()); err != nil || again > 1<<20 {
		t.Errorf("once more: %d bytes, %v", again, err)
	}
}

// Every few checkpoints the map's stream runs over into a further segment. That must not cost the one which a full store keeps for
// records that free space. This store has no reserve to borrow from.
func TestSpace_FullStoreRollsBackAfterAnyNumberOfCheckpoints(t *testing.T) {
	const blocks = 3072 // 12 MiB on a disk of 10
	beginning := scstore.PositionTag(scstore.TagSealed, scstore.Position{})
	content := bytes.Repeat([]byte{7}, blocks*scstore.BlockSize)
	for checkpoints := range testSlots / 2 {
		s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 10 << 20}), &memoryIndex{})
		tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
		if err := tab.Mark(beginning); err != nil {
			t.Fatal(err)
		}
		if err := tab.WriteBlocks(0, content); !errors.Is(err, scstore.ErrNoSpace) {
			t.Fatalf("writing more than the disk holds: got %v, want ErrNoSpace", err)
		}
		for range checkpoints {
			if err := s.Checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		if err := tab.Rollback(beginning); err != nil {
			t.Fatalf("after %d checkpoints: %v", checkpoints, err)
		}
		wantVersion(t, tab, 0, 0)
		if err := tab.WriteBlocks(0, content[:1<<20]); err != nil {
			t.Fatalf("after %d checkpoints and the rollback: %v", checkpoints, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSpace_WhatARollbackSetsFreeIsWrittenAnewByMany(t *testing.T) {
	const blocks, writers = 4096, 8 // 16 MiB on a disk of 24
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 24 << 20}), &memoryIndex{})
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
	beginning := scstore.PositionTag(scstore.TagSealed, scstore.Position{})
	if err := tab.Mark(beginning); err != nil {
		t.Fatal(err)
	}
	for round := range 6 {
		var g errgroup.Group
		for n := range uint64(writers) {
			g.Go(func() error {
				p := make([]byte, 16*scstore.BlockSize)
				for b := n * blocks / writers; b < (n+1)*blocks/writers; b += 16 {
					if err := tab.WriteBlocks(scstore.BlockIndex(b), p); err != nil {
						return fmt.Errorf("round %d, block %d: %w", round, b, err)
					}
				}
				return nil
			})
		}
		if err := g.Wait(); err != nil {
			t.Fatalf("%v; %+v", err, s.Stats())
		}
		if err := tab.Rollback(beginning); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSpace_AWriteWaitsForACountThatIsRunning(t *testing.T) {
	const blocks = 3072 // 12 MiB on a disk of 24, which does not fit twice
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 24 << 20}), &memoryIndex{})
	defer s.Close()
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
	p := make([]byte, scstore.BlockSize)
	writeAll := func(version uint64) (err error) {
		for b := uint64(0); b < blocks && err == nil; b++ {
			fillBlock(p, b, version)
			err = tab.WriteBlocks(scstore.BlockIndex(b), p)
		}
		return err
	}
	mark := scstore.PositionTag(scstore.TagSealed, scstore.Position{Fence: 1, Epoch: 1})
	if err := errors.Join(writeAll(1), tab.Mark(mark)); err != nil {
		t.Fatal(err)
	}
	if err := writeAll(2); !errors.Is(err, scstore.ErrNoSpace) {
		t.Fatalf("overwriting a marked volume: got %v, want ErrNoSpace", err)
	}

	// This is the state of a Recount that has begun after the mark was removed. Its length does not matter.
	s.censusMu.Lock()
	err := tab.Unmark(mark)
	s.census.stale.Store(false)
	time.AfterFunc(200*time.Millisecond, func() {
		s.census.stale.Store(true)
		s.censusMu.Unlock()
	})
	if err := errors.Join(err, writeAll(3)); err != nil {
		t.Fatalf("%v; %+v", err, s.Stats())
	}
	wantVersion(t, tab, blocks-1, 3)
}
