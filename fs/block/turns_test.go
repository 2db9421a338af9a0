package block

import (
	"testing"
	"testing/synctest"
	"time"
)

// A stream and a database share a device on which a commit takes 0.2 ms alone, and 3 ms if the
// stream has written since the last one.
func TestTurns_MostCommitsHaveTheDeviceToThemselves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shared turns
		const commits = 400
		written, done := make(chan struct{}, 1), make(chan time.Duration)
		stop := make(chan struct{})
		go func() {
			for paused := time.Duration(0); ; time.Sleep(100 * time.Microsecond) {
				began := time.Now()
				shared.await()
				paused += time.Since(began)
				select {
				case <-stop:
					done <- paused
					return
				case written <- struct{}{}:
				default:
				}
			}
		}()
		began, quick := time.Now(), 0
		for range commits {
			others, took := int64(0), 200*time.Microsecond
			select {
			case <-written:
				others, took = streamBytes, 3*time.Millisecond
			default:
				quick++
			}
			shared.beginCommit(others)
			time.Sleep(took)
			shared.endCommit()
		}
		close(stop)
		if paused, all := <-done, time.Since(began); quick < commits*6/10 || paused > all/2 {
			t.Errorf("%d of %d commits were quick; the stream paused for %s of %s", quick, commits, paused, all)
		}
	})
}
