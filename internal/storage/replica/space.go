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
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// Copies stop before guests do: they leave this much free space to guests, or this part of a small
// disk.
const (
	copyReserve      = 256 << 20
	copyReserveShare = 64
	// roomEvery is how many bytes a copy stages between two checks of the free space.
	roomEvery = 4 << 20
	// roomAge is how long the result of a check is valid for the decision to begin a copy.
	roomAge = time.Second
)

// room is the space that copies may still use on this host's disk.
type room struct {
	left atomic.Int64 // bytes, at the last check
	at   atomic.Int64 // when that was, now(); 0: never
}

// checkRoom returns how many bytes copies may still use. It is negative if guests need the space.
func (s *Set) checkRoom() int64 {
	total := int64(s.o.Blocks.Stats().TotalBytes)
	left := s.o.Blocks.Room() - min(copyReserve, total/copyReserveShare)
	s.room.left.Store(left)
	s.room.at.Store(int64(max(s.now(), 1)))
	return left
}

// roomy reports whether copies had space at the last check, which is at most roomAge old.
func (s *Set) roomy() bool {
	if at := s.room.at.Load(); at == 0 || s.now()-time.Duration(at) > roomAge {
		return s.checkRoom() > 0
	}
	return s.room.left.Load() > 0
}

// lack describes a copy that does not fit on this host's disk.
type lack struct {
	to    scstore.Position // its next position
	needs int64            // bytes, in the manifests so far
}

// Lacking is a copy that waits for space on this host.
type Lacking struct {
	ID         scstore.VolumeID
	To         scstore.Position
	NeedsBytes int64 // that it would write, as far as is known
	LacksBytes int64 // that have to be freed before it starts again
}

// Lacking returns the copies that wait for space, by volume.
func (s *Set) Lacking() (list []Lacking) {
	for _, r := range s.notable() {
		if l := r.shown.Load().lacks; l != nil {
			list = append(list, Lacking{ID: r.id, To: l.to, NeedsBytes: l.needs})
		}
	}
	if len(list) > 0 {
		left := s.checkRoom()
		for i := range list {
			list[i].LacksBytes = max(list[i].NeedsBytes-left, scstore.BlockSize)
		}
	}
	return list
}

// spend counts staged bytes. Errors: ErrNoSpace if guests need the space.
func (j *jump) spend(s *Set, bytes int) error {
	if j.unseen.Add(int64(bytes)) < roomEvery {
		return nil
	}
	j.unseen.Store(0)
	if left := s.checkRoom(); left <= 0 {
		return fmt.Errorf("%d bytes less than guests of this host are kept: %w", -left, scstore.ErrNoSpace)
	}
	return nil
}

// weigh checks whether a copy that did not fit before fits now. It reads the size from manifests,
// before any block is fetched. If it fits only without its present position, it gives that up first
// (yieldOld). Errors: ErrNoSpace.
func (s *Set) weigh(ctx context.Context, r *Replica, p plan) error {
	r.mu.Lock()
	again := r.lacks != nil
	r.mu.Unlock()
	if !again {
		return nil
	}
	blocks, old := uint64(0), uint64(0)
	for rest := (scstore.Extent{Count: uint64(p.size) / scstore.BlockSize}); rest.Count > 0; {
		delta, err := propagate.NewJump(propagate.JumpOptions{Volume: r.id, From: r.changesSince(p.from), To: p.to, Window: rest, Root: root})
		if err == nil {
			err = s.peer(p.holders[0], quicnet.ClassManifest).Manifest(ctx, delta)
		}
		if err != nil {
			return err
		}
		zeros := delta.Zeros(volume.HoleSpanDigest())
		data := propagate.Subtract(delta.Changed(), zeros)
		blocks += scstore.CountBlocks(data)
		for _, changed := range [][]scstore.Extent{data, zeros} {
			replaced, err := r.onlyAt(ctx, p.from, changed)
			if err != nil {
				return err
			}
			old += scstore.CountBlocks(replaced)
		}
		rest = scstore.Extent{First: delta.Window().End(), Count: uint64(rest.End() - delta.Window().End())}
	}
	needs := int64(blocks) * scstore.BlockSize
	left := s.checkRoom()
	r.mu.Lock()
	defer r.mu.Unlock()
	if needs <= left {
		return nil
	}
	r.setLack(&lack{p.to, needs})
	if needs <= left+int64(old)*scstore.BlockSize {
		r.yields = p.from
		return fmt.Errorf("it takes %d bytes, which are free only without those of the present position: %w", needs, scstore.ErrNoSpace)
	}
	return fmt.Errorf("it takes %d bytes, and %d are left for copies: %w", needs, max(left, 0), scstore.ErrNoSpace)
}

// onlyAt returns the blocks among some extents that are stored here for one position of the copy alone.
func (r *Replica) onlyAt(ctx context.Context, at scstore.Position, extents []scstore.Extent) ([]scstore.Extent, error) {
	r.mu.Lock()
	t := r.table
	i := slices.Index(t.Marks(), at)
	r.mu.Unlock()
	if i < 1 || len(extents) == 0 {
		return nil, nil
	}
	here, err := t.Data(at, extents...)
	if err != nil {
		return nil, err
	}
	since, err := t.Between(ctx, t.Marks()[i-1], at, t.Blocks())
	return propagate.Intersect(here, since), err
}

// yieldOld gives up the copy's present position if the next one fits only without it. The log decides
// that first. Then the next plan fetches the map of the next position, blocks that have not changed
// stay, and the others are fetched once the old ones are gone. mu is held.
func (r *Replica) yieldOld(v *core.View) {
	at, s := r.yields, r.set
	if at == (scstore.Position{}) || !r.facts.IsComplete(at) || r.jump != nil { // the jump that found it too large is ending
		return
	}
	mine, _ := v.Mine()
	switch {
	case !r.follows() || v.IsRoot(at) || slices.Contains(r.keptByBackfill(), at) || len(r.readers) > 0 || len(v.Sources(v.Record.Head, s.rtt)) == 0:
		r.yields = scstore.Position{} // the next attempt to jump weighs again
	case slices.Contains(mine.Holds, at):
		s.proposer.Release(v.Group, r.id, at, false)
	case !slices.Contains(s.proposer.Reported(v.Group, r.id, v.Reported), at):
		r.facts.DropComplete(at)
		r.retryAt = 0
		_ = r.save() // the next save repeats it
		s.log.Info("a copy gives up its position, because the next one does not fit beside it", "volume", r.id, "position", at.String())
	}
}

// noRoom handles a jump that ran out of space. Its staged blocks are discarded, and the copy
// waits until there is space, or until nothing needs it. mu is held.
func (r *Replica) noRoom(p plan, got propagate.Progress) {
	if r.lacks == nil || r.lacks.to != p.to {
		r.setLack(&lack{p.to, int64(max(got.Blocks, 1)) * scstore.BlockSize})
	}
	r.giveBack(p.from)
}

// giveBack discards the blocks that are staged above the mark of a position. mu is held, and no
// jump is under way.
func (r *Replica) giveBack(from scstore.Position) {
	if r.table == nil || r.facts.Jump == nil {
		return
	}
	if err := r.rollBack(from); err != nil {
		r.set.log.Warn("what a copy has staged is still here", "volume", r.id, "err", err)
	}
	r.verified.spans = nil
	r.set.o.Blocks.Reclaim()
}

// wants reports whether the placement, a caller or a VM requires a copy on this host. Without a
// placement, existing copies stay while there is space, except for those that Acquire has made. mu is held.
func (r *Replica) wants(v *core.View) bool {
	s, sites, h := r.set, v.Placement.Sites, r.here()
	lazily := v.Placement.Mode == meta.ModeLazy && slices.Contains(sites, v.Site)
	switch {
	case v.Tenure.Phase == meta.PhaseRevoked: // the promote may continue from any copy, and the others may be lost
		return true
	case lazily, core.PlacedWhole(v, &h), v.Record.Kind == meta.KindImage && s.o.Wanted(r.id):
		return true
	case r.facts.Acquired:
		return len(r.facts.Holds) > 0 && v.OnlyStable()
	}
	return v.Record.Kind == meta.KindBranch || len(sites) == 0 && s.roomy() && s.lacking.Load() == 0
}

// setLack records that a copy lacks space; nil: it does not. mu is held.
func (r *Replica) setLack(l *lack) {
	switch {
	case l != nil && r.lacks == nil:
		r.set.lacking.Add(1)
	case l == nil && r.lacks != nil:
		r.set.lacking.Add(-1)
	}
	r.lacks = l
	r.show()
}

// follows reports whether this host only copies the writes of another one, and no promote waits for
// it. mu is held.
func (r *Replica) follows() bool {
	role := r.role()
	return (role == core.Copy || role == core.Absent) && !r.moving.reports
}

// unwanted reports whether neither a placement nor a clone needs the copy. Then it also stops the
// jump, and asks the log to release this disk. mu is held.
func (r *Replica) unwanted(v *core.View, wants []scstore.Position) bool {
	s := r.set
	r.leaving, r.released = false, false
	if r.table == nil || !r.follows() || v.Tenure.Holder == v.Disk || !v.Current() || len(wants) > 0 || r.wants(v) || r.jump != nil && !r.jump.copies {
		return false
	}
	r.setLack(nil)
	r.stopJump()
	for _, pin := range v.Pins {
		if pin.Kind == meta.PinJump && pin.Disk == s.o.Disk {
			s.proposer.Propose("unpin"+r.id.String(), r.groupID(), meta.DropPin{ID: r.id, Pin: pin.ID})
			return true
		}
	}
	fetched := slices.ContainsFunc(v.Tethers, r.facts.IsComplete) // by the new owner, and the other copies may be down
	if len(r.readers) == 0 && s.now() >= r.keep && !s.isBase(r.id) && !fetched {
		r.release(v)
	}
	return true
}

// release asks the log to release this disk from a copy that this host does not need, and records
// the result. The log refuses while other hosts need the copy. mu is held.
func (r *Replica) release(v *core.View) {
	s := r.set
	_, held := v.Mine()
	head := v.Record.Head
	elsewhere := head == (scstore.Position{}) || slices.ContainsFunc(v.CompleteHolders(head), func(d meta.DiskID) bool { return d != v.Disk })
	r.leaving = elsewhere && (!held || v.Releasable)
	if r.leaving && held && !v.Dispensable(s.o.Hears) {
		r.leaving = false
		r.reviewLater() // nothing in the log says when a host answers again
	}
	if !r.leaving || len(s.proposer.Reported(v.Group, r.id, v.Reported)) > 0 {
		return
	}
	if held {
		s.proposer.Release(v.Group, r.id, scstore.Position{}, false)
	}
	r.released = !held
}

// isBase reports whether a volume here is based on this one.
func (s *Set) isBase(id scstore.VolumeID) bool { return table.IsBase(s.o.Blocks, id) }

// leave discards the staged blocks of a copy that is not needed, and removes the copy once the
// log has released this disk. mu is held.
func (r *Replica) leave() {
	if j := r.facts.Jump; j != nil && j.To != (scstore.Position{}) && !j.Map && r.follows() && r.jump == nil {
		r.giveBack(j.From)
	}
	if r.released && r.follows() && r.jump == nil && r.fill == nil && r.table != nil && len(r.readers) == 0 {
		if err := r.removeCopy(); err != nil && !errors.Is(err, scstore.ErrBusy) { // a clone is here
			r.set.log.Warn("a copy that is not needed any more can't be removed", "volume", r.id, "err", err)
		}
	}
}

// removeCopy removes the copy of a volume that other hosts keep. The facts stay, with the fence
// that this host refuses. mu is held.
func (r *Replica) removeCopy() error {
	if err := r.deleteTable(); err != nil {
		return err
	}
	r.facts.Holds, r.facts.Jump, r.facts.Partial = nil, nil, scstore.Position{}
	r.facts.Acquired, r.verified.spans = false, nil
	r.set.log.Info("a copy that is not needed any more was removed", "volume", r.id)
	r.set.roomMade()
	r.ring()
	return r.save()
}

// roomMade makes copies that wait for space try again.
func (s *Set) roomMade() {
	s.room.at.Store(0)
	s.o.Blocks.Reclaim()
}
