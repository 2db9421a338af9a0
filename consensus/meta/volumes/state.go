package volumes

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of one state. 100,000 volumes with typical names and histories and two replicas
// make a state snapshot of about 200 MiB.
const (
	MaxRecords = 1 << 17 // volumes, images, branches and tombstones

	// MaxRecordsBytes is the encoded length of all records beyond which they may only grow
	// by commits and reports of the head, whose history is bounded.
	MaxRecordsBytes = 256 << 20
)

// Machines are the virtual machines of the group, which have volumes as disks.
type Machines interface {
	// Uses reports whether a volume is a disk of a VM.
	Uses(scstore.VolumeID) bool
	// CheckMove returns CodeOK if the VMs allow a hand-off of the volumes, or else the refusal.
	CheckMove(from scstore.DiskID, moved []scstore.VolumeID) subject.Result
	// Resume is called when the hand-off of the volumes is decided.
	Resume(moved []scstore.VolumeID)
	// EndRun is called before the owner's right to write a volume is revoked: by the cluster, or by a person.
	EndRun(id scstore.VolumeID, byCluster bool)
	// Together returns the volumes of the VM that has a volume, ascending; without a VM, the volume.
	Together(scstore.VolumeID) []scstore.VolumeID
}

// State has the volumes of a group. Its exported methods are queries, which meta.State promotes.
type State struct {
	group    *subject.Group
	machines Machines

	disks    map[scstore.DiskID]*disk
	moves    map[scstore.HandOffID]*Move
	decided  map[scstore.HandOffID]*Decision
	records  map[scstore.VolumeID]*volume
	forwards map[scstore.VolumeID]*Forwarding
	ties     map[scstore.VolumeID][]scstore.VolumeID // for each tied volume, all of its tie

	// Derived.
	bytes   int                      // encoded length of the records
	writers map[scstore.DiskID]int   // number of volumes that each disk owns
	based   map[scstore.VolumeID]int // number of records with this base

	kinds map[Kind]int // see Count
	live  subject.Tally
	noted map[scstore.VolumeID]int // the few that are unsettled, degraded, pinned, or on their way between groups; each is 1

	promised  map[scstore.VolumeID]int // see Promised; each is 1
	undecided int

	withPast  map[scstore.VolumeID]int // see Past.Volumes; each is 1
	pastBytes int                      // encoded length of their pasts
}

// Subject is a State with the methods that only package meta and other subjects call.
type Subject struct{ *State }

// Init makes s the state of a new group.
func Init(s *State, group *subject.Group, machines Machines) Subject {
	*s = State{
		group:    group,
		machines: machines,
		disks:    map[scstore.DiskID]*disk{},
		moves:    map[scstore.HandOffID]*Move{},
		decided:  map[scstore.HandOffID]*Decision{},
		records:  map[scstore.VolumeID]*volume{},
		writers:  map[scstore.DiskID]int{},
		based:    map[scstore.VolumeID]int{},
		kinds:    map[Kind]int{},
		noted:    map[scstore.VolumeID]int{},
		promised: map[scstore.VolumeID]int{},
		withPast: map[scstore.VolumeID]int{},
		forwards: map[scstore.VolumeID]*Forwarding{},
		ties:     map[scstore.VolumeID][]scstore.VolumeID{},
	}
	return Subject{s}
}

// Apply implements subject.Part.
func (s Subject) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Empty implements subject.Part.
func (s Subject) Empty() bool {
	return len(s.disks)+len(s.moves)+len(s.decided)+len(s.records)+len(s.forwards) == 0
}

// Writable returns CodeOK with the id, fence and head of a volume, or why it cannot be written.
func (s Subject) Writable(id scstore.VolumeID) subject.Result {
	v, refused := s.writable(id)
	if v == nil {
		return refused
	}
	return subject.Result{Code: subject.CodeOK, ID: id, Fence: v.Fence, Position: v.Head}
}

// Owner returns the owner of a volume that exists; "" if it has none, as after Revoke (I4).
func (s Subject) Owner(id scstore.VolumeID) scstore.DiskID { return s.records[id].Holder }

// Moving reports whether a hand-off of a volume that exists is intended.
func (s Subject) Moving(id scstore.VolumeID) bool { return !s.records[id].intent.IsZero() }

// Removed reports whether a disk was removed from the group.
func (s Subject) Removed(d scstore.DiskID) bool { return s.removed(d) }

var _ subject.Lessor = Subject{}

// Leases implements subject.Lessor.
func (s Subject) Leases(f func(l subject.Lease, ms int64)) {
	for _, m := range s.moves {
		f(subject.Lease{Kind: subject.LeaseMove, Move: m.ID, Renewal: m.Renewal}, m.LeaseMs)
	}
	for id := range s.noted {
		v := s.records[id]
		for i := range v.pins {
			f(subject.Lease{Kind: subject.LeasePin, Volume: v.ID, Pin: v.pins[i].ID, Renewal: v.pins[i].Renewal}, v.pins[i].LeaseMs)
		}
	}
}

// Lapse implements subject.Lessor.
func (s Subject) Lapse(l subject.Lapse) (ended bool, each []subject.Result) {
	if m := s.moves[l.Move]; l.Kind == subject.LeaseMove && m != nil && subject.Shorten(&m.LeaseMs, m.Renewal, l) {
		s.decide(m, subject.OutcomeDropped)
		return true, nil
	}
	if v := s.records[l.Volume]; l.Kind == subject.LeasePin && v != nil {
		if p, i := subject.Find(v.pins, l.Pin, comparePin); p != nil && subject.Shorten(&p.LeaseMs, p.Renewal, l) {
			v.pins = slices.Delete(v.pins, i, i+1)
			s.changed(v)
			return true, nil
		}
	}
	return false, nil
}

var _ subject.Heir = Subject{}

// AfterRemovals implements subject.Heir.
func (s Subject) AfterRemovals() (list []subject.Op) {
	gone := func(d scstore.DiskID) bool { return d == "" || s.removed(d) }
	if !slices.ContainsFunc(subject.SortedBy(s.disks, cmp.Compare[scstore.DiskID]), s.removed) {
		return list
	}
	for _, r := range s.Tombstones() {
		v := s.records[r.ID]
		held := slices.ContainsFunc(v.replicas, func(r replica) bool { return len(r.Holds) > 0 })
		if gone(v.Holder) && !held && len(v.refs) == 0 && !v.waiting() {
			list = append(list, Forget{ID: r.ID})
		}
	}
	return list
}
