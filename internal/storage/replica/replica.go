package replica

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/fs/volume"
	"scstore/internal/base/invariant"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/move"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/reuse"
)

// Replica is one volume's copy on this host: the owner's, or one that follows the owner.
//
// Its state is in three places: the facts, the table with its blocks and marks, and memory. A crash
// can come between two changes, so the places may disagree afterwards. The obvious solution is one
// record that describes everything and is written at each change. It would cost a sync for each
// change, and after a crash the record and the table could still contradict each other.
//
// So each piece of information has one place. A mark proves the content of the table at a position.
// The facts have only what no mark can prove. Memory has the running work, which a crash may end:
// the next review starts it again. Each change keeps an order, so that the next start can continue
// after a crash at any point:
//
//	to stage a jump            facts (Jump), blocks above the mark
//	to arrive at a position    mark, sync of the table, facts (Holds)
//	to write under a fence     facts (Fence, Head), then requests are served
//	to seal an epoch           data, mark, facts (Pending), then it is proposed
//	to lose a fence            requests fail, the table keeps a mark, facts (Left, Floor)
//	to hand over               requests stop, last epoch, facts (Draining), RELEASE and the entry
//
// Package core says which role the replica has, and when that changes.
type Replica struct {
	set   *Set
	id    scstore.VolumeID
	group atomic.Uint64 // a meta.GroupID; 0 until it is known

	nudges  atomic.Int64  // since the last review began; reviews repeat until there is none
	needs   atomic.Uint32 // a need: how much of the base must be here
	was     core.Role     // the role at the last check; guarded by mu
	shown   atomic.Pointer[shown]
	traffic traffic

	// These have locks of their own.
	tally    propagate.Tally
	reuse    reuse.Getter
	boot     trace.Boot
	recent   trace.Recent
	prefetch prefetch
	waited   stopwatch // for blocks of other hosts

	// rests is set if the last review found nothing to do or to wait for, and nothing has happened
	// since. The timer skips such a replica.
	rests atomic.Bool

	waits atomic.Bool  // flushes wait for the in-sync set
	until atomic.Int64 // the end of the owner's lease, by Options.LeaseClock; noLease, or leaseOver

	empty atomic.Uint64 // the fence of a leftover that was reported to have no writes

	takeoverAt atomic.Int64          // no attempt to take the volume over begins before; now()
	refusal    atomic.Pointer[error] // the result of the last one

	// sealing has a token while no seal is running. Lock order: before mu.
	sealing chan struct{}

	// mapping has a token while no map is being fetched. Lock order: before mu; a clone's
	// before its base's.
	mapping chan struct{}

	// mu is held during a change of role, including the work on the local disk, and never while
	// waiting for the log or another host. Lock order: a clone's before its base's.
	mu      sync.Mutex
	facts   core.Facts     // the same as on disk, unless unsaved
	unsaved bool           // the last attempt to write the facts failed
	doubt   error          // not nil: the volume is in doubt, and its facts are not written (doubt.go)
	refused scstore.Fence  // Floor of the facts on disk
	table   *table.Table   // nil: this host has no data of the volume
	v       *volume.Volume // open for writing, at the owner; else nil

	// The device of an owner's front ends. The target of a hand-off opens it early, and requests wait
	// until it is the owner. It stays the same device, so these connections continue.
	device *device
	gate   *blockdev.Gate

	revoked context.Context // ends with the tenure; then the front ends close
	revoke  context.CancelCauseFunc

	sealed  time.Duration      // time of the last seal; now()
	ages    core.Ages          // of the writes under this host's tenure
	exposed time.Duration      // time of the oldest unreplicated write; now(); 0: there is none
	readers map[*device]func() // open for reading; the function ends the use

	rounds  rounds
	mirrors mirrors
	joining bool // seals wait for a site to join the in-sync set

	source *move.Source // a running hand-off from this host
	target *move.Target // a running hand-off to this host
	moving moving
	jump   *jump // has the right to change the table's head, apart from v
	fill   *fill // fetches the missing blocks
	hurry  int   // number of callers that wait for the fill

	flattening flattening
	backfill   backfilling
	acquiring  acquiring
	invited    scstore.Position // that the owner has asked this host to fetch before a move; zero: none

	verified struct { // digests of the spans of the last position that a jump reached
		at    scstore.Position
		spans *volume.Verified // nil for nothing
	}

	lease struct { // on a jump's target
		at    scstore.Position
		asked time.Duration // when this host last proposed or renewed it; now()
	}
	lazy   bool             // the copy needs only the map and the blocks that are read; as of the last review
	sparse bool             // lazy, or nothing needs the copy: blocks that nobody reads are not fetched
	follow bool             // its map follows the newest position
	mapsOn bool             // its next map is being fetched
	behind time.Duration    // when this host heard of a newer position than it shows; now(); 0: it shows the newest
	heat   transfer.Heat    // the parts of a map that are read
	newer  []scstore.Extent // blocks to fetch again: they were read, and have changed since
	// refetching is set while the extents of newer are fetched.
	refetching bool
	reads      map[scstore.Position]time.Duration // when the pins of readers were last proposed or renewed; now()
	lent       map[scstore.Position]time.Duration // until when an owner keeps positions for readers at other hosts; now()

	yields  scstore.Position // that the copy gives up because the next one does not fit beside it; zero: none
	lacks   *lack            // the space that the copy lacks; nil: none
	wanted  bool             // a placement or a clone needs all blocks of the copy, as of the last review
	leaving bool             // nothing needs the copy, so it is neither reported nor updated
	keep    time.Duration    // the copy stays at least until then; now()
	// released is set once the log no longer says that this disk has the copy.
	released bool

	retryAt  time.Duration // no jump starts before; now()
	failures int           // of jumps, in a row
	later    bool          // another review is scheduled
	earlier  bool          // its facts are from before a recovery, and the state is not known to have the volume
	buried   bool          // the volume was removed, and so was this copy
	bell     chan struct{} // closed when something changed
}

func (r *Replica) groupID() meta.GroupID { return meta.GroupID(r.group.Load()) }

func (r *Replica) setGroup(g meta.GroupID) { r.group.Store(uint64(g)) }

// save writes the facts to stable storage. mu is held.
func (r *Replica) save() error {
	r.stir()
	if r.doubt != nil {
		return r.doubt
	}
	r.facts.ID, r.facts.Disk, r.facts.Group = r.id, r.set.o.Disk, r.groupID()
	if !r.earlier {
		r.facts.Recoveries = r.set.o.Recoveries
	}
	if err := r.set.facts.Save(&r.facts); err != nil {
		r.unsaved = true
		r.set.log.Error("the facts of a volume can't be written", "volume", r.id, "err", err)
		return err
	}
	r.unsaved, r.refused = false, r.facts.Floor
	return nil
}

// forgetFacts removes both copies of the facts. mu is held.
func (r *Replica) forgetFacts() error {
	if err := r.set.facts.Forget(r.id); err != nil {
		return err
	}
	r.doubt, r.facts = nil, core.Facts{Floor: r.facts.Floor}
	return nil
}

// ring wakes the callers of wait. mu is held.
func (r *Replica) ring() {
	if invariant.Enabled {
		role := r.role()
		invariant.Check(r.was.MayBecome(role), "volume %s: this host was its %s, and is its %s: %+v", r.id, r.was, role, r.facts)
		r.was = role
	}
	r.show()
	r.stir()
	close(r.bell)
	r.bell = make(chan struct{})
}

// wait waits until cond returns true or an error. cond is called with mu held. Errors: cond's,
// ctx's cause, ErrClosed.
func (r *Replica) wait(ctx context.Context, cond func() (bool, error)) error {
	for {
		r.mu.Lock()
		ok, err := cond()
		bell := r.bell
		r.mu.Unlock()
		if ok || err != nil {
			return err
		}
		select {
		case <-bell:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-r.set.ctx.Done():
			return fmt.Errorf("volume %s: %w", r.id, scstore.ErrClosed)
		}
	}
}

// acknowledges reports whether requests are answered here: I4. mu is held.
func (r *Replica) acknowledges() bool {
	return r.v != nil && r.facts.Fence > r.facts.Floor && r.facts.Draining == nil
}

// adopt begins to serve writes under a fence. start is the position at which the fence begins; its
// data or its map are here. Later writes of this host, under an earlier fence of its own, stay and
// become part of the next epoch. An open device stays open. After an error nothing has changed, and
// another review follows soon. mu is held.
func (r *Replica) adopt(fence scstore.Fence, start scstore.Position) error {
	if err := r.adoptNow(fence, start); err != nil {
		r.reviewLater()
		return err
	}
	r.set.log.Info("volume is written here", "volume", r.id, "fence", uint64(fence), "from", start.String(), "missing_blocks", r.table.RemoteBlocks())
	r.ring()
	r.set.wakeUp()
	return nil
}

func (r *Replica) adoptNow(fence scstore.Fence, start scstore.Position) error {
	if r.table == nil {
		return fmt.Errorf("own volume %s from %s on: nothing of it is here: %w", r.id, start, scstore.ErrAbsent)
	}
	if r.facts.Fence == 0 {
		r.stopJump()
		if err := r.settleToWrite(start); err != nil {
			return fmt.Errorf("own volume %s: %w", r.id, err)
		}
	}
	state, err := r.view()
	if err != nil {
		return err
	}
	old := r.facts
	r.facts.Waits = state.Placement.Mode == meta.ModeSync
	r.facts.Leased = state.Protection.AcceptedMs > 0 || old.Fence != 0 && old.Leased
	r.facts.Fence, r.facts.Head, r.facts.Pending, r.facts.Draining = fence, start, nil, nil
	r.facts.Jump, r.facts.Creating, r.facts.Acquired = nil, false, false
	if start != (scstore.Position{}) && !r.facts.IsComplete(start) && r.table.Marked(start) {
		r.facts.Partial = start
	}
	v, dirty, err := r.openVolume()
	if err == nil {
		if err = r.save(); err == nil {
			r.serve(v, dirty)
			r.followTiming(&state)
			return nil
		}
		_ = v.Close() // it has no writes, so nothing is lost
	}
	r.facts = old
	return err
}

// reviewLater schedules another review of the volume. mu is held.
func (r *Replica) reviewLater() {
	if r.later {
		return
	}
	r.later = r.set.spawn(func(ctx context.Context) {
		pause(ctx, reviewAgain)
		r.mu.Lock()
		r.later = false
		r.mu.Unlock()
		r.nudge()
	})
}

// openVolume opens the volume under the fence of the facts. dirty reports whether there are writes
// that are in no epoch. mu is held.
func (r *Replica) openVolume() (v *volume.Volume, dirty bool, err error) {
	if dirty, err = r.written(r.facts.Head); err != nil {
		return nil, false, err
	}
	v, err = r.table.OpenToWrite(r.facts.Fence, r.facts.Head)
	return v, dirty, err
}

// serve binds the device to the volume that was opened under the fence of the facts. mu
// is held.
func (r *Replica) serve(v *volume.Volume, dirty bool) {
	old := r.v
	r.v = v
	if r.obey(); r.device == nil {
		r.openDevice()
	}
	if r.ages = core.AgesAfter(r.facts.Head); dirty {
		r.device.note(scstore.BlockSize)
		r.device.first.Store(int64(core.LongAgo))
	}
	r.device.bind(v)
	if r.facts.Floor >= r.facts.Fence {
		v.Revoke(r.facts.Floor + 1)
	}
	if old != nil {
		_ = old.Close() // its writes are in the table already
	}
	r.endReaders(fmt.Errorf("volume %s is written here now: %w", r.id, scstore.ErrBusy))
	r.gate.Resume()
}

// written reports whether the table's head has blocks above the mark of a position. mu is held.
func (r *Replica) written(at scstore.Position) (bool, error) {
	if at != (scstore.Position{}) && !r.table.Marked(at) {
		return true, nil
	}
	return r.table.Above(at)
}

// openDevice creates the device of a tenure, with its gate. mu is held.
func (r *Replica) openDevice() {
	r.gate = &blockdev.Gate{Valid: r.leaseHolds}
	r.revoked, r.revoke = context.WithCancelCause(context.Background())
	r.device = &device{r: r, size: r.size(), gate: r.gate, revoked: r.revoked}
}

// size returns the volume's size in bytes. mu is held.
func (r *Replica) size() int64 {
	if r.table != nil {
		return r.table.SizeBytes()
	}
	return r.facts.SizeBytes
}

// hold opens the device of a hand-off's target. Its requests wait at the gate until this host owns
// the volume. mu is held.
func (r *Replica) hold() {
	if r.device == nil {
		r.openDevice()
		_ = r.gate.Pause(context.Background()) // does not wait: the device is new
		r.endReaders(fmt.Errorf("volume %s is being handed over to this host: %w", r.id, scstore.ErrBusy))
	}
}

// unhold closes the device that hold opened, unless this host owns the volume by now. mu is held.
func (r *Replica) unhold(cause error) {
	if r.device != nil && r.v == nil {
		r.dropDevice(cause)
	}
}

// dropDevice closes the front ends of a tenure. It cancels their context before requests begin to fail,
// so that they do not pass these errors on to their clients. mu is held.
func (r *Replica) dropDevice(cause error) {
	if r.device == nil {
		return
	}
	r.revoke(cause)
	r.device.ended.Store(&cause)
	r.device.bind(nil)
	r.device = nil
	r.ring()
}

// endTenure ends this host's right to write the volume, which is read-only here from then on.
// Writes since the last seal are discarded. mu is held.
func (r *Replica) endTenure(cause error) {
	if r.v != nil {
		r.v.Revoke(r.facts.Fence + 1)
		_ = r.v.Close()
		r.v = nil
	}
	if r.facts.Fence != 0 && r.table != nil {
		if dirty, err := r.written(r.facts.Head); dirty || err != nil {
			r.facts.Jump = &core.JumpFacts{From: r.facts.Head}
		}
	}
	// After a restart, an old state may still say that this host has the fence.
	r.facts.Floor = max(r.facts.Floor, r.facts.Fence)
	r.facts.Fence, r.facts.Pending, r.facts.Draining = 0, nil, nil
	r.facts.Waits, r.facts.Leased = false, false
	if err := r.save(); err != nil {
		// The floor of the facts keeps a restart from writing under that fence.
		r.set.log.Warn("the end of a tenure is not on disk", "volume", r.id, "err", err)
	}
	r.dropDevice(cause)
	r.obey()
	r.set.log.Info("volume is not written here any more", "volume", r.id, "cause", cause)
	r.ring()
}

// endReaders closes the front ends that read a position. mu is held.
func (r *Replica) endReaders(cause error) {
	for d, end := range r.readers {
		end() // the front ends first, as in dropDevice
		d.ended.Store(&cause)
	}
}

// changed returns the blocks that may differ between two marks, in either order.
func (r *Replica) changed(ctx context.Context, from, to scstore.Position) ([]scstore.Extent, error) {
	r.mu.Lock()
	t := r.table
	r.mu.Unlock()
	if t == nil {
		return nil, fmt.Errorf("changes of volume %s: %w", r.id, scstore.ErrNotFound)
	}
	return t.Between(ctx, from, to, t.Blocks())
}

// Diff lists blocks from start on that may differ between two positions of a volume, in at most limit
// extents. The list ends when there are fewer. Errors: ErrNotFound if one of them is not here; ErrAbsent if it
// should be, and can't be fetched.
func (s *Set) Diff(ctx context.Context, id scstore.VolumeID, from, to scstore.Position, start scstore.BlockIndex, limit int) ([]scstore.Extent, error) {
	r, err := s.known(id)
	if err != nil {
		return nil, err
	}
	for _, at := range []scstore.Position{to, from} {
		if err := r.obtainMap(ctx, at); err != nil {
			return nil, err
		}
	}
	r.mu.Lock()
	t := r.table
	r.mu.Unlock()
	if t == nil {
		return nil, fmt.Errorf("changes of volume %s: %w", id, scstore.ErrNotFound)
	}
	return t.Next(ctx, from, to, start, limit)
}

// digest returns the digest of the blocks that changed between two marks, with their content at to.
// It identifies a branch.
func (r *Replica) digest(ctx context.Context, from, to scstore.Position) (scstore.Digest, error) {
	extents, err := r.changed(ctx, from, to)
	if err != nil {
		return scstore.Digest{}, err
	}
	return r.table.Digest(ctx, to, extents)
}
