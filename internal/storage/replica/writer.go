package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/owner"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
)

// writer serves a volume at its owner: it has the open volume and the device of the front ends, and it seals epochs.
// A tenure is the time from the grant of a fence to its loss.
type writer struct {
	r *Replica

	// A tenure begins and ends together with a change of the facts, so Replica.mu guards these.
	volume *volume.Volume // open for writing; nil without a tenure
	tap    *owner.Tap     // the table of that volume
	// The target of a hand-off opens the device early, and requests wait until it is the owner. It stays the same
	// device, so these connections continue.
	device       *device.Handle
	standby      *Standby         // has the next device while a move to this host is announced; else nil
	awaitedFence scstore.Fence    // under which this host will serve once it has the map; 0 if none is being fetched
	servedAt     time.Duration    // when the tenure began, by Set.now
	releasedFrom scstore.Position // which RELEASE continues, if that is later than READY's; a hand-off keeps it
	exposed      exposure         // as of the last review
	recorded     recorded

	sealing token // is held while a seal runs, and is taken before Replica.mu
	// midSeal says that a seal has taken writes from the device's count, and that the head does not have them yet. It is
	// set before the count is reset, and cleared under Replica.mu.
	midSeal atomic.Bool

	// mu guards the times below, which are those of Set.now. It is a leaf.
	mu       sync.Mutex
	sealedAt time.Duration // of the last seal, or of the last attempt
	ages     core.Ages     // of the writes of this tenure
}

// acknowledges reports whether requests are answered here: I4. Replica.mu is held.
func (w *writer) acknowledges() bool {
	r := w.r
	return w.volume != nil && r.facts.Fence > r.facts.Floor && r.facts.Draining == nil
}

// adopt begins to serve writes under a fence. start is the position at which the fence begins; its
// data or its map are here. Later writes of this host, under an earlier fence of its own, stay and
// become part of the next epoch. An open device stays open. After an error nothing has changed, and
// another review follows soon. Replica.mu is held.
func (w *writer) adopt(fence scstore.Fence, start scstore.Position) error {
	r := w.r
	if err := w.adoptNow(fence, start); err != nil {
		if lacksToReturn(err) {
			w.learnMap(fence, start)
		}
		r.reviewLater()
		return err
	}
	level := slog.LevelInfo
	if fence == 1 { // the creation of the volume has a line of its own
		level = slog.LevelDebug
	}
	r.set.log.Log(r.set.ctx, level, "volume is written here", "volume", r.id, "fence", uint64(fence), "from", start.String(),
		"missing_blocks_at_most", r.table.RemoteBlocks())
	r.notifyWaiters()
	r.set.reviewer.wakeUp()
	return nil
}

func (w *writer) adoptNow(fence scstore.Fence, start scstore.Position) error {
	r := w.r
	if r.table == nil {
		return fmt.Errorf("own volume %s from %s on: nothing of it is here: %w", r.id, start, scstore.ErrAbsent)
	}
	if r.facts.Fence == 0 {
		r.head.interrupt()
		if err := r.head.settleToWrite(start); err != nil {
			return fmt.Errorf("own volume %s: %w", r.id, err)
		}
	}
	state, err := r.view()
	if err != nil {
		return err
	}
	old := r.facts
	r.facts.Waits = state.Placement.Waits()
	r.facts.Leased = state.Protection.AcceptedMs > 0 || old.Fence != 0 && old.Leased
	r.facts.Fence, r.facts.Head, r.facts.Pending, r.facts.Draining = fence, start, nil, nil
	r.facts.Jump, r.facts.Creating, r.facts.Acquired = nil, false, false
	if start != (scstore.Position{}) && !r.facts.IsComplete(start) && r.table.Marked(start) {
		r.facts.Partial = start
	}
	v, tap, dirty, err := w.openVolume()
	if err == nil {
		if err = r.save(); err == nil {
			w.serve(v, tap, dirty)
			r.carryOut(&state, r.owner.Step(protocol.TenureBegan{OwnerState: w.stateWithLease(&state)}))
			w.checkLease()
			return nil
		}
		_ = v.Close() // it has no writes, so nothing is lost
	}
	r.facts = old
	return err
}

// openVolume opens the volume under the fence of the facts. dirty reports whether there are writes
// that are in no epoch. Replica.mu is held.
func (w *writer) openVolume() (v *volume.Volume, tap *owner.Tap, dirty bool, err error) {
	r := w.r
	if dirty, err = r.head.written(r.facts.Head); err != nil {
		return nil, nil, false, err
	}
	clean := r.facts.Head
	if dirty {
		clean = scstore.Position{}
	}
	tap = r.owner.NewTap(table.Tagged{Table: r.table.Table}, r.facts.Fence, clean)
	v, err = r.table.OpenThrough(tap, r.facts.Fence, r.facts.Head)
	return v, tap, dirty, err
}

// serve binds the device to the volume that was opened under the fence of the facts. Replica.mu is held.
func (w *writer) serve(v *volume.Volume, tap *owner.Tap, dirty bool) {
	r := w.r
	old := w.volume
	w.volume, w.tap, w.servedAt = v, tap, r.set.now()
	r.owner.PushFrom(packedTable{r.table})
	if w.obey(); w.device == nil {
		w.openDevice()
	}
	w.mu.Lock()
	w.ages = core.AgesAfter(r.facts.Head)
	w.mu.Unlock()
	if dirty {
		w.device.AddEarlierWrites(scstore.BlockSize, core.LongAgo)
	}
	w.device.Bind(v)
	if r.facts.Floor >= r.facts.Fence {
		v.Revoke(r.facts.Floor + 1)
	}
	if old != nil {
		_ = old.Close() // its writes are in the table already
	}
	r.views().endPresent(fmt.Errorf("volume %s is written here now: %w", r.id, scstore.ErrBusy))
	w.device.Gate().Resume()
	w.endStandby()
}

// openDevice opens the device of a tenure, whose gate is shut. The clients of a standby have it already. Replica.mu is held.
func (w *writer) openDevice() {
	if sb := w.standby; sb != nil {
		w.device = sb.held
	} else {
		w.device = w.newDevice(w.r.size())
	}
}

func (w *writer) newDevice(size int64) *device.Handle {
	return w.r.devices.OpenOwned(size, w, w.r.owner)
}

// hold opens the device of a hand-off's target. Its requests wait at the gate until this host owns
// the volume. Replica.mu is held.
func (w *writer) hold() {
	if w.device == nil {
		w.openDevice()
		w.r.views().endPresent(fmt.Errorf("volume %s is being handed over to this host: %w", w.r.id, scstore.ErrBusy))
	}
}

// unhold closes the device that hold opened, unless this host owns the volume by now. Replica.mu is held.
func (w *writer) unhold(cause error) {
	if w.device != nil && w.volume == nil {
		w.dropDevice(cause)
	}
}

// dropDevice closes the front ends of a tenure. Replica.mu is held.
func (w *writer) dropDevice(cause error) {
	if w.device == nil {
		return
	}
	w.device.End(cause)
	w.device.Bind(nil)
	w.device = nil
	w.endStandby()
	w.r.notifyWaiters()
}

// endTenure ends this host's right to write the volume, which is read-only here from then on.
// Writes since the last seal are discarded. Replica.mu is held.
func (w *writer) endTenure(cause error) {
	r := w.r
	w.refuseUpTo(r.facts.Fence)
	w.close()
	if r.facts.Fence != 0 && r.table != nil {
		if dirty, err := r.head.written(r.facts.Head); dirty || err != nil {
			r.facts.Jump = &core.JumpFacts{From: r.facts.Head}
		}
	}
	// After a restart, an old state may still say that this host has the fence.
	r.facts.Floor = max(r.facts.Floor, r.facts.Fence)
	r.facts.Fence, r.facts.Pending, r.facts.Draining = 0, nil, nil
	r.facts.Waits, r.facts.Leased, r.facts.Awaited = false, false, nil
	if err := r.save(); err != nil {
		// The floor of the facts keeps a restart from writing under that fence.
		r.set.log.Warn("the end of a tenure is not on disk", "volume", r.id, "err", err)
	}
	w.dropDevice(cause)
	w.obey()
	r.owner.Step(protocol.TenureEnded{})
	r.set.log.Info("volume is not written here any more", "volume", r.id, "cause", cause)
	r.notifyWaiters()
}

// mayOwn reports whether this host may begin to write the volume: the state gives it a fence above
// its floor, and its writes under a lost fence, if any, are a branch already. Precondition: Replica.mu is
// held.
func (w *writer) mayOwn(v *core.View) bool {
	return v.Owns() && v.Tenure.Fence > w.r.facts.Floor && w.r.role().Free()
}

// lose ends a tenure whose fence is gone, other than by a hand-off from this host. With keep it
// keeps the tenure's writes, because a promote waits for them. It reports whether it succeeded.
// Precondition: Replica.mu is held.
func (w *writer) lose(v *core.View, keep bool) bool {
	r := w.r
	now := v.Record.Fence
	cause := scstore.Hint(fmt.Errorf("volume %s: %w", r.id, &volume.FencedError{Held: r.facts.Fence, Current: now}),
		"connect to the volume's new owner; writes that it did not receive stay here as a branch")
	if w.volume != nil {
		w.volume.Revoke(max(now, r.facts.Fence+1)) // from here on nothing is acknowledged
	}
	var err error
	if r.facts.Jump != nil { // a rollback is running: discard the blocks that it has copied
		r.head.interrupt()
		err = r.head.settle(r.facts.Head)
	}
	if err == nil && keep {
		err = w.surrender()
	}
	if err != nil { // the review tries again
		r.set.log.Error("what was written under a lost fence can't be kept yet", "volume", r.id, "fence", uint64(r.facts.Fence), "err", err)
		return false
	}
	w.endTenure(cause)
	return true
}

// surrender marks the writes under a revoked fence, so that they stay until they are a branch.
// Precondition: Replica.mu is held, and the volume refuses requests.
func (w *writer) surrender() error {
	r := w.r
	fence, head := r.facts.Fence, r.facts.Head
	if w.volume != nil {
		// This seal fails at the fence, but first it waits for all running writes. After it, the
		// table has every acknowledged write.
		if _, err := w.volume.Seal(context.Background(), nil); err != nil && !errors.Is(err, scstore.ErrFenced) {
			return err
		}
		if at := w.volume.Head(); at.Compare(head) > 0 {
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
	r.set.log.Warn("the right to write was lost; any writes that the new owner lacks become a branch, which scstore volume info lists", "volume", r.id, "fence", uint64(fence), "at", left.Head.String())
	return nil
}

// close closes the open volume, whose writes are in the table already. Replica.mu is held.
func (w *writer) close() {
	if w.volume != nil {
		_ = w.volume.Close()
		w.volume, w.tap = nil, nil
	}
}

// refuseUpTo makes the open volume refuse requests under a fence and all lower ones, and answers no more flushes under them.
// Replica.mu is held.
func (w *writer) refuseUpTo(f scstore.Fence) {
	w.r.owner.Step(protocol.FenceRefused{Fence: f})
	if w.volume != nil {
		w.volume.Revoke(f + 1)
	}
}

// oldestWrite returns the time of the oldest write that a position lacks; 0 if it lacks none. Replica.mu is held.
func (w *writer) oldestWrite(has scstore.Position) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ages.Oldest(has, w.device.FirstWrite())
}
