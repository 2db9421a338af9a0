package blockdev_test

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"scstore/fs/blockdev"
)

const mib = 1 << 20

func throttleOf(buckets ...*blockdev.Bucket) *blockdev.Throttle {
	t := &blockdev.Throttle{}
	t.Set(buckets)
	return t
}

// timeOf returns how long so many requests take, one after the other.
func timeOf(t *blockdev.Throttle, requests int, bytes int64) time.Duration {
	begun := time.Now()
	for range requests {
		_ = t.Wait(bytes, nil, nil) // only leave can fail
	}
	return time.Since(begun).Round(time.Millisecond)
}

func TestThrottle_AllowsItsRateAfterItsBurst(t *testing.T) {
	for name, c := range map[string]struct {
		ops, bytes int64
		burst      time.Duration
		requests   int
		each       int64
		want       time.Duration
	}{
		"within the burst":             {100, 0, 10 * time.Second, 1000, mib, 0},
		"operations":                   {100, 0, 10 * time.Second, 1500, mib, 5 * time.Second},
		"bytes":                        {0, mib, time.Second, 1024, 4096, 3 * time.Second},
		"the tighter one of both":      {100, mib, time.Second, 300, 4096, 2 * time.Second},
		"a request beyond the burst":   {0, mib, time.Second, 1, 32 * mib, 31 * time.Second},
		"a burst below one operation":  {1, 0, blockdev.MinBurst, 3, 0, 2 * time.Second},
		"requests without bytes, free": {0, mib, time.Second, 1000, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			throttle, waited := throttleOf(blockdev.NewBucket(c.ops, c.bytes, c.burst)), time.Duration(0)
			throttle.Waited = func(d time.Duration) { waited += d }
			for range 2 {
				if got := timeOf(throttle, c.requests, c.each); got != c.want || waited.Round(time.Millisecond) != c.want {
					t.Errorf("%s: took %v and reported %v, want %v", name, got, waited, c.want)
				}
				waited = 0
				time.Sleep(time.Hour) // saves up no more than the burst
			}
		})
	}
}

func TestThrottle_VolumesShareABucketAndOneThatIsHeldBackTakesNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder, end := blockdev.NewBucket(100, 0, time.Second), make(chan struct{})
		var done [3]atomic.Int64
		var clients sync.WaitGroup
		for i, throttle := range []*blockdev.Throttle{throttleOf(blockdev.NewBucket(10, 0, time.Second), folder), throttleOf(folder), throttleOf(folder)} {
			for range 4 {
				clients.Go(func() {
					for throttle.Wait(0, end, nil) == nil {
						select {
						case <-end:
							return
						default:
							done[i].Add(1)
						}
					}
				})
			}
		}
		time.Sleep(100 * time.Second)
		close(end)
		clients.Wait()
		for i, want := range []int64{1000, 4500, 4500} {
			if got := done[i].Load(); got < want-20 || got > want+120 { // one of them may get the whole burst
				t.Errorf("volume %d has made %d requests, want %d", i, got, want)
			}
		}
	})
}

func TestThrottle_ASmallRequestPassesALargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder := blockdev.NewBucket(0, mib, time.Second)
		var large sync.WaitGroup
		defer large.Wait()
		large.Go(func() { timeOf(throttleOf(folder), 1, 32*mib) })
		synctest.Wait()
		if got := timeOf(throttleOf(folder), 1, 4096); got > 2*blockdev.MinBurst {
			t.Errorf("it has waited for %v", got)
		}
	})
}

func TestThrottle_AWaitEndsWithItsCause(t *testing.T) {
	slow := func() *blockdev.Bucket { return blockdev.NewBucket(0, 1024, time.Second) }
	for name, c := range map[string]struct {
		act  func(t *blockdev.Throttle, same *blockdev.Bucket, end chan struct{})
		want time.Duration
	}{
		"no limit any more": {func(t *blockdev.Throttle, _ *blockdev.Bucket, _ chan struct{}) { t.Set(nil) }, time.Second},
		"the user ends":     {func(_ *blockdev.Throttle, _ *blockdev.Bucket, end chan struct{}) { close(end) }, time.Second},
		"the same limit":    {func(t *blockdev.Throttle, b *blockdev.Bucket, _ chan struct{}) { t.Set([]*blockdev.Bucket{b}) }, 1023 * time.Second},
		"a higher limit": {func(t *blockdev.Throttle, _ *blockdev.Bucket, _ chan struct{}) {
			t.Set([]*blockdev.Bucket{blockdev.NewBucket(0, mib/2, time.Second)})
		}, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			bucket, end, begun, left := slow(), make(chan struct{}), time.Now(), 0
			throttle := throttleOf(bucket)
			time.AfterFunc(time.Second, func() { c.act(throttle, bucket, end) })
			err := throttle.Wait(mib, end, func() error { left++; return nil })
			if got := time.Since(begun).Round(time.Millisecond); err != nil || got != c.want || left != 1 {
				t.Errorf("%s: %v after %v, and it has left the gate %d times; want %v", name, err, got, left, c.want)
			}
		})
	}
	if err := throttleOf(slow()).Wait(mib, nil, func() error { return io.ErrClosedPipe }); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("with a client that is gone: %v", err)
	}
}
