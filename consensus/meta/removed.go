package meta

import (
	"scstore/consensus/meta/internal/subject"
	"scstore/consensus/meta/volumes"
)

// RemoveDisk removes everything that depends on a disk, in every kind of group: its
// replicas, memberships, pins and moves, and the wait for its report about a fork. Its id
// is never used again. Volumes that it owns get a new owner by Revoke and Promote.
// Result.Number is the number of records from which it was removed. Repeating it has no
// effect.
type RemoveDisk struct {
	Disk DiskID
}

func (o RemoveDisk) validate() error { return subject.ValidateDisk(o.Disk) }

func (o RemoveDisk) wire(c *subject.Codec) Op {
	subject.WireDisk(c, &o.Disk)
	return o
}

func (o RemoveDisk) apply(s *State) Result {
	if subject.Takes(s.group.ID, subject.ScopeVolumes) {
		return s.volumes().RemoveDisk(o.Disk)
	}
	s.members().RemoveHost(o.Disk)
	return Result{Code: CodeOK}
}

// AfterRemovals returns what removed hosts will not propose any more, although others wait for
// it. RemoveDisk ends everything else. Any other host may propose it, several times too.
//
//   - Forget, for a removed volume whose owner was removed: until then its base is in use
//   - ReportVM, for a virtual machine that ran there: until then it cannot be removed
//   - DetachPort, for the port through which the host reached exposed ports: until then it takes
//     an address
func (s *State) AfterRemovals() (list []Op) {
	for _, part := range s.parts {
		if heir, ok := part.(subject.Heir); ok {
			list = append(list, heir.AfterRemovals()...)
		}
	}
	return list
}

// Orphans compares a group of volumes with the namespace and the other groups, and returns
// remainders by id: Remove the volumes, DropRef the references. Commands in progress look
// the same. So the caller waits for a while, by its own clock, and calls it again before it
// removes anything. others contains every group that may have clones.
func Orphans(namespace, group *State, others map[GroupID]*State) []Orphan {
	states := make(map[GroupID]*volumes.State, len(others))
	for id, other := range others {
		states[id] = &other.volumeState
	}
	return group.volumes().Orphans(namespace.Inode, states)
}
