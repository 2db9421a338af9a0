package scheduler

import (
	"context"
	"strings"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/base/wallclock"
	"scstore/internal/compute/notice"
	"scstore/internal/control/problem"
)

const (
	noticePeriod = time.Second
	// noticePatience is how long notices may fail before that is an alert. Metadata services fail now and then.
	noticePatience = 30 * time.Second

	// drainNote joins the reason of a notice's mark with the manual drain that it has replaced. So the log keeps
	// that drain across a restart, in a form that all releases can store and show.
	drainNote = "; also drained by "
)

// noticeState says since when the provider's notices are not followed.
type noticeState struct {
	mu    sync.Mutex
	err   error // of the last attempt
	since time.Time
}

// record takes the result of an attempt, and reports whether it is the first failure in a row.
func (s *noticeState) record(err error, now time.Time) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if first = err != nil && s.err == nil; first {
		s.since = now
	}
	s.err = err
	return first
}

// problems reports a failure that has lasted.
func (s *noticeState) problems(host string, now time.Time) []problem.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil || now.Sub(s.since) < noticePatience {
		return nil
	}
	values := problem.Values{"error": strings.ReplaceAll(s.err.Error(), "\n", "; ")}
	return []problem.Problem{problem.NoticesUnreadable.OfHost(host, "notices", values)}
}

// NoticeProblems reports a source of notices that keeps failing.
func (l *leaver) NoticeProblems() []problem.Problem {
	if l.source == nil {
		return nil
	}
	return l.notices.problems(l.self().Name, time.Now())
}

// followNotices acts on each change of the provider's notice. While the provider fails, nothing changes.
func (l *leaver) followNotices(ctx context.Context, tasks *sync.WaitGroup) {
	defer l.source.Close()
	var last *notice.Notice // on which this host has acted
	for ok := true; ok; ok = pause(ctx, noticePeriod) {
		n, err := l.source.Ask(ctx)
		m := l.self().Mark
		late := !n.Leaves && m.Noticed && m.Kind == meta.MarkLeaving // the mark has reached the log after the withdrawal
		if err == nil && (last == nil || *last != n || late) {
			if err = l.replaceMark(ctx, tasks, m, markAfter(m, n, wallclock.Now(), l.settings.NoticeTime), n.Leaves); err == nil {
				last = &n
			}
		}
		if ctx.Err() == nil && l.notices.record(err, time.Now()) {
			l.Logger.Warn("the provider's notices are not followed at the moment", "err", err)
		}
	}
}

// markAfter returns the mark that follows m after a notice. A manual drain gives way only to an earlier deadline,
// and is back when the notice is withdrawn.
func markAfter(m meta.Mark, n notice.Notice, now time.Time, usual time.Duration) meta.Mark {
	drain, byMs := manualDrain(m), n.Deadline(now, usual).UnixMilli()
	switch {
	case n.Leaves && m.Kind == meta.MarkLeaving && now.UnixMilli() < m.ByMs && m.ByMs <= byMs:
		return m
	case n.Leaves:
		if drain.Kind != 0 {
			n.Why += noteOf(drain)
		}
		return meta.Mark{Kind: meta.MarkLeaving, Noticed: true, Why: n.Why, ByMs: byMs}
	case drain.Kind != 0 || n.Why == "":
		return drain
	}
	return meta.Mark{Kind: meta.MarkRisk, Noticed: true, Why: n.Why, ByMs: now.UnixMilli()}
}

func noteOf(drain meta.Mark) string {
	return drainNote + time.UnixMilli(drain.ByMs).UTC().Format(time.RFC3339Nano) + ", " + drain.Why
}

// besideNotice returns the mark that follows m after a manual drain. A notice with an earlier deadline stays in force.
func besideNotice(m, drain meta.Mark) meta.Mark {
	if !m.Noticed || m.Kind != meta.MarkLeaving || m.ByMs > drain.ByMs {
		return drain
	}
	why, _, _ := strings.Cut(m.Why, drainNote)
	m.Why = why + noteOf(drain)
	return m
}

// manualDrain returns the drain that a mark is, or has replaced; the zero value if there is none.
func manualDrain(m meta.Mark) meta.Mark {
	if !m.Noticed {
		return m
	}
	_, note, _ := strings.Cut(m.Why, drainNote)
	deadline, why, _ := strings.Cut(note, ", ")
	by, err := time.Parse(time.RFC3339Nano, deadline)
	if err != nil {
		return meta.Mark{}
	}
	return meta.Mark{Kind: meta.MarkLeaving, Why: why, ByMs: by.UnixMilli()}
}

// replaceMark puts next in the place of m, and starts the departure that it asks for. An urgent one does not wait
// for the log.
func (l *leaver) replaceMark(ctx context.Context, tasks *sync.WaitGroup, m, next meta.Mark, urgent bool) error {
	if next == m && m.Kind != 0 {
		return nil
	}
	if !urgent {
		turn, end := l.takeTurn(ctx, false)
		err := l.mark(turn, next)
		if end(); err != nil || next.Kind != meta.MarkLeaving || next.ByMs <= wallclock.Now().UnixMilli() {
			return err
		}
	}
	l.leaveAlone(ctx, tasks, next)
	return nil
}

// expireMark ends a mark whose time is over. A manual drain that it has replaced goes on.
func (l *leaver) expireMark(ctx context.Context, tasks *sync.WaitGroup, m meta.Mark) error {
	var next meta.Mark
	if m.Noticed {
		next = manualDrain(m)
	}
	return l.replaceMark(ctx, tasks, m, next, false)
}
