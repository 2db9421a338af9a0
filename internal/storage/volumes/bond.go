package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
)

// bond is what keeps the record of a volume in its group of the log. A clone shares the group of its base, because each
// host decides from one state what it keeps of both.
type bond struct {
	place
	clones        []meta.Record // those in use, and those in the trash
	removedClones int           // whose data some host has not deleted yet
	hasBranches   bool
	formerOwner   meta.HostID // which has not reported since a promote, and may bring a branch
	timed         bool        // its placement has times, which the group cannot pass on below meta.LevelTies
	port          error       // the refusal for a port of a network, which names the group
}

// bondOf returns the bond of a volume, apart from its ports.
func bondOf(s *meta.State, p place) bond {
	b := bond{place: p}
	b.Record, _ = s.Get(p.ID)
	for _, ref := range s.Refs(p.ID) {
		switch clone, known := s.Get(ref.Clone); {
		case !known || clone.Life == meta.Tombstone:
			b.removedClones++
		case clone.Kind == meta.KindBranch:
			b.hasBranches = true
		default:
			b.clones = append(b.clones, clone)
		}
	}
	for _, fork := range s.Forks(p.ID) {
		if fork.Waiting {
			b.formerOwner = fork.Owner
		}
	}
	placement, _ := s.PlacementOf(p.ID)
	b.timed = placement.Protects() && s.Level() < meta.LevelTies
	return b
}

// toFlatten returns the volumes that have to be flattened before this one can change its group.
func (b bond) toFlatten() []meta.Record {
	if b.Base.IsZero() {
		return b.clones
	}
	return append([]meta.Record{b.Record}, b.clones...)
}

// weight is zero if the volume is free to go, and otherwise grows with the effort to free it.
func (b bond) weight() int {
	if b.hasBranches || b.formerOwner != "" || b.port != nil {
		return meta.MaxRecords
	}
	weight := len(b.toFlatten())
	if b.removedClones > 0 || b.timed {
		weight++
	}
	return weight
}

// refusal tells a user how to free the volume by hand, or returns nil if it is free. It names no clone, because a clone may
// belong to another tenant.
func (b bond) refusal(hostName func(meta.HostID) string) error {
	name := shell.Operand(b.Name)
	refuse := func(cause, remedy string, args ...any) error {
		err := fmt.Errorf("volume %q cannot be combined with the other disks, because %s: %w", b.Name, cause, scstore.ErrInvalid)
		return scstore.Hint(err, remedy, args...)
	}
	switch {
	case b.port != nil:
		return fmt.Errorf("volume %q cannot be combined with the other disks: %w", b.Name, b.port)
	case b.formerOwner != "":
		return refuse("its former owner "+hostName(b.formerOwner)+" has not returned since a failover",
			"start or remove that host; or %s", useAClone(b.Name))
	case b.hasBranches:
		return refuse("it has branches", "remove them (scstore volume info %s lists them); or %s", name, useAClone(b.Name))
	case !b.Base.IsZero():
		return refuse("it has a base", "run scstore volume flatten %s", name)
	case slices.ContainsFunc(b.clones, func(r meta.Record) bool { return !r.InTrash }):
		return refuse("it has clones", "flatten the clones; list them with scstore volume info %s", name)
	case len(b.clones) > 0:
		return refuse("it has clones in the trash", "find them with scstore trash ls, and delete them permanently with scstore trash rm")
	case b.removedClones > 0:
		return refuse("the data of its removed clones are not deleted yet", "start every host that has them (scstore host ls)")
	case b.timed:
		return refuse("it has sync mode or automatic failover, and a host is down or runs a release before 0.5",
			"start and upgrade all hosts, or switch %s to async mode and manual failover for now", name)
	}
	return nil
}

// useAClone returns the advice that works for any volume that cannot leave its group.
func useAClone(volume string) string {
	snapshot := shell.Operand(volume + "@copy")
	return fmt.Sprintf("use a clone of it: run scstore volume snapshot %[1]s, and then scstore volume clone %[1]s NEW", snapshot)
}
