package meta

import "scstore/consensus/meta/volumes"

// eraCommands is more than a lost majority has applied after the state from which it is recovered. Events and
// leases are numbered by State.Applied.
const eraCommands = 1 << 32

// Reincarnate makes a group's state the first one of a new incarnation of the cluster. It is for a state that
// belongs to no log. No host is a member of a group any more, and all but the survivor are joining. They keep
// their volumes and copies.
func Reincarnate(s *State, survivor DiskID) {
	s.group.Applied += eraCommands
	if s.group.ID == GroupNamespace {
		s.group.Level = max(s.group.Level, LevelVoters) // for the first site
		s.members().Reincarnate(survivor)
		return
	}
	s.group.Level = max(s.group.Level, LevelFailover) // for ClaimFork
	s.volumes().Reincarnate()
}

// Reincarnated reports whether a recovery lies between two fences of a volume.
var Reincarnated = volumes.Reincarnated
