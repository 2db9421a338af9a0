package core

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// maxChain limits the length of a chain of bases.
const maxChain = 64

// Choice is a position from which a promoted volume can continue.
type Choice struct {
	Record meta.Record
	At     scstore.Position // zero: the volume would begin again
	Disks  []meta.DiskID    // that have At completely, by the log; if At is zero, those that have the base
	Told   scstore.Position // the newest position of the history that a host has, by its own reply
	Moment bool             // At is in a moment of all volumes of its VM, so a newer position of this one does not help
}

// Settled reports whether the log has caught up with the replies of the hosts. A host's report may
// still be on its way into the log.
func (c *Choice) Settled() bool { return c.Moment || c.At.Compare(c.Told) >= 0 }

// Choose returns the newest position of a volume that one of the reachable disks has completely, by
// the log. For a VM whose volumes are sealed together it is that of their newest moment, if there is one, unless each volume has
// a member of its in-sync set among these disks. told lists the positions in the replies of these hosts.
func Choose(st *meta.State, id scstore.VolumeID, reachable []meta.DiskID, told []scstore.Position) (c Choice) {
	c.Record, _ = st.Get(id)
	if !allInSync(st, id, reachable) {
		c.At, c.Moment = inMoment(st, id, reachable)
	}
	if c.Moment {
		c.Disks = slices.DeleteFunc(st.CompleteHolders(id, c.At), func(d meta.DiskID) bool { return !slices.Contains(reachable, d) })
	} else if list := st.PromoteCandidates(id, reachable); len(list) > 0 {
		c.At, c.Disks = list[0].Position, list[0].Disks
	} else {
		c.Disks = withBase(st, c.Record, reachable)
	}
	v := View{History: st.History(id)}
	for _, at := range told {
		if at.Compare(c.Told) > 0 && v.InHistory(at) {
			c.Told = at
		}
	}
	return c
}

// allInSync reports whether a volume, and each other one of its VM that still needs a promote, has a member among some disks. If only some
// have one, the VM is whole only at a moment. Those with members have to be promoted first, or they would see none of the others.
func allInSync(st *meta.State, id scstore.VolumeID, reachable []meta.DiskID) bool {
	owner := lastOwner(st, id)
	return !slices.ContainsFunc(st.Together(id), func(other scstore.VolumeID) bool {
		isMember := func(r meta.Replica) bool { return r.Synced && slices.Contains(reachable, r.Disk) }
		return lastOwner(st, other) == owner && !slices.ContainsFunc(st.Replicas(other), isMember)
	})
}

// inMoment returns the position of a volume in the newest moment of its VM that one of the reachable disks has, and in
// which the volumes are that need no promote any more. If the owner itself is reachable, the heads are better than any
// moment, as long as every volume can have its head.
func inMoment(st *meta.State, id scstore.VolumeID, reachable []meta.DiskID) (at scstore.Position, ok bool) {
	ids, owner, newest := st.Together(id), lastOwner(st, id), uint64(0)
	heads, settled := slices.Contains(reachable, owner), map[int]scstore.Position{}
	for i, other := range ids {
		rec, _ := st.Get(other)
		whole := slices.Contains(reachable, owner) && slices.ContainsFunc(st.CompleteHolders(other, rec.Head), func(d meta.DiskID) bool { return slices.Contains(reachable, d) })
		wentBack := slices.ContainsFunc(st.Forks(other), func(f meta.Fork) bool { return f.Fence == rec.Fence-1 && f.Position != f.Left })
		heads = heads && whole && !wentBack
		switch grants := st.Grants(other); {
		case other == id || rec.Holder == "":
		case rec.Holder != owner:
			settled[i] = grants[len(grants)-1].Start
		case whole:
			settled[i] = rec.Head
		}
	}
	for _, m := range st.Commons(id) {
		fits := !heads && m.N > newest && slices.Contains(reachable, m.Disk)
		for i, from := range settled {
			fits = fits && from == m.Positions[i]
		}
		if fits {
			at, newest = m.Positions[slices.Index(ids, id)], m.N
		}
	}
	return at, newest > 0
}

// lastOwner returns the owner of a volume, or the one whose fence was revoked.
func lastOwner(st *meta.State, id scstore.VolumeID) meta.DiskID {
	for _, g := range slices.Backward(st.Grants(id)) {
		if g.Holder != "" {
			return g.Holder
		}
	}
	return ""
}

// withBase returns those of some disks that have the whole base chain of a volume: all of them if
// it has no base.
func withBase(st *meta.State, rec meta.Record, reachable []meta.DiskID) []meta.DiskID {
	list := slices.Clone(reachable)
	for range maxChain {
		base, ok := st.Get(rec.Base)
		if !ok {
			break
		}
		holders := st.CompleteHolders(base.ID, rec.BasePosition)
		list = slices.DeleteFunc(list, func(d meta.DiskID) bool { return !slices.Contains(holders, d) })
		rec = base
	}
	return list
}
