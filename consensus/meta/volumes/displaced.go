package volumes

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// A failback has to tell the volumes that a failover has taken from a site from those that people have moved away.

// DisplacedFrom returns the owner from which a promote or a takeover has taken a volume. It is empty if there was none, if the volume has
// returned there, or if it has been moved to another site since. Below subject.LevelHosts, only the latest takeover is known.
func (s *State) DisplacedFrom(id scstore.VolumeID) scstore.DiskID {
	v := s.records[id]
	switch {
	case v == nil:
		return ""
	case v.displacedFrom == "" && v.protection.Last.To != "" && v.protection.Last.Fence+1 == v.Fence:
		return v.protection.Last.From
	}
	return v.displacedFrom
}

// notePromote follows a promote. The loss of a host at the site to which a volume has failed over does not change where it came from.
func (s *State) notePromote(v *volume, former scstore.DiskID) {
	here := s.siteOf(v.Holder)
	fromAfar := v.displacedFrom != "" && s.siteOf(v.displacedFrom) != here
	if s.group.Level >= subject.LevelHosts && former != v.Holder && (s.siteOf(former) != here || !fromAfar) {
		v.displacedFrom = former
	}
}

// noteHandOff follows a planned move.
func (s *State) noteHandOff(v *volume, former scstore.DiskID) {
	if v.Holder == v.displacedFrom || s.siteOf(former) != s.siteOf(v.Holder) {
		v.displacedFrom = ""
	}
}
