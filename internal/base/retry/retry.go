// Package retry is the common policy for commands that wait for others: for a group's
// leader, or for another host.
//
// A command's context carries its limit (Begin). All its waits together take no longer than
// that; its own work does not count. After it has waited for WordAfter, it reports what it
// waits for. At the limit, its error says so too.
//
// Everything is retried that was not applied but may succeed soon (Passing). A command that
// may have been applied can only be repeated under the same command id; package cluster
// does that.
package retry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"scstore"
)

// The times of the policy.
const (
	DefaultLimit = 30 * time.Second // of all waits of a command
	MaxLimit     = 24 * time.Hour
	WordAfter    = 2 * time.Second // waiting time after which a command reports what it waits for

	firstPause = 50 * time.Millisecond
	maxPause   = time.Second
)

// For describes what a command waits for.
type For struct {
	What string // "host fra1"
	Err  error  // the sentinel if the wait reaches the limit
}

// Leader describes a wait for a group's leader, which may not be elected yet, or be slow.
func Leader(group uint64) For {
	return For{What: fmt.Sprintf("a leader of group %d to answer", group), Err: scstore.ErrNoMajority}
}

// Host describes a wait for a host, by its name for people.
func Host(name string) For { return For{What: "host " + name, Err: scstore.ErrUnreachable} }

// Command is the waiting time that one command has left. Safe for concurrent use.
type Command struct {
	limit time.Duration
	say   func(what string)

	mu     sync.Mutex
	active int       // waits in progress
	since  time.Time // when the first of them began
	waited time.Duration
	said   string // last report
}

type commandKey struct{}

// Begin returns a context for a command whose waits together take at most limit; 0 means
// DefaultLimit. say, if not nil, is called with what the command waits for, from any
// goroutine.
func Begin(ctx context.Context, limit time.Duration, say func(what string)) context.Context {
	if limit <= 0 {
		limit = DefaultLimit
	}
	if say == nil {
		say = func(string) {}
	}
	return context.WithValue(ctx, commandKey{}, &Command{limit: min(limit, MaxLimit), say: say})
}

// Part returns a context for a part of a command that may wait as long as the whole command may. The part reports what
// it waits for to say, and to the command. Without a command it has the default limit.
func Part(ctx context.Context, say func(what string)) context.Context {
	whole := Of(ctx)
	if whole == nil {
		return Begin(ctx, 0, say)
	}
	return Begin(ctx, whole.limit, func(what string) {
		say(what)
		whole.tell(what)
	})
}

// Ensure returns the context of a command with the defaults, unless ctx belongs to a
// command.
func Ensure(ctx context.Context) context.Context {
	if Of(ctx) != nil {
		return ctx
	}
	return Begin(ctx, 0, nil)
}

// Anew returns the context for the rest of a command that must not stay half done. It continues
// without the client, with a time limit of its own.
func Anew(ctx context.Context) context.Context { return Begin(context.WithoutCancel(ctx), 0, nil) }

type lookKey struct{}

// Look returns the context of a request that changes nothing. It prefers an answer that may be outdated to a wait for a
// majority that is lost.
func Look(ctx context.Context) context.Context { return context.WithValue(ctx, lookKey{}, true) }

// Looks reports whether ctx is from Look.
func Looks(ctx context.Context) bool { return ctx.Value(lookKey{}) != nil }

// Of returns the command to which ctx belongs, or nil.
func Of(ctx context.Context) *Command {
	c, _ := ctx.Value(commandKey{}).(*Command)
	return c
}

// Left returns how long the command may still wait.
func (c *Command) Left() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leftLocked()
}

func (c *Command) leftLocked() time.Duration {
	left := c.limit - c.waited
	if c.active > 0 {
		left -= time.Since(c.since)
	}
	return max(left, 0)
}

// LimitError is the error of a wait that reached the command's limit.
type LimitError struct {
	For   For
	Limit time.Duration
}

// Error says what the command waited for, and how long.
func (e *LimitError) Error() string {
	return fmt.Sprintf("waited %v for %s: %v", e.Limit, e.For.What, e.For.Err)
}

// Unwrap returns the sentinel of the wait.
func (e *LimitError) Unwrap() error { return e.For.Err }

// Wait begins a wait. The returned context ends at the command's limit, with a *LimitError
// as its cause. Without a command, only ctx limits the wait. The caller must call end.
// Waits may be nested or overlap; time that they share counts once.
func Wait(ctx context.Context, what For) (waiting context.Context, end func()) {
	c := Of(ctx)
	if c == nil {
		return ctx, func() {}
	}
	c.mu.Lock()
	left := c.leftLocked()
	word := WordAfter - (c.limit - left)
	if c.active == 0 {
		c.since = time.Now()
	}
	c.active++
	c.mu.Unlock()
	waiting, cancel := context.WithTimeoutCause(ctx, left, &LimitError{what, c.limit})
	timer := time.AfterFunc(max(word, 0), func() {
		if waiting.Err() == nil {
			c.tell(what.What)
		}
	})
	var once sync.Once
	return waiting, func() {
		once.Do(func() {
			timer.Stop()
			cancel()
			c.ended()
		})
	}
}

// Tell reports what a command waits for while another host executes it. Without a command
// it has no effect.
func Tell(ctx context.Context, what string) {
	if c := Of(ctx); c != nil {
		c.tell(what)
	}
}

// tell reports what the command waits for, once.
func (c *Command) tell(what string) {
	c.mu.Lock()
	again := c.said == what
	c.said = what
	c.mu.Unlock()
	if !again {
		c.say(what)
	}
}

// ended counts a wait that has ended.
func (c *Command) ended() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.active--; c.active == 0 {
		c.waited += time.Since(c.since)
	}
}

// pollInterval is the polling interval of Until.
const pollInterval = 20 * time.Millisecond

// Until polls done until it returns true. It returns false if ctx or the time ends first. It is for
// conditions without a notification.
func Until(ctx context.Context, d time.Duration, done func() bool) bool {
	end := time.NewTimer(d)
	defer end.Stop()
	again := time.NewTicker(pollInterval)
	defer again.Stop()
	for !done() {
		select {
		case <-ctx.Done():
			return false
		case <-end.C:
			return done()
		case <-again.C:
		}
	}
	return true
}

// Follow polls look until it reports that something is done. There is no time limit while
// the returned progress changes. After the command's limit, or least if that is longer,
// without any progress, Follow returns a *LimitError. Time with progress does not count as
// waiting.
func Follow[P comparable](ctx context.Context, what For, least, every time.Duration, look func() (progress P, done bool, err error)) error {
	limit := DefaultLimit
	if c := Of(ctx); c != nil {
		limit = c.limit
	}
	limit = max(limit, least)
	again := time.NewTicker(every)
	defer again.Stop()
	last, done, err := look()
	since := time.Now()
	for !done && err == nil {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-again.C:
		}
		var now P
		if now, done, err = look(); now != last {
			last, since = now, time.Now()
		}
		idle := time.Since(since)
		if idle >= WordAfter {
			Tell(ctx, what.What)
		}
		if idle >= limit && !done && err == nil {
			return &LimitError{what, limit}
		}
	}
	return err
}

// Passing reports whether an error means that nothing was applied, and a retry may succeed
// soon.
func Passing(err error) bool {
	if errors.Is(err, scstore.ErrIndeterminate) {
		return false
	}
	return errors.Is(err, scstore.ErrNoMajority) || errors.Is(err, scstore.ErrBusy) || errors.Is(err, scstore.ErrUnreachable)
}

// Repeatable is Passing for actions that can safely be done twice.
func Repeatable(err error) bool {
	return Passing(err) || errors.Is(err, scstore.ErrIndeterminate)
}

// Do calls f until it succeeds, until again returns false for its error, or until the
// command's limit or ctx ends the wait. It then returns the reason for the end: a
// *LimitError at the limit, but ErrIndeterminate if any call of f had an unknown outcome.
func Do(ctx context.Context, what For, again func(error) bool, f func(context.Context) error) error {
	waiting, end := Wait(ctx, what)
	defer end()
	var last error
	open := false
	_, err := backoff.Retry(waiting, func() (struct{}, error) {
		last = f(waiting)
		open = open || errors.Is(last, scstore.ErrIndeterminate)
		if last != nil && !again(last) {
			return struct{}{}, backoff.Permanent(last)
		}
		return struct{}{}, last
	}, backoff.WithBackOff(pauses()), backoff.WithMaxElapsedTime(0))
	ended := context.Cause(waiting)
	switch {
	case err == nil, ended == nil, !again(last) && !errors.Is(last, ended):
		return last
	case open:
		return fmt.Errorf("%v: %w", ended, scstore.ErrIndeterminate)
	case errors.Is(ended, context.DeadlineExceeded) && !errors.Is(last, ended): // the caller has a shorter limit of its own
		return fmt.Errorf("%v: %w", ended, last)
	case errors.Is(last, ended):
		return last
	}
	return ended
}

// Work is Do for an f that may run for long when it succeeds. Only failed calls and the
// pauses between them count as waiting.
func Work(ctx context.Context, what For, again func(error) bool, f func(context.Context) error) error {
	pause := pauses()
	for {
		begun := time.Now()
		err := f(ctx)
		if err == nil || !again(err) || ctx.Err() != nil || errors.As(err, new(*LimitError)) {
			return err
		}
		if c := Of(ctx); c != nil {
			c.charge(time.Since(begun))
		}
		waiting, end := Wait(ctx, what)
		timer := time.NewTimer(pause.NextBackOff())
		select {
		case <-timer.C:
		case <-waiting.Done():
		}
		timer.Stop()
		ended := context.Cause(waiting)
		end()
		if ended != nil {
			return fmt.Errorf("%w; the last try: %s", ended, err.Error())
		}
	}
}

// pauses returns the pauses between tries.
func pauses() *backoff.ExponentialBackOff {
	b := backoff.NewExponentialBackOff()
	b.InitialInterval, b.MaxInterval = firstPause, maxPause
	b.Reset()
	return b
}

// charge adds waiting time that no Wait has counted.
func (c *Command) charge(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waited += d
}
