package cli

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"scstore"
)

// These errors are the causes of a context that a signal has ended.
var (
	ErrInterrupted = errors.New("interrupted")
	ErrTerminated  = errors.New("terminated")
)

// Interruptible returns a context that the first SIGINT or SIGTERM cancels, with the cause
// ErrInterrupted or ErrTerminated. The second one ends the process at once.
func Interruptible(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	done := make(chan struct{})
	go func() {
		for first := true; ; first = false {
			select {
			case <-done:
				return
			case s := <-signals:
				cause := ErrInterrupted
				if s == syscall.SIGTERM {
					cause = ErrTerminated
				}
				if !first {
					os.Exit(ExitCode(cause))
				}
				cancel(cause)
			}
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		close(done)
		cancel(nil)
	}
}

// Interrupted returns the signal that has ended ctx as the error of a command. It keeps the hint of err, which says what goes on.
func Interrupted(ctx context.Context, err error) error {
	if hinted, ok := errors.AsType[*scstore.HintError](err); ok {
		return scstore.Hint(context.Cause(ctx), "%s", hinted.Hint)
	}
	return context.Cause(ctx)
}
