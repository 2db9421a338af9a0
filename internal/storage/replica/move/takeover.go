package move

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster/verdict"
	"scstore/internal/storage/replica/core"
)

// takeoverPatience limits the wait for a leader in one attempt.
const takeoverPatience = 10 * time.Second

// precedence is for how long after the end of a lease a host leaves the takeover to a better successor that it cannot reach.
const precedence = 10 * time.Second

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
	slices.SortStableFunc(open, func(a, b *takeover) int { return order.TrueFirst(a.report.InSync, b.report.InSync) }) // See core.Choose.
	for _, t := range open {
		t.report.To = got.Successor
		t.adopt(&t.report, true)
		succeed := t.succeed(got, s.Waited)
		var op meta.Op = succeed
		if t.adopted != "" {
			op = meta.Adopt{Succeed: succeed, From: t.adopted, Members: core.AnsweringMembers(&t.view, t.tails), ByCluster: true}
		}
		if err := t.propose(ctx, op); err != nil {
			return err
		}
		t.tell(ctx, succeed)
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
	judgeIn := func(w verdict.World) verdict.Verdict {
		answering := slices.DeleteFunc(subject.Holders(), func(d meta.DiskID) bool { return !w.Hosts[d].Answers })
		subject.Successors = m.o.Successors(ctx, s.Lapsed, s.Group, answering)
		return verdict.Judge(&subject, w, []meta.DiskID{open[0].owner})
	}
	if wider, differs := m.withRunningHosts(s, world); differs && time.Since(open[0].renewed) < s.Waited+precedence {
		if promised := judgeIn(wider); promised.Outcome == verdict.TakenOver && !world.Hosts[promised.Successor].Answers {
			return got, nil, fmt.Errorf("that is left to host %s, which is the better successor and runs, although this host cannot reach it: %w", m.o.HostName(promised.Successor), scstore.ErrBusy)
		}
	}
	if got = judgeIn(world); got.Outcome != verdict.TakenOver {
		return got, nil, scstore.Hint(fmt.Errorf("%s: %w", got.Why, scstore.ErrBusy), "start the volume's owner, or see what scstore volume promote --dry-run would lose")
	}
	return got, revoke, nil
}

// withRunningHosts returns the world as the rest of the cluster sees it: a holder that renews its session answers. The
// verdicts that people have read were given in that world. Each holder attempts the takeover by itself, so one that only
// this host cannot reach needs no help.
func (m *Mover) withRunningHosts(s Succession, world verdict.World) (wider verdict.World, differs bool) {
	wider.Hosts = maps.Clone(world.Hosts)
	for disk, host := range world.Hosts {
		// A host renews four times in a lease, and one that was lost together with the owner has stopped when that did.
		if !host.Answers && m.o.RenewedWithin(s.Group, disk, s.Waited/2) {
			host.Answers = true
			wider.Hosts[disk] = host
			differs = true
		}
	}
	return wider, differs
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
	if lag, known := t.m.o.Lag(t.id, t.chosen.At, time.Since(t.renewed)); known {
		return lag + core.Hold(p)
	}
	return 0
}

// succeed returns the entry that carries a verdict out for the volume, and reports it.
func (t *takeover) succeed(got verdict.Verdict, waited time.Duration) meta.Succeed {
	op := meta.Succeed{
		ID: t.id, Fence: t.fence + 1, Position: t.chosen.At, Holder: got.Successor, Loss: t.report.loss(),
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
func (t *takeover) tell(ctx context.Context, op meta.Succeed) {
	o := &t.m.o
	var last meta.Takeover
	if o.Log.View(t.group, func(st *meta.State) { last = st.ProtectionOf(op.ID).Last }) != nil || last.TakenAtMs != op.TakenAtMs {
		return
	}
	reason := fmt.Sprintf("the owner has not renewed its lease for %s", time.Since(t.renewed).Round(100*time.Millisecond))
	loss := "no flushed write"
	if !op.Lossless {
		loss = fmt.Sprintf("the writes of at most %d s", op.Loss.Seconds)
	}
	o.Logger.Warn("volume taken over", "volume", op.ID, "from", t.owner, "to", op.Holder, "reason", reason,
		"position", last.Position.String(), "lossless", op.Lossless, "lost_epochs", op.Loss.Epochs, "loses", loss,
		"silent_hosts", t.report.Silent)
	o.TakenOver(ctx, op.ID, t.group)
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
