package peers

import (
	"context"
	"errors"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
)

// Call is a call that only the owner of a volume or a VM carries out.
type Call[T any] struct {
	// Find returns a function that passes the call on if another host is the owner, as far as this one knows, and
	// nil otherwise. outdated says that a try has failed, so that this host has to learn the latest decisions first.
	Find func(ctx context.Context, outdated bool) (there func() (T, error), err error)
	// Here carries the call out at this host. It returns ErrFenced if this host is not the owner.
	Here func(context.Context) (T, error)
	// Repeatable says that the call has the same effect if it is carried out twice.
	Repeatable bool

	// Wait names what the command waits for while it is tried again and again, up to its limit.
	Wait retry.For
	// GiveUp, if not nil, is for a call that does not wait: it is tried once more at once, and then fails with this.
	GiveUp error
}

// AtOwner carries a call out here or at the host that owns its subject. If the answer is ErrFenced, the owner has
// changed, and the call is tried again. So is a repeatable call whose host ended before it answered. A call that
// another host has passed on is never passed on again, so that none goes round in a circle: that host gets ErrFenced.
//
// Errors: those of the call's functions; GiveUp, or a *retry.LimitError.
func AtOwner[T any](ctx context.Context, c Call[T]) (out T, err error) {
	ctx = retry.Ensure(ctx)
	_, passedOn := caller.Host(ctx)
	outdated := false
	try := func(ctx context.Context) error {
		there, err := c.Find(ctx, outdated)
		outdated = true
		switch {
		case err != nil:
		case there == nil || passedOn:
			out, err = c.Here(ctx)
		default:
			out, err = there()
		}
		return err
	}
	again := func(err error) bool {
		return errors.Is(err, scstore.ErrFenced) && !passedOn || c.Repeatable && errors.Is(err, scstore.ErrIndeterminate)
	}
	if c.GiveUp == nil {
		err = retry.Work(ctx, c.Wait, again, try)
		return out, err
	}
	for range 2 {
		if err = try(ctx); !again(err) {
			return out, err
		}
	}
	return out, c.GiveUp
}
