package sim

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Some worlds have several hosts in one room, and a distant site. Their guarded volume has a placement that counts hosts.

const roomSite, distantSite, witnessSite meta.SiteID = "site-a", "site-b", "site-c"

func (w *World) hasRoom() bool { return w.streams() && w.o.Seed%16 == 6 }

// roomHosts and distantHosts return 3 and 1, or 5 and 2.
func (w *World) roomHosts() int    { return 3 + 2*int(w.o.Seed/16%2) }
func (w *World) distantHosts() int { return w.roomHosts() / 2 }

func (w *World) siteInRoomWorld(n int) meta.SiteID {
	switch {
	case n < w.roomHosts():
		return roomSite
	case n < w.dataHosts:
		return distantSite
	}
	return witnessSite
}

// roomPlacement turns a placement into one with local copies, or with further copies in the room.
func (w *World) roomPlacement(p meta.Protect) meta.Op {
	if w.one(5) {
		p.Placement.Sites, p.Placement.Extra = []meta.SiteID{roomSite, distantSite}, []meta.SiteID{roomSite}
		return meta.PlaceVolume{Protect: p}.Entry()
	}
	p.Placement.Local, p.Placement.Sites = uint8(2+w.rng.IntN(2)), []meta.SiteID{distantSite}
	switch w.rng.IntN(5) {
	case 0:
		p.Placement.Sites, p.Placement.Mode = nil, meta.ModeSync
	case 1:
		p.Placement.Sites = []meta.SiteID{roomSite, distantSite}
	default:
		p.Placement.Mode = meta.ModeAsync
	}
	return meta.PlaceVolume{Protect: p}.Entry()
}

// lacksCopies returns an error unless each site has the copies of the head that a placement counts there, as far as it has hosts, and
// flushes wait for exactly those with mode sync.
func (w *World) lacksCopies(id scstore.VolumeID) error {
	ref := w.check.ref
	r, _ := ref.Get(id)
	p, _ := ref.PlacementOf(id)
	home := w.hostOf(r.Holder).site
	if p.Local > 0 && (p.Home != home || !slices.Contains(p.Sites, home)) {
		return fmt.Errorf("%x is at %s, and has the placement %+v", id[0], home, p)
	}
	for _, site := range p.Sites {
		hosts := slices.DeleteFunc(slices.Clone(w.data()), func(h *host) bool {
			return h.site != site || h.lost || h.disk == r.Holder || ref.IsTransient(h.disk)
		})
		wanted, complete, members := min(p.CopiesAt(site, home), len(hosts)), 0, 0
		for _, copy := range ref.Replicas(id) {
			if copy.Site == site && copy.Disk != r.Holder && copy.Complete == r.Head {
				complete++
			}
			if copy.Site == site && copy.Synced {
				members++
			}
		}
		inSync := p.ModeAt(site) != meta.ModeSync && members == 0 || members >= wanted && members <= p.CopiesAt(site, home)
		if r.Head != (scstore.Position{}) && (complete < wanted || !inSync) {
			return fmt.Errorf("%s has %d copies of %x, %d of them in sync, and the placement is %+v", site, complete, id[0], members, p)
		}
	}
	return nil
}
