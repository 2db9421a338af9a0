package retry

import "context"

type sharedKey struct{}

// Share returns a context for steps of which many run at the same time. Their proposals wait briefly for others to
// share an entry of the log, and use other sessions than the commands for which a user waits.
func Share(ctx context.Context) context.Context { return context.WithValue(ctx, sharedKey{}, true) }

// Shares reports whether a context is from Share.
func Shares(ctx context.Context) bool { return ctx.Value(sharedKey{}) != nil }
