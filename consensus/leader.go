package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"

	"scstore"
)

// Pauses between attempts to move a leader.
const (
	transferRetry    = 500 * time.Millisecond // a transfer takes 1.5 round trips if it works
	minPreferBackoff = 2 * time.Second
	maxPreferBackoff = time.Minute
)

// Leader is the leader of a group, as far as this host knows. It may be outdated by the
// time of an election.
type Leader struct {
	Replica ReplicaID       // 0 if none is known: this host reaches no majority
	Disk    scstore.StoreID // zero if not known here
	Term    uint64
	Here    bool // the leader is this host
}

// Known reports whether this host knows a leader, and so a majority.
func (l Leader) Known() bool { return l.Replica != 0 }

// Leader returns the leader of a group. A replica that restarts knows none. Errors:
// ErrNotFound, ErrClosed.
func (c *Cluster) Leader(id scstore.GroupID) (Leader, error) {
	g, err := c.group(id)
	if err != nil {
		return Leader{}, err
	}
	l, err := g.leader()
	if g.returns() && errors.Is(err, scstore.ErrNotFound) {
		return Leader{}, nil
	}
	return l, err
}

// leader asks the library. Errors: ErrNotFound if the replica does not run; ErrClosed.
func (g *group) leader() (l Leader, err error) {
	err = g.c.call(func(host *dragonboat.NodeHost) error {
		replica, term, valid, err := host.GetLeaderID(uint64(g.id))
		if valid {
			l = Leader{Replica: ReplicaID(replica), Term: term, Here: ReplicaID(replica) == g.self()}
		}
		return err
	})
	if err != nil || !l.Known() {
		return l, err
	}
	voters, err := g.c.localVoters(g.id)
	l.Disk = voters[l.Replica]
	return l, err
}

// term lasts until this host learns of a group's next leader.
type term struct {
	ctx context.Context
	end context.CancelFunc
}

func newTerm() (t term) {
	t.ctx, t.end = context.WithCancel(context.Background())
	return t
}

// ErrNewLeader is the cause with which a context of UntilNewLeader ends.
var ErrNewLeader = fmt.Errorf("the leader has changed: %w", scstore.ErrNoMajority)

// UntilNewLeader returns a context that also ends when this host learns of the group's next leader. A request that
// went to the former leader may be lost without notice, so that is the moment to send it again.
func (c *Cluster) UntilNewLeader(ctx context.Context, id scstore.GroupID) (context.Context, context.CancelFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.groups[id]
	if g == nil { // the request itself reports that
		return context.WithCancel(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(g.term.ctx, func() { cancel(ErrNewLeader) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// awaitLeader waits until this host knows of a leader.
func (g *group) awaitLeader(ctx context.Context) error {
	c := g.c
	bounded, cancel := c.bounded(ctx)
	defer cancel()
	for {
		changed := c.leaderChange()
		l, err := g.leader()
		if err != nil || l.Known() {
			return err
		}
		select {
		case <-changed:
		case <-time.After(pollInterval): // the library reports a leader a moment before GetLeaderID does
		case <-bounded.Done():
			return c.waited(ctx, scstore.ErrNoMajority)
		}
	}
}

// TransferLeader makes a disk lead a group and returns once this host knows that it does.
// The library drops a request without notice if the target lags or another transfer is in
// progress, so the request is repeated every half second. Proposals are refused during the
// transfer.
//
// Errors, as of the members that this host has applied: ErrNotFound if the disk is no voter
// of the group, ErrInvalid if this host is none (only voters can ask); ErrNoMajority if
// there was no transfer within the Timeout (it may still follow); ErrBusy while the replica
// restarts; ErrClosed; ctx's cause.
func (c *Cluster) TransferLeader(ctx context.Context, id scstore.GroupID, disk scstore.StoreID) error {
	if err := c.transfer(ctx, id, disk); err != nil {
		return fmt.Errorf("move leader of group %d to disk %v: %w", id, disk, err)
	}
	return nil
}

func (c *Cluster) transfer(ctx context.Context, id scstore.GroupID, disk scstore.StoreID) error {
	bounded, cancel := c.bounded(ctx)
	defer cancel()
	var asked time.Time
	for {
		changed := c.leaderChange()
		now, err := c.Leader(id)
		if err != nil {
			return err
		}
		if now.Disk == disk {
			return nil
		}
		if time.Since(asked) >= transferRetry {
			asked = time.Now()
			if err := c.askForTransfer(id, disk); err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-time.After(pollInterval): // see awaitLeader
		case <-bounded.Done():
			return c.waited(ctx, scstore.ErrNoMajority)
		}
	}
}

func (c *Cluster) askForTransfer(id scstore.GroupID, disk scstore.StoreID) error {
	target, err := c.transferTarget(id, disk)
	if err != nil {
		return err
	}
	err = c.call(func(host *dragonboat.NodeHost) error {
		return host.RequestLeaderTransfer(uint64(id), uint64(target))
	})
	if errors.Is(err, scstore.ErrBusy) || errors.Is(err, scstore.ErrNoMajority) {
		return nil // the caller repeats the request
	}
	return err
}

func (c *Cluster) transferTarget(id scstore.GroupID, disk scstore.StoreID) (ReplicaID, error) {
	voters, err := c.Voters(id)
	if err != nil {
		return 0, err
	}
	g, err := c.group(id)
	if err != nil {
		return 0, err
	}
	if _, votes := voters[g.self()]; !votes {
		return 0, fmt.Errorf("this host has no vote: %w", scstore.ErrInvalid)
	}
	for replica, d := range voters {
		if d == disk {
			return replica, nil
		}
	}
	return 0, fmt.Errorf("no voter: %w", scstore.ErrNotFound)
}

// preference is the disk that should lead a group.
type preference struct {
	mu      sync.Mutex
	disk    scstore.StoreID // zero: none
	next    time.Time
	backoff time.Duration
}

// Prefer sets the disk that should lead a group: that of the host which writes, because a
// proposal from there then takes one round trip instead of three. The zero disk means no
// preference.
//
// Call it on every host. Only the preferred one acts on it, because only it can prove that
// it is fit. It first makes a linearizable read, which shows that it reaches the leader and
// has caught up, and only then requests the lead. So a dead or lagging disk never makes the
// leader refuse proposals in vain. It waits until a leader has led for two election times.
// After a failed attempt it pauses for two seconds, and longer each time, up to a minute.
// Errors: ErrNotFound, ErrClosed.
func (c *Cluster) Prefer(id scstore.GroupID, disk scstore.StoreID) error {
	g, err := c.group(id)
	if err != nil {
		return err
	}
	p := &g.preference
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.disk != disk {
		p.disk, p.next, p.backoff = disk, time.Time{}, 0
	}
	return nil
}

// Preferred returns the last disk passed to Prefer, or zero. Errors: ErrNotFound,
// ErrClosed.
func (c *Cluster) Preferred(id scstore.GroupID) (scstore.StoreID, error) {
	g, err := c.group(id)
	if err != nil {
		return scstore.StoreID{}, err
	}
	g.preference.mu.Lock()
	defer g.preference.mu.Unlock()
	return g.preference.disk, nil
}

// due reports whether this disk is preferred and may try to take the lead now.
func (p *preference) due(disk scstore.StoreID, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.disk == disk && !now.Before(p.next)
}

// tried schedules the next attempt.
func (p *preference) tried(now time.Time, led bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if led {
		p.backoff = 0
		return
	}
	p.backoff = min(max(2*p.backoff, minPreferBackoff), maxPreferBackoff)
	p.next = now.Add(p.backoff)
}

// prefer takes the lead of groups that prefer this disk, until the Cluster closes.
func (c *Cluster) prefer() {
	ticker := time.NewTicker(c.options.PreferInterval)
	defer ticker.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-ticker.C:
		}
		for _, id := range c.groupIDs() {
			if g, err := c.group(id); err == nil {
				c.refresh(g)
				c.takeLead(g)
				c.proveLead(g)
			}
		}
	}
}

func (c *Cluster) takeLead(g *group) {
	now := time.Now()
	stable := time.Duration(2*c.options.ElectionTicks) * c.options.TickInterval
	if !g.preference.due(c.options.Disk, now) || time.Since(c.begun)-time.Duration(g.leaderSince.Load()) < stable {
		return
	}
	l, err := c.Leader(g.id)
	if err != nil || !l.Known() || l.Here {
		return
	}
	if voters, err := c.localVoters(g.id); err != nil || voters[g.self()] != c.options.Disk {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, 4*transferRetry)
	defer cancel()
	err = g.barrier(ctx)
	if err == nil {
		err = c.transfer(ctx, g.id, c.options.Disk)
	}
	g.preference.tried(time.Now(), err == nil)
	if err != nil && c.ctx.Err() == nil {
		c.logger.Debug("cannot take the lead", "group", g.id, "err", err)
	}
}
