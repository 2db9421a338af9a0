package block

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/fs/block/disk/crashdisk"
)

// idleBlocks is the size of the volume of these tests: 32 MiB.
const idleBlocks = 8192

// idleStore is a store with one volume, in virtual time.
type idleStore struct {
	*Store
	disk  *crashdisk.Disk
	index *memoryIndex
	table *Table
}

func withIdleStore(t *testing.T, diskBytes int64, test func(t *testing.T, s *idleStore)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &idleStore{disk: crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: diskBytes}), index: &memoryIndex{}}
		s.open(t)
		defer func() { s.abandon() }()
		s.table = mustCreate(t, s.Store, CreateOptions{ID: testID(1), SizeBytes: idleBlocks * scstore.BlockSize})
		test(t, s)
	})
}

func (s *idleStore) open(t *testing.T) {
	t.Helper()
	var err error
	s.Store, err = Open(t.Context(), Options{FS: s.disk, SegmentSlots: testSlots, ReserveBytes: 1 << 20, UseIdleTime: true, index: s.index})
	if err != nil {
		t.Fatal(err)
	}
	s.table = s.byID[testID(1)]
}

// scatter writes each block once, in a random order.
func (s *idleStore) scatter(t *testing.T, version uint64) {
	t.Helper()
	for _, b := range rand.New(rand.NewPCG(version, 1)).Perm(idleBlocks) {
		writeVersion(t, s.table, uint64(b), version)
	}
}

func (s *idleStore) copiedBlocks() int {
	return int(testutil.ToFloat64(s.metrics.copiedBytes)) / scstore.BlockSize
}

// writesNothing fails if the store writes a checkpoint, as all of its idle work does, within an hour.
func (s *idleStore) writesNothing(t *testing.T) {
	t.Helper()
	synctest.Wait()
	before := s.Stats().Checkpoint
	time.Sleep(time.Hour)
	if after := s.Stats().Checkpoint; after != before {
		t.Errorf("an idle store has written %d checkpoints", after-before)
	}
}

func TestIdle_PutsAScatteredVolumeInOrderAndThenRests(t *testing.T) {
	withIdleStore(t, 52<<20, func(t *testing.T, s *idleStore) {
		s.scatter(t, 1)
		s.scatter(t, 2)
		want, before := readAll(t, s.table), s.copiedBlocks()
		time.Sleep(2 * time.Minute)
		if n := requestsFor(t, s.table); n > idleBlocks/16 {
			t.Errorf("%d requests for %d blocks", n, idleBlocks)
		}
		if copied := s.copiedBlocks() - before; copied > 2*creditPerBlock*idleBlocks+testSlots {
			t.Errorf("%d blocks were copied for %d that were written", copied, 2*idleBlocks)
		}
		time.Sleep(startDelay)
		s.writesNothing(t)
		s.abandon()
		s.Store, s.table = reopen(t, s.disk.Crash(rand.New(rand.NewPCG(1, 1))), s.index)
		if !bytes.Equal(readAll(t, s.table), want) || len(s.Damage()) > 0 {
			t.Errorf("the content differs after a power loss, or is damaged: %+v", s.Damage())
		}
	})
}

func TestIdle_WritesNothingOnAStoreInOrder(t *testing.T) {
	withIdleStore(t, 128<<20, func(t *testing.T, s *idleStore) {
		if err := s.table.WriteBlocks(0, bytes.Repeat([]byte{1}, idleBlocks*scstore.BlockSize)); err != nil {
			t.Fatal(err)
		}
		s.writesNothing(t)
	})
}

func TestIdle_OrdersWhatAnEarlierRunHasLeft(t *testing.T) {
	withIdleStore(t, 128<<20, func(t *testing.T, s *idleStore) {
		s.scatter(t, 1)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s.open(t)
		time.Sleep(startDelay + time.Minute)
		if n := requestsFor(t, s.table); n > idleBlocks/16 {
			t.Errorf("%d requests for %d blocks", n, idleBlocks)
		}
	})
}

func TestIdle_WaitsForGuestsAndMakesRoomForTheirNextBurst(t *testing.T) {
	withIdleStore(t, 64<<20, func(t *testing.T, s *idleStore) {
		s.scatter(t, 1)
		s.scatter(t, 2)
		p := make([]byte, scstore.BlockSize)
		read := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
				if _, _, err := s.table.ReadBlocks(0, p, nil, false); err != nil {
					t.Fatal(err)
				}
			}
		}
		read(5 * time.Second) // the cleaner's own pass ends
		before := s.copiedBlocks()
		read(time.Minute)
		if copied := s.copiedBlocks() - before; copied > 0 {
			t.Errorf("%d blocks were copied beside a guest that reads", copied)
		}
		time.Sleep(5 * time.Second)
		before = s.copiedBlocks()
		for b := range uint64(idleBlocks / 4) {
			writeVersion(t, s.table, 3*b, 3)
		}
		read(time.Minute) // which also keeps the volume from being put in order
		if copied := s.copiedBlocks() - before; copied > 0 {
			t.Errorf("the cleaner has copied %d blocks for a burst after a pause", copied)
		}
	})
}

// slowDisk takes time to write each MiB of copies, so that guests can return in the middle of a round.
type slowDisk struct{ disk.FS }

type slowFile struct{ disk.File }

func (d slowDisk) Create(name string) (disk.File, error) {
	f, err := d.FS.Create(name)
	return slowFile{f}, err
}

func (f slowFile) WriteBack(int64, int64) error {
	time.Sleep(4 * yieldEvery)
	return nil
}

func TestIdle_YieldsInTheMiddleOfARoundAndLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &idleStore{disk: crashdisk.New(crashdisk.Options{Seed: 1}), index: &memoryIndex{}}
		var err error
		s.Store, err = Open(t.Context(), Options{FS: slowDisk{s.disk}, SegmentSlots: testSlots, UseIdleTime: true, index: s.index})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { s.abandon() }()
		s.table = mustCreate(t, s.Store, CreateOptions{ID: testID(1), SizeBytes: idleBlocks * scstore.BlockSize})
		s.scatter(t, 1)
		for s.copiedBlocks() == 0 {
			time.Sleep(yieldEvery)
		}
		for b := range uint64(quietWeight / requestWeight) {
			writeVersion(t, s.table, 100*b, 2)
		}
		want, before := readAll(t, s.table), s.copiedBlocks()
		time.Sleep(orderAfter / 2)
		if copied := s.copiedBlocks() - before; copied > moveBlocks {
			t.Errorf("%d blocks were copied after guests had returned", copied)
		}
		time.Sleep(2 * orderAfter)
		if n := requestsFor(t, s.table); n > idleBlocks/16 {
			t.Errorf("the work was not resumed: %d requests for %d blocks", n, idleBlocks)
		}
		s.abandon()
		s.Store, s.table = reopen(t, s.disk.Crash(rand.New(rand.NewPCG(1, 1))), s.index)
		if !bytes.Equal(readAll(t, s.table), want) || len(s.Damage()) > 0 {
			t.Errorf("the content differs after a power loss, or is damaged: %+v", s.Damage())
		}
	})
}
