package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// A guest that finds its disks as they were at different times may find a journal that is older than its data. So the
// owner of a VM with mode async seals all its volumes at one point in the order of the guest's writes: a moment.
//
// Copies fetch each volume at its own speed. So the state names the next moment for each host that has all volumes,
// and that host keeps its previous one until it has the next for every volume. A successor continues from there.

// Moment is the position of one volume in a moment of its VM.
type Moment struct {
	N        uint64           // State.Applied when it was recorded: the same for all volumes of the moment; 0: none
	Position scstore.Position // zero if a promote has left it out
}

// Sealed is one volume in a SealMoment.
type Sealed struct {
	ID       scstore.VolumeID
	Fence    scstore.Fence // of the owner
	Position scstore.Position
}

// SealMoment records that the heads of a VM's volumes are from one moment. Repeating it has no effect. Errors:
// ErrNotFound, ErrFenced, ErrBusy if the VM has other volumes or placements by now, one has a later head, or they
// have different owners.
type SealMoment struct {
	Volumes []Sealed // ascending
}

// Kind returns the number of the operation in the log.
func (SealMoment) Kind() subject.OpKind { return 149 }

func (o SealMoment) ids() []scstore.VolumeID {
	ids := make([]scstore.VolumeID, len(o.Volumes))
	for i, each := range o.Volumes {
		ids[i] = each.ID
	}
	return ids
}

func (o SealMoment) validate() error {
	for _, each := range o.Volumes {
		if err := subject.ValidateAll(subject.ValidateID(each.ID), validateFence(each.Fence), validatePosition(each.Position)); err != nil {
			return err
		}
	}
	if !subject.Rising(o.ids(), subject.CompareBytes[scstore.VolumeID]) {
		return fmt.Errorf("volumes are not in order, or twice: %w", scstore.ErrInvalid)
	}
	return validateMoved(len(o.Volumes))
}

func (o SealMoment) apply(s *State) subject.Result {
	for _, each := range o.Volumes {
		if v, refused := s.held(each.ID, each.Fence); v == nil {
			return refused
		} else if v.Head != each.Position {
			return v.refuse(subject.CodeStale)
		} else if v.Holder != s.records[o.Volumes[0].ID].Holder {
			return v.refuse(subject.CodeVMApart)
		}
	}
	first := o.Volumes[0].ID
	if !slices.Equal(s.SealedTogether(first), o.ids()) {
		return subject.Result{Code: subject.CodeStale, ID: first}
	}
	if !s.AtMoment(first) {
		for _, each := range o.Volumes {
			s.records[each.ID].moment = Moment{s.group.Applied, each.Position}
		}
		s.followMoments(s.records[first])
	}
	return subject.Result{Code: subject.CodeOK, ID: first}
}

// SealedTogether returns the volumes that have their moments in common with one, ascending; none if it has no moments.
func (s *State) SealedTogether(id scstore.VolumeID) []scstore.VolumeID {
	if v := s.records[id]; v == nil || v.placement.Mode != ModeAsync || s.group.Level < subject.LevelPromises {
		return nil
	}
	ids := s.Together(id)
	if len(ids) < 2 || slices.ContainsFunc(ids, func(other scstore.VolumeID) bool { return s.records[other].placement.Mode != ModeAsync }) {
		return nil
	}
	return ids
}

// AtMoment reports whether the heads of the volumes that are sealed together with one are their latest moment.
func (s *State) AtMoment(id scstore.VolumeID) bool {
	all := s.together(id)
	return all.latest() != 0 && !slices.ContainsFunc(all, func(v *volume) bool { return v.moment.Position != v.Head || v.Head == scstore.Position{} })
}

// machine has the records of volumes that are sealed together.
type machine []*volume

func (s *State) together(id scstore.VolumeID) (all machine) {
	for _, each := range s.SealedTogether(id) {
		all = append(all, s.records[each])
	}
	return all
}

// latest returns the number of the latest moment; 0 unless all volumes are in it.
func (all machine) latest() uint64 {
	if len(all) == 0 || slices.ContainsFunc(all, func(v *volume) bool { return v.moment.N != all[0].moment.N }) {
		return 0
	}
	return all[0].moment.N
}

// followMoments brings the moments that the copies keep and fetch up to date. While a promote is under way they stay as
// they are, so that each volume continues from the same one.
func (s *State) followMoments(v *volume) {
	if v.moment.N == 0 {
		return
	}
	all := s.together(v.ID)
	if slices.ContainsFunc(all, func(other *volume) bool { return other.revoked || other.Holder != v.Holder }) {
		return
	}
	if len(all) == 0 {
		s.endMoments(v)
	}
	done := map[scstore.DiskID]bool{}
	for _, each := range all {
		if !each.continues(each.moment.Position) {
			each.moment.Position = scstore.Position{}
		}
		for i := range each.replicas {
			if d := each.replicas[i].Disk; !done[d] {
				done[d] = true
				s.followerOf(all, d).advance(s.follows(all, d), s.disks[d] != nil && s.disks[d].Away)
			}
		}
	}
	for _, each := range all {
		s.changed(each)
	}
}

// continues reports whether the history can continue from a position, as no promote has left it out.
func (v *volume) continues(at scstore.Position) bool {
	p := v.point(at)
	return p != nil && p.Line == 0
}

// follows reports whether a disk has a copy of each volume, and their placements keep these up to date by moments. A local copy gets every
// write instead.
func (s *State) follows(all machine, d scstore.DiskID) bool {
	return !slices.ContainsFunc(all, func(v *volume) bool {
		r, _ := subject.Find(v.replicas, d, compareReplica)
		return r == nil || len(r.Holds) == 0 || d == v.Holder || v.placement.ModeAt(s.siteOf(d)) != ModeAsync
	})
}

// endMoments forgets the moments of a volume.
func (s *State) endMoments(v *volume) {
	v.moment = Moment{}
	for i := range v.replicas {
		v.replicas[i].kept, v.replicas[i].next = Moment{}, Moment{}
	}
	s.changed(v)
}

// follower is what one disk has of the volumes of a machine.
type follower struct {
	all      machine
	volumes  []*volume
	replicas []*replica // one for each of volumes
}

func (s *State) followerOf(all machine, d scstore.DiskID) follower {
	f := follower{all: all}
	for _, v := range all {
		if r, _ := subject.Find(v.replicas, d, compareReplica); r != nil {
			f.volumes, f.replicas = append(f.volumes, v), append(f.replicas, r)
		}
	}
	return f
}

// pick selects one of the moments of a volume and its replica.
type pick func(*volume, *replica) Moment

func noMoment(*volume, *replica) Moment         { return Moment{} }
func keptMoment(_ *volume, r *replica) Moment   { return r.kept }
func nextMoment(_ *volume, r *replica) Moment   { return r.next }
func latestMoment(v *volume, _ *replica) Moment { return v.moment }

// every reports whether all volumes are in a moment, and is returns true for each.
func (f follower) every(which pick, is func(*volume, *replica, scstore.Position) bool) bool {
	for i, v := range f.volumes {
		m := which(v, f.replicas[i])
		if m.N == 0 || m.N != which(f.volumes[0], f.replicas[0]).N || !v.continues(m.Position) || !is(v, f.replicas[i], m.Position) {
			return false
		}
	}
	return len(f.volumes) == len(f.all)
}

func (f follower) has(which pick) bool {
	return f.every(which, func(_ *volume, r *replica, at scstore.Position) bool { return r.holds(at) })
}

// canGet reports whether the disk can still arrive at a moment. A copy only goes forward.
func (f follower) canGet(which pick) bool {
	return f.every(which, func(v *volume, r *replica, at scstore.Position) bool {
		return r.holds(at) || v.newest(r).Compare(at) < 0 && v.completeAnywhere(at)
	})
}

// advance gives the disk its next moment. It finishes one before it begins another, so a slow copy still arrives.
func (f follower) advance(follows, away bool) {
	kept, next := noMoment, noMoment
	switch {
	case !follows:
	case f.has(latestMoment):
		kept = latestMoment
	case f.has(nextMoment):
		kept = nextMoment
	case f.has(keptMoment):
		kept = keptMoment
	}
	switch {
	case !follows:
	case !away && !f.has(nextMoment) && !f.has(latestMoment) && f.canGet(nextMoment):
		next = nextMoment
	case !away && f.canGet(latestMoment):
		next = latestMoment
	default:
		next = kept
	}
	for i, r := range f.replicas {
		had := r.kept.N != 0
		if r.kept, r.next = kept(f.volumes[i], r), next(f.volumes[i], r); had && r.kept.N == 0 {
			r.withinMs = 0 // the bound was about that moment
		}
	}
}

// keepsForMoment reports whether a replica keeps a position although no root may refer to it.
func (r *replica) keepsForMoment(at scstore.Position) bool {
	return r.kept.Position == at || r.next.Position == at
}

// eachMomentRoot calls f for the positions that other hosts keep for moments: the latest one, and those being fetched.
func (v *volume) eachMomentRoot(f func(scstore.Position, scstore.DiskID)) {
	if v.moment.N == 0 {
		return
	}
	if v.moment.Position != (scstore.Position{}) {
		f(v.moment.Position, "")
	}
	for i := range v.replicas {
		if r := &v.replicas[i]; r.next.N != 0 && !r.holds(r.next.Position) {
			f(r.next.Position, r.Disk)
		}
	}
}

// Common is a moment of which a disk has all volumes.
type Common struct {
	Disk      scstore.DiskID
	N         uint64
	Positions []scstore.Position // in the order of Together
}

// Commons returns the newest moment of each disk that has one for the VM of a volume, by disk.
func (s *State) Commons(id scstore.VolumeID) (list []Common) {
	all := s.together(id)
	if len(all) == 0 {
		return nil
	}
	for i := range all[0].replicas {
		d := all[0].replicas[i].Disk
		if f := s.followerOf(all, d); f.has(keptMoment) {
			c := Common{Disk: d, N: f.replicas[0].kept.N}
			for _, r := range f.replicas {
				c.Positions = append(c.Positions, r.kept.Position)
			}
			list = append(list, c)
		}
	}
	return list
}

func (m *Moment) wire(c *subject.Codec) {
	subject.Number(c, &m.N)
	c.Position(&m.Position)
}

func (o SealMoment) wire(c *subject.Codec) subject.Op {
	subject.List(c, &o.Volumes, subject.MaxMoveVolumes, func(c *subject.Codec, each *Sealed) {
		c.Fixed(each.ID[:])
		subject.Number(c, &each.Fence)
		c.Position(&each.Position)
	})
	return o
}
