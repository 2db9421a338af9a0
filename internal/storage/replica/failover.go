package replica

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/move"
	"scstore/internal/storage/replica/protocol"
)

const (
	// MaxTakeovers limits the takeovers that this host carries out at the same time.
	MaxTakeovers = 32
	// takeoverPause is the time between two attempts to take a volume over.
	takeoverPause = time.Second
)

// Audience is told what people should know. Its methods may take their time.
type Audience interface {
	InSync(ctx context.Context, id scstore.VolumeID, site meta.SiteID, is bool)
	TakenOver(ctx context.Context, id scstore.VolumeID, g meta.GroupID)
}

type nobody struct{}

func (nobody) InSync(context.Context, scstore.VolumeID, meta.SiteID, bool) {}
func (nobody) TakenOver(context.Context, scstore.VolumeID, meta.GroupID)   {}

// Stalled reports whether this host owns a volume whose lease is over, so that its requests wait.
func (s *Set) Stalled(id scstore.VolumeID) bool {
	r, ok := s.lookup(id)
	return ok && !r.owner.LeaseHolds()
}

// obey makes the owner's device follow the facts, until a review has more to say. Replica.mu is held.
func (w *writer) obey() {
	w.r.owner.Obey(protocol.Obey{Waits: w.r.facts.Waits, Leased: w.r.facts.Leased})
}

// keepSession makes this host renew its session, and measure the owner's, if the volume has automatic failover.
// It returns the latest renewal that the view includes.
func (w *writer) keepSession(v *core.View) core.Renewal {
	r := w.r
	if !v.Live || v.Protection.LeaseMs == 0 || r.table == nil {
		r.set.leases.Forget(r.id)
		return core.Renewal{}
	}
	if renewal := r.set.leases.Keep(r.id, core.NeedOf(v), v.Replicas); renewal.N <= v.Session {
		r.forks.heads.Current = renewal.At
		return renewal
	}
	r.scheduleReview() // the renewal is newer than the view
	return core.Renewal{}
}

// stateWithLease is state for an event at which the machine also looks after the lease. Replica.mu is held.
func (w *writer) stateWithLease(v *core.View) protocol.OwnerState {
	s := w.state(v)
	s.Renewal = w.keepSession(v)
	s.LeaseNow = w.r.set.o.LeaseClock() // This is before the lags are measured, so that a delay makes the lease shorter.
	s.OldestWrite = func(has scstore.Position) time.Duration {
		if failpoint.Planted("owner-ignores-lag") {
			return 0
		}
		return w.oldestWrite(has)
	}
	return s
}

// checkLease lets the requests go on that have waited for a renewal. Replica.mu is held.
func (w *writer) checkLease() {
	if w.r.facts.Fence != 0 && w.device != nil {
		w.device.Gate().Check()
	}
}

// lapsed takes a volume over in the background, with the others of its VM.
func (s *Set) lapsed(id scstore.VolumeID, l core.Lapse) {
	r, ok := s.lookup(id)
	if !ok {
		return
	}
	var ids []scstore.VolumeID
	var owner meta.DiskID
	longest := true
	if err := s.o.Log.View(r.groupID(), func(st *meta.State) {
		ids = st.Together(id)
		tenure, _ := st.Holder(id)
		owner = cmp.Or(tenure.Holder, st.ProtectionOf(id).Last.From)
		longest = !slices.ContainsFunc(ids, func(o scstore.VolumeID) bool { return st.ProtectionOf(o).AcceptedMs > st.ProtectionOf(id).AcceptedMs })
	}); err != nil || !longest {
		return
	}
	first := s.join(ids[0], r.groupID())
	if int64(s.now()) < first.forks.takeoverAt.Load() {
		return
	}
	first.forks.takeoverAt.Store(math.MaxInt64)
	if !s.take(s.slots.takeovers, func(ctx context.Context) {
		err := s.mover.TakeOver(ctx, move.Succession{Group: r.groupID(), Lapsed: id, Volumes: ids, Fence: l.Fence, N: l.Last.N, Ago: s.o.LeaseClock() - l.Last.At, Waited: l.At - l.Last.At})
		if told := first.forks.refusal.Swap(&err); err != nil && ctx.Err() == nil && (told == nil || *told == nil || (*told).Error() != err.Error()) {
			s.log.Warn("the owner's lease seems to be over, but the volume is not taken over", "volume", id, "owner", owner, "reason", err)
		}
		first.forks.takeoverAt.Store(int64(s.now() + takeoverPause))
	}) {
		first.forks.takeoverAt.Store(0)
	}
}

// lagOf returns how old the oldest write after a position was at most, a while ago. It is for groups below
// meta.LevelPromises, where the owner gives no bound. A commit is dated by the last renewal of this host that precedes it
// in the log: the time at which it was applied here may be much later. ok is false if this host does not know.
func (s *Set) lagOf(id scstore.VolumeID, at scstore.Position, ago time.Duration) (lag time.Duration, ok bool) {
	r, ok := s.lookup(id)
	if !ok {
		return 0, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	lag, ok = r.forks.heads.Lag(at, s.o.LeaseClock()-ago)
	return lag + s.o.SealInterval*3/2, ok // a write waits for the next seal, and that for its commit
}
