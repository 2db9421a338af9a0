package monitor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

const (
	// defaultWait is how long status --wait waits.
	defaultWait = time.Minute
	// waitInterval is its polling interval.
	waitInterval = 100 * time.Millisecond
	// watchInterval is the polling interval of status --watch.
	watchInterval = time.Second
	// clearScreen clears a terminal.
	clearScreen = "\x1b[H\x1b[2J"
)

// activeState is the state of a host that has been admitted.
const activeState = "active"

// waitReady waits until the host can be used, and prints its state.
func waitReady(ctx context.Context, e *cli.Env, c *api.Client, timeout time.Duration) error {
	limit, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	last, said := fmt.Errorf("no answer: %w", scstore.ErrUnreachable), ""
	for {
		s, err := getState(limit, c)
		if err == nil {
			err = notReady(s)
		}
		switch {
		case err == nil:
			s.askOtherHosts(ctx, c)
			return printState(e, s)
		case errors.Is(err, context.DeadlineExceeded): // during a request
		case !passes(err):
			return err
		default:
			last = err
			if text := cli.OneLine(err.Error()); text != said {
				e.Message("wait: %s", text)
				said = text
			}
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-limit.Done():
			return tooLate(last, timeout)
		case <-time.After(waitInterval):
		}
	}
}

// passes reports whether an error may be gone at the next poll.
func passes(err error) bool {
	for _, e := range []error{scstore.ErrUnreachable, scstore.ErrNoMajority, scstore.ErrBusy, scstore.ErrClosed} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// tooLate returns the error for a host that was not ready in time.
func tooLate(err error, timeout time.Duration) error {
	err = fmt.Errorf("not ready after %s: %w", timeout, err)
	if _, advised := errors.AsType[*scstore.HintError](err); advised {
		return err
	}
	return scstore.Hint(err, "see scstore status and the host's log")
}

// noMajorityCode is the code of the problem that a group has no leader.
const noMajorityCode = "no-majority"

// notReady returns why a host cannot be used yet. Errors: ErrNoMajority, ErrBusy.
func notReady(s state) error {
	c := s.Cluster
	if !c.Majority {
		return fmt.Errorf("too few hosts of the cluster answer: %w", scstore.ErrNoMajority)
	}
	for _, g := range c.Groups {
		if g.Leader == "" {
			return fmt.Errorf("group %d has no leader: %w", g.Number, scstore.ErrNoMajority)
		}
	}
	for _, h := range c.Hosts {
		if h.Here && h.State != activeState {
			return fmt.Errorf("host %q is %s: %w", h.Name, h.State, scstore.ErrBusy)
		}
	}
	if slices.ContainsFunc(s.Alerts, func(a api.Finding) bool { return a.Code == noMajorityCode }) { // it was asked first
		return fmt.Errorf("an election has just ended: %w", scstore.ErrNoMajority)
	}
	if c.Unusable != "" {
		return fmt.Errorf("%s: %w", c.Unusable, scstore.ErrBusy)
	}
	return nil
}

// watchState prints the state every second until ctx ends. If the host does not answer, it
// prints that.
func watchState(ctx context.Context, e *cli.Env, c *api.Client) error {
	picture := !e.JSON && e.Stdout.IsTerminal()
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for {
		s, err := getState(ctx, c)
		if err == nil {
			s.askOtherHosts(ctx, c)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := showState(e, s, err, picture); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-ticker.C:
		}
	}
}

// showState prints a state once, or the error if there is none.
func showState(e *cli.Env, s state, problem error, picture bool) error {
	now := time.Now()
	var err error
	switch {
	case e.JSON && problem != nil:
		wire, _ := api.NewError(problem)
		err = json.NewEncoder(e.Stdout).Encode(struct {
			Error api.Error `json:"error"`
		}{wire})
	case e.JSON:
		err = json.NewEncoder(e.Stdout).Encode(s)
	case picture && problem == nil:
		_, err = fmt.Fprintf(e.Stdout, "%s%s\n", clearScreen, now.Format(time.TimeOnly))
		if err == nil {
			return printState(e, s)
		}
	case picture:
		_, err = fmt.Fprintf(e.Stdout, "%s%s\n%s\n", clearScreen, now.Format(time.TimeOnly), cli.OneLine(problem.Error()))
	case problem != nil:
		_, err = fmt.Fprintf(e.Stdout, "%s %s\n", now.Format(time.RFC3339), cli.OneLine(problem.Error()))
	default:
		_, err = fmt.Fprintf(e.Stdout, "%s %s\n", now.Format(time.RFC3339), stateLine(s))
	}
	if err != nil {
		return fmt.Errorf("print the state: %w", err)
	}
	return nil
}

// stateLine describes a state in one line.
func stateLine(s state) string {
	text := fmt.Sprintf("%s, %s, %s, %s free", plural.Count(s.Volumes, "volume"), plural.Count(s.Images, "image"),
		plural.Count(s.Conns, "connection"), show.Size(s.Store.DiskFreeBytes+s.Store.ReusableBytes))
	active, reachable := 0, 0
	for _, h := range s.Cluster.Hosts {
		if h.State == activeState {
			active++
			if h.Here || h.Reachable {
				reachable++
			}
		}
	}
	majority := "quorum"
	if !s.Cluster.Majority {
		majority = "NO quorum"
	}
	text += fmt.Sprintf(", %d of %s reachable, %s", reachable, plural.Count(active, "host"), majority)
	if s.Cluster.Problem != "" {
		text += ", " + cli.OneLine(s.Cluster.Problem)
	}
	return text
}
