package volumes

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// PromiseOps are the operations that subject.LevelPromises adds.
var PromiseOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: Place{}, About: subject.One(func(o Place) scstore.VolumeID { return o.ID })},
	{Op: SyncDisk{}, Traits: subject.Repeatable, About: subject.One(func(o SyncDisk) scstore.VolumeID { return o.ID })},
	{Op: BoundLag{}, Traits: subject.Repeatable, About: subject.One(func(o BoundLag) scstore.VolumeID { return o.ID })},
	{Op: SealMoment{}, Traits: subject.Batchable | subject.Repeatable, About: func(op subject.Op) []scstore.VolumeID {
		o, _ := op.(SealMoment)
		return o.ids()
	}},
	{Op: TakeOverIf{}},
	{Op: MarkAway{}, Traits: subject.Repeatable},
	{Op: Maintain{}, About: subject.NoVolume},
	{Op: Flatten{}, Traits: subject.Repeatable},
})

// promise is what subject.LevelPromises adds to a volume.
type promise struct {
	terms  Terms
	within bool   // the placement named the owner's site when it was set, so it needs no stand-in
	moment Moment // the latest
}

// following is what subject.LevelPromises adds to a replica.
type following struct {
	synced     bool  // see SyncDisk
	withinMs   int64 // see BoundLag
	kept, next Moment
}

// Promises is the subject.Part of PromiseOps. Its records are fields of the disks, the volumes and their replicas.
// Only the terms go along to another group.
type Promises struct{ *State }

var _ subject.Lessor = Promises{}

// Apply implements subject.Part.
func (p Promises) Apply(o subject.Op) subject.Result { return o.(op).apply(p.State) }

// promising is the record of a volume of which some field of this part is not zero.
type promising struct {
	id scstore.VolumeID
	promise
	replicas []following
}

func (v *volume) promises() bool {
	return v.promise != promise{} || slices.ContainsFunc(v.replicas, func(r replica) bool { return r.following != following{} })
}

func (p Promises) byVolume() map[scstore.VolumeID]*promising {
	all := map[scstore.VolumeID]*promising{}
	for id, v := range p.records {
		if v.promises() {
			all[id] = &promising{id: id, promise: v.promise}
			for i := range v.replicas {
				all[id].replicas = append(all[id].replicas, v.replicas[i].following)
			}
		}
	}
	return all
}

// Wire implements subject.Part.
func (p Promises) Wire(c *subject.Codec) {
	for _, d := range Marks(p).sorted() {
		p.disks[d].absence.wire(c)
	}
	subject.Table(c, p.byVolume(), MaxRecords, subject.CompareBytes[scstore.VolumeID], func(e *promising) scstore.VolumeID { return e.id }, func(c *subject.Codec, e *promising) {
		if e.wire(c); c.Mode == subject.Reading && !p.restore(e) {
			c.Failed = true
		}
	})
}

// restore enters a record that was read, and reports whether it fits its volume.
func (p Promises) restore(e *promising) bool {
	v := p.records[e.id]
	if v == nil || len(v.replicas) != len(e.replicas) {
		return false
	}
	v.promise = e.promise
	for i := range v.replicas {
		v.replicas[i].following = e.replicas[i]
	}
	p.count(v)
	return v.promises()
}

func (e *promising) wire(c *subject.Codec) {
	c.Fixed(e.id[:])
	e.wireTerms(c)
	e.moment.wire(c)
	subject.List(c, &e.replicas, MaxReplicas, func(c *subject.Codec, f *following) {
		c.Flag(&f.synced)
		subject.Number(c, &f.withinMs)
		f.kept.wire(c)
		f.next.wire(c)
	})
}

// Empty implements subject.Part.
func (p Promises) Empty() bool {
	return len(p.byVolume()) == 0 && !slices.ContainsFunc(Marks(p).sorted(), func(d scstore.DiskID) bool { return p.disks[d].absence != absence{} })
}

// Check implements subject.Part.
func (p Promises) Check() error {
	for id, d := range p.disks {
		if (d.Maintenance != Maintenance{} || d.maintained != 0) && (p.group.CheckLease(d.ForMs, d.maintained) != nil || subject.ValidateTime(d.UntilMs) != nil) {
			return subject.Corruptf("maintenance of disk %q", id)
		}
	}
	for id, v := range p.records {
		if v.terms.validate(v.placement) != nil || v.moment.N > p.group.Applied {
			return subject.Corruptf("terms %+v or moment %+v of volume %v", v.terms, v.moment, id)
		}
		for i := range v.replicas {
			r := &v.replicas[i]
			if r.synced && !slices.Contains(v.inSync, p.siteOf(r.Disk)) || r.withinMs < 0 || r.withinMs > v.protection.MaxLossMs || max(r.kept.N, r.next.N) > v.moment.N {
				return subject.Corruptf("disk %q follows volume %v with %+v", r.Disk, id, r.following)
			}
		}
	}
	return nil
}
