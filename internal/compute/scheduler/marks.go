package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/compute/dependents"
)

const (
	// MaxNotice is the longest time in which a host can be asked to leave.
	MaxNotice = 30 * 24 * time.Hour
	// usualNotice is that time if nobody names one.
	usualNotice = time.Hour
	// markLasts is how long a mark outlives its time.
	markLasts = time.Hour

	markPeriod = 3 * time.Second // between two checks of the mark and of the copies, and two attempts to leave
	// maxBacklogWait is the longest time between two attempts to move something that has stayed.
	maxBacklogWait = 5 * time.Minute
)

var errStays = fmt.Errorf("the host stays, or has another deadline: %w", context.Canceled)

// leaver empties this host.
type leaver struct {
	*here
	meter   *meter
	notices noticeState

	mu      sync.Mutex
	running *running // the latest departure; nil before the first
}

// running is a departure that may have ended.
type running struct {
	noticed bool
	cancel  context.CancelCauseFunc
	done    chan struct{}
}

// takeTurn ends the departure before, and returns the context of the next one. The caller must call end.
func (l *leaver) takeTurn(ctx context.Context, noticed bool) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	next := &running{noticed, cancel, make(chan struct{})}
	l.mu.Lock()
	last := l.running
	l.running = next
	l.mu.Unlock()
	if last != nil {
		last.cancel(errStays)
		<-last.done
	}
	return ctx, func() { cancel(nil); close(next.done) }
}

// takeFreeTurn is takeTurn if last is still the latest departure, which has ended.
func (l *leaver) takeFreeTurn(ctx context.Context, last *running) (_ context.Context, end func(), free bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running != last {
		return ctx, nil, false
	}
	ctx, cancel := context.WithCancelCause(ctx)
	next := &running{last != nil && last.noticed, cancel, make(chan struct{})}
	l.running = next
	return ctx, func() { cancel(nil); close(next.done) }, true
}

func (r *running) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// AwaitDeparture returns when this host has done what its provider's notice asks. Some providers press the
// power button together with the notice, so it allows for one that is not known yet.
func (l *leaver) AwaitDeparture() {
	if l.source == nil {
		return
	}
	var r *running
	if retry.Until(context.Background(), 2*noticePeriod, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		r = l.running
		return r != nil && r.noticed
	}) {
		<-r.done
	}
}

// DrainHost carries out a request at the host that it names.
func (l *leaver) DrainHost(ctx context.Context, host string, req api.DrainHost) (out api.DrainReport, err error) {
	within := cmp.Or(time.Duration(min(req.WithinMs, MaxNotice.Milliseconds()+1))*time.Millisecond, usualNotice)
	disk := l.diskOf(host)
	switch _, passedOn := caller.Host(ctx); {
	case disk == "":
		err = scstore.Hint(scstore.ErrNotFound, "list the hosts with scstore host ls")
	case req.WithinMs < 0 || within > MaxNotice:
		err = fmt.Errorf("within %d ms, want up to %v from now: %w", req.WithinMs, MaxNotice, scstore.ErrInvalid)
	case disk != l.Here && !passedOn:
		out, err = l.passOn(ctx, disk, host, req)
		if errors.Is(err, scstore.ErrIndeterminate) && !api.Answered(err) && ctx.Err() == nil {
			out, err = l.passOn(ctx, disk, host, req) // the host may have started again; a drain can be repeated
		}
		if api.Answered(err) {
			return out, err
		}
	case req.Cancel:
		out = api.DrainReport{Host: l.hosts().Place(l.Here), DryRun: req.DryRun, VMs: []api.DrainedVM{}, Left: []string{}}
		if !req.DryRun {
			err = l.stay(ctx)
		}
	case !l.CanDecide():
		err = scstore.Hint(fmt.Errorf("other programs have taken even the space that it kept to record moves: %w", scstore.ErrNoSpace),
			"delete files until df shows 70 MiB available on its file system; otherwise stop it, and promote its volumes at hosts that have copies")
	case req.DryRun:
		out, err = l.newDrain(meta.Mark{Kind: meta.MarkLeaving, ByMs: wallclock.Now().Add(within).UnixMilli()}).preview(ctx)
	default:
		// The moves are this host's own: they are told as events here, and outlive the limit of the command's waits.
		own, cancel := context.WithCancelCause(retry.Begin(caller.With(context.Background(), caller.Of(ctx)), 0, func(what string) { retry.Tell(ctx, what) }))
		defer cancel(nil)
		defer context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })()
		m := besideNotice(l.self().Mark, meta.Mark{Kind: meta.MarkLeaving, Why: "asked by " + cmp.Or(caller.Of(ctx), "an operator"), ByMs: wallclock.Now().Add(within).UnixMilli()})
		own, end := l.takeTurn(own, m.Noticed)
		defer end()
		out, err = l.leave(own, m)
	}
	if err != nil {
		err = fmt.Errorf("drain host %q: %w", host, err)
	}
	return out, err
}

// diskOf returns the disk of a host, which may be written as SITE/HOST; empty if there is none.
func (l *leaver) diskOf(host string) meta.HostID {
	hosts := l.hosts()
	for disk, h := range hosts {
		if h.State == meta.HostActive && (h.Name == host || hosts.Place(disk) == host) {
			return disk
		}
	}
	return ""
}

func (l *leaver) passOn(ctx context.Context, disk meta.HostID, host string, req api.DrainHost) (api.DrainReport, error) {
	there, err := l.Hosts.Client(ctx, disk)
	if err != nil {
		return api.DrainReport{}, err
	}
	defer l.catchUp(ctx)
	return there.DrainHost(ctx, host, req)
}

// stay ends the departure and the mark.
func (l *leaver) stay(ctx context.Context) error {
	ctx, end := l.takeTurn(ctx, false)
	defer end()
	return l.mark(ctx, meta.Mark{})
}

// mark replaces this host's mark.
func (l *leaver) mark(ctx context.Context, m meta.Mark) error {
	self := l.self()
	if m.Why = clip(m.Why, meta.MaxMarkBytes); self.Mark == m {
		return nil
	}
	if _, err := l.propose(ctx, meta.GroupNamespace, meta.MarkHost{Disk: l.Here, Mark: m}); err != nil {
		return err
	}
	text, at := "stays, and takes VMs again", time.UnixMilli(m.ByMs).UTC().Format(time.RFC3339)
	switch m.Kind {
	case meta.MarkLeaving:
		text = fmt.Sprintf("is leaving by %s: %s", at, m.Why)
	case meta.MarkRisk:
		text = "may be taken soon: " + m.Why
	}
	l.Logger.Info("this host has another mark", "mark", text)
	l.Tell(ctx, api.Event{Kind: api.EventHost, Subject: self.Name, Text: "host " + self.Name + " " + text})
	return l.markDisk(ctx, self.Spot || m.Kind != 0)
}

// markDisk tells the volume groups whether this host may be gone soon.
func (l *leaver) markDisk(ctx context.Context, transient bool) error {
	var marking errgroup.Group
	l.groups(func(s *meta.State) {
		if g := s.Group(); s.IsTransient(l.Here) != transient {
			marking.Go(func() error {
				_, err := l.propose(ctx, g, meta.MarkDisk{Disk: l.Here, Transient: transient})
				return err
			})
		}
	})
	return marking.Wait()
}

// leave marks this host and empties it. If a host that is down keeps the log from taking marks, it goes on without.
func (l *leaver) leave(ctx context.Context, m meta.Mark) (api.DrainReport, error) {
	if err := l.mark(ctx, m); errors.Is(err, scstore.ErrBusy) {
		l.Logger.Warn("this host leaves, and the others do not know it", "err", err)
	} else if err != nil {
		return api.DrainReport{}, err
	}
	d := l.newDrain(m)
	err := d.run(ctx)
	return d.report, cmp.Or(context.Cause(ctx), err)
}

// leaveAlone is leave for a mark that no client waits for.
func (l *leaver) leaveAlone(ctx context.Context, tasks *sync.WaitGroup, m meta.Mark) {
	ctx, end := l.takeTurn(ctx, m.Noticed)
	l.leaveInTurn(ctx, tasks, m, end)
}

// leaveInTurn is leaveAlone for a caller that has the turn. It tries again until the log has the mark: from then on
// reconcile does.
func (l *leaver) leaveInTurn(ctx context.Context, tasks *sync.WaitGroup, m meta.Mark, end func()) {
	tasks.Go(func() {
		defer end()
		for wait := markPeriod; ; wait *= 2 {
			var out api.DrainReport
			err := l.RunJob(ctx, api.JobDrain, l.self().Name, func(ctx context.Context, _ func(done, total int64)) (_ api.Result, err error) {
				out, err = l.leave(ctx, m)
				return api.Result{Departure: &out}, err
			})
			if err = cmp.Or(err, out.Err()); err == nil || ctx.Err() != nil {
				return
			}
			l.Logger.Warn("this host is not empty", "err", err)
			marked := !m.Noticed && l.self().Mark.Kind == meta.MarkLeaving
			if marked || wallclock.Now().Add(wait).UnixMilli() > m.ByMs || !pause(ctx, wait) {
				return
			}
		}
	})
}

// backlog is what the last drain has left, and when to try that again.
type backlog struct {
	left []api.Dependent
	wait time.Duration
	next time.Time
}

// reconcile drains this host again while it is marked, and something depends on it that a drain can move. What
// has stayed before is tried less and less often.
func (l *leaver) reconcile(ctx context.Context, tasks *sync.WaitGroup, b *backlog) {
	l.mu.Lock()
	last := l.running
	l.mu.Unlock()
	if last != nil && !last.ended() {
		return
	}
	left := dependents.Plain(slices.DeleteFunc(l.Finder.Of(ctx, l.Here), func(x dependents.Dependent) bool {
		return !slices.Contains([]api.DependentKind{api.DependsVM, api.DependsVolume, api.DependsCopy, api.DependsVote}, x.Kind) || x.Stuck
	}))
	if !slices.Equal(left, b.left) {
		*b = backlog{left: left, wait: markPeriod}
	}
	if len(left) == 0 || time.Now().Before(b.next) {
		return
	}
	b.wait = min(2*b.wait, maxBacklogWait)
	b.next = time.Now().Add(b.wait)
	if turn, end, free := l.takeFreeTurn(ctx, last); free {
		if m := l.self().Mark; m.Kind == meta.MarkLeaving { // read within the turn, so that no --cancel is undone
			l.leaveInTurn(turn, tasks, m, end)
		} else {
			end()
		}
	}
}

// mindMark follows the provider's notices, ends old marks, and keeps copies of this host's data, until ctx ends.
func (l *leaver) mindMark(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	inherited := l.self().Mark
	if m := inherited; m.Kind == meta.MarkLeaving && wallclock.Now().UnixMilli() < m.ByMs {
		l.leaveAlone(ctx, &tasks, m) // a restart has interrupted it
	}
	if l.source != nil {
		tasks.Go(func() { l.followNotices(ctx, &tasks) })
	}
	var left backlog
	started := wallclock.Now()
	for ok := true; ok; ok = pause(ctx, markPeriod) {
		var err error
		self := l.self()
		expires := self.Mark.Noticed || self.Mark == inherited // a manual drain lasts until the host has been gone
		if by := time.UnixMilli(self.Mark.ByMs); self.Mark.Kind != 0 && expires && (wallclock.Now().Sub(by) > markLasts || self.Mark.Kind == meta.MarkLeaving && by.Before(started)) {
			err = l.expireMark(ctx, &tasks, self.Mark) // it is still there, or has come back
		} else if err = l.markDisk(ctx, self.Transient()); err == nil && self.Transient() && self.Mark.Kind != meta.MarkLeaving {
			l.protect(ctx, nil)
		} else if self.Mark.Kind == meta.MarkLeaving {
			l.reconcile(ctx, &tasks, &left)
		}
		if err != nil {
			l.Logger.Debug("the mark of this host is not as it should be yet", "err", err)
		}
	}
}
