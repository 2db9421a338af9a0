package consensus

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSpace_TheBallastStaysWhileAnotherProgramIsFillingTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(1 << 30)
		s, err := openSpace(t.TempDir(), ClusterOptions{
			ReserveBytes: DefaultReserveBytes,
			BallastBytes: 1 << 20,
			FreeBytes:    func() (int64, error) { return free.Load(), nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		c := &Cluster{space: s, ctx: t.Context(), logger: slog.New(slog.DiscardHandler)}
		go c.watchSpace()
		time.Sleep(spaceInterval * 3 / 2)
		for i, step := range []struct {
			freeMiB    int64
			hasBallast bool
		}{{30, true}, {10, true}, {0, true}, {0, false}, {500, true}} {
			free.Store(step.freeMiB << 20)
			time.Sleep(spaceInterval)
			if got := s.hasBallast(); got != step.hasBallast {
				t.Errorf("step %d, with %d MiB free: the ballast exists: %t", i, step.freeMiB, got)
			}
		}
	})
}
