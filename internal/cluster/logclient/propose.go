package logclient

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/callers"
)

// sendFunc sends a command to the log.
type sendFunc func(context.Context, scstore.GroupID, meta.Command) (meta.Result, error)

// Propose proposes a command to a group, and returns its result once this host has applied it. A command that must not be applied
// twice is repeated under the same id until its outcome is known or ctx ends; others are sent once. Within a user's command (package
// retry) it is ProposeRetrying, and under retry.Share it is ProposeSoon. Errors: those of meta.Result and of Raft.Propose.
func (c *Client) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	if retry.Shares(ctx) {
		return c.ProposeSoon(ctx, g, op)
	}
	if retry.Of(ctx) != nil {
		return c.ProposeRetrying(ctx, g, op)
	}
	return c.propose(ctx, g, op, c.raft.Propose)
}

// ProposeSoon is Propose for callers that can wait: the command waits briefly for others to
// share an entry.
func (c *Client) ProposeSoon(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	if retry.Of(ctx) != nil {
		return c.retrying(ctx, g, op, c.raft.ProposeSoon)
	}
	return c.propose(ctx, g, op, c.raft.ProposeSoon)
}

// ProposeAll proposes operations once, which share entries and are applied in their order. The results include
// refusals. Errors: those of Propose; then some operations may be applied, now or later.
func (c *Client) ProposeAll(ctx context.Context, g meta.GroupID, ops []meta.Op) ([]meta.Result, error) {
	commands := make([]meta.Command, len(ops))
	for i, op := range ops {
		commands[i].Op = op
	}
	return c.raft.ProposeAll(ctx, g, commands)
}

func (c *Client) propose(ctx context.Context, g meta.GroupID, op meta.Op, send sendFunc) (meta.Result, error) {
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
		id, err := c.nextID(ctx, g, s, send)
		if err != nil {
			return meta.Result{}, err
		}
		command := meta.Command{ID: id, Op: op}
		if err := giveReceipt(ctx, command); err != nil {
			s.done(id)
			return meta.Result{}, err
		}
		result, tries, err := c.sendUntilKnown(ctx, g, command, send)
		s.done(id)
		if result.Code != meta.CodeSessionExpired {
			return result, err
		}
		s.replace(id.Client, meta.ClientID{})
		if again || tries > 1 { // Otherwise the id was new, and nothing was applied under it.
			return meta.Result{}, err
		}
	}
}

// sendUntilKnown proposes a command of a session until its outcome is known. It also returns the
// number of tries.
func (c *Client) sendUntilKnown(ctx context.Context, g meta.GroupID, command meta.Command, send sendFunc) (meta.Result, int, error) {
	for tries := 1; ; tries++ {
		try, cancel := c.LimitTry(ctx, g)
		result, err := send(try, g, command)
		cancel()
		switch {
		case result.Code != 0: // The state has answered.
			return result, tries, err
		case tries == 1 && errors.Is(err, consensus.ErrNewLeader): // It was not sent, so this try does not count.
			tries--
			continue
		case tries == 1 && !errors.Is(err, scstore.ErrIndeterminate):
			return result, tries, err
		}
		unknown := fmt.Errorf("%v: %w", err, scstore.ErrIndeterminate) // An earlier try may have been applied.
		if errors.Is(err, scstore.ErrClosed) || errors.Is(err, scstore.ErrVersion) || errors.Is(err, scstore.ErrCorrupt) {
			return meta.Result{}, tries, unknown
		}
		if err := c.pause(ctx); err != nil {
			return meta.Result{}, tries, unknown
		}
	}
}

// nextID returns the id of the next command and opens a session if there is none. Errors: as
// Propose; nothing was applied.
func (c *Client) nextID(ctx context.Context, g meta.GroupID, s *session, send sendFunc) (meta.CommandID, error) {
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
func (c *Client) openSession(ctx context.Context, g meta.GroupID, s *session, send sendFunc) error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if s.isOpen() {
		return nil
	}
	client := callers.NewClient(s.caller)
	_, _, err := c.sendUntilKnown(ctx, g, meta.Command{ID: meta.CommandID{Client: client}, Op: meta.OpenSession{}}, send)
	switch {
	case errors.Is(err, scstore.ErrIndeterminate): // This concerns the session; the command was not proposed.
		return fmt.Errorf("open a session in group %d: %v: %w", g, err, scstore.ErrNoMajority)
	case err != nil:
		return fmt.Errorf("open a session in group %d: %w", g, err)
	}
	s.replace(meta.ClientID{}, client)
	return nil
}

// LimitTry limits one proposal. One that reaches a former leader is lost without notice, so the try also ends when
// there is a new leader.
func (c *Client) LimitTry(ctx context.Context, g meta.GroupID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeoutCause(ctx, tryTimeout, fmt.Errorf("no answer within %v: %w", tryTimeout, scstore.ErrNoMajority))
	ctx, stop := c.raft.UntilNewLeader(ctx, g)
	return ctx, func() {
		stop()
		cancel()
	}
}

// awaitElection waits while a group has no leader, at most for one try. The pauses of package retry alone would grow
// during an election, and outlast it.
func (c *Client) awaitElection(ctx context.Context, g meta.GroupID) {
	try, cancel := c.LimitTry(ctx, g)
	defer cancel()
	if l, err := c.raft.Leader(g); err != nil || l.Known() {
		return
	}
	select {
	case <-try.Done():
	case <-c.closing.Done():
	}
}

// ProposeRetrying proposes a command until the state answers, or until ctx or the limit of the
// user's command ends. A command that must not be applied twice keeps its id once it was
// sent.
func (c *Client) ProposeRetrying(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return c.retrying(ctx, g, op, c.raft.Propose)
}

func (c *Client) retrying(ctx context.Context, g meta.GroupID, op meta.Op, send sendFunc) (result meta.Result, err error) {
	again := func(err error) bool {
		return result.Code == 0 && (retry.Passing(err) || meta.Repeatable(op) && errors.Is(err, scstore.ErrIndeterminate))
	}
	err = retry.Do(ctx, retry.Leader(uint64(g)), again, func(ctx context.Context) (err error) {
		if meta.Repeatable(op) {
			try, cancel := c.LimitTry(ctx, g)
			defer cancel()
			ctx = try
		}
		result, err = c.propose(ctx, g, op, send)
		if again(err) {
			c.awaitElection(ctx, g)
		}
		return err
	})
	return result, err
}

// pause pauses briefly. It returns an error if there is no time for that.
func (c *Client) pause(ctx context.Context) error {
	timer := time.NewTimer(retryPause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-c.closing.Done():
		return context.Cause(c.closing)
	}
}
