package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/space/budget"
)

// acquirePatience is the least time for which Acquire waits without progress. It is longer than the
// longest pause between two jumps.
const acquirePatience = 2 * protocol.MaxRetry

// Acquire makes this host hold a complete copy of an image, a branch or a volume, whatever the
// placement says: the committed head, the snapshots and bases of clones that any host has, and the
// positions of its own chain of bases. It returns when the log records that. progress may be nil; it
// gets the bytes fetched, and those known so far.
//
// The copy does not follow the owner afterwards. It stays while it is the only one on a host that is
// not transient, or while Options.Wanted asks for it. If neither is so when Acquire returns, the caller
// has two minutes to put it to use. A copy that was here before stays as it would have.
//
// Errors: ErrNotFound; ErrInvalid at a witness, and for a branch in the trash; ErrNoSpace; ErrUnreachable
// if nothing arrives (retry.Follow); ErrCorrupt for a volume in doubt; those of the log; ctx's.
func (s *Set) Acquire(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error {
	a := &acquisition{progress: progress}
	defer a.end()
	err := a.begin(ctx, s, id)
	if err == nil {
		err = a.wait(ctx)
	}
	if err != nil {
		return fmt.Errorf("fetch a copy of volume %s: %w", id, err)
	}
	return nil
}

// acquisition is one call of Acquire.
type acquisition struct {
	parts    []acquired // the volume, then its bases, the nearest first
	progress func(done, total int64)
}

// acquired is a volume of the chain, with the position that is needed: the head at the call, or a base.
type acquired struct {
	r      *Replica
	at     scstore.Position
	whole  bool
	before uint64 // follower.arrived at the call
}

// begin tells the replicas of the chain what is needed. Their reviews fetch it.
func (a *acquisition) begin(ctx context.Context, s *Set, id scstore.VolumeID) error {
	if s.o.Witness {
		return scstore.Hint(fmt.Errorf("this host is a witness, and has no volumes: %w", scstore.ErrInvalid), "use another host")
	}
	for at := (scstore.Position{}); !id.IsZero(); {
		r, v, err := s.newestRecord(ctx, id)
		switch {
		case err != nil:
			return err
		case v.Record.Life != meta.Live:
			return scstore.Hint(fmt.Errorf("it is in the trash: %w", scstore.ErrInvalid), "export it at the host that has it, or remove it")
		case len(a.parts) > maxChain:
			return fmt.Errorf("more than %d bases: %w", maxChain, scstore.ErrInvalid)
		}
		p := acquired{r: r, at: at, whole: len(a.parts) == 0}
		if p.whole {
			p.at = v.Record.Head
		}
		err = p.enter()
		if a.parts = append(a.parts, p); err != nil {
			return err
		}
		id, at = v.Record.Base, v.Record.BasePosition
	}
	return nil
}

// newestRecord returns a volume's replica, and its record with every entry that was committed before
// the call. Errors: ErrNotFound; those of the log.
func (s *Set) newestRecord(ctx context.Context, id scstore.VolumeID) (*Replica, core.View, error) {
	groups := s.o.Groups // this host may not have applied its creation yet
	if g, err := s.groupOf(id); err == nil {
		groups = []meta.GroupID{g}
	}
	for _, g := range groups {
		if err := s.o.Log.Read(ctx, g, func(*meta.State) {}); err != nil {
			return nil, core.View{}, err
		}
	}
	g, err := s.groupOf(id)
	if err != nil {
		return nil, core.View{}, err
	}
	r := s.join(id, g)
	v, err := r.record()
	return r, v, err
}

// enter makes the replica fetch the part. The caller calls leave, even after an error.
func (p *acquired) enter() error {
	r := p.r
	defer r.scheduleReview()
	r.mu.Lock()
	defer r.mu.Unlock()
	f := &r.follower
	f.mu.Lock()
	if p.before = f.arrived; p.whole {
		f.acquirers++
	} else {
		f.bases = append(f.bases, p.at)
	}
	f.mu.Unlock()
	r.copy.FetchAfter(0)
	r.backfill.retry.RetryAt(0)
	if len(r.facts.Holds) > 0 || r.facts.Fence != 0 || r.facts.Acquired {
		return nil
	}
	if r.facts.Acquired = true; r.table == nil {
		return nil // the facts are saved before a table is made
	}
	return r.save()
}

func (p *acquired) leave() {
	r := p.r
	defer r.scheduleReview()
	r.mu.Lock()
	defer r.mu.Unlock()
	f := &r.follower
	f.mu.Lock()
	if p.whole {
		f.acquirers--
	} else {
		i := slices.Index(f.bases, p.at)
		f.bases = slices.Delete(f.bases, i, i+1)
	}
	last := f.acquirers+len(f.bases) == 0
	f.mu.Unlock()
	if r.table == nil && last {
		r.facts.Acquired = false
		r.follower.setLack(nil)
	}
}

func (a *acquisition) end() {
	for _, p := range a.parts {
		p.leave()
	}
}

// advance is what changes while an acquisition gets on.
type advance struct {
	positions     int           // that are missing
	staged, known uint64        // blocks of jumps
	left          int64         // bytes that are missing in maps
	running       bool          // something is being fetched
	queued        time.Duration // the time, while other volumes take all turns
}

// wait waits until the log has all parts.
func (a *acquisition) wait(ctx context.Context) error {
	first := a.parts[0].r
	s := first.set
	what := retry.For{What: "the hosts that have it", Err: scstore.ErrUnreachable}
	err := retry.Follow(ctx, what, acquirePatience, tickInterval/5, func() (now advance, done bool, err error) {
		for _, p := range slices.Backward(a.parts) {
			if err := p.look(&now); err != nil {
				return now, false, err
			}
		}
		if !now.running && slices.ContainsFunc(a.parts, func(p acquired) bool { return s.fetcher.Waits(p.r.id) }) {
			now.queued = s.now()
		}
		if a.progress != nil {
			a.progress(int64(now.staged)*scstore.BlockSize, int64(now.known)*scstore.BlockSize)
		}
		now.left, now.running = first.missingBytes(), false // an attempt alone is no progress
		return now, now.positions == 0, context.Cause(s.ctx)
	})
	if err == nil {
		first.follower.keepAcquired()
	}
	return err
}

// look adds the state of a part to now.
func (p *acquired) look(now *advance) error {
	r := p.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	switch {
	case err != nil:
		return err
	case r.doubt != nil:
		return r.doubt
	case v.Moved != 0: // a review follows it to its group
		now.positions++
		return nil
	case !v.Live:
		return scstore.ErrNotFound
	case !p.whole && p.at == scstore.Position{}: // a branch of the volume as it was created needs only its table
		if !r.set.hasBase(v.Record.Base, v.Record.BasePosition) {
			return nil
		}
		return r.makeTable(v.Record.SizeBytes, v.Record.Base, v.Record.BasePosition)
	}
	f := &r.follower
	arrived := f.countArrived(0) - p.before
	now.staged, now.known, now.running = now.staged+arrived, now.known+arrived, now.running || f.filling
	for _, j := range []*jump{r.head.holder, r.backfill.job} {
		if j != nil {
			now.staged, now.known, now.running = now.staged+j.got().Staged, now.known+j.got().Blocks, true
		}
	}
	h := r.here()
	missing := core.Unheld(&v, &h, p.at, p.whole)
	if now.positions += missing; missing > 0 && (f.waitsForSpace() || r.backfill.waitsForSpace()) {
		return budget.ErrGuestsNeedSpace
	}
	return nil
}

// keepAcquired keeps a new copy for a while if nothing needs it yet: its VM is still on the way.
func (f *follower) keepAcquired() {
	r := f.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if v, err := r.view(); err == nil && !v.OnlyStable() && !r.set.o.Wanted(r.id) {
		r.copy.KeepForNow(r.set.now())
	}
}
