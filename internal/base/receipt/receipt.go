// Package receipt lets the next process learn whether a change of the tree of names has taken effect. The tree itself cannot tell,
// because other hosts go on changing it. But the log remembers the results of a session's latest commands, so the caller of a change
// keeps the id of its command where it survives a crash.
package receipt

import "context"

// Receipt identifies a command in the log of the namespace. The zero value means that nothing was proposed.
type Receipt struct {
	Session [16]byte
	Number  uint64
}

// Outcome is what has become of a change.
type Outcome uint8

// The outcomes.
const (
	Unknown Outcome = iota // the change did not need the log
	Applied
	Void // it has had no effect, and never will
)

type key struct{}

// With returns a context under which keep gets the receipt of a change before that is proposed. An error of keep prevents the change.
func With(ctx context.Context, keep func(Receipt) error) context.Context {
	return context.WithValue(ctx, key{}, keep)
}

// Without returns the context for the steps that prepare a change. Their receipts would be taken for that of the change itself.
func Without(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, nil) }

// Give passes a receipt to the function of With, if there is one.
func Give(ctx context.Context, r Receipt) error {
	if keep, wanted := ctx.Value(key{}).(func(Receipt) error); wanted {
		return keep(r)
	}
	return nil
}
