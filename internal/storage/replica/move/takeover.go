package move

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/verdict"
)

// takeoverPatience limits the wait for a leader in one attempt.
const takeoverPatience = 10 * time.Second

// Succession describes volumes whose owner has not renewed its session in time.
type Succession struct {
	Group   meta.GroupID
	Volumes []scstore.VolumeID // all of a VM, ascending
	Lapsed  scstore.VolumeID   // the one with the longest lease
	Fence   scstore.Fence      // of that one
	N       uint64             // the owner's last renewal
	Ago     time.Duration      // since this host has applied it
	Waited  time.Duration      // from then until the lease was over
}

// takeover is a promote that no person has asked for.
type takeover struct {
	*promotion
	renewed time.Time     // when this host has applied the owner's last renewal
	report  PromoteReport // after the last replies
}

// TakeOver gives volumes to one other host, as Promote does, if the verdict on the loss of their owner says so. It
// asks for that before it revokes their fences, so that an owner which returns keeps volumes that nobody could take. If
// it is interrupted, any host can repeat it.
//
// Errors: ErrBusy if the owner has renewed its session, or the verdict needs a person; those of Promote.
func (m *Mover) TakeOver(ctx context.Context, s Succession) error {
	ctx = retry.Begin(ctx, takeoverPatience, nil)
	open, err := m.untaken(ctx, s)
	if err != nil || len(open) == 0 {
		return err
	}
	if !open[0].begun {
		_, revoke, err := m.judge(ctx, s, open)
		if err != nil {
			return err
		}
		if err := open[0].propose(ctx, revoke); err != nil {
			return err
		}
		for _, t := range open {
			t.begun = true
		}
	}
	got, _, err := m.judge(ctx, s, open)
	if err != nil {
		return err
	}
	for _, t := range open {
		op := t.succeed(got, s.Waited)
		if err := t.propose(ctx, op); err != nil {
			return err
		}
		m.tell(ctx, s.Group, op)
	}
	return nil
}

// judge asks the hosts what they have, as a promote does, and returns the verdict for those that have replied about
// every volume. revoke begins the takeover, unless the log has outdated that verdict by then. Errors: ErrBusy unless the
// verdict is a takeover.
func (m *Mover) judge(ctx context.Context, s Succession, open []*takeover) (got verdict.Verdict, revoke meta.Op, err error) {
	var asking errgroup.Group
	for _, t := range open {
		asking.Go(func() error { return t.ask(ctx) })
	}
	if err := asking.Wait(); err != nil {
		return got, nil, err
	}
	var subject verdict.Subject
	known := false
	if err := m.o.Log.View(s.Group, func(st *meta.State) {
		subject, known = verdict.Read(st, s.Lapsed)
		revoke = core.TakeOver(st, s.Lapsed, s.Fence, s.N)
	}); err != nil || !known {
		return got, nil, cmp.Or(err, scstore.ErrNotFound)
	}
	world := verdict.World{Hosts: map[meta.DiskID]verdict.Host{}}
	for _, d := range append(subject.Holders(), subject.Owner()) {
		silent := slices.ContainsFunc(open, func(t *takeover) bool { return slices.Contains(t.report.Silent, d) })
		world.Hosts[d] = verdict.Host{Name: m.o.HostName(d), Answers: !silent}
	}
	for _, t := range open {
		if i := slices.IndexFunc(subject.Volumes, func(v verdict.Volume) bool { return v.ID == t.id }); i >= 0 {
			subject.Volumes[i].EstimateMs = t.estimate(subject.Volumes[i].Protection).Milliseconds()
		}
	}
	subject.Successors = m.o.Successors(ctx, s.Lapsed, s.Group, slices.DeleteFunc(subject.Holders(), func(d meta.DiskID) bool { return !world.Hosts[d].Answers }))
	if got = verdict.Judge(&subject, world, []meta.DiskID{open[0].owner}); got.Outcome != verdict.TakenOver {
		return got, nil, scstore.Hint(fmt.Errorf("%s: %w", got.Why, scstore.ErrBusy), "start the volume's owner, or see what scstore volume promote --dry-run would lose")
	}
	return got, revoke, nil
}

// ask asks the hosts for their positions, and waits until the log has their reports. Errors: ErrBusy if it has not.
func (t *takeover) ask(ctx context.Context) error {
	revoked := scstore.Fence(0)
	if t.begun {
		revoked = t.fence
	}
	if err := t.assess(ctx, "", revoked, &t.report); err != nil || t.settled {
		return err
	}
	return fmt.Errorf("a host has a newer copy than the log says yet: %w", scstore.ErrBusy)
}

// estimate returns this host's own bound on the span of the writes that would be lost; 0 if it has none.
func (t *takeover) estimate(p meta.Protection) time.Duration {
	if lag, known := t.m.o.Lag(t.id, t.report.Position, time.Since(t.renewed)); known {
		return lag + core.Hold(p)
	}
	return 0
}

// succeed returns the entry that carries a verdict out for the volume, and reports it.
func (t *takeover) succeed(got verdict.Verdict, waited time.Duration) meta.Succeed {
	op := meta.Succeed{
		Promote:  meta.Promote{ID: t.id, Fence: t.fence + 1, Position: t.report.Position, Holder: got.Successor, Loss: t.report.loss()},
		Lossless: got.Loss == verdict.Unflushed, TakenAtMs: wallclock.Now().UnixMilli(),
	}
	if !op.Lossless {
		op.Loss.Seconds = (got.WithinMs + 999) / 1000
	}
	op.RenewedAtMs = max(op.TakenAtMs-time.Since(t.renewed).Milliseconds(), 0)
	op.LapsedAtMs = min(op.RenewedAtMs+waited.Milliseconds(), op.TakenAtMs)
	return op
}

// tell tells of a takeover, unless another host was first with the same entry.
func (m *Mover) tell(ctx context.Context, g meta.GroupID, op meta.Succeed) {
	var last meta.Takeover
	if m.o.Log.View(g, func(st *meta.State) { last = st.ProtectionOf(op.ID).Last }) == nil && last.TakenAtMs == op.TakenAtMs {
		m.o.Logger.Warn("volume taken over", "volume", op.ID, "to", op.Holder, "position", op.Position.String(), "lossless", op.Lossless, "lost_epochs", op.Loss.Epochs)
		m.o.TakenOver(ctx, op.ID, g)
	}
}

// untaken returns the volumes that have no successor yet.
func (m *Mover) untaken(ctx context.Context, s Succession) (open []*takeover, err error) {
	renewed := time.Now().Add(-s.Ago)
	views := make([]core.View, len(s.Volumes))
	if err := m.o.Log.Read(ctx, s.Group, func(st *meta.State) {
		for i, id := range s.Volumes {
			views[i] = core.ViewOf(st, m.o.Self, id)
		}
	}); err != nil {
		return nil, err
	}
	lapsed := views[slices.Index(s.Volumes, s.Lapsed)]
	begun := lapsed.Tenure.Phase == meta.PhaseRevoked && lapsed.Protection.Last.Fence == s.Fence
	if !lapsed.Live || !begun && lapsed.Tenure.Fence != s.Fence { // another host was first
		return nil, nil
	}
	for _, v := range views {
		if begun && v.Tenure.Phase != meta.PhaseRevoked {
			continue
		}
		p := m.newPromotion(v.ID, PromoteOptions{})
		if err := p.learn(&v); err != nil {
			return nil, err
		}
		p.others = slices.DeleteFunc(p.others, func(d meta.DiskID) bool { // a silent host costs time, and one without a copy has nothing to say
			return !slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool { return r.Disk == d })
		})
		open = append(open, &takeover{promotion: p, renewed: renewed})
	}
	return open, nil
}
