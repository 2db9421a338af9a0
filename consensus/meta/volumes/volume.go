package volumes

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of one record.
const (
	MaxRecent   = 16      // latest positions of the history that are kept even if nothing refers to them
	MaxGrants   = 8       // latest grants of the right to write
	MaxReplicas = 64      // disks with a replica
	MaxRefs     = 1 << 17 // clones of an image or volume
	MaxBranches = 64      // of a volume
	MaxPins     = 256     // leased positions of a volume
	MaxTethers  = 16      // hand-offs in a row before the data have arrived
	MaxForks    = 16      // old owners of a volume that have not reported

	// MaxPoints is the maximum of positions of a volume that are kept for any reason. A
	// host's store and its replies must be able to hold as many.
	MaxPoints = MaxRecent + subject.MaxSnapshots + MaxRestorePoints + MaxBackupMarks*MaxBackupPositions + MaxBranches + MaxPins + MaxTethers + MaxForks + 4*MaxReplicas + 2
)

// Point is a position of a volume.
type Point struct {
	Position scstore.Position
	Parent   scstore.Position
	Digest   scstore.Digest   // of the manifest
	Content  scstore.Position // after a rollback: the snapshot with the same content; else zero
	Line     scstore.Fence    // 0 in the history; else the revoked fence with which it left the history
}

// Grant is one grant of the right to write.
type Grant struct {
	Fence  scstore.Fence
	Holder scstore.DiskID   // empty from Revoke to Promote
	Start  scstore.Position // the end of the previous fence, or the position that this one has adopted
}

// replica is what one disk has of a volume.
type replica struct {
	Disk    scstore.DiskID
	Partial scstore.Position   // a position whose manifest it has, but not all blocks; zero for none
	AckedAt scstore.Position   // the head at the disk's last report
	Holds   []scstore.Position // complete positions, ascending: roots, and its newest

	following // not in wire: see Promises
}

// Snap is a snapshot: a named position.
type Snap struct {
	Name        string // one segment
	Position    scstore.Position
	SizeBytes   int64 // size of the volume at that position
	CreatedAtMs int64
}

// Ref keeps a position for a clone, which may be in another group.
type Ref struct {
	Clone     scstore.VolumeID
	Position  scstore.Position
	Group     scstore.GroupID // of the clone
	AddedAtMs int64           // proposer's clock; only for people
}

// PinKind is the purpose of a pin.
type PinKind uint8

// The kinds of pins; stored, never renumber.
const (
	PinRead PinKind = 1 // a reader uses this position
	PinJump PinKind = 2 // the position to which replicas are moving
)

// Pin keeps a position alive until its lease ends.
type Pin struct {
	ID       subject.PinID
	Kind     PinKind
	Position scstore.Position
	Disk     scstore.DiskID // the reader or receiver
	LeaseMs  int64          // duration unless it is renewed (Lease)
	Renewal  uint64         // see Lease
}

// Loss describes what a forced promote left out, as far as it is known. It is only for
// people.
type Loss struct {
	Epochs  uint64 `json:"epochs"`
	Bytes   int64  `json:"bytes"`
	Extents uint64 `json:"extents"`
	Seconds int64  `json:"seconds"` // between the newest write that is kept and the newest known one
}

// Fork is the position at which a revoked fence left the history. It is kept until the old
// owner has reported what it has beyond it.
type Fork struct {
	Fence    scstore.Fence  // the fence that was revoked
	Owner    scstore.DiskID // its holder
	Position scstore.Position
	Left     scstore.Position // the head at that time; equal to Position if no committed epoch is lost
	Loss     Loss
	Waiting  bool // the owner has not reported
}

// volume is a record with its lists, which are sorted by the field in the comment.
type volume struct {
	Record    // without Name and Phase, which State.record fills in
	revoked   bool
	intent    scstore.HandOffID // of the intended move, zero for none
	points    []Point           // Position
	grants    []Grant           // Fence
	replicas  []replica         // Disk
	placement Placement
	inSync    []scstore.SiteID   // itself
	snapshots []Snap             // Name
	refs      []Ref              // Clone
	pins      []Pin              // ID
	tethers   []scstore.Position // itself
	forks     []Fork             // Fence

	protection Protection // not in wire: see Protections
	origin     string     // not in wire: see OriginNames
	promise               // not in wire: see Promises
	past       past       // not in wire: see Pasts

	displacedFrom scstore.DiskID // It is not in wire: see Hosts and State.DisplacedFrom.

	passage     passage // between two groups; zero for none
	lastPassage uint64  // number of the latest

	counted counted
}

// counted is a record's part of the derived values of the State.
type counted struct {
	bytes  int // length on the wire
	writer scstore.DiskID
	base   scstore.VolumeID

	kind                  Kind             // 0: it does not count
	noted, live, promised scstore.VolumeID // its own id, if it is
	undecided             bool

	withPast  scstore.VolumeID // its own id, if it has one
	pastBytes int
}

func comparePoint(p Point, at scstore.Position) int  { return p.Position.Compare(at) }
func compareReplica(r replica, d scstore.DiskID) int { return cmp.Compare(r.Disk, d) }
func compareSnap(s Snap, name string) int            { return strings.Compare(s.Name, name) }
func compareRef(r Ref, clone scstore.VolumeID) int   { return bytes.Compare(r.Clone[:], clone[:]) }
func comparePin(p Pin, id subject.PinID) int         { return bytes.Compare(p.ID[:], id[:]) }
func compareFork(f Fork, fence scstore.Fence) int    { return cmp.Compare(f.Fence, fence) }
func compareGrant(g Grant, fence scstore.Fence) int  { return cmp.Compare(g.Fence, fence) }

// phase returns the phase of the volume.
func (v *volume) phase() Phase {
	switch {
	case v.passage != passage{}:
		return PhaseFrozen
	case v.revoked:
		return PhaseRevoked
	case !v.intent.IsZero():
		return PhaseMoving
	case len(v.tethers) > 0:
		return PhaseTethered
	}
	return PhaseNormal
}

func (v *volume) point(at scstore.Position) *Point {
	p, _ := subject.Find(v.points, at, comparePoint)
	return p
}

// inHistory reports whether exactly this point was committed and is still in the history.
func (v *volume) inHistory(p Point) bool {
	known := v.point(p.Position)
	return known != nil && *known == p
}

// append makes p the head. The owner has it.
func (v *volume) append(p Point) {
	if v.Holder != "" {
		r := v.replicaOf(v.Holder)
		if v.Head == (scstore.Position{}) || r.holds(v.Head) {
			r.hold(p.Position)
		} else {
			r.Partial = p.Position
		}
		r.AckedAt = p.Position
	}
	v.points = append(v.points, p)
	v.Parent, v.Head, v.Digest = p.Parent, p.Position, p.Digest
}

// isAncestor reports whether q is p or a descendant of it. known is false if one of them is
// not stored.
func (v *volume) isAncestor(p, q scstore.Position) (yes, known bool) {
	if (p == scstore.Position{}) {
		return true, v.point(q) != nil || q == p
	}
	from, to := v.point(p), v.point(q)
	if from == nil || to == nil {
		return false, false
	}
	// Go back from q, line by line, to the line of p.
	line := to.Line
	for line != from.Line {
		if line == 0 {
			return false, true // p left the history: it has no descendants there
		}
		fork, _ := subject.Find(v.forks, line, compareFork)
		if fork == nil {
			return false, false
		}
		q, line = fork.Position, v.lineAfter(fork)
	}
	return p.Compare(q) <= 0, true
}

// lineAfter returns the current line of a fork's position: the history, or the line of a
// later fork before it. A later fork that was forgotten has no known position on its line,
// so it does not matter.
func (v *volume) lineAfter(fork *Fork) scstore.Fence {
	for _, f := range v.forks {
		if f.Fence > fork.Fence && fork.Position.Compare(f.Position) > 0 {
			return f.Fence
		}
	}
	return 0
}

// replicaOf returns the disk's replica, and adds it if there is none.
func (v *volume) replicaOf(d scstore.DiskID) *replica {
	r, i := subject.Find(v.replicas, d, compareReplica)
	if r == nil {
		v.replicas = slices.Insert(v.replicas, i, replica{Disk: d})
		r = &v.replicas[i]
	}
	return r
}

// hasRoom reports whether the disk has a replica or can get one.
func (v *volume) hasRoom(d scstore.DiskID) bool {
	r, _ := subject.Find(v.replicas, d, compareReplica)
	return r != nil || len(v.replicas) < MaxReplicas
}

// completeAt reports whether the disk has this complete position of the volume.
func (v *volume) completeAt(d scstore.DiskID, at scstore.Position) bool {
	r, _ := subject.Find(v.replicas, d, compareReplica)
	return r != nil && r.holds(at)
}

// completeAnywhere reports whether some disk has this complete position of the volume.
func (v *volume) completeAnywhere(at scstore.Position) bool {
	return slices.ContainsFunc(v.replicas, func(r replica) bool { return r.holds(at) })
}

func (r *replica) holds(at scstore.Position) bool {
	_, found := slices.BinarySearchFunc(r.Holds, at, comparePositions)
	return found
}

// hold adds a complete position.
func (r *replica) hold(at scstore.Position) {
	i, found := slices.BinarySearchFunc(r.Holds, at, comparePositions)
	if !found {
		r.Holds = slices.Insert(r.Holds, i, at)
	}
	if r.Partial.Compare(at) <= 0 {
		r.Partial = scstore.Position{}
	}
}

// newest returns the replica's newest complete position in the history, zero for none.
func (v *volume) newest(r *replica) scstore.Position {
	for _, at := range slices.Backward(r.Holds) {
		if p := v.point(at); p != nil && p.Line == 0 {
			return at
		}
	}
	return scstore.Position{}
}

func (v *volume) ref(clone scstore.VolumeID) *Ref {
	r, _ := subject.Find(v.refs, clone, compareRef)
	return r
}

// addRef adds a reference unless the clone has one.
func (v *volume) addRef(r Ref) {
	if known, i := subject.Find(v.refs, r.Clone, compareRef); known == nil {
		v.refs = slices.Insert(v.refs, i, r)
	}
}

func (v *volume) dropRef(clone scstore.VolumeID) {
	if r, i := subject.Find(v.refs, clone, compareRef); r != nil {
		v.refs = slices.Delete(v.refs, i, i+1)
	}
}

// cloneable returns the size of the volume at a position on which volumes can be based. Snapshots of one
// position differ in size if the volume was resized between them. Below subject.LevelClones the first by name
// counts, and from then on the smallest.
func (v *volume) cloneable(at scstore.Position, level subject.Level) (sizeBytes int64, ok bool) {
	if v.Kind != KindVolume {
		return v.SizeBytes, at == v.Head
	}
	for _, snap := range v.snapshots {
		if snap.Position == at && (!ok || level >= subject.LevelClones && snap.SizeBytes < sizeBytes) {
			sizeBytes, ok = snap.SizeBytes, true
		}
	}
	for _, p := range v.past.points {
		if p.Position == at && (!ok || p.SizeBytes < sizeBytes) {
			sizeBytes, ok = p.SizeBytes, true
		}
	}
	return sizeBytes, ok
}

// namedPositions counts the snapshots, and the other positions on which clones are based: restore points that are gone,
// and removed snapshots of clones in the trash. subject.MaxSnapshots limits them together.
func (s *State) namedPositions(v *volume) int {
	bases := map[scstore.Position]bool{}
	for _, r := range v.refs {
		if clone := s.records[r.Clone]; clone == nil || clone.Kind != KindBranch {
			bases[r.Position] = true
		}
	}
	for _, snap := range v.snapshots {
		delete(bases, snap.Position)
	}
	return len(v.snapshots) + len(bases)
}

// waiting reports whether a report of an old owner is missing.
func (v *volume) waiting() bool {
	return slices.ContainsFunc(v.forks, func(f Fork) bool { return f.Waiting })
}

// roots returns the reasons to keep positions of the volume, in a fixed order.
func (v *volume) roots() []Root {
	var roots []Root
	if v.Life != Tombstone && v.Head != (scstore.Position{}) {
		roots = append(roots, Root{Kind: RootHead, Position: v.Head})
	}
	for _, s := range v.snapshots {
		roots = append(roots, Root{Kind: RootSnapshot, Position: s.Position, Name: s.Name})
	}
	for _, r := range v.refs {
		if r.Position != (scstore.Position{}) {
			roots = append(roots, Root{Kind: RootClone, Position: r.Position, Clone: r.Clone})
		}
	}
	for _, p := range v.pins {
		kind := RootRead
		if p.Kind == PinJump {
			kind = RootJump
		}
		roots = append(roots, Root{Kind: kind, Position: p.Position, Disk: p.Disk})
	}
	for _, at := range v.tethers {
		roots = append(roots, Root{Kind: RootTether, Position: at})
	}
	for _, f := range v.forks {
		if f.Waiting && f.Position != (scstore.Position{}) {
			roots = append(roots, Root{Kind: RootFork, Position: f.Position, Disk: f.Owner})
		}
		if at := v.adoptedAfter(f); at != (scstore.Position{}) {
			roots = append(roots, Root{Kind: RootFork, Position: at, Disk: f.Owner})
		}
	}
	for i := range v.replicas {
		if r := &v.replicas[i]; v.follows(r) {
			roots = append(roots, Root{Kind: RootMap, Position: r.Partial, Disk: r.Disk})
		}
	}
	v.eachMomentRoot(func(at scstore.Position, d scstore.DiskID) {
		roots = append(roots, Root{Kind: RootMoment, Position: at, Disk: d})
	})
	for _, at := range v.past.backupPositions() {
		roots = append(roots, Root{Kind: RootBackup, Position: at})
	}
	return v.past.appendRoots(roots)
}

// follows reports whether a replica has the manifest of a position of which others have all
// data. These must be kept, because the replica may fetch them. The owner's missing data
// are a tether instead.
func (v *volume) follows(r *replica) bool {
	return v.Life != Tombstone && r.Partial != (scstore.Position{}) && r.Disk != v.Holder && v.completeAnywhere(r.Partial)
}

// rootPositions returns the positions of all roots, ascending, without duplicates.
func (v *volume) rootPositions() []scstore.Position {
	var at []scstore.Position
	add := func(p scstore.Position) {
		if p != (scstore.Position{}) && (len(at) == 0 || at[len(at)-1] != p) { // most clones of an image have the same position
			at = append(at, p)
		}
	}
	if v.Life != Tombstone {
		add(v.Head)
	}
	for i := range v.snapshots {
		add(v.snapshots[i].Position)
	}
	for i := range v.past.points {
		add(v.past.points[i].Position)
	}
	for _, p := range v.past.backupPositions() {
		add(p)
	}
	for i := range v.refs {
		add(v.refs[i].Position)
	}
	for i := range v.pins {
		add(v.pins[i].Position)
	}
	for i := range v.tethers {
		add(v.tethers[i])
	}
	for i := range v.forks {
		if v.forks[i].Waiting {
			add(v.forks[i].Position)
			add(v.adoptedAfter(v.forks[i]))
		}
	}
	for i := range v.replicas {
		if v.follows(&v.replicas[i]) {
			add(v.replicas[i].Partial)
		}
	}
	v.eachMomentRoot(func(p scstore.Position, _ scstore.DiskID) { add(p) })
	slices.SortFunc(at, comparePositions)
	return slices.Compact(at)
}

// isRoot reports whether something keeps the position.
func (v *volume) isRoot(at scstore.Position) bool {
	_, found := slices.BinarySearchFunc(v.rootPositions(), at, comparePositions)
	return found
}

// prune removes everything without references: complete positions of replicas, positions of
// the history, forks.
func (v *volume) prune() {
	roots := v.rootPositions()
	kept := slices.Clone(roots)
	for i := range v.replicas {
		r := &v.replicas[i]
		newest := v.newest(r)
		r.Holds = slices.DeleteFunc(r.Holds, func(at scstore.Position) bool {
			_, root := slices.BinarySearchFunc(roots, at, comparePositions)
			return !root && at != newest && !r.keepsForMoment(at)
		})
		kept = append(append(kept, r.Holds...), r.Partial)
	}
	slices.SortFunc(kept, comparePositions)
	recent, oldest := 0, scstore.Position{} // oldest of the recent ones; zero if all are recent
	for _, p := range slices.Backward(v.points) {
		if p.Line == 0 {
			recent++
		}
		if recent == MaxRecent {
			oldest = p.Position
			break
		}
	}
	v.points = slices.DeleteFunc(v.points, func(p Point) bool {
		if p.Line == 0 && p.Position.Compare(oldest) >= 0 {
			return false
		}
		_, found := slices.BinarySearchFunc(kept, p.Position, comparePositions)
		return !found
	})
	rootEnded := false // the moment that a replica was fetching is a root only as long as that replica exists
	v.replicas = slices.DeleteFunc(v.replicas, func(r replica) bool {
		empty := len(r.Holds) == 0 && r.Partial == scstore.Position{} && r.Disk != v.Holder
		rootEnded = rootEnded || empty && r.next.N != 0
		return empty
	})
	if rootEnded {
		v.prune()
	}
	v.forks = slices.DeleteFunc(v.forks, func(f Fork) bool {
		return !f.Waiting && !slices.ContainsFunc(v.points, func(p Point) bool { return p.Line == f.Fence })
	})
}

// changed updates the derived values after a change of the record.
func (s *State) changed(v *volume) {
	v.prune()
	s.tidySynced(v)
	s.count(v)
}

// count updates the derived values for a record that is new or has changed.
func (s *State) count(v *volume) {
	s.uncount(v)
	c := subject.Codec{Mode: subject.Counting}
	v.wire(&c)
	v.counted = v.census()
	v.counted.bytes = c.Count
	s.tally(v.counted, 1)
}

// uncount removes a record from the derived values.
func (s *State) uncount(v *volume) {
	s.tally(v.counted, -1)
	v.counted = counted{}
}

// add changes the count of a key, except for the zero one.
func add[K comparable](count map[K]int, key K, n int) {
	var none K
	if key == none {
		return
	}
	if count[key] += n; count[key] == 0 {
		delete(count, key)
	}
}

// full reports whether no record may grow, except for commits.
func (s *State) full() bool { return s.bytes >= MaxRecordsBytes }

func comparePositions(p, q scstore.Position) int { return p.Compare(q) }
