package replica

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/move"
)

const (
	// MaxTakeovers limits the takeovers that this host carries out at the same time.
	MaxTakeovers = 32
	// takeoverPause is the time between two attempts to take a volume over.
	takeoverPause = time.Second
)

// The values of Replica.until that are no times.
const (
	noLease   = 0
	leaseOver = math.MinInt64
)

// Audience is told what people should know. Its methods may take their time.
type Audience interface {
	InSync(ctx context.Context, id scstore.VolumeID, site meta.SiteID, is bool)
	TakenOver(ctx context.Context, id scstore.VolumeID, g meta.GroupID)
}

type nobody struct{}

func (nobody) InSync(context.Context, scstore.VolumeID, meta.SiteID, bool) {}
func (nobody) TakenOver(context.Context, scstore.VolumeID, meta.GroupID)   {}

// leaseHolds reports whether the owner may answer requests now. It takes no lock.
func (w *writer) leaseHolds() bool {
	until := w.until.Load()
	return until == noLease || w.r.set.o.LeaseClock() < time.Duration(until)
}

// Stalled reports whether this host owns a volume whose lease is over, so that its requests wait.
func (s *Set) Stalled(id scstore.VolumeID) bool {
	r, ok := s.lookup(id)
	return ok && !r.writer.leaseHolds()
}

// obey makes the owner's device follow the facts, until a review has more to say. Replica.mu is held.
func (w *writer) obey() {
	w.waits.Store(w.r.facts.Waits)
	if !w.r.facts.Leased {
		w.until.Store(noLease)
	} else {
		w.until.CompareAndSwap(noLease, leaseOver)
	}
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

// followTiming makes an owner wait for other sites and for its lease, as the placement says. The facts have
// that before the log is told, because after a start the state is not known for a while. Replica.mu is held.
func (w *writer) followTiming(v *core.View) {
	r := w.r
	renewal, f := w.keepSession(v), &r.facts
	if f.Fence == 0 {
		return
	}
	d := core.DutyOf(v, f, renewal, r.set.o.LeaseClock())
	if d.Waits != f.Waits || d.Leased != f.Leased {
		f.Waits, f.Leased = d.Waits, d.Leased
		_ = r.save() // the next save repeats it
	}
	if d.Until != 0 {
		w.until.Store(int64(w.keepBounds(v, d.Until)))
	}
	if w.obey(); w.gate != nil {
		w.gate.Check()
	}
	if d.Accept && (!r.unsaved || r.save() == nil) {
		r.set.proposer.Propose("accept"+r.id.String(), v.Group, meta.AcceptLease{ID: r.id, Fence: f.Fence, Revision: v.Protection.Revision})
		r.markActive()
	}
}

// keepBounds proposes new bounds on the lag of the copies. It returns the end of the lease, or the earlier time at which
// a copy would pass the bound that the log has. Replica.mu is held.
func (w *writer) keepBounds(v *core.View, until time.Duration) time.Duration {
	r := w.r
	now := r.set.o.LeaseClock() // before the lags are measured, so that a delay makes the time shorter
	changes, left, limited := core.Bounds(v, func(has scstore.Position) time.Duration {
		if first := w.oldestWrite(has); first != 0 && !failpoint.Planted("owner-ignores-lag") {
			return r.set.now() - first
		}
		return 0
	})
	for _, op := range changes {
		r.set.log.Debug("a new bound on the lag of a copy is proposed; 0 withdraws it", "volume", r.id, "host", op.Disk, "within_ms", op.WithinMs)
		r.set.proposer.ProposeNow(fmt.Sprint("bound", r.id, op.Disk, op.WithinMs, op.Renewal), v.Group, op)
		r.markActive()
	}
	if limited {
		return min(until, max(now+left, 1))
	}
	return until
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
