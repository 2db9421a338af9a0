package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

// What a program has written and closed at one host, another one sees when it opens the volume
// next. So the reader's host asks the owner, which seals and commits what was written, and names
// the position. The reader's host fetches the map of that position, and then only the blocks that
// are read. The volume stays where it is, and so does the right to write it.
//
// The owner lends the position (package readers), so that most reads need no entry of the log. The host
// of a longer read also pins it, if the log still keeps it (package protocol).

const (
	// newestPatience, with a few round trips, is how long an open waits for the owner if the copy
	// here can be read without it.
	newestPatience = 2 * time.Second
)

// errSilent is why an owner is not asked at all.
var errSilent = errors.New("no packet has come from it")

// OpenNewest is Open, but the device shows at least everything that was acknowledged before the
// call, at any host. If the owner does not answer, it shows the newest position of a copy that a
// placement keeps up to date. Errors: those of Open; ErrUnreachable if there is no such copy;
// ErrAbsent if the owner runs an older release that can't be asked.
func (s *Set) OpenNewest(ctx context.Context, id scstore.VolumeID) (Device, error) {
	return s.openRepeating(ctx, id, true)
}

// OpenCurrent is OpenNewest without the copy: if the owner does not answer, nobody knows what it has acknowledged.
// Errors: those of OpenNewest.
func (s *Set) OpenCurrent(ctx context.Context, id scstore.VolumeID) (Device, error) {
	return s.openRepeating(ctx, id, false)
}

func (s *Set) openRepeating(ctx context.Context, id scstore.VolumeID, orCopy bool) (d Device, err error) {
	begun := s.now()
	moving := retry.For{What: "the host that writes the volume", Err: scstore.ErrBusy}
	busy := func(err error) bool { return errors.Is(err, scstore.ErrBusy) }
	err = retry.Work(retry.Ensure(ctx), moving, busy, func(ctx context.Context) (err error) {
		d, err = s.openNewest(ctx, id, begun, orCopy)
		return err
	})
	return d, err
}

// AwaitFenced returns once this host does not serve a volume that another one owns by the log. The end of a fence follows its
// entry a moment later.
func (s *Set) AwaitFenced(ctx context.Context, id scstore.VolumeID) error {
	r, ok := s.lookup(id)
	if !ok {
		return nil
	}
	ctx, end := retry.Wait(ctx, retry.For{What: "the end of a fence", Err: scstore.ErrBusy})
	defer end()
	return r.wait(ctx, func() (bool, error) {
		v, err := r.view()
		return r.facts.Fence == 0 || r.facts.Fence >= v.Tenure.Fence, err
	})
}

func (s *Set) openNewest(ctx context.Context, id scstore.VolumeID, begun time.Duration, orCopy bool) (Device, error) {
	g, err := s.groupOf(id)
	if err != nil {
		return nil, fmt.Errorf("open: %w", err)
	}
	r := s.join(id, g)
	r.mu.Lock()
	v, err := r.view()
	h := r.here()
	served := r.writer.device != nil || h.Role >= core.Owner
	leftBehind := r.writer.device == nil && slices.Contains([]core.Role{core.InDoubt, core.Fenced, core.Branching}, h.Role)
	r.mu.Unlock()
	owner := v.Tenure.Holder
	if !orCopy && leftBehind {
		return nil, fmt.Errorf("open volume %s: this host has been its owner, and does not follow the new one yet: %w", id, scstore.ErrBusy)
	}
	if !orCopy && h.Role == core.Doubtful && owner != s.o.Disk {
		served = false
	}
	if err != nil || served || !v.Live || v.Record.Kind != meta.KindVolume || owner == s.o.Disk || owner == "" && v.Tenure.Phase != meta.PhaseRevoked {
		return s.Open(ctx, id)
	}
	follows := orCopy && (core.PlacedWhole(&v, &h) || core.PlacedLazily(&v, &h)) && h.NewestMap(&v) != scstore.Position{}
	limit := newestPatience + 4*s.rtt(owner)
	at, err := scstore.Position{}, error(nil)
	if _, other := v.NewestFollower(); !follows && (other != "" || !orCopy) && owner != "" && !s.answers(ctx, owner) {
		err = errSilent
	} else {
		at, err = s.askNewest(ctx, owner, id, follows, limit)
	}
	switch outcome := quicnet.OutcomeOf(err); {
	case err == nil:
		return r.views().openFrom(ctx, at, owner)
	case follows && (outcome != quicnet.OutcomeBusy || s.now()-begun > limit):
		return s.Open(ctx, id)
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case outcome == quicnet.OutcomeBusy, outcome == quicnet.OutcomeRefused && !errors.Is(err, scstore.ErrNotFound):
		return nil, fmt.Errorf("open volume %s: %w", id, err)
	case outcome == quicnet.OutcomeRefused:
		return nil, scstore.Hint(fmt.Errorf("open volume %s: host %s, which writes it, runs an older release: %w", id, s.o.HostName(owner), scstore.ErrAbsent),
			"update that host, or use the volume there")
	}
	if at, from := v.NewestFollower(); from != "" && orCopy {
		return r.views().openFrom(ctx, at, from)
	} else if from != "" {
		err = fmt.Errorf("open volume %s: host %s, its owner, does not answer, and a copy may lack its last writes: %w",
			id, s.o.HostName(owner), scstore.ErrUnreachable)
		return nil, scstore.Hint(err, "start that host, or use the copy with scstore volume export or scstore volume promote")
	}
	return nil, scstore.Hint(fmt.Errorf("open volume %s: host %s, its owner, does not answer, and no other host has an up-to-date copy: %v: %w", id, s.o.HostName(owner), err, scstore.ErrUnreachable),
		"start that host, or give the volume to another one with scstore volume promote")
}

// answers reports whether a host replies to a request that costs it nothing. A connection outlives a killed host for much
// longer than a reader should wait if another host has the data too.
func (s *Set) answers(ctx context.Context, host meta.DiskID) bool {
	ctx, cancel := context.WithTimeout(ctx, newestPatience+4*s.rtt(host))
	defer cancel()
	_, err := s.o.Net.Request(ctx, host, quicnet.ClassRaft, quicnet.KindHello, nil)
	outcome := quicnet.OutcomeOf(err)
	restarted := outcome == quicnet.OutcomeUndecided && ctx.Err() == nil
	return outcome == quicnet.OutcomeAnswered || outcome == quicnet.OutcomeRefused || outcome == quicnet.OutcomeBusy || restarted
}

// askNewest asks a volume's owner for its newest position. With brief, it waits no longer than
// limit.
func (s *Set) askNewest(ctx context.Context, owner meta.DiskID, id scstore.VolumeID, brief bool, limit time.Duration) (scstore.Position, error) {
	if owner == "" {
		return scstore.Position{}, fmt.Errorf("it has no owner: %w", scstore.ErrUnreachable)
	}
	if brief {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	b, err := s.o.Net.Request(ctx, owner, quicnet.ClassManifest, quicnet.KindNewest, message.NewestAsk{Volume: id}.AppendTo(nil))
	if err != nil {
		return scstore.Position{}, err
	}
	m, err := message.ParseNewest(b)
	return m.At, err
}

// openFrom opens a position for reading. If it is not here, its map is fetched from another host. A
// complete copy first gets the time to reach the position by itself.
func (vs views) openFrom(ctx context.Context, at scstore.Position, from meta.DiskID) (Device, error) {
	r := vs.r
	late := fmt.Errorf("position %s of volume %s is not known here yet: %w", at, r.id, scstore.ErrBusy)
	soon, cancel := context.WithTimeoutCause(ctx, commitPatience, late)
	defer cancel()
	whole := false
	if err := r.wait(soon, func() (bool, error) {
		v, err := r.view()
		h := r.here()
		whole = core.PlacedWhole(&v, &h)
		return v.InHistory(at), err
	}); err != nil {
		return nil, err
	}
	if whole {
		arrives, cancel := context.WithTimeout(ctx, newestPatience)
		_ = r.wait(arrives, func() (bool, error) { return r.facts.IsComplete(at), nil }) // else only its map is fetched now
		cancel()
	}
	return vs.openMapped(ctx, at, from, vs.openBorrowed(from))
}

// openMapped calls open with Replica.mu held, once a position is here. If necessary, it fetches the map from another host.
func (vs views) openMapped(ctx context.Context, at scstore.Position, from meta.DiskID, open opener) (Device, error) {
	r := vs.r
	for range 2 { // the first map may be that of a running jump's target
		if d, err := vs.openMarked(at, open); d != nil || err != nil {
			return d, err
		}
		if _, err := r.follower.fetchMap(ctx, at, from); err != nil {
			return vs.orThrough(at, open, fmt.Errorf("open: %w", err))
		}
	}
	if d, err := vs.openMarked(at, open); d != nil || err != nil {
		return d, err
	}
	return nil, fmt.Errorf("position %s of volume %s is not known here yet: %w", at, r.id, scstore.ErrBusy)
}

// answerNewest handles NEWEST?, from a host that reads the volume.
func (sv *server) answerNewest(ctx context.Context, from meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParseNewestAsk(request)
	if err != nil {
		return nil, err
	}
	at := scstore.Position{}
	err = fmt.Errorf("volume %s is not written here: %w", q.Volume, scstore.ErrBusy)
	if r, ok := sv.s.lookup(q.Volume); ok {
		at, err = r.writer.lend(ctx, from)
	}
	if err != nil {
		return nil, err
	}
	return message.Newest{At: at}.AppendTo(nil), nil
}

// Commit returns when the log has all that this host has written to a volume. Errors: ErrNotFound; those of a seal.
func (s *Set) Commit(ctx context.Context, id scstore.VolumeID) error {
	r, err := s.known(id)
	if err != nil {
		return err
	}
	p, _, err := r.writer.seal(ctx)
	if err != nil {
		return err
	}
	r.scheduleReview()
	return r.writer.waitCommitted(ctx, p.Position)
}

// lend commits all writes so far, and keeps their position for a reader. Errors: ErrBusy if the
// volume is not written here now.
func (w *writer) lend(ctx context.Context, to meta.DiskID) (scstore.Position, error) {
	r := w.r
	if err := w.sealing.lock(ctx); err != nil {
		return scstore.Position{}, err
	}
	r.mu.Lock()
	serves, first := w.acknowledges(), r.facts.Head == scstore.Position{}
	r.mu.Unlock()
	var p core.Point
	err := fmt.Errorf("volume %s is not written here: %w", r.id, scstore.ErrBusy)
	if serves {
		p, _, err = w.sealLocked(ctx, sealOptions{always: first})
	}
	if err == nil {
		r.readers.Lend(p.Position, to, r.set.now())
	}
	w.sealing.unlock()
	if err == nil {
		r.scheduleReview()
		err = w.waitCommitted(ctx, p.Position)
	}
	if errors.Is(err, scstore.ErrFenced) || errors.Is(err, scstore.ErrReadOnly) {
		err = fmt.Errorf("%v: %w", err, scstore.ErrBusy)
	}
	return p.Position, err
}
