package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
)

const branchRetry = 5 * time.Second // after an attempt to make a branch failed

// lose ends a tenure whose fence is gone, other than by a hand-off from this host. With keep it
// keeps the tenure's writes, because a promote waits for them. It reports whether it succeeded.
// Precondition: mu is held.
func (r *Replica) lose(v *core.View, keep bool) bool {
	now := v.Record.Fence
	cause := scstore.Hint(fmt.Errorf("volume %s: %w", r.id, &volume.FencedError{Held: r.facts.Fence, Current: now}),
		"connect to the host that has it now; writes that were not taken over stay here as a branch")
	if r.v != nil {
		r.v.Revoke(max(now, r.facts.Fence+1)) // from here on nothing is acknowledged
	}
	var err error
	if r.facts.Jump != nil { // a rollback is running: discard the blocks that it has copied
		r.stopJump()
		err = r.settle(r.facts.Head)
	}
	if err == nil && keep {
		err = r.surrender()
	}
	if err != nil { // the review tries again
		r.set.log.Error("what was written under a lost fence can't be kept yet", "volume", r.id, "fence", uint64(r.facts.Fence), "err", err)
		return false
	}
	r.endTenure(cause)
	return true
}

// surrender marks the writes under a revoked fence, so that they stay until they are a branch.
// Precondition: mu is held, and the volume refuses requests.
func (r *Replica) surrender() error {
	fence, head := r.facts.Fence, r.facts.Head
	if r.v != nil {
		// This seal fails at the fence, but first it waits for all running writes. After it, the
		// table has every acknowledged write.
		if _, err := r.v.Seal(context.Background(), nil); err != nil && !errors.Is(err, scstore.ErrFenced) {
			return err
		}
		if at := r.v.Head(); at.Compare(head) > 0 {
			head = at
		}
	}
	if r.table == nil {
		return nil // nothing was ever written here
	}
	left := core.Leftover{Fence: fence, Head: scstore.Position{Fence: fence, Epoch: head.Epoch + 1}}
	if r.table.Marked(left.Head) { // by an attempt that failed
		if err := r.table.Unmark(left.Head); err != nil {
			return err
		}
	}
	if err := r.table.Mark(left.Head); err != nil {
		return err
	}
	if err := r.table.Sync(context.Background()); err != nil {
		return err
	}
	if _, err := rand.Read(left.Branch[:]); err != nil {
		return err
	}
	old := r.facts
	r.facts.Left = append(slices.Clone(r.facts.Left), left)
	r.facts.Head = left.Head
	if err := r.save(); err != nil {
		r.facts = old
		return err
	}
	r.set.log.Warn("the right to write was lost to a promote: what was written here is kept", "volume", r.id, "fence", uint64(fence), "at", left.Head.String())
	return nil
}

// reviewForks records when heads were applied. If a promote waits for this host's writes, it starts
// settleForks in the background. Precondition: mu is held.
func (r *Replica) reviewForks(v *core.View) {
	r.noteHead(v.Record.Head, !v.Current())
	owes := len(r.facts.Left) > 0 || len(core.OwesNothing(v, r.facts.Fence, nil)) > 0
	r.moving.reports = owes && v.Record.Phase != meta.PhaseRevoked
	if r.moving.reports && !r.moving.settling && r.set.now() >= r.moving.retryAt {
		r.moving.settling = r.set.spawn(func(ctx context.Context) { r.settleForks(ctx, v.Group) })
	}
}

// settleForks reports to the promotes that wait for this host: either a branch with its writes, or
// that it has none.
func (r *Replica) settleForks(ctx context.Context, g meta.GroupID) {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.moving.settling = false
	}()
	v, err := r.set.view(g, r.id)
	if err != nil || !v.Current() || v.Record.Phase == meta.PhaseRevoked { // an older state may lack a fork that waits
		return
	}
	r.mu.Lock()
	left, fence := slices.Clone(r.facts.Left), r.facts.Fence
	r.mu.Unlock()
	for _, l := range left {
		if err := (&leftover{l, r, &v}).settle(ctx); err != nil && ctx.Err() == nil {
			r.set.log.Error("what was written under a lost fence is not a branch yet", "volume", r.id, "fence", uint64(l.Fence), "err", err)
			r.mu.Lock()
			r.moving.retryAt = r.set.now() + branchRetry
			r.mu.Unlock()
			return
		}
	}
	r.mu.Lock()
	settled := len(left) > 0 && len(r.facts.Left) == 0
	r.mu.Unlock()
	if settled { // other steps waited for this, and no entry of the log may follow to trigger them
		r.nudge()
	}
	for _, o := range core.OwesNothing(&v, fence, left) {
		if err := r.refuse(g, o.Fence); err != nil { // a restart must not write under it: no promote would wait for these writes
			return
		}
		r.set.proposer.Propose(fmt.Sprint("branch", r.id, o.Fence), g, meta.ReportNoBranch{ID: r.id, Fence: o.Fence, Disk: r.set.o.Disk})
	}
}

// leftover has writes of this host under a lost fence, which become a branch.
type leftover struct {
	core.Leftover
	r *Replica
	v *core.View // a current one
}

// settle creates a branch from the leftover. It forgets the leftover when the log has the branch,
// or if no promote waits for it any more. If there are no writes after the fork, it reports that to
// the log instead.
func (l *leftover) settle(ctx context.Context) error {
	r, g, fork := l.r, l.v.Group, l.v.ForkOf(l.Leftover)
	branch, err := r.set.view(g, l.Branch)
	switch {
	case err != nil:
		return err
	case branch.Known:
		return l.forget()
	case fork == (meta.Fork{}) && l.v.Live && meta.Reincarnated(l.Fence, l.v.Tenure.Fence) && r.empty.Load() != uint64(l.Fence):
		r.set.proposer.Propose(fmt.Sprint("claim", r.id), g, meta.ClaimFork{ID: r.id, Fence: l.Fence, Disk: r.set.o.Disk})
		return nil
	case fork == (meta.Fork{}):
		if err := l.drop(); err != nil {
			return err
		}
		return l.forget()
	}
	from := l.base(fork.Position)
	extents, err := r.changed(ctx, from, l.Head)
	if err != nil {
		return err
	}
	if len(extents) == 0 || l.Head.Compare(fork.Position) <= 0 {
		r.empty.Store(uint64(l.Fence))
		r.set.proposer.Propose(fmt.Sprint("branch", r.id, fork.Fence), g, meta.ReportNoBranch{ID: r.id, Fence: fork.Fence, Disk: r.set.o.Disk})
		return nil // the leftover is forgotten when the entry is applied
	}
	digest, err := l.digest(ctx, from)
	if err == nil {
		err = l.copy(ctx, from, extents)
	}
	if err != nil {
		return fmt.Errorf("branch %s: %w", l.Branch, err)
	}
	r.set.proposer.Propose(fmt.Sprint("branch", r.id, fork.Fence), g, meta.RegisterBranch{
		ID: r.id, Branch: l.Branch, Fence: fork.Fence, Fork: fork.Position, Head: l.Head,
		Digest: digest, Bytes: int64(scstore.CountBlocks(extents)) * scstore.BlockSize, Disk: r.set.o.Disk, CreatedAtMs: wallclock.Now().UnixMilli(),
	})
	return nil
}

// base returns the position on which the branch is based. It is the newest position of the history
// that is not after the fork and that has a mark here below that of the leftover. Zero stands for
// the beginning of the table.
func (l *leftover) base(fork scstore.Position) (from scstore.Position) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	for _, at := range l.r.table.Marks() {
		if at == l.Head {
			break
		}
		if l.v.InHistory(at) && at.Compare(fork) <= 0 {
			from = at
		}
	}
	return from
}

// digest returns the digest of the changes since a mark, or zero if some blocks are missing here.
// It caches the result.
func (l *leftover) digest(ctx context.Context, from scstore.Position) (scstore.Digest, error) {
	r := l.r
	r.mu.Lock()
	known, digest := r.moving.digestOf == l.Head, r.moving.digest
	r.mu.Unlock()
	if known {
		return digest, nil
	}
	digest, err := r.digest(ctx, from, l.Head)
	if errors.Is(err, scstore.ErrAbsent) {
		digest, err = scstore.Digest{}, nil
	}
	if err != nil {
		return scstore.Digest{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.moving.digestOf, r.moving.digest = l.Head, digest
	return digest, nil
}

// forget removes the leftover from the facts. After the last one, the table returns to a position
// of the history, and this host follows the owner again.
func (l *leftover) forget() error {
	r := l.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil {
		return err
	}
	left := r.facts.Left
	r.facts.Left = slices.DeleteFunc(slices.Clone(left), func(o core.Leftover) bool { return o == l.Leftover })
	if len(r.facts.Left) == 0 && r.facts.Fence == 0 && r.table != nil {
		if err := r.rewind(&v); err != nil {
			r.facts.Left = left
			return err
		}
	}
	r.moving.reports = len(r.facts.Left) > 0
	r.ring()
	if err := r.save(); err != nil {
		return err
	}
	r.set.wakeUp()
	return nil
}

// rewind makes the table's head show the newest mark that is in the history. Marks of positions
// that a promote left out stay if a root refers to them. Precondition: mu is held.
func (r *Replica) rewind(v *core.View) error {
	r.facts.Holds = slices.DeleteFunc(r.facts.Holds, func(at scstore.Position) bool {
		return !v.InHistory(at) && !v.IsRoot(at)
	})
	for _, at := range slices.Backward(r.table.Marks()) {
		if !v.InHistory(at) {
			continue
		}
		if err := r.settle(at); err != nil {
			return err
		}
		if !r.facts.IsComplete(at) {
			r.facts.Partial = at
		}
		return nil
	}
	err := r.dropTable()
	if errors.Is(err, scstore.ErrBusy) && r.table.Marked(scstore.Position{}) { // a branch here is based on a mark that was left out
		return r.settle(scstore.Position{})
	}
	return err
}
