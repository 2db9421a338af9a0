package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
)

const branchRetry = 5 * time.Second // after an attempt to make a branch failed

// forks keeps this host's writes under lost fences until they are branches, and what promotes ask about. Guarded by
// Replica.mu.
type forks struct {
	r        *Replica
	heads    core.Heads
	reports  bool          // a promote waits for this host's writes
	settling bool          // settle is running
	retry    retry.Backoff // of settle

	digestOf scstore.Position // the head of the leftover whose digest is cached
	digest   scstore.Digest

	comparedAt scstore.Position // the head of the leftover that was compared with an adopted position
	differing  int64            // the bytes that differed

	// These are used without Replica.mu.
	empty      atomic.Uint64         // the fence of a leftover that was reported to have no writes
	takeoverAt atomic.Int64          // no attempt to take the volume over begins before, by Set.now
	refusal    atomic.Pointer[error] // the result of the last attempt
}

// review records when heads were applied. If a promote waits for this host's writes, it starts
// settle in the background. Precondition: Replica.mu is held.
func (k *forks) review(v *core.View) {
	r := k.r
	k.heads.Note(v.Record.Head, r.set.now(), !v.Current())
	owes := len(r.facts.Left) > 0 || len(core.OwesNothing(v, r.facts.Fence, nil)) > 0
	k.reports = owes && v.Record.Phase != meta.PhaseRevoked
	if k.reports && !k.settling && k.retry.Ready(r.set.now()) {
		k.settling = r.set.spawn(func(ctx context.Context) { k.settle(ctx, v.Group) })
	}
}

// settle reports to the promotes that wait for this host: either a branch with its writes, or
// that it has none.
func (k *forks) settle(ctx context.Context, g meta.GroupID) {
	r := k.r
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		k.settling = false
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
			k.retry.Fail(r.set.now(), branchRetry, branchRetry)
			return
		}
	}
	r.mu.Lock()
	settled := len(left) > 0 && len(r.facts.Left) == 0
	r.mu.Unlock()
	if settled { // other steps waited for this, and no entry of the log may follow to trigger them
		r.scheduleReview()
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
	case fork == (meta.Fork{}) && l.v.Live && meta.Reincarnated(l.Fence, l.v.Tenure.Fence) && r.forks.empty.Load() != uint64(l.Fence):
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
	lost := l.bytesNotAdopted(ctx, fork, extents)
	if lost == 0 || l.Head.Compare(fork.Position) <= 0 {
		r.forks.empty.Store(uint64(l.Fence))
		r.set.proposer.Propose(fmt.Sprint("branch", r.id, fork.Fence), g, meta.ReportNoBranch{ID: r.id, Fence: fork.Fence, Disk: r.set.o.Disk})
		return nil // the leftover is forgotten when the entry is applied
	}
	digest, err := l.digest(ctx, extents)
	if err == nil {
		err = l.copy(ctx, from, extents)
	}
	if err != nil {
		return fmt.Errorf("branch %s: %w", l.Branch, err)
	}
	r.set.proposer.Propose(fmt.Sprint("branch", r.id, fork.Fence), g, meta.RegisterBranch{
		ID: r.id, Branch: l.Branch, Fence: fork.Fence, Fork: fork.Position, Head: l.Head,
		Digest: digest, Bytes: lost, Disk: r.set.o.Disk, CreatedAtMs: wallclock.Now().UnixMilli(),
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

// digest returns the digest of the changed blocks, which identifies the branch, or zero if some blocks are missing here.
// It caches the result.
func (l *leftover) digest(ctx context.Context, changed []scstore.Extent) (scstore.Digest, error) {
	r := l.r
	r.mu.Lock()
	known, digest := r.forks.digestOf == l.Head, r.forks.digest
	r.mu.Unlock()
	if known {
		return digest, nil
	}
	digest, err := r.table.Digest(ctx, l.Head, changed)
	if errors.Is(err, scstore.ErrAbsent) {
		digest, err = scstore.Digest{}, nil
	}
	if err != nil {
		return scstore.Digest{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forks.digestOf, r.forks.digest = l.Head, digest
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
		if err := r.forks.rewind(&v); err != nil {
			r.facts.Left = left
			return err
		}
	}
	r.forks.reports = len(r.facts.Left) > 0
	r.notifyWaiters()
	if err := r.save(); err != nil {
		return err
	}
	r.set.reviewer.wakeUp()
	return nil
}

// rewind makes the table's head show the newest mark that is in the history. Marks of positions
// that a promote left out stay if a root refers to them. Precondition: Replica.mu is held.
func (k *forks) rewind(v *core.View) error {
	r := k.r
	r.facts.Holds = slices.DeleteFunc(r.facts.Holds, func(at scstore.Position) bool {
		return !v.InHistory(at) && !v.IsRoot(at)
	})
	for _, at := range slices.Backward(r.table.Marks()) {
		if !v.InHistory(at) {
			continue
		}
		if err := r.head.settle(at); err != nil {
			return err
		}
		if !r.facts.IsComplete(at) {
			r.facts.Partial = at
		}
		return nil
	}
	err := r.dropTable()
	if errors.Is(err, scstore.ErrBusy) && r.table.Marked(scstore.Position{}) { // a branch here is based on a mark that was left out
		return r.head.settle(scstore.Position{})
	}
	return err
}
