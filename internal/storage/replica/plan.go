package replica

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

const (
	pinLease   = 60 * time.Second // lease on a jump's target; renewed after a third of it
	jumpRetry  = 500 * time.Millisecond
	maxRetry   = 30 * time.Second
	jumpEvents = 64 // that jumps may fail in a row before the pause stops growing
)

// plan describes the next jump.
type plan struct {
	from, to scstore.Position
	size     int64 // of the volume, in bytes
	base     scstore.VolumeID
	baseAt   scstore.Position
	holders  []meta.DiskID // complete at to, the best first
	maps     bool          // only the map of to is needed for now
}

// due lists the tasks that a review starts in the background.
type due struct {
	seal, jump, fill, refetch, backfill bool
	plan                                plan               // of the jump
	together                            []scstore.VolumeID // the volumes of the seal, if it is one of several
}

// upkeep does the regular work of a replica, apart from its role. It removes positions that nobody
// needs, proposes sealed epochs, reports new positions, renews leases, and returns the tasks for
// the background. The replica rests if there is nothing to do or to wait for. mu is held.
func (r *Replica) upkeep(v *core.View) (d due) {
	r.facts.ForgetCommitted(v)
	r.followTiming(v)
	r.commitPending() // before the work on the disk: a flush may wait for it
	inSync := r.keepInSync(v)
	r.endLeftOut(v)
	if err := r.grow(v.Record.SizeBytes); err != nil {
		r.set.log.Error("a volume does not grow", "volume", r.id, "err", err)
	}
	r.prune(v)
	r.followFlatten(v)
	r.noteReplaced(v)
	r.noteInvitation(v)

	h := r.here()
	wants, maps := r.set.wantedByClones(v)
	wants = r.withAcquired(wants)
	lazily := core.PlacedLazily(v, &h)
	r.lazy = r.follows() && h.HasAll(wants) && (lazily || maps && !core.PlacedWhole(v, &h))
	r.follow = r.lazy && lazily
	r.sparse = r.lazy || r.follows() && v.Record.Kind == meta.KindVolume && h.HasAll(wants) && !core.PlacedWhole(v, &h)
	r.needBase(v, &h, len(wants) > 0, maps)
	r.noteAge(v, &h)
	r.keepReads(v)
	r.keepLongReads(v, &h)
	r.wanted = !r.unwanted(v, wants)
	r.yieldOld(v)
	reported := r.report(v, &h)
	r.tellLost(v, &h)
	r.catchUp()
	r.exposed = r.onlySince(v)
	d.seal, d.together = r.sealDue(v), v.Together
	d.plan, d.jump = r.plan(v, &h, wants)
	d.fill = r.fillDue()
	d.refetch = r.refetchDue()
	d.backfill = r.backfillDue(v, &h)
	if !r.wanted {
		r.leave()
	}
	r.show()
	if !reported || !inSync || !r.settled(v, &h, wants) {
		r.stir()
	}
	return d
}

// start starts the tasks that are due. mu is not held.
func (r *Replica) start(d due) {
	if d.seal {
		r.sealByTime(d.together)
	}
	switch {
	case d.jump && d.plan.maps:
		r.set.startMap(r, d.plan)
	case d.jump:
		r.set.startJump(r, d.plan)
	}
	if d.fill {
		r.set.startFill(r)
	}
	if d.refetch {
		r.set.startRefetch(r)
	}
	if d.backfill {
		r.set.startBackfill(r)
	}
}

// settled reports whether a replica has nothing to do and nothing to wait for. Then only an event
// of the log, or an action of this host, can change that. mu is held.
func (r *Replica) settled(v *core.View, h *core.Here, wants []scstore.Position) bool {
	busy := r.lacks != nil || r.leaving || r.unsaved || r.jump != nil || r.fill != nil || r.moving.reports || r.backfill.lacks || r.unflattened(v)
	if busy || len(h.Pending) > 0 || h.Jump != nil || h.Partial != (scstore.Position{}) && !r.sparse || !h.HasAll(wants) || !r.follow && len(r.readAt()) > 0 {
		return false
	}
	for _, pin := range v.Pins {
		if pin.Disk == v.Disk {
			return false
		}
	}
	head := v.Record.Head
	switch r.role() {
	case core.Target, core.Source, core.InDoubt, core.Keeper:
		return false
	case core.Owner, core.Fenced:
		due := r.device == nil || (r.device.written.Load() != 0 || r.nameless() || v.MomentDue()) && v.Followed()
		return !due && (h.Head == scstore.Position{} || h.IsComplete(h.Head))
	case core.Absent, core.Making, core.Copy, core.Learner, core.Doubtful:
	}
	if r.lazy {
		shown := !r.follow || head == (scstore.Position{}) || h.NewestMap(v) == head
		return shown && !r.mapsOn && !r.refetching && len(r.newer) == 0
	}
	return head == (scstore.Position{}) || h.IsComplete(head) || !core.PlacedWhole(v, h)
}

// need says how much of a volume's base must be on this host.
type need = uint32

// The needs, in ascending order.
const (
	needNothing need = iota
	needMap          // the map is enough for a lazy copy
	needAll
)

// wantedByClones returns the positions of this volume on which clones on this host are based, in
// ascending order. maps reports whether a map is enough for one of them.
func (s *Set) wantedByClones(v *core.View) (wants []scstore.Position, maps bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, root := range v.Roots { // rising
		clone := s.replicas[root.Clone]
		if root.Kind != meta.RootClone || clone == nil {
			continue
		}
		switch clone.needs.Load() {
		case needMap:
			maps = true
		case needAll:
			if n := len(wants); n == 0 || wants[n-1] != root.Position {
				wants = append(wants, root.Position)
			}
		}
	}
	return wants, maps
}

// needBase records how much of the base must be here: for this replica, and for clones that are
// based on it. If that has changed, the base is reviewed. mu is held.
func (r *Replica) needBase(v *core.View, h *core.Here, wanted, maps bool) {
	if v.Record.Base.IsZero() || !v.BaseHere || v.Record.Kind == meta.KindBranch {
		return
	}
	lazy := r.follows() && core.PlacedLazily(v, h) || r.sparse && h.Table && len(h.Holds) == 0
	need := needNothing
	switch {
	case wanted, !lazy && (h.Table || h.Target || h.Fence != 0 || core.PlacedWhole(v, h)):
		need = needAll
	case lazy, maps:
		need = needMap
	}
	if r.needs.Swap(need) != need {
		r.set.join(v.Record.Base, v.Group).nudge()
	}
}

// join returns a volume's replica, and sets its group.
func (s *Set) join(id scstore.VolumeID, g meta.GroupID) *Replica {
	r := s.replica(id)
	r.group.CompareAndSwap(0, uint64(g))
	return r
}

// plan returns the next jump of the copy, if one can start now. The copy needs a lease on the
// target first. plan also releases leases that are no longer needed. mu is held.
func (r *Replica) plan(v *core.View, h *core.Here, wants []scstore.Position) (plan, bool) {
	rec, role := v.Record, r.role()
	switch {
	case role != core.Absent && role != core.Copy, v.Owns(), rec.Life != meta.Live, rec.Head == scstore.Position{}:
		return plan{}, false
	case !v.Current(): // an old state could send the copy back
		return plan{}, false
	case r.jump != nil:
		r.keepLease(v)
		return plan{}, false
	case r.leaving, r.ahead(v) && h.HasAll(wants):
		return plan{}, false
	case r.lazy:
		to := scstore.Position{}
		if r.follow {
			r.setLack(nil)
			to = r.nextMap(v, h)
			r.unpin(core.MapUnpins(v, h, to))
		}
		return r.planMap(v, to)
	}
	p := plan{from: h.Newest(v), size: rec.SizeBytes, base: rec.Base, baseAt: rec.BasePosition}
	to, unpin := core.NextCopy(v, h, wants, r.lacks != nil && r.set.now() < r.retryAt)
	r.unpin(unpin)
	if p.to = to; to == (scstore.Position{}) || r.set.now() < r.retryAt {
		return plan{}, false
	}
	if at := h.Partial; at != (scstore.Position{}) && !core.PlacedLazily(v, h) && (at == to || len(v.Sources(at, r.set.rtt)) > 0 && r.failures == 0) {
		return plan{}, false // the blocks that are missing here are fetched first
	}
	if h.Marked(to) {
		r.facts.Partial = to // its missing blocks are fetched at this position: a branch may be based on it
		_ = r.save()         // the next save repeats it
		return plan{}, false
	}
	if shown := h.NewestMap(v); shown.Compare(p.from) > 0 && to.Compare(shown) > 0 {
		return r.planMap(v, to) // missing blocks are fetched at the new position then, and present ones stay
	}
	if p.holders = v.Sources(to, r.set.rtt); len(p.holders) == 0 || !r.leased(v, to) {
		return plan{}, false
	}
	return p, r.set.hasBase(rec.Base, rec.BasePosition)
}

// pinID returns the id of this disk's lease of a kind on a position.
func (s *Set) pinID(id scstore.VolumeID, at scstore.Position, kind meta.PinKind) meta.PinID {
	return pinIDOf(s.o.Disk, id, at, kind)
}

func pinIDOf(disk meta.DiskID, id scstore.VolumeID, at scstore.Position, kind meta.PinKind) (pin meta.PinID) {
	h := sha256.New()
	h.Write([]byte{byte(kind)})
	h.Write(id[:])
	h.Write([]byte(disk))
	h.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(at.Fence)), uint64(at.Epoch)))
	copy(pin[:], h.Sum(nil))
	return pin
}

// unpin releases leases, one at a time.
func (r *Replica) unpin(pins []meta.PinID) {
	for _, pin := range pins {
		r.set.proposer.Propose("unpin"+r.id.String(), r.groupID(), meta.DropPin{ID: r.id, Pin: pin})
	}
}

// leased reports whether other hosts keep the target of a jump. If not, it proposes a lease. mu is
// held.
func (r *Replica) leased(v *core.View, to scstore.Position) bool {
	stays := v.Stays(to)
	switch {
	case stays:
	case v.Placement.Mode == meta.ModeSync && to == v.Record.Head:
		r.set.proposer.Propose("pin"+r.id.String(), v.Group, meta.PinHead{PutPin: r.pin(to)})
	default:
		r.putPin(to)
	}
	return stays
}

func (r *Replica) pin(at scstore.Position) meta.PutPin {
	return meta.PutPin{ID: r.id, Pin: meta.Pin{
		ID: r.set.pinID(r.id, at, meta.PinJump), Kind: meta.PinJump, Position: at, Disk: r.set.o.Disk, LeaseMs: pinLease.Milliseconds(),
	}}
}

// putPin leases a position, or renews the lease. mu is held.
func (r *Replica) putPin(at scstore.Position) {
	if r.set.proposer.Propose("pin"+r.id.String(), r.groupID(), r.pin(at)) {
		r.lease.at, r.lease.asked = at, r.set.now()
	}
}

// keepLease renews the lease on the target of the running jump, when a third of the lease has
// passed since this host last proposed it. A lease from before this start is renewed at once. mu is
// held.
func (r *Replica) keepLease(v *core.View) {
	due := r.lease.at != r.jump.to || r.set.now()-r.lease.asked >= pinLease/3
	for _, pin := range v.Pins {
		if due && pin.Kind == meta.PinJump && pin.Disk == v.Disk && pin.Position == r.jump.to {
			r.putPin(pin.Position)
		}
	}
}

// failed delays the next jump. mu is held.
func (r *Replica) failed() {
	r.failures = min(r.failures+1, jumpEvents)
	r.retryAt = r.set.now() + backoff(r.failures)
}

// backoff returns the pause after some failures in a row.
func backoff(failures int) time.Duration { return min(jumpRetry<<min(failures, 10), maxRetry) }
