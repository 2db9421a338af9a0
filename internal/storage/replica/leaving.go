package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/move"
	"scstore/internal/storage/replica/protocol"
	"scstore/propagate/quicnet"
)

// leaving implements move.Leaving: this host hands the volume over to another one.
type leaving struct{ r *Replica }

var _ move.Leaving = leaving{}

func (l leaving) ID() scstore.VolumeID { return l.r.id }

func (l leaving) Group() meta.GroupID { return l.r.groupID() }

func (l leaving) SizeBytes() int64 {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	return l.r.size()
}

func (l leaving) Join(s *move.Source) (scstore.Fence, error) {
	r := l.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.writer.mayLeave(); err != nil {
		return 0, err
	}
	r.source, r.writer.releasedFrom = s, scstore.Position{}
	r.notifyWaiters()
	return r.facts.Fence, nil
}

func (l leaving) Rejoin(s *move.Source) (mark core.Draining, intact bool) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	l.r.source = s
	if mark = *l.r.facts.Draining; l.r.table == nil || l.r.doubt != nil || l.r.facts.Head != mark.Final.Position {
		return mark, false
	}
	written, err := l.r.head.written(mark.Final.Position)
	return mark, err == nil && !written
}

// mayLeave returns an error if this host can't hand the volume over now. Replica.mu is held. Errors:
// ErrBusy.
func (w *writer) mayLeave() error {
	r := w.r
	switch role := r.role(); {
	case r.doubt != nil:
		return r.doubt
	case role == core.Source, role == core.InDoubt, role == core.Target:
		return scstore.Hint(fmt.Errorf("another move is under way: %w", scstore.ErrBusy), "wait for that operation to finish, then try again")
	case role != core.Owner:
		return scstore.Hint(fmt.Errorf("this host does not own the volume: %w", scstore.ErrBusy), "find the owner with scstore volume info")
	case r.head.holder != nil:
		return scstore.Hint(fmt.Errorf("it is being rolled back: %w", scstore.ErrBusy), "wait for that operation to finish, then try again")
	case w.volume == nil:
		return fmt.Errorf("it is not open for writing: %w", scstore.ErrBusy)
	}
	return nil
}

func (l leaving) Commit(ctx context.Context) error {
	r := l.r
	sealed, _, err := r.writer.seal(ctx)
	if err != nil {
		return err
	}
	// Later epochs do not count: under overlapping flushes in mode sync, one of them is always pending.
	committed := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.facts.Pending) == 0 || r.facts.Pending[0].Position.Compare(sealed.Position) > 0
	}
	if !retry.Until(ctx, commitPatience, committed) {
		return fmt.Errorf("volume %s: its epochs are not committed: %w", r.id, scstore.ErrNoMajority)
	}
	return nil
}

func (l leaving) OpenBytes(ctx context.Context, limit int64) (int64, error) {
	return l.r.writer.openBytes(ctx, limit)
}

func (l leaving) Freeze(ctx context.Context) error {
	r := l.r
	r.mu.Lock()
	d := r.writer.device
	r.mu.Unlock()
	if d == nil {
		return fmt.Errorf("volume %s is not written here any more: %w", r.id, scstore.ErrFenced)
	}
	if err := d.Gate().Pause(ctx); err != nil {
		return fmt.Errorf("volume %s: requests do not end: %v: %w", r.id, err, scstore.ErrBusy)
	}
	d.Bind(nil) // refuses requests that bypass the gate
	return nil
}

func (l leaving) Synchronous() bool { return l.r.synchronous() }

func (l leaving) Confirmed(to meta.DiskID) (at scstore.Position) {
	r := l.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || !v.Placement.Waits() || r.set.o.Net.Version(to) < quicnet.WireMoves {
		return at
	}
	if at = r.owner.Confirmed(&v, to); !r.table.Marked(at) {
		return scstore.Position{}
	}
	r.writer.releasedFrom = at
	return at
}

func (l leaving) Final(ctx context.Context, since scstore.Position) (core.Point, []scstore.Extent, error) {
	final, err := l.r.writer.last(ctx)
	if err != nil || final.Position == since {
		return final, nil, err
	}
	changed, err := l.r.changed(ctx, since, final.Position)
	if errors.Is(err, scstore.ErrNotFound) || l.r.flattening.changesSince(since) == nowhere { // without a common mark, every block may have changed
		return final, []scstore.Extent{{Count: uint64(l.SizeBytes()) / scstore.BlockSize}}, nil
	}
	return final, changed, err
}

// last seals the last writes, and returns the last epoch under this host.
func (w *writer) last(ctx context.Context) (core.Point, error) {
	r := w.r
	if err := w.sealing.lock(ctx); err != nil {
		return core.Point{}, err
	}
	defer w.sealing.unlock()
	if _, _, err := w.sealLocked(ctx, sealOptions{unhashed: r.owner.Waits()}); err != nil {
		return core.Point{}, err
	}
	if err := w.awaitMembers(ctx); err != nil { // The next owner seals its first epoch before it has heard from them.
		return core.Point{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil {
		return core.Point{}, err
	}
	// The machine pushes the epoch now, because the draining mark will prevent that.
	r.carryOut(&v, r.owner.Step(protocol.LastEpochSealed{OwnerState: w.state(&v)}))
	if n := len(r.facts.Pending); n > 0 {
		return r.facts.Pending[n-1], nil
	}
	head, rec := r.facts.Head, v.Record
	if rec.Head != head {
		return core.Point{}, fmt.Errorf("volume %s ends at %s here and at %s in the log: %w", r.id, head, rec.Head, scstore.ErrFenced)
	}
	return core.Point{Position: head, Parent: rec.Parent, Digest: rec.Digest}, nil
}

// Farewell returns, for mode sync, the commits of the last epochs and the report that this host has them. The log keeps a
// former owner in the in-sync set only if it has that report when it applies the hand-off.
func (l leaving) Farewell() (commits []meta.Op, report []meta.AckItem) {
	r := l.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.facts.Waits || r.unsaved || !r.facts.IsComplete(r.facts.Head) {
		return nil, nil
	}
	all := core.Facts{Pending: r.facts.Pending}
	return all.Commits(r.id), []meta.AckItem{{ID: r.id, Position: r.facts.Head, Complete: true}}
}

func (l leaving) Mark(d core.Draining) error {
	r := l.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.facts.Fence != d.Fence || r.facts.Fence <= r.facts.Floor {
		return fmt.Errorf("volume %s is not written under fence %d any more: %w", r.id, d.Fence, scstore.ErrFenced)
	}
	r.facts.Draining = &d
	if err := r.save(); err != nil {
		r.facts.Draining = nil
		return err
	}
	return nil
}

// Resume removes the draining mark and continues under the old fence. If the fence is gone, the
// tenure ends before any request is answered.
func (l leaving) Resume() error {
	return l.end(func(r *Replica, v *core.View) error {
		r.source, r.facts.Draining = nil, nil
		err := r.save() // if this fails, a restart asks the log again, with the same result
		switch {
		case r.facts.Fence == 0:
		case v.Live && meta.Reincarnated(r.facts.Fence, v.Tenure.Fence): // a review keeps its writes
			r.scheduleReview()
		case !v.Live || v.Tenure.Fence > r.facts.Fence:
			r.writer.lose(v, v.Awaits(r.facts.Fence))
		case r.writer.volume == nil: // after a restart
			opened, tap, dirty, openErr := r.writer.openVolume()
			if openErr == nil {
				r.writer.serve(opened, tap, dirty)
			}
			return errors.Join(err, openErr)
		default:
			r.writer.device.Bind(r.writer.volume)
			r.writer.device.Gate().Resume()
		}
		return err
	})
}

// ServeNext continues after Cancel, under the fence that Cancel granted. Epochs that were sealed
// under the old fence and are not in the history become part of the next epoch. That is safe,
// because no other host has them.
func (l leaving) ServeNext() error {
	return l.end(func(r *Replica, v *core.View) error {
		r.source, r.facts.Draining = nil, nil
		if !v.Owns() || r.facts.Fence == 0 || r.facts.Fence >= v.Tenure.Fence || v.Awaits(r.facts.Fence) {
			return r.save() // a review does the rest
		}
		return r.writer.adopt(v.Tenure.Fence, v.Start)
	})
}

// ErrFollowed is the cause of Device.Revoked after an announced move.
var ErrFollowed = fmt.Errorf("it has followed its writer: %w", scstore.ErrFenced)

// GiveUp ends the right to write after the hand-off. The last position stays complete here, so that
// it can be read here and fetched by other hosts.
func (l leaving) GiveUp(fence scstore.Fence, to meta.DiskID) error {
	return l.end(func(r *Replica, _ *core.View) error {
		r.source = nil
		if r.facts.Fence != 0 && r.facts.Fence <= fence {
			r.copy.KeepNoLonger()
			cause := scstore.ErrFenced
			if d := r.facts.Draining; d != nil && handoff.IsAnnounced(d.ID) {
				cause = ErrFollowed
			}
			cause = fmt.Errorf("volume %s was moved to host %s: %w", r.id, r.set.o.HostName(to), cause)
			r.writer.endTenure(scstore.Hint(cause, "connect to the volume's new owner"))
			return nil
		}
		r.facts.Draining = nil
		return r.save()
	})
}

// end runs the last step of a hand-off with the newest state. It holds mu meanwhile.
func (l leaving) end(step func(r *Replica, v *core.View) error) error {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	v, err := l.r.view()
	if err != nil {
		return err
	}
	return step(l.r, &v)
}

func (l leaving) Leave(s *move.Source) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	if l.r.source == s {
		l.r.source = nil
	}
}

// awaitReady waits until the volume can be handed over.
func (l leaving) awaitReady(ctx context.Context, to meta.DiskID, o MoveOptions, progress func(done, total int64)) error {
	r, s := l.r, l.r.set
	if to == s.o.Disk {
		return fmt.Errorf("it is at %s already: %w", s.o.HostName(to), scstore.ErrInvalid)
	}
	r.mu.Lock()
	err := r.writer.mayLeave()
	r.mu.Unlock()
	if err != nil {
		return err
	}
	if _, err := s.mover.Alive(ctx, to, r.id); err != nil {
		return fmt.Errorf("host %s: %w", s.o.HostName(to), err)
	}
	if err := r.follower.waitCompleteUnless(ctx, l.leavesIncomplete, progress); err != nil {
		return fmt.Errorf("wait until all of it is here: %w", err)
	}
	if r.missingBytes() > 0 { // no copy can follow it, so AwaitArrival waits afterwards instead
		return nil
	}
	if v, _ := r.view(); o.WaitComplete || v.Placement.Waits() && l.placesAt(to) == nil { // else flushes would wait after the move
		if err := l.waitThere(ctx, to); err != nil {
			return fmt.Errorf("wait until it is at %s: %w", s.o.HostName(to), err)
		}
	}
	return nil
}

// commitOpen seals and commits the writes so far, if the log makes progress. So the target gets
// their map before the hand-off, and RELEASE stays small.
func (l leaving) commitOpen(ctx context.Context) {
	r, s := l.r, l.r.set
	p, sealed, err := r.writer.seal(ctx)
	if sealed && err == nil {
		s.reviewer.wakeUp()
		ctx, cancel := context.WithTimeout(ctx, commitPatience)
		defer cancel()
		err = r.writer.waitCommitted(ctx, p.Position)
	}
	if err != nil {
		s.log.Info("a move takes all that was written since the last commit along", "volume", r.id, "err", err)
	}
}

// waitThere waits until the target has all present data. After that only later writes are missing
// there.
func (l leaving) waitThere(ctx context.Context, to meta.DiskID) error {
	r, s := l.r, l.r.set
	if err := l.placesAt(to); err != nil {
		return err
	}
	if _, _, err := r.writer.seal(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	want := r.facts.Head
	r.mu.Unlock()
	g := r.groupID()
	what := retry.For{What: fmt.Sprintf("host %s to fetch the data", s.o.HostName(to)), Err: scstore.ErrUnreachable}
	invited := false // the copy of its site may be at another host
	err := retry.Follow(ctx, what, core.PinLease, pollInterval, func() (now core.CopyProgress, done bool, err error) {
		v, err := s.view(g, r.id)
		now = v.ProgressOf(to)
		done = r.owner.Confirmed(&v, to).Compare(want) >= 0 // a sync copy answers long before it reports to the log
		if head := v.Record.Head; !done && !invited && head.Compare(want) >= 0 {
			invited = slices.ContainsFunc(v.Pins, func(p meta.Pin) bool { return p.ID == core.Invitation(r.id, p.Position, to).ID })
			if !invited {
				s.proposer.Propose("invite"+r.id.String(), g, meta.PutPin{ID: r.id, Pin: core.Invitation(r.id, head, to)})
			}
		}
		return now, done, err
	})
	if errors.Is(err, scstore.ErrUnreachable) {
		return scstore.Hint(err, "see scstore status at that host: it may lack the space for the copy")
	}
	return err
}

// placesAt returns an error if no placement copies the volume to a host. Errors: ErrInvalid.
func (l leaving) placesAt(to meta.DiskID) error {
	r, s := l.r, l.r.set
	var site meta.SiteID
	if err := s.o.Log.View(meta.GroupNamespace, func(st *meta.State) {
		if h, ok := st.Host(to); ok {
			site = h.Site
		}
	}); err != nil || site == "" {
		return nil // unknown here; ctx limits the wait
	}
	v, err := r.view()
	if err != nil {
		return err
	}
	p := v.Placement
	if p.ModeAt(site) == meta.ModeLazy {
		return scstore.Hint(fmt.Errorf("its copy at site %s is lazy, so it never becomes complete: %w", site, scstore.ErrInvalid), "change the copy with scstore placement set --mode async, or run scstore volume move without --wait-complete to copy the data after the move")
	}
	if !slices.Contains(p.Sites, site) {
		return scstore.Hint(fmt.Errorf("its placement does not name site %s: %w", site, scstore.ErrInvalid), "add the site with scstore placement set, or run scstore volume move without --wait-complete")
	}
	return nil
}
