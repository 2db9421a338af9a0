package replica

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/move"
	"scstore/propagate/quicnet"
)

const (
	// commitPatience is how long a move waits until an epoch is committed, before the freeze. So if
	// the log makes no progress, the guest is not frozen.
	commitPatience = 5 * time.Second
	// pollInterval is the time between two checks of a copy's progress.
	pollInterval = 20 * time.Millisecond
)

// MoveOptions configures a move.
type MoveOptions struct {
	WaitComplete bool // first wait until the target has all data; its site must be in the placement
	// Ready, if not nil, should make the users of the volumes stop writing. It is called when the
	// target is ready and most writes are committed. The hand-off continues when it returns, and is
	// taken back if it returns an error.
	Ready func(ctx context.Context) error
}

// MoveReport describes a hand-off that has ended.
type MoveReport struct {
	From, To     meta.DiskID
	Position     scstore.Position // the last one under the old fence
	Fence        scstore.Fence    // the new one
	Pause        time.Duration    // from when requests began to wait here until the new owner served them
	RTT          time.Duration    // between the two hosts
	Total        time.Duration    // since Move was called
	Confirmed    bool             // the new owner has confirmed that it serves the volume
	MissingBytes int64            // missing at the new owner, if it has confirmed
}

// newMover connects hand-offs and promotes with this host.
func (s *Set) newMover() *move.Mover {
	return move.New(move.Options{
		Self: s.self(), Groups: s.o.Groups, Log: s.o.Log, Net: s.o.Net, Logger: s.log, HostName: s.o.HostName, RTT: s.rtt, Now: s.now,
		Full: s.Full, Admit: func(ctx context.Context, ids []scstore.VolumeID) error { return s.admitMove(ctx, ids, 0) },
		Drop: func(g meta.GroupID, id meta.HandOffID) {
			s.proposer.Propose("drop"+id.String(), g, meta.DropIntent{ID: id})
		},
		Report:   s.proposer.ReportOf,
		Review:   s.reviewer.review,
		Leaving:  func(id scstore.VolumeID) move.Leaving { return leaving{s.replica(id)} },
		Arriving: func(id scstore.VolumeID) move.Arriving { return arriving{s.replica(id)} },
		Doubt: func(id scstore.VolumeID) error {
			if r, ok := s.lookup(id); ok {
				return r.shown.Load().doubt
			}
			return nil
		},
		Alive: s.server.alive, Holds: s.server.holds, Between: s.betweenHeads, Lag: s.lagOf,
		TakenOver:  func(ctx context.Context, id scstore.VolumeID, g meta.GroupID) { s.o.Audience.TakenOver(ctx, id, g) },
		Successors: s.o.Successors, RenewedWithin: s.leases.RenewedWithin, Hears: s.o.Hears,
	})
}

// betweenHeads returns the time between the commits of two heads of a volume, if this host has
// applied both.
func (s *Set) betweenHeads(id scstore.VolumeID, from, to scstore.Position) (time.Duration, bool) {
	r, ok := s.lookup(id)
	if !ok {
		return 0, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.forks.heads.Between(from, to)
}

// continueHandOffs continues the hand-offs that the last process left in doubt. Their volumes are
// read-only until the log has decided.
func (s *Set) continueHandOffs() error {
	found := map[meta.HandOffID][]move.Leaving{}
	marks := map[meta.HandOffID]*core.Draining{}
	for _, r := range s.all() {
		if d := r.facts.Draining; d != nil {
			found[d.ID], marks[d.ID] = append(found[d.ID], leaving{r}), d
		}
	}
	for id, volumes := range found {
		if handoff.IsAnnounced(id) && slices.ContainsFunc(marks[id].Volumes, s.writesUnmarked) {
			s.mover.TakeBack(id, marks[id].To, volumes)
		} else if err := s.mover.Continue(id, marks[id].To, volumes); err != nil {
			return err
		}
	}
	return nil
}

// writesUnmarked reports whether this host writes a volume, by facts that are reliable and have no draining mark.
func (s *Set) writesUnmarked(id scstore.VolumeID) bool {
	r, ok := s.lookup(id)
	if !ok {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.role() == core.Owner
}

// keptByMoves returns the positions that PREPARE and READY named. Both hosts of a hand-off need
// them, and no root keeps them. Precondition: mu is held.
func (r *Replica) keptByMoves() (list []scstore.Position) {
	if r.source != nil {
		list = append(list, r.source.Named(r.id)...)
		list = append(list, r.writer.releasedFrom)
	}
	if r.target != nil {
		list = append(list, r.target.Named(r.id)...)
	}
	return list
}

// openBytes returns how many bytes were written after the last sealed position. It stops counting
// at limit. Precondition: Replica.mu is not held.
func (w *writer) openBytes(ctx context.Context, limit int64) (int64, error) {
	r := w.r
	r.mu.Lock()
	t, head := r.table, r.facts.Head
	r.mu.Unlock()
	if t == nil {
		return 0, nil
	}
	open, err := t.BytesSince(ctx, head, limit)
	if err != nil {
		return 0, fmt.Errorf("volume %s: what is open: %w", r.id, err)
	}
	return open, nil
}

// PromoteOptions configures a promote.
type PromoteOptions = move.PromoteOptions

// PromoteReport describes a promote.
type PromoteReport = move.PromoteReport

// Promote gives a volume to another host without the help of its owner: see move.Mover.
func (s *Set) Promote(ctx context.Context, id scstore.VolumeID, to meta.DiskID, o PromoteOptions) (PromoteReport, error) {
	return s.mover.Promote(ctx, id, to, o)
}

// Move is MoveTogether for one volume.
func (s *Set) Move(ctx context.Context, id scstore.VolumeID, to meta.DiskID, o MoveOptions, progress func(done, total int64)) (MoveReport, error) {
	return s.MoveTogether(ctx, []scstore.VolumeID{id}, to, o, progress)
}

// MoveTogether hands volumes of this host over to another one, all of them or none. They must be in
// one group. The new owner has every acknowledged write, and the two hosts never acknowledge writes
// at the same time. Position and fence in the report are those of the volume with the lowest id.
//
// First it waits until this host has all blocks of the volumes, as long as blocks arrive
// (retry.Follow), unless it has no space for them (relay.go). progress gets the bytes. Then the target has handoff.PrepareTimeout to get ready.
// Once the hand-off is in doubt, only the log can end it, and there is no time limit.
//
// MoveTogether returns when this host has applied the deciding entry, and the new owner has
// confirmed that it serves the volumes or did not reply for a while. Errors: ErrNotFound;
// ErrInvalid; ErrBusy, ErrUnreachable, ErrNoMajority and others, with the cause, if the move was
// taken back and the volumes are as before; ErrIndeterminate if ctx ended while the move was in
// doubt; ctx's cause if it ended before.
func (s *Set) MoveTogether(ctx context.Context, ids []scstore.VolumeID, to meta.DiskID, o MoveOptions, progress func(done, total int64)) (MoveReport, error) {
	begun := s.now()
	if progress == nil {
		progress = func(int64, int64) {}
	}
	var list []*Replica
	for _, id := range ids {
		r, ok := s.lookup(id)
		if !ok {
			return MoveReport{}, fmt.Errorf("move %s: %w", id, scstore.ErrNotFound)
		}
		if err := r.awaitFirstCopies(ctx); err != nil {
			return MoveReport{}, fmt.Errorf("move %s: %w", id, err)
		}
		if err := (leaving{r}).awaitReady(ctx, to, o, progress); err != nil {
			return MoveReport{}, fmt.Errorf("move %s: %w", id, err)
		}
		list = append(list, r)
	}
	slices.SortFunc(list, func(a, b *Replica) int { return slices.Compare(a.id[:], b.id[:]) })
	var volumes []move.Leaving
	for _, r := range list {
		leaving{r}.commitOpen(ctx)
		volumes = append(volumes, leaving{r})
	}
	var id meta.HandOffID
	if _, err := rand.Read(id[:]); err != nil {
		return MoveReport{}, fmt.Errorf("draw an id: %w", err)
	}
	handOff, err := s.mover.Begin(id, to, volumes, o.Ready)
	if err != nil {
		return MoveReport{}, fmt.Errorf("move %s: %w", ids[0], err)
	}
	report := MoveReport{From: s.o.Disk, To: to, RTT: s.o.Net.RTT(to)}
	result, err := handOff.Result(ctx)
	if err != nil {
		return report, fmt.Errorf("move %s to %s: %w", ids[0], s.o.HostName(to), err)
	}
	confirmation := handOff.Confirm(ctx)
	report.Position, report.Fence = result.Position, result.Fence
	report.Pause = max(confirmation.Pause, result.Pause) // clients wait here until this host has applied the entry, too
	report.MissingBytes, report.Confirmed = confirmation.MissingBytes, confirmation.Serves
	report.Total = s.now() - begun
	return report, nil
}

// AwaitArrival waits after a move until the new owner has fetched the rest of those volumes that have mode sync, or
// that this host relays. Until then the loss of this host would stop them. Errors: ErrUnreachable if no more data arrive.
func (s *Set) AwaitArrival(ctx context.Context, ids ...scstore.VolumeID) error {
	what := retry.For{What: "its new owner to fetch the last writes", Err: scstore.ErrUnreachable}
	for _, id := range ids {
		r, ok := s.lookup(id)
		if !ok {
			continue
		}
		if err := retry.Follow(ctx, what, core.PinLease, pollInterval, func() (missing int64, done bool, err error) {
			v, err := r.view()
			if err != nil || len(v.Tethers) == 0 || !v.Placement.Waits() && !IsRelayed(s, id) {
				return 0, true, err
			}
			there, _ := s.mover.Alive(ctx, v.Tenure.Holder, id) // silence is no progress
			return there.MissingBytes, false, nil
		}); err != nil {
			return scstore.Hint(fmt.Errorf("the volume has moved, but still depends on its previous host: %w", err), "keep that host running until scstore volume info shows no missing blocks")
		}
	}
	return nil
}

// answerAlive handles the request ALIVE? of another host.
func (sv *server) answerAlive(ctx context.Context, from meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParseAliveAsk(request)
	if err != nil {
		return nil, err
	}
	a, err := sv.alive(ctx, q.Volume)
	if err != nil {
		return nil, err
	}
	if sv.s.o.Net.Version(from) < quicnet.WireMoves {
		a.ServedFor = 0
	}
	return a.AppendTo(nil), nil
}

// alive says whether this host owns a volume. Errors: ErrCorrupt if the volume is in doubt.
func (sv *server) alive(ctx context.Context, id scstore.VolumeID) (a message.Alive, err error) {
	r, ok := sv.s.lookup(id)
	if !ok {
		return a, nil
	}
	r.mu.Lock()
	a.Fence, a.Head, err = r.facts.Fence, r.facts.Head, r.doubt
	a.Owns = a.Fence != 0 && a.Fence > r.facts.Floor && r.writer.volume != nil
	servedAt := r.writer.servedAt
	r.mu.Unlock()
	if err == nil && a.Owns {
		a.MissingBytes = r.missingBytes()
		a.OpenBytes, err = r.writer.openBytes(ctx, handoff.FreezeBytes)
		a.ServedFor = max(sv.s.now()-servedAt, 1)
	}
	return a, err
}
