package volumes

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Check implements subject.Part.
func (s Subject) Check() error {
	walk := Init(new(State), s.group, nil) // counts everything again
	for id, v := range s.records {
		if err := s.checkRecord(v); err != nil {
			return fmt.Errorf("%v: %w", id, err)
		}
		c := subject.Codec{Mode: subject.Counting}
		v.wire(&c)
		if c.Count != v.counted.bytes {
			return subject.Corruptf("%v: length %d, counted as %d", id, c.Count, v.counted.bytes)
		}
		again := v.census()
		again.bytes = c.Count
		walk.tally(again, 1)
	}
	if walk.bytes != s.bytes || !maps.Equal(walk.writers, s.writers) || !maps.Equal(walk.based, s.based) {
		return subject.Corruptf("records of %d bytes, owners %v, bases %v; counted as %d, %v, %v", walk.bytes, walk.writers, walk.based, s.bytes, s.writers, s.based)
	}
	if !maps.Equal(walk.kinds, s.kinds) || !maps.Equal(walk.noted, s.noted) || walk.live != s.live || !maps.Equal(walk.promised, s.promised) || walk.undecided != s.undecided {
		return subject.Corruptf("records %v %v, noted %v; counted as %v %v, %v", walk.kinds, walk.live, walk.noted, s.kinds, s.live, s.noted)
	}
	if walk.pastBytes != s.pastBytes || !maps.Equal(walk.withPast, s.withPast) {
		return subject.Corruptf("%d pasts of %d bytes; counted as %d of %d", len(walk.withPast), walk.pastBytes, len(s.withPast), s.pastBytes)
	}
	for id, d := range s.disks {
		if subject.ValidateDisk(id) != nil || d.RemovedAt > s.group.Applied || d.RemovedAt == 0 && subject.ValidateSite(d.Site) != nil || d.Seq > subject.MaxCounter || d.Renewal > subject.MaxCounter {
			return subject.Corruptf("disk %q", id)
		}
	}
	return subject.ValidateAll(s.checkMoves(), s.checkForwards())
}

// checkRecord checks a record.
func (s *State) checkRecord(v *volume) error {
	switch {
	case v.ID.IsZero() || v.Phase != 0:
		return subject.Corruptf("id or phase")
	case v.Kind < KindVolume || v.Kind > KindBranch:
		return subject.Corruptf("%v", v.Kind)
	case v.Life < Live || v.Life > Trash || v.Life == Trash && v.Kind != KindBranch:
		return subject.Corruptf("%v with life %d", v.Kind, v.Life)
	case validateSize(v.SizeBytes) != nil || v.CreatedAtMs < 0 || v.DeltaBytes < 0:
		return subject.Corruptf("size or time out of range")
	case v.Fence >= subject.MaxCounter || v.Head.Epoch > subject.MaxCounter || v.Head.Fence > v.Fence && !v.hasFirstBytes():
		return subject.Corruptf("fence %d, head %v", v.Fence, v.Head)
	case v.Head == scstore.Position{} && v.Parent != v.Head, v.Head != scstore.Position{} && v.Parent.Compare(v.Head) >= 0:
		return subject.Corruptf("head %v with parent %v", v.Head, v.Parent)
	case v.Kind != KindVolume && !v.immutable():
		return subject.Corruptf("%v with a volume's fields", v.Kind)
	case v.Life == Tombstone && len(v.snapshots)+len(v.pins)+len(v.tethers)+len(v.inSync) > 0:
		return subject.Corruptf("tombstone with roots")
	}
	for _, p := range v.pins {
		if err := s.group.CheckLease(p.LeaseMs, p.Renewal); err != nil {
			return err
		}
	}
	return subject.ValidateAll(s.checkBaseOf(v), v.checkPoints(), v.checkGrants(), s.checkReplicas(v), v.checkRoots(), s.checkRefs(v), s.checkForks(v), v.checkPlacement(), v.checkPast())
}

// immutable reports whether the record has no fields that only volumes have (I6).
func (v *volume) immutable() bool {
	if v.Head.Epoch == 0 || v.Holder != "" || v.revoked || !v.intent.IsZero() || len(v.points) != 1 ||
		len(v.grants)+len(v.inSync)+len(v.snapshots)+len(v.tethers)+len(v.forks) > 0 {
		return false
	}
	if v.Kind == KindImage {
		return v.Fence == v.Head.Fence && v.Base.IsZero() && v.DeltaBytes == 0
	}
	return !v.Base.IsZero() && v.BasePosition.Compare(v.Head) < 0 && v.Parent == v.BasePosition
}

// checkBaseOf checks the base of a record (I3).
func (s *State) checkBaseOf(v *volume) error {
	if v.Base.IsZero() {
		if v.Flattened() && (v.Kind != KindVolume || s.group.Level < subject.LevelPromises) {
			return subject.Corruptf("base position without a base")
		}
		return nil
	}
	base := s.records[v.Base]
	if base == nil {
		if v.Kind == KindBranch {
			return subject.Corruptf("base %v is not there", v.Base)
		}
		return nil
	}
	ref := base.ref(v.ID)
	switch {
	case ref == nil || ref.Position != v.BasePosition:
		return subject.Corruptf("base %v does not refer to it at %v", v.Base, v.BasePosition)
	case v.Kind == KindBranch:
		return nil
	}
	if base.Life == Tombstone || !base.isBaseFor(v) && !s.keepsBasesUnnamed(base) {
		return subject.Corruptf("base %v at %v is no image or snapshot, or larger", v.Base, v.BasePosition)
	}
	return nil
}

// keepsBasesUnnamed reports whether the reference of a clone may be all that keeps its base's position.
func (s *State) keepsBasesUnnamed(base *volume) bool {
	return base.Kind == KindVolume && s.group.Level >= subject.LevelHistory
}

// isBaseFor reports whether a record has a position for a volume that is based on it. Snapshots
// of one position can have several sizes, if the volume was resized in between.
func (v *volume) isBaseFor(clone *volume) bool {
	if v.Kind != KindVolume {
		return clone.BasePosition == v.Head && v.SizeBytes <= clone.SizeBytes
	}
	return slices.ContainsFunc(v.snapshots, func(s Snap) bool { return s.carries(&clone.Record) })
}

// checkPoints checks the stored history (I5).
func (v *volume) checkPoints() error {
	var last, head, left scstore.Position
	var newest *Point
	for i := range v.points {
		p := &v.points[i]
		switch {
		case p.Position.Epoch == 0 || p.Position.Epoch > subject.MaxCounter || i > 0 && p.Position.Compare(last) <= 0:
			return subject.Corruptf("position %v after %v", p.Position, last)
		case p.Parent.Compare(p.Position) >= 0 || p.Content.Compare(p.Position) >= 0:
			return subject.Corruptf("position %v with parent %v, content of %v", p.Position, p.Parent, p.Content)
		case p.Line == 0 && p.Parent.Compare(head) < 0:
			return subject.Corruptf("position %v follows %v, not %v", p.Position, p.Parent, head)
		}
		last = p.Position
		if p.Line == 0 {
			head, newest = p.Position, p
			continue
		}
		left = p.Position
		fork, _ := subject.Find(v.forks, p.Line, compareFork)
		if p.Line >= v.Fence || fork == nil || p.Position.Compare(fork.Position) <= 0 {
			return subject.Corruptf("position %v left with fence %d, without a fork before it", left, p.Line)
		}
	}
	switch {
	case head != v.Head:
		return subject.Corruptf("head %v, history ends at %v", v.Head, head)
	case newest != nil && (newest.Parent != v.Parent || newest.Digest != v.Digest):
		return subject.Corruptf("head %v differs from the history's end", v.Head)
	}
	return nil
}

// checkGrants checks that each fence starts where the previous one ends (I4).
func (v *volume) checkGrants() error {
	if v.Fence == 0 && (v.Holder != "" || len(v.grants) > 0) {
		return subject.Corruptf("holder %q without a fence", v.Holder)
	}
	if v.revoked && (v.Holder != "" || len(v.grants) == 0) {
		return subject.Corruptf("revoked, and held by %q", v.Holder)
	}
	for i, g := range v.grants {
		if i > 0 && g.Fence != v.grants[i-1].Fence+1 {
			return subject.Corruptf("fence %d granted after %d", g.Fence, v.grants[i-1].Fence)
		}
		for _, p := range v.points {
			if p.Line == 0 && p.Position != g.Start && (p.Position.Fence < g.Fence) != (p.Position.Compare(g.Start) <= 0) {
				return subject.Corruptf("position %v, but fence %d was granted at %v", p.Position, g.Fence, g.Start)
			}
		}
	}
	if n := len(v.grants); n > 0 && (v.grants[n-1].Fence != v.Fence || v.grants[n-1].Holder != v.Holder) {
		return subject.Corruptf("fence %d of %q, last granted %d to %q", v.Fence, v.Holder, v.grants[n-1].Fence, v.grants[n-1].Holder)
	}
	return nil
}

// checkReplicas checks the replicas (I8, I9).
func (s *State) checkReplicas(v *volume) error {
	if !subject.Rising(v.replicas, func(a, b replica) int { return cmp.Compare(a.Disk, b.Disk) }) || len(v.replicas) > MaxReplicas {
		return subject.Corruptf("replicas are not in order")
	}
	roots := v.rootPositions()
	for i := range v.replicas {
		r := &v.replicas[i]
		if r.Disk == "" || s.removed(r.Disk) || !subject.Rising(r.Holds, comparePositions) {
			return subject.Corruptf("replica of disk %q", r.Disk)
		}
		for _, at := range r.Holds {
			_, root := slices.BinarySearchFunc(roots, at, comparePositions)
			if v.point(at) == nil || at != v.newest(r) && !root && !r.keepsForMoment(at) {
				return subject.Corruptf("disk %q holds %v, which is not kept", r.Disk, at)
			}
		}
		if r.Partial != (scstore.Position{}) && v.point(r.Partial) == nil {
			return subject.Corruptf("disk %q is partial at %v, which is not kept", r.Disk, r.Partial)
		}
	}
	if v.Life == Live && v.Holder != "" && !s.removed(v.Holder) && v.Head != (scstore.Position{}) && len(v.tethers) == 0 && !v.completeAt(v.Holder, v.Head) {
		return subject.Corruptf("holder %q lacks data, and no hand-off keeps them", v.Holder)
	}
	return nil
}

// checkRoots checks that all roots are in the history (I8).
func (v *volume) checkRoots() error {
	for _, at := range v.rootPositions() {
		if v.point(at) == nil {
			return subject.Corruptf("root %v is not in the history", at)
		}
	}
	if !subject.Rising(v.snapshots, func(a, b Snap) int { return strings.Compare(a.Name, b.Name) }) || len(v.snapshots) > subject.MaxSnapshots {
		return subject.Corruptf("snapshots are not in order")
	}
	for _, snap := range v.snapshots {
		if validateSnapshot(snap.Name) != nil || snap.Position.Epoch == 0 || validateSize(snap.SizeBytes) != nil || snap.SizeBytes > v.SizeBytes || snap.CreatedAtMs < 0 {
			return subject.Corruptf("snapshot %q", snap.Name)
		}
	}
	if !subject.Rising(v.pins, func(a, b Pin) int { return bytes.Compare(a.ID[:], b.ID[:]) }) || len(v.pins) > MaxPins {
		return subject.Corruptf("pins are not in order")
	}
	for _, p := range v.pins {
		if p.ID == (subject.PinID{}) || p.Kind != PinRead && p.Kind != PinJump || p.Position.Epoch == 0 || p.Disk == "" {
			return subject.Corruptf("pin %x", p.ID)
		}
	}
	for _, at := range v.tethers {
		if p := v.point(at); p == nil || p.Line != 0 {
			return subject.Corruptf("hand-off's position %v is not in the history", at)
		}
	}
	if !subject.Rising(v.tethers, comparePositions) || len(v.tethers) > MaxTethers {
		return subject.Corruptf("hand-offs' positions are not in order")
	}
	return nil
}

// checkRefs checks the references of clones (I3).
func (s *State) checkRefs(v *volume) error {
	if !subject.Rising(v.refs, func(a, b Ref) int { return bytes.Compare(a.Clone[:], b.Clone[:]) }) || len(v.refs) > MaxRefs {
		return subject.Corruptf("references are not in order")
	}
	for _, r := range v.refs {
		clone := s.records[r.Clone]
		branch := clone != nil && clone.Kind == KindBranch
		zero := r.Position == scstore.Position{}
		switch {
		case r.Clone.IsZero() || r.Clone == v.ID || r.AddedAtMs < 0 || r.Group < subject.FirstVolumes || r.Group > subject.MaxCounter || zero && !branch:
			return subject.Corruptf("reference of %v", r.Clone)
		case clone != nil && clone.Base == v.ID && clone.BasePosition != r.Position:
			return subject.Corruptf("reference of %v at %v, which is based on %v", r.Clone, r.Position, clone.BasePosition)
		case v.Life == Tombstone && !branch:
			return subject.Corruptf("tombstone is the base of %v", r.Clone)
		}
		if _, ok := v.cloneable(r.Position, s.group.Level); !ok && !branch && !s.keepsBasesUnnamed(v) {
			return subject.Corruptf("reference of %v at %v, which is no snapshot", r.Clone, r.Position)
		}
	}
	return nil
}

// checkForks checks the forks of revoked fences (I10).
func (s *State) checkForks(v *volume) error {
	if !subject.Rising(v.forks, func(a, b Fork) int { return cmp.Compare(a.Fence, b.Fence) }) || len(v.forks) > MaxForks {
		return subject.Corruptf("forks are not in order")
	}
	for _, f := range v.forks {
		switch {
		case f.Fence == 0 || f.Fence >= v.Fence || f.Left.Compare(f.Position) < 0 || f.Loss.validate() != nil:
			return subject.Corruptf("fork of fence %d at %v, left %v", f.Fence, f.Position, f.Left)
		case f.Waiting && (f.Owner == "" || s.removed(f.Owner)):
			return subject.Corruptf("fork of fence %d waits for disk %q", f.Fence, f.Owner)
		}
	}
	return nil
}

// checkPlacement checks the policy and the in-sync set.
func (v *volume) checkPlacement() error {
	p := v.placement
	if !p.IsZero() && p.validate() != nil {
		return subject.Corruptf("placement %+v", p)
	}
	if !subject.Rising(v.inSync, cmp.Compare[scstore.SiteID]) {
		return subject.Corruptf("in-sync set %v of mode %d", v.inSync, p.Mode)
	}
	for _, site := range v.inSync {
		if p.ModeAt(site) != ModeSync {
			return subject.Corruptf("site %q is in sync and not placed in mode sync", site)
		}
	}
	return nil
}

// checkMoves checks the hand-offs: a volume is in at most one, and decided ones are no
// longer intended (I11).
func (s *State) checkMoves() error {
	for id, v := range s.records {
		if v.intent.IsZero() {
			continue
		}
		m := s.moves[v.intent]
		if m == nil || m.From != v.Holder || v.Life != Live || !slices.Contains(m.Volumes, id) {
			return subject.Corruptf("%v: no such move %v", id, v.intent)
		}
	}
	for h, m := range s.moves {
		if m.validate() != nil || s.decided[h] != nil || s.disks[m.To] == nil || s.removed(m.To) || s.removed(m.From) {
			return subject.Corruptf("move %v", h)
		}
		if err := s.group.CheckLease(m.LeaseMs, m.Renewal); err != nil {
			return err
		}
		for _, id := range m.Volumes {
			if v := s.records[id]; v == nil || v.intent != h {
				return subject.Corruptf("move %v of %v, which does not know of it", h, id)
			}
		}
	}
	for h, d := range s.decided {
		if h.IsZero() || d.Outcome < subject.OutcomeHandedOff || d.Outcome > subject.OutcomeDropped || d.At > s.group.Applied || d.From == "" || d.To == "" ||
			!subject.Rising(d.Volumes, func(a, b MovedVolume) int { return bytes.Compare(a.ID[:], b.ID[:]) }) {
			return subject.Corruptf("decision %v", h)
		}
	}
	return nil
}
