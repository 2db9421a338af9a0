package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// proposer sends a command to the log.
type proposer func(context.Context, scstore.GroupID, meta.Command) (meta.Result, error)

// Propose proposes a command to a group and returns its result once this host has applied
// it. A command that must not be applied twice is repeated under the same id until its
// outcome is known or ctx ends; others are sent once. Within a user's command (package
// retry), anything that was not applied is proposed again, up to that command's limit.
//
// Errors: those of meta.Result; ErrInvalid, ErrNotFound, ErrBusy, ErrNoMajority,
// ErrNoSpace, ctx's cause: the command was not and will not be applied; ErrIndeterminate:
// it may be applied, now or later; ErrVersion, ErrCorrupt, ErrClosed.
func (c *Cluster) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	if retry.Shares(ctx) {
		return c.ProposeSoon(ctx, g, op)
	}
	if retry.Of(ctx) != nil {
		return c.firmly(ctx, g, op)
	}
	return c.propose(ctx, g, op, c.raft.Propose)
}

// ProposeSoon is Propose for callers that can wait: the command waits briefly for others to
// share an entry.
func (c *Cluster) ProposeSoon(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	if retry.Of(ctx) != nil {
		return c.repeatedly(ctx, g, op, c.raft.ProposeSoon)
	}
	return c.propose(ctx, g, op, c.raft.ProposeSoon)
}

// ProposeAll proposes operations once, which share entries and are applied in their order. The results include
// refusals. Errors: those of Propose; then some operations may be applied, now or later.
func (c *Cluster) ProposeAll(ctx context.Context, g meta.GroupID, ops []meta.Op) ([]meta.Result, error) {
	commands := make([]meta.Command, len(ops))
	for i, op := range ops {
		commands[i].Op = op
	}
	return c.raft.ProposeAll(ctx, g, commands)
}

func (c *Cluster) propose(ctx context.Context, g meta.GroupID, op meta.Op, send proposer) (meta.Result, error) {
	if err := (meta.Command{Op: op}).Validate(); err != nil {
		return meta.Result{}, err
	}
	if meta.Repeatable(op) {
		return send(ctx, g, meta.Command{Op: op})
	}
	all := c.sessions[g]
	if all == nil {
		return meta.Result{}, fmt.Errorf("group %d is not here: %w", g, scstore.ErrNotFound)
	}
	s := all.main
	if retry.Shares(ctx) {
		s = all.join()
		defer all.leave(s)
	}
	for again := false; ; again = true {
		id, err := c.begin(ctx, g, s, send)
		if err != nil {
			return meta.Result{}, err
		}
		result, tries, err := c.settle(ctx, g, meta.Command{ID: id, Op: op}, send)
		s.done(id)
		if result.Code != meta.CodeSessionExpired {
			return result, err
		}
		s.replace(id.Client, meta.ClientID{})
		if again || tries > 1 { // otherwise the id was new, and nothing was applied under it
			return meta.Result{}, err
		}
	}
}

// settle proposes a command of a session until its outcome is known. It also returns the
// number of tries.
func (c *Cluster) settle(ctx context.Context, g meta.GroupID, command meta.Command, send proposer) (result meta.Result, tries int, err error) {
	for tries = 1; ; tries++ {
		try, cancel := c.oneTry(ctx, g)
		result, err = send(try, g, command)
		cancel()
		switch {
		case result.Code != 0: // the state has answered
			return result, tries, err
		case tries == 1 && errors.Is(err, consensus.ErrNewLeader): // it was not sent
			tries--
		case tries == 1 && !errors.Is(err, scstore.ErrIndeterminate):
			return result, tries, err
		case errors.Is(err, scstore.ErrClosed), errors.Is(err, scstore.ErrVersion), errors.Is(err, scstore.ErrCorrupt), c.pause(ctx) != nil:
			return meta.Result{}, tries, fmt.Errorf("%v: %w", err, scstore.ErrIndeterminate) // an earlier try may have been applied
		}
	}
}

// begin returns the id of the next command and opens a session if there is none. Errors: as
// Propose; nothing was applied.
func (c *Cluster) begin(ctx context.Context, g meta.GroupID, s *session, send proposer) (meta.CommandID, error) {
	for {
		id, wait, ok := s.take()
		switch {
		case ok:
			return id, nil
		case wait == nil:
			if err := c.openSession(ctx, g, s, send); err != nil {
				return meta.CommandID{}, err
			}
			continue
		}
		select {
		case <-wait:
		case <-ctx.Done():
			return meta.CommandID{}, context.Cause(ctx)
		}
	}
}

// openSession opens a session, unless another goroutine has done so meanwhile.
func (c *Cluster) openSession(ctx context.Context, g meta.GroupID, s *session, send proposer) error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	s.mu.Lock()
	open := s.client != meta.ClientID{}
	s.mu.Unlock()
	if open {
		return nil
	}
	client := newClient(s.caller)
	_, _, err := c.settle(ctx, g, meta.Command{ID: meta.CommandID{Client: client}, Op: meta.OpenSession{}}, send)
	switch {
	case errors.Is(err, scstore.ErrIndeterminate): // this concerns the session; the command was not proposed
		return fmt.Errorf("open a session in group %d: %v: %w", g, err, scstore.ErrNoMajority)
	case err != nil:
		return fmt.Errorf("open a session in group %d: %w", g, err)
	}
	s.replace(meta.ClientID{}, client)
	return nil
}

// oneTry limits one proposal. One that reaches a former leader is lost without notice, so the try also ends when
// there is a new leader.
func (c *Cluster) oneTry(ctx context.Context, g meta.GroupID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeoutCause(ctx, proposeTry, fmt.Errorf("no answer within %v: %w", proposeTry, scstore.ErrNoMajority))
	ctx, stop := c.raft.UntilNewLeader(ctx, g)
	return ctx, func() {
		stop()
		cancel()
	}
}

// awaitElection waits while a group has no leader, at most for one try. The pauses of package retry alone would grow
// during an election, and outlast it.
func (c *Cluster) awaitElection(ctx context.Context, g meta.GroupID) {
	try, cancel := c.oneTry(ctx, g)
	defer cancel()
	if l, err := c.raft.Leader(g); err != nil || l.Known() {
		return
	}
	select {
	case <-try.Done():
	case <-c.ctx.Done():
	}
}

// firmly proposes a command until the state answers, or until ctx or the limit of the
// user's command ends. A command that must not be applied twice keeps its id once it was
// sent.
func (c *Cluster) firmly(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return c.repeatedly(ctx, g, op, c.raft.Propose)
}

func (c *Cluster) repeatedly(ctx context.Context, g meta.GroupID, op meta.Op, send proposer) (result meta.Result, err error) {
	again := func(err error) bool {
		return result.Code == 0 && (retry.Passing(err) || meta.Repeatable(op) && errors.Is(err, scstore.ErrIndeterminate))
	}
	err = retry.Do(ctx, retry.Leader(uint64(g)), again, func(ctx context.Context) (err error) {
		if meta.Repeatable(op) {
			try, cancel := c.oneTry(ctx, g)
			defer cancel()
			ctx = try
		}
		if result, err = c.propose(ctx, g, op, send); again(err) {
			c.awaitElection(ctx, g)
		}
		return err
	})
	return result, err
}

// pause pauses briefly. It returns an error if there is no time for that.
func (c *Cluster) pause(ctx context.Context) error {
	timer := time.NewTimer(retryPause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-c.ctx.Done():
		return context.Cause(c.ctx)
	}
}

// View calls f with the state of a group that this host has applied. It may lag behind the
// group; after a restart it may lack everything since the newest snapshot. f must neither
// change nor keep the state. Errors: ErrNotFound, ErrVersion, ErrCorrupt, ErrClosed.
func (c *Cluster) View(g meta.GroupID, f func(*meta.State)) error {
	return c.raft.View(g, f)
}

// Read is a linearizable View: the state includes everything that was answered before the
// call, anywhere in the cluster. Within a user's command (package retry) it waits for a
// leader, up to that command's limit. A look (retry.Look) waits for an election, but not for a
// majority that is lost. Errors: those of View; ErrNoMajority; ctx's cause.
func (c *Cluster) Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error {
	if retry.Looks(ctx) && c.Lost(g) {
		return fmt.Errorf("read group %d: %w", g, scstore.ErrNoMajority)
	}
	if retry.Of(ctx) == nil {
		return c.raft.Read(ctx, g, f)
	}
	return c.waitFor(ctx, g, func(ctx context.Context) error { return c.raft.Read(ctx, g, f) })
}

// waitFor calls f, repeatedly if necessary, until the group has a leader for it.
func (c *Cluster) waitFor(ctx context.Context, g meta.GroupID, f func(context.Context) error) error {
	return retry.Do(ctx, retry.Leader(uint64(g)), retry.Repeatable, f)
}

// CatchUp waits until this host has applied the first commands of a group, as another host has. It
// asks nobody. Errors: ErrNotFound, ErrClosed; ctx's cause.
func (c *Cluster) CatchUp(ctx context.Context, g meta.GroupID, commands uint64) error {
	w, err := c.Watch(g)
	if err != nil {
		return err
	}
	defer w.Close()
	for applied := uint64(0); ; {
		if err := c.View(g, func(s *meta.State) { applied = s.Applied() }); err != nil || applied >= commands {
			return err
		}
		if _, err := w.Next(ctx); err != nil {
			return err
		}
	}
}

// Watch delivers a group's events from now on. Errors: ErrNotFound, ErrClosed.
func (c *Cluster) Watch(g meta.GroupID) (*consensus.Watcher, error) {
	return c.raft.Watch(g)
}

// Notes delivers the notes of the namespace (meta.Note): those that this start applies again, and all later
// ones.
func (c *Cluster) Notes() *consensus.Watcher { return c.notes }

func isNote(op meta.Op) bool {
	_, ok := meta.NoteOf(op)
	return ok
}
