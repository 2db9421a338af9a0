// Package logclient proposes commands to the groups of the cluster's log, and reads their states. It adds sessions and retries to
// package consensus, which sends a command once.
//
// Invariants:
//
//   - A command that must not be applied twice is applied at most once for each call. It keeps its id from the moment that it may
//     have been sent.
//   - An error other than ErrIndeterminate means that the command was not applied, and will not be.
//   - A session has no more commands in flight than the state remembers results (meta.MaxSessionResults).
//
// Concurrency: a Client is safe for concurrent use, and starts no goroutines. sessions.mu and session.mu are leaves. session.turn is
// held while the log opens that session.
package logclient

import (
	"context"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/groups"
)

const (
	retryPause = 100 * time.Millisecond // before a command is proposed again
	tryTimeout = 3 * time.Second        // for an answer, before a retry
)

// Raft is this host's replicas of the groups; see consensus.Cluster.
type Raft interface {
	Propose(ctx context.Context, g meta.GroupID, command meta.Command) (meta.Result, error)
	ProposeSoon(ctx context.Context, g meta.GroupID, command meta.Command) (meta.Result, error)
	ProposeAll(ctx context.Context, g meta.GroupID, commands []meta.Command) ([]meta.Result, error)
	View(g meta.GroupID, f func(*meta.State)) error
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	Leader(g meta.GroupID) (consensus.Leader, error)
	UntilNewLeader(ctx context.Context, g meta.GroupID) (context.Context, context.CancelFunc)
}

// Client is a host's client of the log.
type Client struct {
	raft     Raft
	lost     func(meta.GroupID) bool
	closing  context.Context
	sessions map[meta.GroupID]*sessions // never changed after New
}

// New returns the client of the host self. No call waits for another try once closing has ended. lost reports whether a group has had
// no leader for longer than an election takes.
func New(closing context.Context, self meta.HostID, raft Raft, lost func(meta.GroupID) bool) *Client {
	c := &Client{raft: raft, lost: lost, closing: closing, sessions: map[meta.GroupID]*sessions{}}
	for _, g := range groups.All() {
		c.sessions[g] = newSessions(self)
	}
	return c
}

// View calls f with the state of a group that this host has applied, which may lag behind the group.
func (c *Client) View(g meta.GroupID, f func(*meta.State)) error { return c.raft.View(g, f) }

// Read is a linearizable View. Within a user's command (package retry) it waits for a leader, up to that command's limit. A look
// (retry.Look) waits for an election, but not for a majority that is lost. Errors: those of Raft.Read.
func (c *Client) Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error {
	if retry.Looks(ctx) && c.lost(g) {
		return fmt.Errorf("read group %d: %w", g, scstore.ErrNoMajority)
	}
	if retry.Of(ctx) == nil {
		return c.raft.Read(ctx, g, f)
	}
	return retry.Do(ctx, retry.Leader(uint64(g)), retry.Repeatable, func(ctx context.Context) error { return c.raft.Read(ctx, g, f) })
}
