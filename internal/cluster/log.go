package cluster

import (
	"context"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/receipt"
	"scstore/internal/cluster/groups"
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
	CheckSpace() error
}

// Propose proposes a command to a group and returns its result once this host has applied
// it. A command that must not be applied twice is repeated under the same id until its
// outcome is known or ctx ends; others are sent once. Within a user's command (package
// retry), anything that was not applied is proposed again, up to that command's limit.
//
// Errors: those of meta.Result; ErrInvalid, ErrNotFound, ErrBusy, ErrNoMajority,
// ErrNoSpace, ctx's cause: the command was not and will not be applied; ErrIndeterminate:
// it may be applied, now or later; ErrVersion, ErrCorrupt, ErrClosed.
func (c *Cluster) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return c.client.Propose(ctx, g, op)
}

// ProposeSoon is Propose for callers that can wait: the command waits briefly for others to share an entry.
func (c *Cluster) ProposeSoon(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return c.client.ProposeSoon(ctx, g, op)
}

// ProposeAll proposes operations once, which share entries and are applied in their order. The results include
// refusals. Errors: those of Propose; then some operations may be applied, now or later.
func (c *Cluster) ProposeAll(ctx context.Context, g meta.GroupID, ops []meta.Op) ([]meta.Result, error) {
	return c.client.ProposeAll(ctx, g, ops)
}

// Redeem returns what has become of a change of the tree of names that an earlier process has proposed.
// Errors: ErrIndeterminate, ErrNoMajority.
func (c *Cluster) Redeem(ctx context.Context, r receipt.Receipt) (receipt.Outcome, error) {
	return c.client.Redeem(ctx, r)
}

// View calls f with the state of a group that this host has applied. It may lag behind the
// group; after a restart it may lack everything since the newest snapshot. f must neither
// change nor keep the state. Errors: ErrNotFound, ErrVersion, ErrCorrupt, ErrClosed.
func (c *Cluster) View(g meta.GroupID, f func(*meta.State)) error {
	return c.raft.View(g, f)
}

// Read is a linearizable View: the state includes everything that was answered before the
// call, anywhere in the cluster. Within a user's command (package retry) it waits for a
// leader, up to that command's limit. A look (retry.Look) waits for an election, but not for a
// majority that is lost. Errors: those of View; ErrNoMajority; ctx's cause.
func (c *Cluster) Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error {
	return c.client.Read(ctx, g, f)
}

// CatchUp waits until this host has applied the first commands of a group, as another host has. It
// asks nobody. Errors: ErrNotFound, ErrClosed; ctx's cause.
func (c *Cluster) CatchUp(ctx context.Context, g meta.GroupID, commands uint64) error {
	w, err := c.Watch(g)
	if err != nil {
		return err
	}
	defer w.Close()
	for applied := uint64(0); ; {
		err := c.View(g, func(s *meta.State) { applied = s.Applied() })
		if err != nil || applied >= commands {
			return err
		}
		if _, err := w.Next(ctx); err != nil {
			return err
		}
	}
}

// AwaitReplay waits until this host has applied again what it knew before its start. It asks nobody.
func (c *Cluster) AwaitReplay(ctx context.Context) error {
	for _, g := range groups.All() {
		if err := c.raft.AwaitDecided(ctx, g); err != nil {
			return err
		}
	}
	return nil
}

// Watch delivers a group's events from now on. Errors: ErrNotFound, ErrClosed.
func (c *Cluster) Watch(g meta.GroupID) (*consensus.Watcher, error) {
	return c.raft.Watch(g)
}

// Notes delivers the notes of the namespace (meta.Note): those that this start applies again, and all later
// ones.
func (c *Cluster) Notes() *consensus.Watcher { return c.notes }

func isNote(op meta.Op) bool {
	_, ok := meta.NoteOf(op)
	return ok
}

// Full reports whether this host's disk is so full that it proposes nothing that needs space.
func (c *Cluster) Full() bool { return c.raft.CheckSpace() != nil }

// CheckSpace returns the error that such a proposal would get. It is for dry runs, and for commands that take other steps first.
// Errors: ErrNoSpace.
func (c *Cluster) CheckSpace() error { return c.raft.CheckSpaceNow() }

// HasSpaceToLeave reports whether a host can still propose removals and moves.
func HasSpaceToLeave(c *Cluster) bool { return c.raft.CheckSpaceToLeave() == nil }

// Raise lets a group follow the rules of a later level, if every host of the cluster knows them.
// Earlier releases cannot join or continue in the cluster from then on. It returns false if the
// group had that level already. Errors: ErrBusy if a host runs an earlier release or does not
// answer, with a hint; those of Propose. It can be repeated.
func (c *Cluster) Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error) {
	return c.levels.Raise(ctx, g, level)
}

// TryRaise is Raise for a caller that can do without the level, and reports whether the group has it. It raises the
// namespace too, so that no host has to be asked for other groups.
func (c *Cluster) TryRaise(ctx context.Context, g meta.GroupID, level meta.Level) bool {
	return c.levels.TryRaise(ctx, g, level)
}

// CanRaise reports whether TryRaise would succeed now. It changes nothing.
func (c *Cluster) CanRaise(ctx context.Context, level meta.Level) bool {
	return c.levels.CanRaise(ctx, level)
}
