package blockdev

import "context"

// Presence returns an error if a client no longer waits for the change that is about to take effect. Such a client may
// have repeated the change on another connection, and written newer data since.
//
// overtaken says that another client has changed the device since the previous call. The answer must then be exact;
// otherwise one from a moment ago will do. A Presence runs on the goroutine of the change, and must not block.
type Presence func(overtaken bool) error

type presenceKey struct{}

// WithPresence returns the context with which a front end opens a device for one client.
func WithPresence(ctx context.Context, p Presence) context.Context {
	return context.WithValue(ctx, presenceKey{}, p)
}

// PresenceOf returns the Presence of a context. Without one, the client never gives up.
func PresenceOf(ctx context.Context) Presence {
	if p, ok := ctx.Value(presenceKey{}).(Presence); ok {
		return p
	}
	return func(bool) error { return nil }
}
