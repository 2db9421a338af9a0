package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"scstore"
)

// The library cannot take the vote from a member. So a voter is removed, and its disk is added again without a vote,
// under a higher replica id. The old replica may never learn of that, because the leader stops sending to it. But the
// leader sends to the new id only after both changes are decided. Such a message therefore proves that the old replica
// is no longer needed for any majority.

// self returns the id of this host's replica.
func (g *group) self() ReplicaID { return ReplicaID(g.replica.Load()) }

// noteSuccessors records the messages that a leader sends to a later replica of this disk.
func (c *Cluster) noteSuccessors(batch pb.MessageBatch) {
	if batch.DeploymentId != deployment(c.options.Cluster) {
		return
	}
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != pb.Heartbeat && m.Type != pb.Replicate {
			continue
		}
		g, err := c.group(scstore.GroupID(m.ShardID))
		if err != nil || m.To <= max(g.replica.Load(), g.successor.Load()) {
			continue
		}
		g.successor.Store(m.To)
		select {
		case c.succeeded <- struct{}{}:
		default:
		}
	}
}

// Superseded returns a channel that has a token when Successor has a new answer for some group.
func (c *Cluster) Superseded() <-chan struct{} { return c.succeeded }

// Successor returns the replica id under which a group has added this disk again, if this host still runs an earlier
// replica.
func (c *Cluster) Successor(id scstore.GroupID) (ReplicaID, bool) {
	g, err := c.group(id)
	if err != nil {
		return 0, false
	}
	next := ReplicaID(g.successor.Load())
	return next, next > g.self()
}

// Rejoin replaces this host's replica of a group with its Successor, which has no vote, and deletes the old log. View
// shows the old state until the new replica has caught up, and watchers get no event twice. Waiting proposals get
// ErrIndeterminate. Store the new id durably first: later starts need it.
//
// Errors: ErrInvalid if the id is not higher than the present one; those of Start.
func (c *Cluster) Rejoin(ctx context.Context, id scstore.GroupID, next ReplicaID) error {
	g, err := c.group(id)
	if err == nil {
		err = g.rejoin(ctx, next)
	}
	if err != nil {
		return fmt.Errorf("rejoin group %d as replica %d: %w", id, next, err)
	}
	return nil
}

func (g *group) rejoin(ctx context.Context, next ReplicaID) error {
	g.starting.Lock()
	defer g.starting.Unlock()
	old := g.self()
	if next <= old {
		return fmt.Errorf("this host runs replica %d: %w", old, scstore.ErrInvalid)
	}
	g.restarting.Store(true)
	defer g.restarting.Store(false)
	if err := g.stopReplica(); errors.Is(err, scstore.ErrNotFound) { // it has applied its removal
		_ = sleep(g.c.ctx, 2*pollInterval) // as in stopReplica
	} else if err != nil {
		return err
	}
	g.deleteLog(ctx, old)
	g.mu.Lock()
	g.options = Group{ID: g.id, Replica: next, Join: true, NonVoting: true}
	g.mu.Unlock()
	g.replica.Store(uint64(next))
	for err := g.start(); err != nil; err = g.start() {
		if !errors.Is(err, scstore.ErrExists) { // else the old replica is still stopping
			return err
		}
		if sleep(g.c.ctx, pollInterval) != nil {
			return errClosed
		}
	}
	return nil
}

// deleteLog deletes the log of a stopped replica. The library refuses that while another replica of the group runs. A
// failure only costs space.
func (g *group) deleteLog(ctx context.Context, old ReplicaID) {
	bounded, cancel := g.c.bounded(ctx)
	defer cancel()
	if err := g.c.call(func(host *dragonboat.NodeHost) error { return host.SyncRemoveData(bounded, uint64(g.id), uint64(old)) }); err != nil {
		g.c.logger.Warn("cannot delete the log of an earlier replica", "group", g.id, "err", err.Error())
	}
}

// Reelect begins a new term in a group whose only voter is this host. Call it when the last other voter has gone. A
// read that waited for that voter stays in the library's queue until the term ends, and while one waits the library
// sends no heartbeats to members without a vote, which then never catch up.
//
// Errors: ErrNotFound, ErrNoMajority, ErrClosed; ctx's cause.
func (c *Cluster) Reelect(ctx context.Context, id scstore.GroupID) error {
	g, err := c.group(id)
	if err == nil {
		err = g.restart(ctx, 0, true)
	}
	if err != nil {
		return fmt.Errorf("begin a new term in group %d: %w", id, err)
	}
	return nil
}

// returns reports whether a replica that does not run now is expected to run again soon.
func (g *group) returns() bool {
	return g.restarting.Load() || g.c.options.Rejoins && g.c.ctx.Err() == nil
}
