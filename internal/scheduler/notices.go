package scheduler

import (
	"context"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/notice"
	"scstore/internal/wall"
)

const noticePeriod = time.Second

// noticeState is the state of the provider's notices.
type noticeState struct{ failing bool }

// followNotices acts on each change of the provider's notice. While the provider fails, nothing changes.
func (l *leaver) followNotices(ctx context.Context, tasks *sync.WaitGroup) {
	defer l.source.Close()
	var last *notice.Notice // on which this host has acted
	for ok := true; ok; ok = pause(ctx, noticePeriod) {
		n, err := l.source.Ask(ctx)
		if err == nil && (last == nil || *last != n) {
			if err = l.obey(ctx, tasks, n); err == nil {
				last = &n
			}
		}
		if err != nil && !l.notices.failing && ctx.Err() == nil {
			l.Logger.Warn("the provider's notices are not followed at the moment", "err", err)
		}
		l.notices.failing = err != nil
	}
}

// obey acts on a notice. A departure that somebody has asked for gives way only to an earlier deadline.
func (l *leaver) obey(ctx context.Context, tasks *sync.WaitGroup, n notice.Notice) error {
	now, m := wall.Now(), l.self().Mark
	if !n.By.After(now) {
		n.By = now.Add(l.settings.NoticeTime)
	}
	underWay := m.Kind == meta.MarkLeaving && now.UnixMilli() < m.ByMs
	switch {
	case n.Leaves && underWay && m.ByMs <= n.By.UnixMilli(), !n.Leaves && m.Kind != 0 && !m.Noticed:
	case n.Leaves:
		l.leaveAlone(ctx, tasks, meta.Mark{Kind: meta.MarkLeaving, Noticed: true, Why: n.Why, ByMs: n.By.UnixMilli()})
	default:
		ctx, end := l.takeTurn(ctx, false)
		defer end()
		if n.Why == "" {
			return l.mark(ctx, meta.Mark{})
		}
		return l.mark(ctx, meta.Mark{Kind: meta.MarkRisk, Noticed: true, Why: n.Why, ByMs: now.UnixMilli()})
	}
	return nil
}
