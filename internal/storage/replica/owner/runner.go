// Package owner runs the owner's side of the write path (protocol.Owner) on a real host. It gives the machine its goroutines, its timers
// and the network, and it blocks a guest's flush until the machine answers it. It decides nothing itself.
package owner

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// Host has what the runners of all volumes of a host share. None of its functions waits, except where its comment says so.
type Host struct {
	SealInterval time.Duration
	Peers        protocol.Peers
	Sender       Sender
	Logger       *slog.Logger
	Now          func() time.Duration // It reads the monotonic clock.
	LeaseClock   func() time.Duration
	Closed       <-chan struct{} // It is closed when the host ends.

	// Spawn runs a function in the background. SpawnPush does so only while few enough pushes are in flight. Both report whether they did.
	Spawn, SpawnPush func(func(ctx context.Context)) bool
	// Propose carries out that action.
	Propose func(protocol.Propose) bool
	// SiteChanged tells people of that action, and may take its time.
	SiteChanged func(ctx context.Context, id scstore.VolumeID, site meta.SiteID, inSync bool)

	lanes        lanes
	journalBytes atomic.Int64 // The journals of all volumes take so much memory.
}

// MaxJournalsBytes is the memory of all journals of a host above which each may only have a little.
const MaxJournalsBytes = 512 << 20

// Volume is the host's copy of the runner's volume.
type Volume interface {
	// Seal carries that action out, and passes protocol.Sealed to Runner.Step.
	Seal(ctx context.Context, a protocol.Seal)
	// HoldSeals lets no seal begin until ctx ends, and returns then.
	HoldSeals(ctx context.Context)
	// ScheduleReview starts a review of the volume in the background.
	ScheduleReview()
}

// The values of Runner.leaseEnd that are no times.
const (
	noLease   = 0
	leaseOver = math.MinInt64
)

// Runner runs the machine of one volume. It is safe for concurrent use, and never waits for the disk or the network while it holds its
// lock. So a flush joins a round, and a copy's answer ends one, while the volume is busy with the next seal.
type Runner struct {
	host   *Host
	id     scstore.VolumeID
	volume Volume

	// Every request of a guest reads these two, so they need no lock.
	waits    atomic.Bool
	leaseEnd atomic.Int64 // This is a time of Host.LeaseClock, noLease or leaseOver.
	// paced is closed when the guest's writes may go on. It is nil while they need not wait.
	paced atomic.Pointer[chan struct{}]

	mu           sync.Mutex
	machine      *protocol.Owner
	changes      Changes
	journalBytes int64
	flushes      uint64 // So many flushes have arrived.
	waiting      map[uint64]chan error
	releaseSeals chan struct{} // It is closed to end the hold on seals.
}

// New returns the runner of a volume.
func New(host *Host, id scstore.VolumeID, volume Volume) *Runner {
	crowded := func() bool { return host.journalBytes.Load() > MaxJournalsBytes }
	machine := protocol.NewOwner(protocol.Options{Volume: id, SealInterval: host.SealInterval, Peers: host.Peers, Crowded: crowded})
	return &Runner{host: host, id: id, volume: volume, machine: machine, waiting: map[uint64]chan error{}}
}

// Step passes an event to the machine, and starts the actions that follow. It returns those that change the volume's facts or concern its
// reviews, which the caller carries out.
func (r *Runner) Step(event protocol.OwnerEvent) (rest []protocol.Action) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.step(event)
}

func (r *Runner) step(event protocol.OwnerEvent) (rest []protocol.Action) {
	for _, action := range r.machine.Step(r.host.Now(), event) {
		if !r.start(action) && !r.tell(action) {
			rest = append(rest, action)
		}
	}
	if bytes := r.machine.JournalBytes(); bytes != r.journalBytes {
		r.host.journalBytes.Add(bytes - r.journalBytes)
		r.journalBytes = bytes
	}
	return rest
}

// start starts an action, and reports whether it is one that the runner knows. mu is held.
func (r *Runner) start(action protocol.Action) bool {
	switch a := action.(type) {
	case protocol.Seal:
		r.host.Spawn(func(ctx context.Context) { r.volume.Seal(ctx, a) })
	case protocol.Propose:
		r.host.Propose(a)
	case protocol.Push:
		r.startPush(a)
	case protocol.Append:
		r.host.send(r, a)
	case protocol.HoldWrites:
		r.holdWrites(a.Hold)
	case protocol.Answer:
		r.answer(a)
	case protocol.SetTimer:
		r.host.Spawn(func(ctx context.Context) { r.runTimer(ctx, a.At) })
	case protocol.HoldSeals:
		r.holdSeals()
	case protocol.ReleaseSeals:
		close(r.releaseSeals)
	case protocol.Obey:
		r.Obey(a)
	case protocol.ReviewNow:
		r.volume.ScheduleReview()
	default:
		return false
	}
	return true
}

// tell passes news to people, and reports whether the action was such news.
func (r *Runner) tell(action protocol.Action) bool {
	log := r.host.Logger
	switch a := action.(type) {
	case protocol.MemberJoined:
		log.Info("a copy is in the in-sync set, so flushes wait for it", "volume", r.id, "site", a.Mirror.Site, "host", a.Mirror.Disk)
	case protocol.MemberLeft:
		level := slog.LevelWarn
		if a.Planned {
			level = slog.LevelInfo
		}
		log.Log(context.Background(), level, "a copy has left the in-sync set, so flushes do not wait for it",
			"volume", r.id, "site", a.Mirror.Site, "host", a.Mirror.Disk, "reason", a.Reason)
	case protocol.FirstCopiesMissed:
		log.Warn("a new volume has no copy yet, so flushes do not wait for one", "volume", r.id, "sites", a.Sites, "waited", a.Waited)
	case protocol.SiteChanged:
		r.host.Spawn(func(ctx context.Context) { r.host.SiteChanged(ctx, r.id, a.Site, a.InSync) })
	default:
		return false
	}
	return true
}

// Flush returns when all earlier writes are on stable storage here and at each member of the in-sync set. It calls syncHere while the
// copies sync. It has no time limit of its own. Errors: ErrFenced, ErrClosed; those of syncHere and of a seal; ctx's cause.
func (r *Runner) Flush(ctx context.Context, syncHere func() error) error {
	number, answer := r.beginFlush(false)
	if err := syncHere(); err != nil {
		r.abandon(number)
		return err
	}
	return r.await(ctx, number, answer)
}

// Commit is Flush that also waits until the history has the writes. Their seal syncs them here.
func (r *Runner) Commit(ctx context.Context) error {
	number, answer := r.beginFlush(true)
	return r.await(ctx, number, answer)
}

// CommitsEachFlush reports whether Flush would wait for a commit anyway, so that Commit saves it a sync.
func (r *Runner) CommitsEachFlush() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.machine.CommitsEachFlush()
}

func (r *Runner) beginFlush(commits bool) (number uint64, answer chan error) {
	answer = make(chan error, 1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.flushes++
	r.waiting[r.flushes] = answer
	r.step(protocol.FlushArrived{Number: r.flushes, Commits: commits})
	return r.flushes, answer
}

func (r *Runner) await(ctx context.Context, number uint64, answer chan error) error {
	select {
	case err := <-answer:
		return err
	case <-r.host.Closed:
		return fmt.Errorf("this host is closing: %w", scstore.ErrClosed)
	case <-ctx.Done():
		r.abandon(number)
		return context.Cause(ctx)
	}
}

func (r *Runner) abandon(number uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiting, number)
}

// holdWrites carries that action out. mu is held.
func (r *Runner) holdWrites(hold bool) {
	if hold {
		r.paced.Store(new(make(chan struct{})))
	} else {
		close(*r.paced.Swap(nil))
	}
}

// AwaitPace returns when the guest may write, which it may not while it is too far ahead of a member of the in-sync set.
func (r *Runner) AwaitPace(ctx context.Context) {
	paced := r.paced.Load()
	if paced == nil {
		return
	}
	select {
	case <-*paced:
	case <-r.host.Closed:
	case <-ctx.Done():
	}
}

// answer ends the flushes of a round that are still waiting. mu is held.
func (r *Runner) answer(a protocol.Answer) {
	for number, answer := range r.waiting {
		if number >= a.First && number <= a.Last {
			answer <- a.Err
			delete(r.waiting, number)
		}
	}
}

func (r *Runner) runTimer(ctx context.Context, at time.Duration) {
	timer := time.NewTimer(at - r.host.Now())
	defer timer.Stop()
	select {
	case <-timer.C:
		r.Step(protocol.TimerFired{})
	case <-ctx.Done():
	}
}

// holdSeals keeps seals from beginning until releaseSeals is closed. mu is held.
func (r *Runner) holdSeals() {
	released := make(chan struct{})
	r.releaseSeals = released
	r.host.Spawn(func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		var holding sync.WaitGroup
		holding.Go(func() { r.volume.HoldSeals(ctx) })
		select {
		case <-released:
		case <-ctx.Done():
		}
		cancel()
		holding.Wait()
	})
}

// Obey sets how requests are answered. A host also calls it with its facts when it begins or ends a tenure, before the machine has a state.
func (r *Runner) Obey(a protocol.Obey) {
	r.waits.Store(a.Waits)
	switch {
	case !a.Leased:
		r.leaseEnd.Store(noLease)
	case a.Until != 0:
		r.leaseEnd.Store(int64(a.Until))
	default:
		r.leaseEnd.CompareAndSwap(noLease, leaseOver)
	}
}

// Waits reports whether flushes wait for the in-sync set, and so have to call Flush.
func (r *Runner) Waits() bool { return r.waits.Load() }

// LeaseHolds reports whether the owner may answer requests now.
func (r *Runner) LeaseHolds() bool {
	end := r.leaseEnd.Load()
	return end == noLease || r.host.LeaseClock() < time.Duration(end)
}

// Copies returns what the copies have confirmed, and the positions from or to which pushes are in flight. Both are from one moment, so the
// host keeps a position without a gap while it passes from the second to the first.
func (r *Runner) Copies() (confirmed core.Confirmed, pushing []scstore.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.machine.Confirmed(), r.machine.Pushing()
}

// Confirmed returns the newest complete position of another disk, by the log or by its own answer.
func (r *Runner) Confirmed(v *core.View, disk meta.DiskID) scstore.Position {
	confirmed, _ := r.Copies()
	return v.Confirmed(disk, confirmed)
}

// Outruns is protocol.Owner.Outruns.
func (r *Runner) Outruns(v *core.View, head scstore.Position, lead scstore.Epoch) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.machine.Outruns(v, head, lead)
}
