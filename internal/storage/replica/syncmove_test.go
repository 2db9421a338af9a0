package replica

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// flusher is a connection that writes its own part of a volume and flushes, at whichever host serves the volume.
type flusher struct {
	w       *world
	offset  int64
	last    []byte // that was acknowledged
	writes  uint64
	slowest time.Duration // of the requests, including the wait for the new owner
}

// request runs one request at the owner, as a front end does. It reports false if ctx has ended first.
func (f *flusher) request(ctx context.Context, do func(Device) error) bool {
	began := time.Now()
	for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if slices.ContainsFunc(f.w.all, func(h *testHost) bool { return f.tryAt(ctx, h, do) }) {
			f.slowest = max(f.slowest, time.Since(began))
			return true
		}
	}
	return false
}

func (f *flusher) tryAt(ctx context.Context, h *testHost, do func(Device) error) bool {
	r, _ := h.set.lookup(vol)
	r.mu.Lock()
	d := r.writer.device
	r.mu.Unlock()
	if d == nil || d.Gate().Shut() || !d.Gate().Enter(d.Revoked().Done()) {
		return false
	}
	defer d.Gate().Leave(1)
	err := do(d)
	if err != nil && ctx.Err() == nil {
		f.w.t.Errorf("a request at %s: %v", h.disk, err)
	}
	return err == nil
}

func (f *flusher) run(ctx context.Context, size int) {
	for {
		f.writes++
		p := randomBytes(size, uint64(f.offset)+f.writes)
		if !f.request(ctx, func(d Device) error { return d.WriteAt(p, f.offset) }) {
			return
		}
		f.last = p
		time.Sleep(time.Duration(f.writes%3) * f.w.pace.delay) // so that some freezes find writes that no flush has covered
		f.request(ctx, func(d Device) error { return d.Flush(ctx) })
	}
}

// syncedDisks returns the copies for which flushes wait.
func syncedDisks(st *meta.State) (list []meta.DiskID) {
	for _, r := range st.Replicas(vol) {
		if r.Synced {
			list = append(list, r.Disk)
		}
	}
	return list
}

// neverDegraded replays the log, and fails if after some entry the copy at one of the two hosts is out of the in-sync set.
func (w *world) neverDegraded(since int) {
	st := meta.NewGroup(testGroup)
	for n, c := range w.entries(testGroup) {
		st.Apply(c)
		owner, _ := st.Holder(vol)
		if n >= since && !slices.ContainsFunc(syncedDisks(st), func(d meta.DiskID) bool { return d != owner.Holder }) {
			w.t.Fatalf("after entry %d, %T, flushes wait for no copy", n+1, c.Op)
		}
	}
}

// The source waits for its flushes, and these wait for the target. An epoch of 4 MiB is too large for a push, so the
// target has to fetch it during the hand-off.
func TestMove_UnderSyncFlushesIsOnlyAShortPause(t *testing.T) {
	const roundTrip = 10 * time.Millisecond
	for _, c := range []struct {
		size, moves int
		longest     time.Duration
	}{{scstore.BlockSize, 6, 4 * roundTrip}, {4 << 20, 2, 500 * time.Millisecond}} {
		t.Run(fmt.Sprint(c.size), func(t *testing.T) {
			inVirtualTime(t, 2, func(t *testing.T, w *world) {
				from, to := w.hosts["A"], w.hosts["B"]
				w.createInSync()
				inSync := len(w.entries(testGroup))

				ctx, stop := context.WithCancel(t.Context())
				var running sync.WaitGroup
				defer running.Wait()
				defer stop()
				flushers := []*flusher{{w: w}, {w: w, offset: 4 << 20}}
				for _, f := range flushers {
					running.Go(func() { f.run(ctx, c.size) })
				}
				var pause time.Duration
				for i := range c.moves {
					time.Sleep(100*time.Millisecond + time.Duration(i)*time.Millisecond)
					pause = max(pause, w.moveTo(from, to).Pause)
					if err := from.set.AwaitArrival(t.Context(), vol); err != nil {
						t.Fatal(err)
					}
					from, to = to, from
				}
				stop()
				running.Wait()

				w.neverDegraded(inSync)
				content := from.read(vol)
				for _, f := range flushers {
					t.Logf("%d writes, the slowest request took %v, the longest reported pause is %v", f.writes, f.slowest, pause)
					if f.slowest > c.longest {
						t.Errorf("a request took %v, want at most %v", f.slowest, c.longest)
					}
					if !bytes.HasPrefix(content[f.offset:], f.last) {
						t.Errorf("the last write at %d is lost", f.offset)
					}
				}
			})
		})
	}
}

// The rounds of these flushes overlap, so there is no moment at which all epochs are committed. The move takes about ten
// round trips, and fifty if it waits until the target has reported to the log.
func TestMove_DoesNotWaitForAGapBetweenSyncFlushes(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		w.createInSync()
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		for n := range int64(8) {
			f := &flusher{w: w, offset: n * scstore.BlockSize}
			running.Go(func() { f.run(ctx, scstore.BlockSize) })
			time.Sleep(1300 * time.Microsecond)
		}
		if report := w.moveTo(w.hosts["A"], w.hosts["B"]); report.Total > 250*time.Millisecond {
			t.Errorf("the move took %v", report.Total)
		}
	})
}

// The log lags behind a third copy, which has confirmed its last positions only to the old owner.
func TestMove_DoesNotWaitForTheReportOfAThirdCopy(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.createInSync()
		w.placeIn(meta.ModeSync, vol, "A", "B", "C")
		time.Sleep(10 * time.Second)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		f := &flusher{w: w}
		running.Go(func() { f.run(ctx, scstore.BlockSize) })
		for i := range 9 {
			time.Sleep(time.Duration(300+7*i) * time.Millisecond)
			w.moveTo(w.all[i%3], w.all[(i+1)%3])
		}
		time.Sleep(time.Second)
		stop()
		running.Wait()
		if f.slowest > 50*time.Millisecond {
			t.Errorf("a request took %v, want at most five round trips", f.slowest)
		}
		f.request(t.Context(), func(d Device) error { return d.Flush(t.Context()) }) // it may have stopped after a write

		synctest.Wait() // so that each copy's log has applied the commit; no time passes
		for _, h := range w.all {
			if !bytes.HasPrefix(h.read(vol), f.last) {
				t.Errorf("%s lacks the last write", h.disk)
			}
		}
	})
}

// createInSync creates the volume at A, and waits until its flushes wait for B.
func (w *world) createInSync() {
	w.must(testGroup, meta.SetLevel{Level: meta.LevelPromises})
	w.createOn("A", meta.CreateVolume{ID: vol, SizeBytes: 8 << 20, CreatedAtMs: 1})
	w.placeIn(meta.ModeSync, vol, "A", "B") // without a time after which a copy leaves the set
	time.Sleep(10 * time.Second)
}
