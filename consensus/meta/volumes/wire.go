package volumes

import (
	"cmp"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	c.Grow(s.bytes)
	subject.Table(c, s.disks, MaxDisks, cmp.Compare[scstore.DiskID], func(v *disk) scstore.DiskID { return v.ID }, func(c *subject.Codec, v *disk) { v.wire(c) })
	subject.Table(c, s.moves, MaxMoves, subject.CompareBytes[scstore.HandOffID], func(v *Move) scstore.HandOffID { return v.ID }, func(c *subject.Codec, v *Move) { v.wire(c) })
	subject.Table(c, s.decided, MaxDecided, subject.CompareBytes[scstore.HandOffID], func(v *Decision) scstore.HandOffID { return v.ID }, func(c *subject.Codec, v *Decision) { v.wire(c) })
	subject.Table(c, s.records, MaxRecords, subject.CompareBytes[scstore.VolumeID], func(v *volume) scstore.VolumeID { return v.ID }, func(c *subject.Codec, v *volume) { v.wire(c) })
	subject.Table(c, s.forwards, MaxForwards, subject.CompareBytes[scstore.VolumeID], func(v *Forwarding) scstore.VolumeID { return v.ID }, func(c *subject.Codec, v *Forwarding) { v.wire(c) })
	if c.Mode == subject.Reading && !c.Failed {
		s.index()
	}
}

// index derives the counts after a state was read.
func (s *State) index() {
	for _, v := range s.records {
		s.count(v)
	}
}

// wire walks a record with what it holds.
func (v *volume) wire(c *subject.Codec) {
	c.Fixed(v.ID[:])
	subject.Octet(c, &v.Kind)
	subject.Octet(c, &v.Life)
	c.Flag(&v.revoked)
	subject.Number(c, &v.SizeBytes)
	c.Fixed(v.Base[:])
	c.Position(&v.BasePosition)
	subject.Number(c, &v.Fence)
	subject.WireDisk(c, &v.Holder)
	c.Position(&v.Head)
	c.Position(&v.Parent)
	c.Fixed(v.Digest[:])
	subject.Number(c, &v.CreatedAtMs)
	subject.Number(c, &v.DeltaBytes)
	c.Fixed(v.intent[:])
	subject.Number(c, &v.passage.Peer)
	subject.Number(c, &v.passage.N)
	c.Flag(&v.passage.Arriving)
	subject.Number(c, &v.lastPassage)
	subject.List(c, &v.points, MaxPoints, func(c *subject.Codec, p *Point) {
		c.Position(&p.Position)
		c.Position(&p.Parent)
		c.Fixed(p.Digest[:])
		c.Position(&p.Content)
		subject.Number(c, &p.Line)
	})
	subject.List(c, &v.grants, MaxGrants, func(c *subject.Codec, g *Grant) {
		subject.Number(c, &g.Fence)
		subject.WireDisk(c, &g.Holder)
		c.Position(&g.Start)
	})
	subject.List(c, &v.replicas, MaxReplicas, func(c *subject.Codec, r *replica) {
		subject.WireDisk(c, &r.Disk)
		c.Position(&r.Partial)
		c.Position(&r.AckedAt)
		subject.List(c, &r.Holds, MaxPoints, wirePosition)
	})
	v.placement.wire(c)
	subject.List(c, &v.inSync, MaxPlacementSites, subject.WireSite)
	subject.List(c, &v.snapshots, subject.MaxSnapshots, func(c *subject.Codec, s *Snap) {
		subject.Text(c, &s.Name, subject.MaxSegmentBytes)
		c.Position(&s.Position)
		subject.Number(c, &s.SizeBytes)
		subject.Number(c, &s.CreatedAtMs)
	})
	subject.List(c, &v.refs, MaxRefs, func(c *subject.Codec, r *Ref) { r.wire(c) })
	subject.List(c, &v.pins, MaxPins, func(c *subject.Codec, p *Pin) { p.wire(c) })
	subject.List(c, &v.tethers, MaxTethers, wirePosition)
	subject.List(c, &v.forks, MaxForks, func(c *subject.Codec, f *Fork) {
		subject.Number(c, &f.Fence)
		subject.WireDisk(c, &f.Owner)
		c.Position(&f.Position)
		c.Position(&f.Left)
		f.Loss.wire(c)
		c.Flag(&f.Waiting)
	})
}

func wirePosition(c *subject.Codec, p *scstore.Position) { c.Position(p) }
