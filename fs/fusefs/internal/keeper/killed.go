package keeper

import (
	"context"
	"syscall"
	"time"
)

// killCheckPeriod is how often UntilKilled looks at its thread.
const killCheckPeriod = 500 * time.Millisecond

// UntilKilled returns a context that ends with EINTR soon after a thread has got a signal that ends it.
// A request that is quick costs no look at the thread.
func UntilKilled(ctx context.Context, thread uint32) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	slow := time.AfterFunc(killCheckPeriod, func() {
		for ctx.Err() == nil && !parseThread(statOf(thread)).killed {
			select {
			case <-ctx.Done():
			case <-time.After(killCheckPeriod):
			}
		}
		cancel(syscall.EINTR)
	})
	return ctx, func() {
		slow.Stop()
		cancel(nil)
	}
}
