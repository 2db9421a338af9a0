package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/leases"
	"scstore/internal/cluster/voters"
)

// Start accepts peers and then manages the members of the groups. It registers this start
// in the background as soon as a majority answers. Call it once.
func (c *Cluster) Start(_ context.Context) error {
	watcher, err := c.Watch(meta.GroupNamespace)
	if err == nil {
		err = c.refresh()
	}
	if err == nil {
		err = c.net.Start()
	}
	if err != nil {
		return fmt.Errorf("start cluster: %w", err)
	}
	c.wg.Go(func() { c.follow(c.ctx, watcher) })
	c.wg.Go(func() { c.every(c.maintainMembership) })
	rejoiner := voters.Rejoiner{Replicas: c.raft, SetGroup: c.file.SetGroup, Fail: c.fail, Logger: c.log}
	c.wg.Go(func() { rejoiner.Run(c.ctx) })
	c.wg.Go(c.runLeaderTasks)
	c.wg.Go(func() { c.every(c.leaders.Observe) })
	c.wg.Go(func() { c.every(c.reach.Observe) })
	c.wg.Go(func() { c.every(func() { c.levels.Poll(c.ctx) }) })
	c.wg.Go(func() { c.divergence.Run(c.ctx) })
	c.wg.Go(func() { c.every(c.connect) })
	c.wg.Go(func() { c.every(func() { c.trust.Inquire(c.ctx) }) })
	for _, g := range groups.All() {
		reconciler := c.voters.Reconciler(g)
		c.wg.Go(func() { c.every(func() { reconciler.Step(c.ctx) }) })
	}
	return nil
}

// every calls act at intervals, and when there is a new view, until Close begins.
func (c *Cluster) every(act func()) {
	ticker := time.NewTicker(managePeriod)
	defer ticker.Stop()
	for {
		changed := c.view.Changed()
		act()
		select {
		case <-changed:
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
	}
}

// follow keeps the view up to date until ctx ends.
func (c *Cluster) follow(ctx context.Context, w *consensus.Watcher) {
	defer w.Close()
	for {
		e, err := w.Next(ctx)
		if err != nil {
			return
		}
		c.callers.Add(e.Command.ID.Client)
		if !e.Changes(meta.ChangesMembers) {
			continue
		}
		if err := c.refresh(); err != nil {
			c.log.Debug("members not read", "err", err)
		}
	}
}

// maintainMembership takes one step of maintain. The next one repeats what has failed.
func (c *Cluster) maintainMembership() {
	ctx, cancel := context.WithTimeout(c.ctx, actTimeout)
	defer cancel()
	err := c.maintain(ctx)
	if err != nil && ctx.Err() == nil {
		c.log.Debug("not done yet", "err", err)
	}
}

// maintain updates the cluster's record of this host. The other duties of a member wait until that record is current.
func (c *Cluster) maintain(ctx context.Context) error {
	current, err := c.registrar.Step(ctx)
	if !current {
		return err
	}
	v := c.view.Load()
	if leader, ok := c.Leader(meta.GroupNamespace); ok && leader == c.disk {
		err = c.voters.Record(ctx, v)
	}
	return errors.Join(err, c.trust.Step(ctx))
}

// connect opens the missing connections with other hosts.
func (c *Cluster) connect() {
	_, hasLeader := c.Leader(meta.GroupNamespace)
	c.reach.Connect(c.ctx, hasLeader)
}

// runLeaderTasks sets the preferred leaders and ends expired leases, until Close.
func (c *Cluster) runLeaderTasks() {
	expirer := leases.New(c.client, c.raft.Leader, c.log)
	ticker := time.NewTicker(leaderPeriod)
	defer ticker.Stop()
	for {
		v := c.view.Load()
		c.callers.Decay()
		for _, g := range groups.All() {
			c.leaders.Prefer(g, v)
			expirer.Expire(c.ctx, g)
		}
		select {
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
	}
}
