package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits of restore points.
const (
	MaxRestorePoints = 576     // of a volume; a further one replaces the oldest
	MaxMachineBytes  = 4 << 10 // of RestorePoint.Machine
	maxStepMs        = 1 << 36 // about two years
)

// milestoneMs divides a volume's clock into periods. A copy that is behind fetches only the last point of each.
const milestoneMs = 60_000

// PointKind says why a restore point was made.
type PointKind uint8

// The kinds of restore points; stored, never renumber.
const (
	PointTimed PointKind = 1 // a policy asks for it
	PointUndo  PointKind = 2 // it has the content from before a rollback
	PointDrill PointKind = 3 // it is what one copy had at that time, and stays only until a drill has cloned it
)

// RestorePoint is a position that the log keeps like a snapshot, and that is identified by a time. Hosts make and
// drop restore points by themselves, and no operation is refused because of one.
type RestorePoint struct {
	AtMs int64 // the proposer's wall clock; the same for all volumes of a VM, and unique within one volume
	// ClockMs is the time that the owners of the volume have seen pass since its first point. It ignores outages and
	// changes of the wall clock, so ages are measured by it.
	ClockMs      int64
	Kind         PointKind
	Position     scstore.Position
	SizeBytes    int64
	ChangedBytes int64 // written since the point before it; at most SizeBytes
	// Machine describes the VM of which the volume was the first disk. The state does not interpret it.
	Machine string
}

// PointPart is one volume in an AddPoint.
type PointPart struct {
	Sealed
	ChangedBytes int64
}

// AddPoint gives positions that were sealed at one moment a restore point: all of them, or none. Repeating it has no
// effect. Errors: ErrNotFound, ErrFenced; ErrBusy if a position is not among the recent ones, or not complete at the owner.
type AddPoint struct {
	Volumes []PointPart // the first one gets Machine
	AtMs    int64
	StepMs  int64 // since the point before it, by the proposer's monotonic clock
	Why     PointKind
	Machine string
}

// AddDrillPoint makes a restore point of the positions from which a disk would continue if the owner were lost now. A copy
// moves on all the time, so only the log can choose and keep them in one step. It replaces an earlier such point.
// Errors: ErrNotFound; ErrBusy if the disk has no complete position of one of the volumes.
type AddDrillPoint struct {
	Volumes []scstore.VolumeID // the first one gets Machine
	Disk    scstore.DiskID
	AtMs    int64
	Machine string
}

// DropPoints removes restore points of a volume. Those that do not exist are no error. Errors: ErrNotFound.
type DropPoints struct {
	ID      scstore.VolumeID
	AtMs    []int64
	CutAtMs int64 // the present time if they go for lack of space; otherwise 0
}

// Kind returns the number of the operation in the log.
func (AddPoint) Kind() subject.OpKind { return 161 }

// Kind returns the number of the operation in the log.
func (AddDrillPoint) Kind() subject.OpKind { return 162 }

// Kind returns the number of the operation in the log.
func (DropPoints) Kind() subject.OpKind { return 163 }

func (o AddPoint) ids() (ids []scstore.VolumeID) {
	for _, each := range o.Volumes {
		ids = append(ids, each.ID)
	}
	return ids
}

func validatePoint(ids []scstore.VolumeID, atMs int64, machine string) error {
	sorted := slices.SortedFunc(slices.Values(ids), subject.CompareBytes[scstore.VolumeID])
	if len(machine) > MaxMachineBytes || !subject.Rising(sorted, subject.CompareBytes[scstore.VolumeID]) || slices.ContainsFunc(ids, scstore.VolumeID.IsZero) {
		return fmt.Errorf("a restore point names a volume twice, or has too long a description: %w", scstore.ErrInvalid)
	}
	return subject.ValidateAll(validateMoved(len(ids)), subject.ValidateTime(atMs))
}

func (o AddPoint) validate() error {
	if o.StepMs < 0 || o.Why != PointTimed && o.Why != PointUndo {
		return fmt.Errorf("restore point of kind %d after %d ms: %w", o.Why, o.StepMs, scstore.ErrInvalid)
	}
	for _, each := range o.Volumes {
		if each.ChangedBytes < 0 {
			return fmt.Errorf("%d bytes changed: %w", each.ChangedBytes, scstore.ErrInvalid)
		}
		if err := subject.ValidateAll(validateFence(each.Fence), validatePosition(each.Position)); err != nil {
			return err
		}
	}
	return validatePoint(o.ids(), o.AtMs, o.Machine)
}

func (o AddDrillPoint) validate() error {
	return subject.ValidateAll(subject.ValidateDisk(o.Disk), validatePoint(o.Volumes, o.AtMs, o.Machine))
}

func (o DropPoints) validate() error {
	if len(o.AtMs) > MaxRestorePoints {
		return fmt.Errorf("%d restore points, want at most %d: %w", len(o.AtMs), MaxRestorePoints, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), subject.ValidateTime(o.CutAtMs))
}

func (o AddPoint) apply(s *State) subject.Result {
	repeated := 0
	for _, each := range o.Volumes {
		v, refused := s.held(each.ID, each.Fence)
		if v == nil {
			return refused
		}
		switch known := v.past.at(o.AtMs); {
		case known != nil && known.Position == each.Position:
			repeated++
		case known != nil, !v.continues(each.Position), each.Position.Compare(v.past.newest().Position) < 0:
			return v.refuse(subject.CodeStale)
		case len(v.tethers) > 0:
			return v.refuse(subject.CodeIncomplete)
		}
	}
	if repeated > 0 {
		return subject.Result{Code: subject.CodeOK}
	}
	for i, each := range o.Volumes {
		v := s.records[each.ID]
		p := RestorePoint{AtMs: o.AtMs, Kind: o.Why, Position: each.Position, ChangedBytes: min(each.ChangedBytes, v.SizeBytes)}
		if i == 0 {
			p.Machine = o.Machine
		}
		s.addPoint(v, p, o.StepMs)
	}
	return subject.Result{Code: subject.CodeOK}
}

// addPoint appends a point. If the volume or the group has no room for it, the volume's oldest one goes.
func (s *State) addPoint(v *volume, p RestorePoint, stepMs int64) {
	last := v.past.newest()
	p.SizeBytes, p.ClockMs = v.SizeBytes, min(last.ClockMs+min(stepMs, maxStepMs), subject.MaxCounter)
	if p.Machine == last.Machine {
		p.Machine = last.Machine // equal descriptions share their memory
	}
	if n := len(v.past.points); n >= MaxRestorePoints || n > 1 && s.pastBytes >= MaxPastBytes {
		v.past.points, v.past.cutAtMs = slices.Delete(v.past.points, 0, 1), p.AtMs
	}
	v.past.points = append(v.past.points, p)
	s.changed(v)
}

func (o AddDrillPoint) apply(s *State) subject.Result {
	positions := make([]scstore.Position, len(o.Volumes))
	for i, id := range o.Volumes {
		v, refused := s.writable(id)
		if v == nil {
			return refused
		}
		if positions[i] = v.continuesAt(o.Disk); !v.continues(positions[i]) {
			return v.refuse(subject.CodeIncomplete)
		} else if v.past.at(o.AtMs) != nil {
			return v.refuse(subject.CodeStale)
		}
	}
	for i, id := range o.Volumes {
		v, p := s.records[id], RestorePoint{AtMs: o.AtMs, Kind: PointDrill, Position: positions[i]}
		if i == 0 {
			p.Machine = o.Machine
		}
		v.past.drop(func(p RestorePoint) bool { return p.Kind == PointDrill })
		s.addPoint(v, p, 0)
	}
	return subject.Result{Code: subject.CodeOK}
}

// continuesAt returns the position from which a disk would continue; zero if it has none.
func (v *volume) continuesAt(d scstore.DiskID) scstore.Position {
	switch r, _ := subject.Find(v.replicas, d, compareReplica); {
	case r == nil:
		return scstore.Position{}
	case r.synced: // its reports trail the flushes, each volume's by another distance
		return v.Head
	case r.kept.N != 0 && r.holds(r.kept.Position):
		return r.kept.Position
	default:
		return v.newest(r)
	}
}

func (o DropPoints) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	if v == nil {
		return refused
	}
	before := len(v.past.points)
	v.past.drop(func(p RestorePoint) bool { return slices.Contains(o.AtMs, p.AtMs) })
	if len(v.past.points) < before && (o.CutAtMs != 0 || len(v.past.points) == 0) {
		v.past.cutAtMs = o.CutAtMs
	}
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// at returns the point with a time, or nil.
func (p *past) at(atMs int64) *RestorePoint {
	for i := range p.points {
		if p.points[i].AtMs == atMs {
			return &p.points[i]
		}
	}
	return nil
}

// newest returns the last point that is no drill's; zero if there is none.
func (p *past) newest() RestorePoint {
	for _, point := range slices.Backward(p.points) {
		if point.Kind != PointDrill {
			return point
		}
	}
	return RestorePoint{}
}

// drop removes some points. Their changed bytes go to the next point that stays, unless that is the oldest then.
func (p *past) drop(goes func(RestorePoint) bool) {
	kept, carried := p.points[:0], int64(0)
	for _, point := range p.points {
		if goes(point) {
			carried += point.ChangedBytes
			continue
		}
		if point.Kind != PointDrill {
			if len(kept) > 0 {
				point.ChangedBytes = min(point.ChangedBytes+carried, point.SizeBytes)
			}
			carried = 0
		}
		kept = append(kept, point)
	}
	p.points = kept
}

// appendRoots appends the roots of the points.
func (p *past) appendRoots(roots []Root) []Root {
	for i, point := range p.points {
		next := i + 1
		if next < len(p.points) && p.points[next].Kind == PointDrill {
			next++
		}
		kind := RootPoint
		if point.Kind == PointUndo || next < len(p.points) && p.points[next].ClockMs/milestoneMs != point.ClockMs/milestoneMs {
			kind = RootMilestone
		}
		roots = append(roots, Root{Kind: kind, Position: point.Position})
	}
	return roots
}

// wirePoints walks the points. A description is stored only where it differs from the one before.
func (p *past) wirePoints(c *subject.Codec) {
	machine := ""
	subject.List(c, &p.points, MaxRestorePoints, func(c *subject.Codec, point *RestorePoint) {
		subject.Number(c, &point.AtMs)
		subject.Number(c, &point.ClockMs)
		subject.Octet(c, &point.Kind)
		c.Position(&point.Position)
		subject.Number(c, &point.SizeBytes)
		subject.Number(c, &point.ChangedBytes)
		differs := point.Machine != machine
		if c.Flag(&differs); differs {
			subject.Text(c, &point.Machine, MaxMachineBytes)
			c.Failed = c.Failed || point.Machine == machine
		} else if c.Mode == subject.Reading {
			point.Machine = machine
		}
		machine = point.Machine
	})
}

func (o AddPoint) wire(c *subject.Codec) subject.Op {
	subject.List(c, &o.Volumes, subject.MaxMoveVolumes, func(c *subject.Codec, each *PointPart) {
		c.Fixed(each.ID[:])
		subject.Number(c, &each.Fence)
		c.Position(&each.Position)
		subject.Number(c, &each.ChangedBytes)
	})
	subject.Number(c, &o.AtMs)
	subject.Number(c, &o.StepMs)
	subject.Octet(c, &o.Why)
	subject.Text(c, &o.Machine, MaxMachineBytes)
	return o
}

func (o AddDrillPoint) wire(c *subject.Codec) subject.Op {
	subject.List(c, &o.Volumes, subject.MaxMoveVolumes, subject.WireVolumeID)
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.AtMs)
	subject.Text(c, &o.Machine, MaxMachineBytes)
	return o
}

func (o DropPoints) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.List(c, &o.AtMs, MaxRestorePoints, subject.Number[int64])
	subject.Number(c, &o.CutAtMs)
	return o
}
