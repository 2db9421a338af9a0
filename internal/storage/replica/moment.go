package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

// The volumes of a VM with mode async are sealed together, so that a successor finds them as they were at one moment.
// The guest is not paused for that. Each seal holds back the writes to its volume for the instant in which it sets its
// mark, as always, but no seal lets go before all have got that far.

// errNoMoment says that the seals have not met at one point. The next attempt follows soon.
var errNoMoment = errors.New("a volume was written while the others were sealed")

// momentSeal seals the volumes of one VM. It has their tokens of sealing.
type momentSeal struct {
	set       *Set
	members   []*Replica // ascending
	unwritten []*Replica // those that need no new epoch
	always    bool       // each gets a new epoch, written or not
	arrived   sync.WaitGroup
	missed    atomic.Bool
	metAt     time.Time // by the wall clock
}

// sealMoment seals some volumes together in the background, unless one of them is busy. With always, it makes a new
// moment even if none was written. It returns false if this host does not write all of them.
func (s *Set) sealMoment(ids []scstore.VolumeID, always bool) bool {
	m := &momentSeal{set: s, always: always}
	var all []*Replica
	for _, id := range ids {
		r, ok := s.lookup(id)
		if !ok || !r.writes() {
			return false
		}
		all = append(all, r)
	}
	for _, r := range all {
		if !r.writer.mayJoinMoment() || !r.writer.sealing.tryLock() {
			m.release()
			return true
		}
		m.members = append(m.members, r)
	}
	if !s.take(s.slots.seals, m.run) {
		m.release()
	}
	return true
}

func (m *momentSeal) release() {
	for _, r := range m.members {
		r.writer.sealing.unlock()
	}
}

func (m *momentSeal) run(ctx context.Context) {
	ops, err := m.seal(ctx)
	if err != nil && !errors.Is(err, errNoMoment) && ctx.Err() == nil {
		m.set.log.Warn("the disks of a VM can't be sealed together", "volume", m.members[0].id, "err", err)
	}
	for _, r := range m.members {
		r.writer.postponeSeal()
	}
	// A seal of one volume may get between this and the log. The log then refuses the moment, and another one follows.
	m.release()
	if err == nil {
		m.set.proposer.Propose(fmt.Sprint("moment", ops[len(ops)-1]), m.members[0].groupID(), meta.Batch{Ops: ops})
	}
	m.set.reviewer.wakeUp()
}

// seal seals the volumes that were written, and returns the operations that commit them. The last one records the moment.
func (m *momentSeal) seal(ctx context.Context) ([]meta.Op, error) {
	var written []*Replica
	for _, r := range m.members {
		if m.always || r.writer.hasOpenEpoch() {
			written = append(written, r)
		} else {
			m.unwritten = append(m.unwritten, r)
		}
	}
	for _, r := range written { // A seal that waited later would keep the guest of the others waiting at their marks.
		if err := r.writer.awaitMembers(ctx); err != nil {
			return nil, err
		}
	}
	errs := make([]error, len(written))
	m.arrived.Add(len(written))
	var seals sync.WaitGroup
	for i, r := range written {
		seals.Go(func() { errs[i] = m.sealOne(ctx, r) })
		if failpoint.Planted("disks-sealed-apart") {
			pause(ctx, m.set.o.SealInterval/4)
		}
	}
	m.arrived.Wait()
	m.metAt = wallclock.Now()
	if slices.ContainsFunc(m.unwritten, func(r *Replica) bool { return r.writer.hasOpenEpoch() }) { // else they had none at the meeting either
		m.missed.Store(true)
	}
	if seals.Wait(); m.missed.Load() {
		errs = append(errs, errNoMoment)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return m.operations()
}

// sealOne seals one volume. Its mark waits for the other seals.
func (m *momentSeal) sealOne(ctx context.Context, r *Replica) error {
	met := false
	_, _, err := r.writer.sealLocked(ctx, sealOptions{always: true, meet: func() {
		if met { // the seal is repeated, with later writes
			m.missed.Store(true)
			return
		}
		met = true
		if m.arrived.Done(); !failpoint.Planted("disks-sealed-apart") {
			m.arrived.Wait()
		}
		m.set.log.Debug("a disk is cut for the common moment of its guest", "volume", r.id)
	}})
	if !met {
		m.arrived.Done()
	}
	return err
}

func (m *momentSeal) operations() (ops []meta.Op, err error) {
	var record meta.SealMoment
	for _, r := range m.members {
		r.mu.Lock()
		if !r.writer.acknowledges() || r.unsaved {
			err = errNoMoment
		}
		ops = append(ops, r.facts.Commits(r.id)...)
		record.Volumes = append(record.Volumes, meta.Sealed{ID: r.id, Fence: r.facts.Fence, Position: r.facts.Head})
		r.mu.Unlock()
	}
	return append(ops, record), err
}

// sealedTogether returns the volumes with which the log records common moments, this one included; none if it records none.
func (r *Replica) sealedTogether() []scstore.VolumeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil {
		return nil
	}
	return v.Together
}

// hasOpenEpoch reports whether the owner's head lacks a write, or the volume needs its first position.
func (w *writer) hasOpenEpoch() bool {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	return w.device.Written() || w.needsFirstEpoch()
}

// mayJoinMoment reports whether a volume can be sealed with the others now.
func (w *writer) mayJoinMoment() bool {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.role() == core.Owner && w.device != nil && len(r.facts.Pending) < protocol.MaxPending
}
