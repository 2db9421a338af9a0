package volumes

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/internal/base/invariant"
)

// EraFences is the distance between the first fences of two incarnations of the cluster. After the state from
// which a cluster was recovered, its lost majority may have granted more fences. No number is used twice.
const EraFences = 1_000_000

// Reincarnated reports whether a recovery lies between two fences of a volume.
func Reincarnated(earlier, later scstore.Fence) bool { return earlier/EraFences < later/EraFences }

// ClaimFork makes the volume wait for the report of a disk with data from before a recovery that the state does not
// know of. Their branch is based on nothing. Repeating it has no effect. Errors: ErrNotFound, ErrInvalid for a
// fence of this incarnation, ErrNoSpace.
type ClaimFork struct {
	ID    scstore.VolumeID
	Fence scstore.Fence // under which the data were written
	Disk  scstore.DiskID
}

func (o ClaimFork) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateFence(o.Fence), subject.ValidateDisk(o.Disk))
}

func (o ClaimFork) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	if _, code := s.admitted(o.Disk); code != subject.CodeOK {
		return v.refuse(code)
	}
	if slices.ContainsFunc(v.forks, func(f Fork) bool { return f.Waiting && f.Owner == o.Disk && f.Fence >= o.Fence }) {
		return subject.Result{Code: subject.CodeOK, ID: o.ID}
	}
	fence := o.Fence // names the branch, so each gets its own
	for _, f := range v.forks {
		if !Reincarnated(o.Fence, f.Fence) {
			fence = max(fence, f.Fence+1)
		}
	}
	for _, b := range s.Branches(o.ID) {
		if !Reincarnated(o.Fence, b.Fence) {
			fence = max(fence, b.Fence+1)
		}
	}
	switch {
	case !Reincarnated(fence+1, v.Fence):
		return v.refuse(subject.CodeNoFork)
	case len(v.forks) >= MaxForks:
		return v.refuse(subject.CodeLimit)
	}
	_, i := subject.Find(v.forks, fence, compareFork)
	v.forks = slices.Insert(v.forks, i, Fork{Fence: fence, Owner: o.Disk, Waiting: true})
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o ClaimFork) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.Fence)
	subject.WireDisk(c, &o.Disk)
	return o
}

// Reincarnate drops the intended moves, and gives each volume the first fence of another era. Owners stay. The
// lost majority may have taken any copy out of the in-sync set, so none is left in it.
func (s Subject) Reincarnate() {
	for _, id := range subject.SortedBy(s.moves, subject.CompareBytes[scstore.HandOffID]) {
		s.decide(s.moves[id], subject.OutcomeDropped)
	}
	for _, v := range s.records {
		if v.Kind != KindVolume || v.Fence == 0 || v.Life == Tombstone {
			continue
		}
		next := ((v.Fence+EraFences/2)/EraFences + 1) * EraFences
		if fork, _ := subject.Find(v.forks, v.Fence-1, compareFork); v.revoked && fork != nil { // Promote looks for it there
			fork.Fence = next - 1
		}
		v.Fence, v.grants = next, []Grant{{Fence: next, Holder: v.Holder, Start: v.Head}}
		if !invariant.Plants || s.group.Planted != subject.BugRecoversSet {
			v.endWords()
		}
		s.changed(v)
	}
}
