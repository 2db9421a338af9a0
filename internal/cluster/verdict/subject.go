package verdict

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// maxBases limits the length of a chain of bases.
const maxBases = 64

// Subject is a volume, or a VM with all its volumes: what is taken over together.
type Subject struct {
	Volumes []Volume // ascending by id
	Machine *Machine // nil for a volume without a VM
	// Moments are the newest ones that each host has of all volumes.
	Moments []meta.Common
	// Earlier says that the group follows the rules of release 0.3, by which the log knows less about the copies.
	Earlier bool
	// Streams says that flushes in mode sync do not wait for the log.
	Streams bool
	// Maintenance says that an operator has suspended takeovers from the owner.
	Maintenance bool
	// Successors are the hosts that the rules for placement allow, the best first. nil allows all.
	Successors []Successor
}

// Volume is one volume of a Subject.
type Volume struct {
	ID         scstore.VolumeID
	Owner      meta.DiskID // the former one, if Revoked
	Revoked    bool        // a takeover or a promote has begun
	Former     meta.DiskID // the last other owner; empty if none is known
	Written    bool        // a guest writes it: it is not the seed of a VM
	Guest      bool        // it is a disk of a guest: neither a seed nor the state of firmware
	Placement  meta.Placement
	Terms      meta.PlacementTerms
	Protection meta.Protection
	InSync     []meta.SiteID
	Replicas   []meta.Replica
	// Borrowed has an entry for each position or base that the owner has not fetched yet: the disks that have it.
	Borrowed  [][]meta.DiskID
	Snapshots []Snapshot
	// EstimateMs is a successor's own bound on the span of the lost writes; 0 for none. It counts only with
	// Subject.Earlier.
	EstimateMs int64
}

// Snapshot is a snapshot with the disks that have all of it.
type Snapshot struct {
	Name     string
	Holders  []meta.DiskID
	Position scstore.Position
}

// Machine is the VM of a Subject.
type Machine struct {
	Restarts bool             // it boots by itself after a takeover
	CD       scstore.VolumeID // the image in its drive; zero for none
	CDAt     []meta.DiskID    // the disks that have that image
}

// Successor is a host that may take a Subject over.
type Successor struct {
	Disk    meta.DiskID
	Lacks   []string // the hardware that the VM needs, and does not find there
	Unknown bool     // the host has never said which hardware it has
	Full    bool     // its disk takes no more writes
}

// Read returns the subject to which a volume belongs. It leaves Successors and Machine.CDAt to the caller, because
// other groups decide them. ok is false unless the state has such a volume.
func Read(st *meta.State, id scstore.VolumeID) (s Subject, ok bool) {
	if r, known := st.Get(id); !known || r.Life != meta.Live || r.InTrash || r.Kind != meta.KindVolume {
		return s, false
	}
	vm, isVM := st.VMOf(id)
	if isVM {
		s.Machine = &Machine{Restarts: vm.Restart == meta.RestartAnywhere && vm.Wanted != meta.VMStopped, CD: vm.CD}
	}
	for _, each := range st.Together(id) {
		v := readVolume(st, each)
		v.Written, v.Guest = each != vm.Seed, each != vm.Seed && each != vm.Variables
		s.Volumes = append(s.Volumes, v)
	}
	s.Moments, s.Earlier = st.Commons(id), st.Level() < meta.LevelPromises
	s.Streams = st.Level() >= meta.LevelStreams
	s.Maintenance = st.MaintenanceOf(s.Owner()).ForMs > 0
	return s, true
}

func readVolume(st *meta.State, id scstore.VolumeID) Volume {
	rec, _ := st.Get(id)
	v := Volume{ID: id, Owner: rec.Holder, Revoked: rec.Phase == meta.PhaseRevoked, Terms: st.TermsOf(id), Protection: st.ProtectionOf(id), Replicas: st.Replicas(id)}
	v.Placement, v.InSync = st.PlacementOf(id)
	grants := st.Grants(id)
	if v.Revoked && len(grants) > 1 {
		v.Owner = grants[len(grants)-2].Holder
	}
	for _, g := range grants {
		if g.Holder != "" && g.Holder != v.Owner {
			v.Former = g.Holder
		}
	}
	for _, at := range st.Tethers(id) {
		if !st.Past().Restoring(id) { // no host lends those blocks
			v.Borrowed = append(v.Borrowed, st.CompleteHolders(id, at))
		}
	}
	for range maxBases {
		base, here := st.Get(rec.Base)
		if !here || rec.BasePosition == (scstore.Position{}) {
			break
		}
		if holders := st.CompleteHolders(base.ID, rec.BasePosition); !slices.Contains(holders, v.Owner) {
			v.Borrowed = append(v.Borrowed, holders)
		}
		rec = base
	}
	for _, snap := range st.Snapshots(id) {
		if !st.LeftOut(id, snap.Position) {
			v.Snapshots = append(v.Snapshots, Snapshot{Name: snap.Name, Holders: st.CompleteHolders(id, snap.Position), Position: snap.Position})
		}
	}
	return v
}

// Owner returns the host that runs the subject, or from which it is being taken.
func (s *Subject) Owner() meta.DiskID {
	if i := slices.IndexFunc(s.Volumes, func(v Volume) bool { return v.Revoked }); i >= 0 {
		return s.Volumes[i].Owner
	}
	return s.Volumes[0].Owner
}

// Holders returns the other hosts with a complete position of some volume, ascending.
func (s *Subject) Holders() (list []meta.DiskID) {
	for _, v := range s.Volumes {
		for _, r := range v.Replicas {
			if r.Disk != s.Owner() && r.Complete != (scstore.Position{}) {
				list = append(list, r.Disk)
			}
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

func (s *Subject) any(is func(Volume) bool) bool { return slices.ContainsFunc(s.Volumes, is) }

func (s *Subject) count(is func(Volume) bool) int { return countIf(s.Volumes, is) }

// Host is a host of the cluster.
type Host struct {
	Name    string
	Site    meta.SiteID
	Answers bool
	Witness bool // it holds no copies
	Removed bool // from the cluster; it counts as a witness that does not answer
	Full    bool // its disk has no space for one
}

// World is the cluster as one host sees it now.
type World struct {
	Hosts map[meta.DiskID]Host
	// Voters has the voters of each group that a takeover needs. Without any, a majority is taken for granted.
	Voters [][]meta.DiskID
}

// At returns the hosts of a site, ascending.
func (w World) At(site meta.SiteID) (list []meta.DiskID) {
	for d, h := range w.Hosts {
		if h.Site == site {
			list = append(list, d)
		}
	}
	slices.Sort(list)
	return list
}

// name returns the name of a host for a sentence.
func (w World) name(d meta.DiskID) string {
	if h, known := w.Hosts[d]; known && h.Name != "" {
		return h.Name
	}
	return string(d)
}
