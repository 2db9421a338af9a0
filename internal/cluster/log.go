package cluster

import (
	"context"

	"scstore/consensus/meta"
)

// State reads the replicated state. *Cluster is one, and says more about the methods.
type State interface {
	View(g meta.GroupID, f func(*meta.State)) error
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
}

// Log also changes it.
type Log interface {
	State
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error)
	TryRaise(ctx context.Context, g meta.GroupID, level meta.Level) bool
	CanRaise(ctx context.Context, level meta.Level) bool
}
