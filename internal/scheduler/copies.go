package scheduler

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/cluster"
	"scstore/internal/placement"
	"scstore/internal/retry"
)

// exposure is a volume or an image that depends on this host.
type exposure struct {
	id        scstore.VolumeID
	machine   string // that has it
	placement meta.Placement
	owned     bool // this host writes it
	alone     bool // no other host has a complete copy of any age
	past      bool // a snapshot or the base of a clone is only here
	// ahead has the sites whose copies are newer than the oldest of these. Copies only go forward, so they
	// will not fetch it.
	ahead []meta.SiteID
}

// exposures returns what would stop or be lost without this host and the others for which gone is true.
func (h *here) exposures(gone func(*meta.Host) bool) map[scstore.VolumeID]exposure {
	disks := []meta.DiskID{h.Here}
	for disk, host := range h.hosts() {
		if gone(&host) {
			disks = append(disks, disk)
		}
	}
	all := map[scstore.VolumeID]exposure{}
	h.groups(func(s *meta.State) {
		names := namesByDisk(s.VMs())
		for _, x := range s.CanSwitchOff(disks...) {
			if e, matters := h.expose(s, x, all[x.ID]); matters {
				e.machine = names[x.ID]
				all[x.ID] = e
			}
		}
	})
	return all
}

// expose adds a position to an exposure. Positions come in rising order. Those that only readers and copies
// use do not matter.
func (h *here) expose(s *meta.State, x meta.Exposure, e exposure) (_ exposure, matters bool) {
	record, _ := s.Get(x.ID)
	kept := x.Root.Kind == meta.RootSnapshot || x.Root.Kind == meta.RootClone
	only := x.LastCopy && slices.Contains(s.CompleteHolders(x.ID, x.Root.Position), h.Here)
	e.id, e.owned, e.alone = x.ID, record.Holder == h.Here && record.Kind == meta.KindVolume, true
	e.placement, _ = s.PlacementOf(x.ID)
	for _, r := range s.Replicas(x.ID) {
		e.alone = e.alone && (r.Disk == h.Here || r.Complete == scstore.Position{})
		if kept && only && !e.past && !r.Transient && r.Disk != h.Here && (r.Disk == record.Holder || r.Complete.Compare(x.Root.Position) > 0) {
			e.ahead = append(e.ahead, r.Site)
		}
	}
	e.past = e.past || kept && only
	return e, e.owned || only && (kept || x.Root.Kind == meta.RootHead || x.Root.Kind == meta.RootTether)
}

func leaves(h *meta.Host) bool { return h.Mark.Kind == meta.MarkLeaving }

// havens returns the other hosts that do not leave, the best first: those that answer, those that stay, those of
// this site, the nearest.
func (h *here) havens() []cluster.HostStatus {
	st := h.Log.Status()
	rank := func(o cluster.HostStatus) int {
		flag := map[bool]int{true: 1}
		return 4*flag[o.LastErr != nil && !o.Reachable] + 2*flag[o.Transient()] + flag[o.Site != st.Site]
	}
	list := slices.DeleteFunc(st.Hosts, func(o cluster.HostStatus) bool { return o.Here || !placement.Usable(o.Host) || leaves(&o.Host) })
	slices.SortStableFunc(list, func(a, b cluster.HostStatus) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.RTT, b.RTT))
	})
	return list
}

// havenFor returns the best of the havens that the rules for a name allow. One whose site has a copy comes first.
func (h *here) havenFor(e exposure, name string, havens []cluster.HostStatus) (haven meta.Host, found bool) {
	var rules schedules.Rules
	h.namespace(func(s *meta.State) { rules = s.Schedules().Rules(cmp.Or(e.machine, name)) })
	i := slices.IndexFunc(havens, func(o cluster.HostStatus) bool { return !o.Transient() && slices.Contains(e.placement.Sites, o.Site) })
	if i < 0 {
		i = slices.IndexFunc(havens, func(o cluster.HostStatus) bool { return rules.Allows(o.Site) })
	}
	if i < 0 {
		return haven, false
	}
	return havens[i].Host, true
}

// protect adds a site to the placement of everything that is only at hosts that may be gone soon. sites has the
// site for the disks of some machines. It returns what it could not protect.
func (l *leaver) protect(ctx context.Context, sites map[string]meta.SiteID) (failed map[scstore.VolumeID]bool) {
	all := l.havens()
	useful := func(e exposure) []cluster.HostStatus {
		return slices.DeleteFunc(slices.Clone(all), func(o cluster.HostStatus) bool { return slices.Contains(e.ahead, o.Site) })
	}
	placed := func(e exposure, site meta.SiteID) bool {
		return e.placement.Mode != meta.ModeLazy && slices.Contains(e.placement.Sites, site)
	}
	list := slices.DeleteFunc(slices.Collect(maps.Values(l.exposures((*meta.Host).Transient))), func(e exposure) bool {
		return slices.ContainsFunc(useful(e), func(o cluster.HostStatus) bool { return !o.Transient() && placed(e, o.Site) })
	})
	if failed = map[scstore.VolumeID]bool{}; len(list) == 0 {
		return failed
	}
	names, _ := l.Names() // without a name nothing can be placed
	done := inParallel(list, func(e exposure) bool {
		haven, found := l.havenFor(e, names[e.id], useful(e))
		if site := sites[e.machine]; site != "" && !slices.Contains(e.ahead, site) {
			haven.Site = site
		}
		if !found || names[e.id] == "" || placed(e, haven.Site) {
			return found && names[e.id] != ""
		}
		err := l.placeAlso(retry.Begin(ctx, 0, nil), names[e.id], haven.Site)
		if err != nil {
			l.Logger.Debug("no copy at a host that stays", "volume", names[e.id], "err", err)
		}
		return err == nil
	})
	for i, e := range list {
		failed[e.id] = !done[i]
	}
	return failed
}

// placeAlso adds a site to a volume's placement. Lazy copies become complete ones.
func (l *leaver) placeAlso(ctx context.Context, name string, site meta.SiteID) error {
	p, err := l.Service.Placement(ctx, name)
	if err != nil {
		return err
	}
	if p.Sites = append(p.Sites, string(site)); p.Mode != "sync" {
		p.Mode = "async"
	}
	_, err = l.Service.SetPlacement(ctx, name, p)
	return err
}
