package replica

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/invariant"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/move"
	"scstore/internal/storage/replica/owner"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/readers"
	"scstore/internal/storage/replica/table"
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
//	to arrive at a position    blocks, mark, facts (Holds)
//	to write under a fence     facts (Fence, Head), then requests are served
//	to seal an epoch           data, mark, facts (Pending), then it is proposed
//	to lose a fence            requests fail, the table keeps a mark, facts (Left, Floor)
//	to hand over               requests stop, last epoch, facts (Draining), RELEASE and the entry
//
// Package core says which role the replica has, and when that changes.
//
// The Replica itself is the durable copy: its facts, its table and its role. It makes no decisions about replication. It describes itself
// to the two machines of package protocol (upkeep.go), and carries out their actions (actions.go).
type Replica struct {
	set   *Set
	id    scstore.VolumeID
	group atomic.Uint64 // a meta.GroupID; 0 until it is known

	reviews     schedule
	baseNeed    atomic.Uint32 // a core.BaseNeed, which the review of the base reads without mu
	shown       atomic.Pointer[shown]
	lagReviewed atomic.Bool // its lag from before the restart has been taken over, or is over
	pressure    pressure
	traffic     traffic
	devices     *device.Volume
	readers     readers.Registry
	owner       *owner.Runner
	writer      writer
	follower    follower

	// mu guards the fields below. It is held during a change of role, including the work on the local disk, and
	// never while waiting for the log or another host. A clone's is taken before that of its base.
	mu      sync.Mutex
	facts   core.Facts    // the same as on disk, unless unsaved
	unsaved bool          // the last attempt to write the facts failed
	unfiled []byte        // the facts in the log, if their file is older; see saveForFlush
	doubt   error         // says why the facts can't be relied on (doubt.go); nil if they can
	refused scstore.Fence // the Floor of the facts on disk
	table   *table.Table  // nil if this host has no data of the volume
	was     core.Role     // the role at the last check of the invariants

	copy       *protocol.Copy
	head       head
	backfill   backfill
	forks      forks
	flattening flattening
	arrival    arrival
	source     *move.Source // a running hand-off from this host
	target     *move.Target // a running hand-off to this host
	landed     bool         // that hand-off has got RELEASE

	earlier bool          // its facts are from before a recovery, and the state is not known to have the volume
	buried  bool          // the volume was removed, and so was this copy
	wakeup  chan struct{} // is closed and replaced when something changes
}

// newReplica returns the replica of a volume of which this host has nothing.
func newReplica(s *Set, id scstore.VolumeID) *Replica {
	r := &Replica{set: s, id: id, wakeup: make(chan struct{})}
	r.shown.Store(&shown{})
	r.traffic.tally.Total = &s.tally
	r.traffic.reuse.Host, r.traffic.reuse.Index, r.traffic.reuse.Volume = s.stock, &s.stock.Index, id
	r.writer = writer{r: r, sealing: newToken()}
	r.owner = owner.New(s.ownerHost, id, &r.writer)
	r.copy = protocol.NewCopy(protocol.Options{Volume: id, Peers: s.ownerHost.Peers})
	r.follower = follower{r: r, mapping: newToken(), cache: cache{r: r}}
	r.backfill = backfill{r: r, fetching: newToken()}
	r.devices = device.NewVolume(s.deviceHost, id, chain{r})
	r.head.r, r.forks.r, r.flattening.r = r, r, r
	return r
}

func (r *Replica) views() views { return views{r} }

func (r *Replica) groupID() meta.GroupID { return meta.GroupID(r.group.Load()) }

func (r *Replica) setGroup(g meta.GroupID) { r.group.Store(uint64(g)) }

// notifyWaiters wakes the callers of wait. mu is held.
func (r *Replica) notifyWaiters() {
	if invariant.Enabled {
		role := r.role()
		invariant.Check(r.was.MayBecome(role), "volume %s: this host was its %s, and is its %s: %+v", r.id, r.was, role, r.facts)
		r.was = role
	}
	r.show()
	r.markActive()
	close(r.wakeup)
	r.wakeup = make(chan struct{})
}

// wait waits until cond returns true or an error. cond is called with mu held. Errors: cond's,
// ctx's cause, ErrClosed.
func (r *Replica) wait(ctx context.Context, cond func() (bool, error)) error {
	for {
		r.mu.Lock()
		ok, err := cond()
		wakeup := r.wakeup
		r.mu.Unlock()
		if ok || err != nil {
			return err
		}
		select {
		case <-wakeup:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-r.set.ctx.Done():
			return fmt.Errorf("volume %s: %w", r.id, scstore.ErrClosed)
		}
	}
}

// size returns the volume's size in bytes. mu is held.
func (r *Replica) size() int64 {
	if r.table != nil {
		return r.table.SizeBytes()
	}
	return r.facts.SizeBytes
}
