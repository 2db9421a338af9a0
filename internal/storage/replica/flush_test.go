package replica

import (
	"bytes"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/protocol"
)

// One push can carry several epochs, and the copy marks only the last one. While that one is not committed, a successor
// cannot continue from it, so it is no proof for the flush of an earlier epoch.
func TestFlush_SurvivesAPushThatEndsAtAnUncommittedEpoch(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		owner, successor := w.hosts["A"], w.hosts["B"]
		w.createInSync()
		var commitsFail atomic.Bool
		w.refusing(func(from meta.DiskID, op meta.Op) error {
			if _, jumps := op.(meta.PutPin); jumps || from == owner.disk && commitsFail.Load() {
				return scstore.ErrNoMajority
			}
			return nil
		})

		w.cut("A", "B")
		owner.put(vol, 1, 0)
		flushed := owner.read(vol)[:scstore.BlockSize]
		answers := make(chan error, 2)
		device := owner.device(vol)
		go func() { answers <- device.Flush(t.Context()) }()
		time.Sleep(time.Second)

		commitsFail.Store(true)
		owner.put(vol, 2, 4<<20)
		go func() { answers <- device.Flush(t.Context()) }()
		time.Sleep(time.Second)
		w.heal("A", "B")
		time.Sleep(3 * time.Second)

		if len(answers) == 0 { // the owner is lost only after it has answered a flush
			commitsFail.Store(false)
		}
		if err := <-answers; err != nil {
			t.Fatal(err)
		}
		owner.close()
		if _, err := successor.set.Promote(t.Context(), vol, successor.disk, PromoteOptions{}); err != nil {
			t.Fatal(err)
		}
		if !bytes.HasPrefix(successor.read(vol), flushed) {
			t.Error("a flushed write is lost")
		}
	})
}

// A copy that has just taken a push expects the next one, and does not fetch. So it must be told that none will come.
func TestFlush_TooLargeForAPushIsFetchedAtOnce(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		w.createInSync()
		device := w.hosts["A"].device(vol)
		for n, size := range []int{scstore.BlockSize, 4 << 20, scstore.BlockSize, 4 << 20} {
			data, began := randomBytes(size, uint64(n)), time.Now()
			if err := errors.Join(device.WriteAt(data, 0), device.Flush(t.Context())); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > protocol.PushPause/2 {
				t.Errorf("the flush of %d bytes took %v, want about five round trips", size, took)
			}
			// A copy shows only what its own log has committed, and both hosts apply an entry at the same instant, in any
			// order. No time passes here, so no data can arrive after the flush.
			synctest.Wait()
			if !bytes.HasPrefix(w.hosts["B"].read(vol), data) {
				t.Fatalf("the copy lacks write %d", n)
			}
		}
	})
}

// The log forgets a position that no host has reported after meta.MaxRecent further epochs, and a successor cannot continue from it then.
func TestFlush_SurvivesManyEpochsWhileItsCopyIsCutOff(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		owner, successor := w.hosts["A"], w.hosts["B"]
		w.createInSync()
		var isolated atomic.Bool
		isolated.Store(true)
		w.refusing(func(from meta.DiskID, _ meta.Op) error {
			if from == successor.disk && isolated.Load() {
				return scstore.ErrNoMajority
			}
			return nil
		})
		owner.put(vol, 1, 0)
		flushed := owner.read(vol)[:scstore.BlockSize]
		if err := owner.device(vol).Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.cut("A", "B")

		taken := 0
		for n := range 2 * meta.MaxRecent {
			owner.put(vol, uint64(2+n), 4<<20)
			_, err := owner.set.Snapshot(t.Context(), vol, fmt.Sprint("s", n), nil)
			if err == nil {
				taken++
			} else if !errors.Is(err, scstore.ErrUnreachable) {
				t.Fatal(err)
			}
		}
		if taken == 0 {
			t.Error("no snapshot was taken while the copy was cut off")
		}

		owner.close()
		isolated.Store(false)
		if _, err := successor.set.Promote(t.Context(), vol, successor.disk, PromoteOptions{}); err != nil {
			t.Fatal(err)
		}
		if !bytes.HasPrefix(successor.read(vol), flushed) {
			t.Error("a flushed write is lost")
		}
	})
}
