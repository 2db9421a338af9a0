// Package leases ends the expired leases of the groups that this host leads.
//
// Invariant: a lease ends only after one leader has measured its remaining time within one term, on its own monotonic clock. Neither
// the clocks of other hosts nor any wall clock matters.
//
// Concurrency: an Expirer has no lock, and belongs to one goroutine.
package leases

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
)

// proposeTimeout limits the wait for the log, so that one group does not hold up the others for long.
const proposeTimeout = 10 * time.Second

// Log reads and changes the replicated state.
type Log interface {
	View(g meta.GroupID, f func(*meta.State)) error
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
}

// Expirer measures the leases of all groups.
type Expirer struct {
	log    Log
	leader func(meta.GroupID) (consensus.Leader, error)
	logger *slog.Logger
	begun  time.Time // reference point for durations, on the monotonic clock
	timers map[meta.GroupID]*meta.LeaseTimer
}

// New returns an Expirer that has measured nothing yet. leader returns the leader of a group.
func New(log Log, leader func(meta.GroupID) (consensus.Leader, error), logger *slog.Logger) *Expirer {
	e := &Expirer{log: log, leader: leader, logger: logger, begun: time.Now(), timers: map[meta.GroupID]*meta.LeaseTimer{}}
	for _, g := range groups.All() {
		e.timers[g] = &meta.LeaseTimer{}
	}
	return e
}

// Expire ends the expired leases of a group, if this host leads it. The next call repeats what has failed.
func (e *Expirer) Expire(ctx context.Context, g meta.GroupID) {
	leader, err := e.leader(g)
	if err != nil || !leader.Known() || !leader.Here {
		return
	}
	var due []meta.Lapse
	err = e.log.View(g, func(s *meta.State) { due = e.timers[g].Due(s, leader.Term, time.Since(e.begun)) })
	if err != nil || len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	_, err = e.log.Propose(ctx, g, meta.Expire{Lapses: due})
	if err != nil && ctx.Err() == nil {
		e.logger.Debug("leases not ended", "group", uint64(g), "err", err)
		return
	}
	for _, l := range due {
		if l.Kind == meta.LeaseToken && l.LeftMs == 0 {
			e.logger.Info("join token expired", "token", fmt.Sprintf("%x", l.Token[:4]))
		}
	}
}
