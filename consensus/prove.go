package consensus

import (
	"context"
	"time"
)

// leadElections limits how long a new leader may take until its first entry is decided, in
// election times. Each time that it fails, it gets twice as long: it may have to send a
// large snapshot to the others first.
const leadElections = 10

// lead is what this host knows of its own time as the leader of a group.
type lead struct {
	proven uint64        // the latest term in which this host got an entry decided
	limit  time.Duration // for the next one; 0: leadElections
}

// proveLead lets another host lead a group if this host leads it in vain. That can happen
// after a host was restored from an older copy of its disk (see past). If this host
// remembers what the majority forgot, its log may look newer than theirs. Then they elect
// it, but cannot follow it: nothing is decided, and nobody can say whose history is wrong
// (Compare). While this host is away, the others elect one of them, and from then on their
// log is the newer one.
func (c *Cluster) proveLead(g *group) {
	l, err := c.Leader(g.id)
	if err != nil || !l.Here || l.Term == g.lead.proven {
		return
	}
	election := time.Duration(c.options.ElectionTicks) * c.options.TickInterval
	ctx, cancel := context.WithTimeout(c.ctx, election)
	defer cancel()
	if g.barrier(ctx) == nil {
		g.lead = lead{proven: l.Term}
		return
	}
	limit := orDefault(g.lead.limit, leadElections*election)
	if time.Since(c.begun)-time.Duration(g.leaderSince.Load()) < limit {
		return
	}
	g.lead.limit = 2 * limit
	c.logger.Warn("this host leads, but the others do not follow it: another one should lead", "group", g.id, "term", l.Term)
	if err := g.restart(c.ctx, electionsAwaited*election, false); err != nil && c.ctx.Err() == nil {
		c.logger.Warn("the group has no leader yet", "group", g.id, "err", err)
	}
}
