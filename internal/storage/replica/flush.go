package replica

import (
	"cmp"
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/owner"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
)

// The decisions about flushes are in package protocol, and package owner runs them. This file connects both with the replica.

// MaxPushes limits the pushes in flight, of all volumes.
const MaxPushes = 256

// forSyncCopies names the wait of a command for the in-sync set.
var forSyncCopies = retry.For{What: "the copies of a sync placement", Err: scstore.ErrUnreachable}

// newOwnerHost returns what the runners of package owner need from this host.
func (s *Set) newOwnerHost() *owner.Host {
	probe := func(ctx context.Context, to meta.DiskID, id scstore.VolumeID) error {
		_, err := s.mover.Alive(ctx, to, id)
		return err
	}
	return &owner.Host{
		SealInterval: s.o.SealInterval,
		Peers:        protocol.Peers{RoundTrip: s.rtt, Hears: s.o.Hears},
		Sender:       owner.Sender{Net: s.o.Net, Probe: probe, Sent: func(bytes int) { s.metrics.served.Add(float64(bytes)) }},
		Logger:       s.log,
		Now:          s.now,
		LeaseClock:   s.o.LeaseClock,
		Closed:       s.ctx.Done(),
		Spawn:        s.spawn,
		SpawnPush:    func(f func(context.Context)) bool { return s.take(s.slots.pushes, f) },
		Propose:      s.propose,
		SiteChanged: func(ctx context.Context, id scstore.VolumeID, site meta.SiteID, inSync bool) {
			s.o.Audience.InSync(ctx, id, site, inSync)
		},
	}
}

// propose carries out that action of a machine, and reports whether the proposal was sent.
func (s *Set) propose(a protocol.Propose) bool {
	if a.Urgent {
		return s.proposer.ProposeNow(a.Key, a.Group, a.Op)
	}
	return s.proposer.Propose(a.Key, a.Group, a.Op)
}

// state describes the replica for the owner's machine. Replica.mu is held.
func (w *writer) state(v *core.View) protocol.OwnerState {
	r := w.r
	return protocol.OwnerState{
		View: v, Here: r.here(), Unsaved: r.unsaved, SizeBytes: r.size(),
		Serving: w.volume != nil, HasDevice: w.device != nil, Written: w.device.Written(),
		SealedAt: w.lastSeal(), WallMs: wallclock.Now().UnixMilli(),
	}
}

// Seal implements owner.Volume. An epoch for a flush is pushed, so it needs no digest.
func (w *writer) Seal(ctx context.Context, a protocol.Seal) {
	r := w.r
	sealed, err := w.sealFor(ctx, a)
	r.mu.Lock()
	defer r.mu.Unlock()
	v, viewErr := r.view()
	if err != nil || viewErr != nil {
		r.owner.Step(protocol.Sealed{Seal: a, Err: cmp.Or(err, viewErr)})
		return
	}
	sealed.OwnerState = w.state(&v)
	r.carryOut(&v, r.owner.Step(sealed))
}

func (w *writer) sealFor(ctx context.Context, a protocol.Seal) (protocol.Sealed, error) {
	if err := w.sealing.lock(ctx); err != nil {
		return protocol.Sealed{}, err
	}
	defer w.sealing.unlock()
	w.r.mu.Lock()
	fence := w.r.facts.Fence
	w.r.mu.Unlock()
	forFlush := a.Round != 0
	p, _, err := w.sealLocked(ctx, sealOptions{unhashed: forFlush, forFlush: forFlush})
	return protocol.Sealed{Seal: a, Fence: fence, At: p.Position}, err
}

// HoldSeals implements owner.Volume.
func (w *writer) HoldSeals(ctx context.Context) {
	if w.sealing.lock(ctx) != nil {
		return
	}
	defer w.sealing.unlock()
	<-ctx.Done()
}

// ScheduleReview implements owner.Volume.
func (w *writer) ScheduleReview() { w.r.scheduleReview() }

// packedTable implements owner.Changes.
type packedTable struct{ *table.Table }

func (t packedTable) Pack(ctx context.Context, from, to scstore.Position) ([]message.Run, error) {
	return transfer.Pack(ctx, t.Table, from, to)
}

// FlushToSites returns when each member of the in-sync set has all that this host has written to a volume. Without mode
// sync it returns at once. Errors: those of a flush.
func (s *Set) FlushToSites(ctx context.Context, id scstore.VolumeID) error {
	r, ok := s.lookup(id)
	if !ok || !r.writes() {
		return nil
	}
	v, err := r.view()
	if err != nil || !v.Placement.Waits() {
		return err
	}
	ctx, end := retry.Wait(ctx, forSyncCopies)
	defer end()
	return r.owner.Commit(ctx)
}

// AwaitFirstCopies makes the flushes of a new volume of this host wait for some sites of its sync placement, until each has joined the
// in-sync set. That is durable when it returns. It has no effect on another host's volume.
func (s *Set) AwaitFirstCopies(id scstore.VolumeID, sites []meta.SiteID) error {
	r, ok := s.lookup(id)
	if !ok || failpoint.Planted("new-volume-waits-for-no-copy") {
		return nil
	}
	defer r.scheduleReview()
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || r.facts.Fence == 0 || !v.Placement.Waits() {
		return err
	}
	r.facts.Waits, r.facts.Awaited = true, protocol.Unjoined(&v, sites)
	r.owner.Step(protocol.FirstCopiesAwaited{})
	r.writer.obey()
	if err := r.save(); err != nil {
		return fmt.Errorf("make the flushes of volume %s wait for its first copy: %w", id, err)
	}
	return nil
}

// awaitFirstCopies returns when flushes wait for no first copy. It comes before a hand-off, whose target would not know of that wait.
func (r *Replica) awaitFirstCopies(ctx context.Context) error {
	r.mu.Lock()
	awaits := len(r.facts.Awaited) > 0
	r.mu.Unlock()
	if !awaits {
		return nil
	}
	return r.set.FlushToSites(ctx, r.id)
}
