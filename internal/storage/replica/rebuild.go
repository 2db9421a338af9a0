package replica

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/transfer"
)

// A rebuild is the first copy at this host of a volume that is in use, as after the loss of another host. It can take hours, and many
// begin together. So rebuilds have their own queue, in which they delay no copy that only follows, and they leave bandwidth to the guests.

const (
	// MaxRebuildRate limits the bytes that all rebuilds of a host store in a second.
	MaxRebuildRate = 200 << 20
	// rebuildBurst lets small volumes through without a pause.
	rebuildBurst = 32 << 20
	// newVolumeAge is the age up to which a first copy is no rebuild, because the first flushes may be waiting for it.
	newVolumeAge = time.Minute
)

// rebuilds is what the rebuilds of a host share.
type rebuilds struct{ limiter *rate.Limiter }

func newRebuildLimiter() *rate.Limiter { return rate.NewLimiter(MaxRebuildRate, rebuildBurst) }

// pace waits until a rebuild may store some bytes.
func (b *rebuilds) pace(ctx context.Context, bytes int) error {
	for ; bytes > 0; bytes -= rebuildBurst {
		if err := b.limiter.WaitN(ctx, min(bytes, rebuildBurst)); err != nil {
			return err
		}
	}
	return nil
}

// isRebuild reports whether a fetch is one. The wall clock only chooses the queue, so a wrong one does no harm.
func isRebuild(v *core.View, a protocol.Fetch, priority core.Priority) bool {
	isNew := wallclock.Now().Sub(time.UnixMilli(v.Record.CreatedAtMs)).Abs() < newVolumeAge
	return a.From == scstore.Position{} && !a.MapOnly && priority == core.PriorityPromised && v.Record.Kind == meta.KindVolume && !isNew
}

// Rebuilding describes the rebuilds of a host.
type Rebuilding struct {
	Running, Waiting int
	// These count the blocks of the running ones. The total grows while their lists of blocks arrive.
	DoneBytes, TotalBytes int64
}

// Rebuilds returns the present state of this host's rebuilds. It waits for no disk.
func Rebuilds(s *Set) (out Rebuilding) {
	running, waiting := s.fetcher.Jobs(transfer.KindRebuild)
	out.Running, out.Waiting = len(running), waiting
	for _, id := range running {
		if r, ok := s.lookup(id); ok {
			if j := r.follower.rebuilding.Load(); j != nil {
				got := j.got()
				out.DoneBytes += int64(got.Staged) * scstore.BlockSize
				out.TotalBytes += int64(got.Blocks) * scstore.BlockSize
			}
		}
	}
	return out
}
