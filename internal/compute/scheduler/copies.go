package scheduler

import (
	"context"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/placement"
	"scstore/internal/compute/dependents"
	"scstore/vmm/schedule"
)

// exposure is a volume or an image that depends on this host.
type exposure struct {
	id        scstore.VolumeID
	group     meta.GroupID
	machine   string // that has it
	placement meta.Placement
	alone     bool // no other host has a complete copy of any age
}

// exposures returns what would stop or be lost without this host and the others for which gone is true.
func (h *here) exposures(gone func(*meta.Host) bool) map[scstore.VolumeID]exposure {
	disks := []meta.HostID{h.Here}
	for disk, host := range h.hosts() {
		if gone(&host) {
			disks = append(disks, disk)
		}
	}
	all := map[scstore.VolumeID]exposure{}
	h.groups(func(s *meta.State) {
		for _, x := range s.CanSwitchOff(disks...) {
			record, _ := s.Get(x.ID)
			owned := record.Holder == h.Here && record.Kind == meta.KindVolume && !record.InTrash
			if !owned && (!dependents.Matters(x) || !slices.Contains(s.CompleteHolders(x.ID, x.Root.Position), h.Here)) {
				continue
			}
			vm, _ := s.VMOf(x.ID)
			e := exposure{id: x.ID, group: s.Group(), machine: vm.Name}
			e.placement, _ = s.PlacementOf(x.ID)
			e.alone = !slices.ContainsFunc(s.Replicas(x.ID), func(r meta.Replica) bool { return r.Disk != h.Here && r.Complete != scstore.Position{} })
			all[x.ID] = e
		}
	})
	return all
}

func leaves(h *meta.Host) bool { return h.Mark.Kind == meta.MarkLeaving }

// protect adds a site to the placement of everything that is only at hosts that a provider may take, so that a copy
// follows all writes. sites has the site for the disks of some VMs.
func (l *leaver) protect(ctx context.Context, sites map[string]meta.SiteID) {
	stable := map[meta.SiteID]bool{}
	for _, h := range l.hosts() {
		stable[h.Site] = stable[h.Site] || placement.Usable(h) && !h.Transient()
	}
	placed := func(e exposure, site meta.SiteID) bool {
		return e.placement.ModeAt(site) > meta.ModeLazy
	}
	list := slices.DeleteFunc(slices.Collect(maps.Values(l.exposures((*meta.Host).Transient))), func(e exposure) bool {
		return slices.ContainsFunc(e.placement.Sites, func(site meta.SiteID) bool { return stable[site] && placed(e, site) })
	})
	if len(list) == 0 {
		return
	}
	names, _ := l.Names() // without a name nothing can be placed
	inParallel(list, func(e exposure) bool {
		site, err := sites[e.machine], error(nil)
		if site == "" {
			site, err = l.havenSite(ctx, e, names[e.id])
		}
		if err == nil && names[e.id] != "" && !placed(e, site) {
			err = l.placeAlso(retry.Begin(ctx, 0, nil), names[e.id], site)
		}
		if err != nil {
			l.Logger.Debug("no copy at a host that stays", "volume", names[e.id], "err", err)
		}
		return err == nil
	})
}

// havenSite returns the site of the best other host for a copy.
func (l *leaver) havenSite(ctx context.Context, e exposure, name string) (meta.SiteID, error) {
	request := schedule.Request{Machine: name, Purpose: schedule.Evacuate, From: l.hosts().Place(l.Here)}
	c, err := l.Placer.Place(ctx, placement.Query{Request: request, Volume: e.id, Group: e.group, Copy: true})
	if err == nil {
		err = c.Err()
	}
	if err != nil {
		return "", err
	}
	return c.All[c.Disk(0)].Site, nil
}

// placeAlso adds a site to a volume's placement. Lazy copies become complete ones.
func (l *leaver) placeAlso(ctx context.Context, name string, site meta.SiteID) error {
	p, err := l.Service.Placement(ctx, name)
	if err != nil {
		return err
	}
	if p.FormerSite != "" {
		p.Sites = append(p.Sites, p.FormerSite)
	}
	if onlyLocal := len(p.Sites) == 0; p.Mode != "sync" || onlyLocal {
		p.Mode = "async"
	}
	p.Sites = append(p.Sites, string(site))
	_, err = l.Service.SetPlacement(ctx, name, p)
	return err
}
