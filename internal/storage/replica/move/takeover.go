package move

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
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
	renewed time.Time // when this host has applied the owner's last renewal
	view    core.View // after the last replies
}

// TakeOver gives volumes to one other host, as Promote does, if their placements allow the loss. It checks that
// before it revokes their fences, so that an owner which returns keeps volumes that nobody could take. The first
// volume decides the host. If it is interrupted, any host can repeat it.
//
// Errors: ErrBusy if the owner has renewed its session, or too much would be lost; ErrInvalid if a volume has no
// automatic failover; those of Promote.
func (m *Mover) TakeOver(ctx context.Context, s Succession) error {
	ctx = retry.Begin(ctx, takeoverPatience, nil)
	open, to, err := m.untaken(ctx, s)
	if err != nil || len(open) == 0 {
		return err
	}
	for _, t := range open {
		if _, err := t.weigh(ctx, to, 0); err != nil {
			return err
		}
	}
	if !open[0].begun {
		if err := open[0].propose(ctx, meta.TakeOver{ID: s.Lapsed, Fence: s.Fence, N: s.N}); err != nil {
			return err
		}
	}
	for _, t := range open {
		t.begun = true
		op, err := t.weigh(ctx, to, t.fence)
		if err != nil {
			return err
		}
		to, op.Fence, op.TakenAtMs = op.Holder, t.fence+1, wallclock.Now().UnixMilli()
		op.RenewedAtMs = max(op.TakenAtMs-time.Since(t.renewed).Milliseconds(), 0)
		op.LapsedAtMs = min(op.RenewedAtMs+s.Waited.Milliseconds(), op.TakenAtMs)
		if err := t.propose(ctx, op); err != nil {
			return err
		}
		m.tell(ctx, s.Group, op)
	}
	return nil
}

// tell tells of a takeover, unless another host was first with the same entry.
func (m *Mover) tell(ctx context.Context, g meta.GroupID, op meta.Succeed) {
	var last meta.Takeover
	if m.o.Log.View(g, func(st *meta.State) { last = st.ProtectionOf(op.ID).Last }) == nil && last.TakenAtMs == op.TakenAtMs {
		m.o.Logger.Warn("volume taken over", "volume", op.ID, "to", op.Holder, "position", op.Position.String(), "lossless", op.Lossless, "lost_epochs", op.Loss.Epochs)
		m.o.TakenOver(ctx, op.ID, g)
	}
}

// untaken returns the volumes that have no successor yet, and the successor of the others.
func (m *Mover) untaken(ctx context.Context, s Succession) (open []*takeover, to meta.DiskID, err error) {
	renewed := time.Now().Add(-s.Ago)
	views := make([]core.View, len(s.Volumes))
	if err := m.o.Log.Read(ctx, s.Group, func(st *meta.State) {
		for i, id := range s.Volumes {
			views[i] = core.ViewOf(st, m.o.Self, id)
		}
	}); err != nil {
		return nil, "", err
	}
	lapsed := views[slices.Index(s.Volumes, s.Lapsed)]
	begun := lapsed.Tenure.Phase == meta.PhaseRevoked && lapsed.Protection.Last.Fence == s.Fence
	if !lapsed.Live || !begun && lapsed.Tenure.Fence != s.Fence { // another host was first
		return nil, "", nil
	}
	for _, v := range views {
		if begun && v.Tenure.Phase != meta.PhaseRevoked {
			to = v.Tenure.Holder
			continue
		}
		p := m.newPromotion(v.ID, PromoteOptions{})
		if err := p.learn(&v); err != nil {
			return nil, "", err
		}
		p.others = slices.DeleteFunc(p.others, func(d meta.DiskID) bool { // a silent host costs time, and one without a copy has nothing to say
			return d != to && !slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool { return r.Disk == d })
		})
		open = append(open, &takeover{promotion: p, renewed: renewed})
	}
	return open, to, nil
}

// weigh asks the hosts as assess does, and returns the entry that continues from their newest position.
// Errors: ErrBusy if the placement does not allow that loss.
func (t *takeover) weigh(ctx context.Context, to meta.DiskID, revoked scstore.Fence) (op meta.Succeed, err error) {
	var r PromoteReport
	if err := errors.Join(t.assess(ctx, to, revoked, &r), t.m.o.Log.View(t.group, func(st *meta.State) { t.view = core.ViewOf(st, t.m.o.Self, t.id) })); err != nil {
		return op, err
	}
	if to == "" {
		if r.To, err = t.m.o.Successor(ctx, t.id, t.group, t.holders, r.To); err != nil {
			return op, err
		}
	}
	p := t.view.Protection
	op = meta.Succeed{
		Promote:  meta.Promote{ID: t.id, Position: r.Position, Holder: r.To, Loss: r.loss()},
		Lossless: t.settled && t.view.Lossless(t.owner, r.Reachable),
	}
	if op.Lossless {
		return op, nil
	}
	lag, known := t.m.o.Lag(t.id, r.Position, time.Since(t.renewed))
	if op.Loss.Seconds = int64((lag + core.Hold(p) + time.Second - 1) / time.Second); known && core.Bearable(p, lag) {
		return op, nil
	}
	return op, scstore.Hint(fmt.Errorf("no site that answers is in sync, and the placement does not allow the loss since %s: %w", r.Position, scstore.ErrBusy),
		"start its owner, or see what scstore volume promote --dry-run would lose")
}
