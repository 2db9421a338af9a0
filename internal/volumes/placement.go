package volumes

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/shell"
)

// Placements sets and describes which sites have copies.
type Placements struct {
	*state
	names   *Names
	locator *locator
}

// SetPlacement sets the sites that have copies of a volume or an image, and the mode.
func (pl *Placements) SetPlacement(ctx context.Context, name string, p api.Placement) (api.Placement, error) {
	ctx, err := pl.names.Ready(ctx, name)
	if err != nil {
		return api.Placement{}, fmt.Errorf("place %q: %w", name, err)
	}
	e, err := pl.names.findPlaced(ctx, name)
	if err != nil {
		return api.Placement{}, err
	}
	policy, err := pl.policy(p)
	if err == nil {
		_, err = pl.propose(ctx, e.group, meta.SetPlacement{ID: e.ID, Placement: policy})
	}
	if err != nil {
		return api.Placement{}, fmt.Errorf("place %q: %w", name, err)
	}
	pl.Logger.Info("placement set", "volume", name, "sites", strings.Join(p.Sites, ","), "mode", modeName(policy.Mode))
	set, err := pl.placement(e)
	if err == nil {
		set.Warnings, err = pl.placeless(policy.Sites)
	}
	return set, err
}

// Placement returns the policy and the state of each site's copy.
func (pl *Placements) Placement(ctx context.Context, name string) (api.Placement, error) {
	e, err := pl.names.findPlaced(ctx, name)
	if err != nil {
		return api.Placement{}, err
	}
	return pl.placement(e)
}

// modeName returns the API's name of a mode; empty without a placement.
func modeName(m meta.Mode) string {
	switch m {
	case meta.ModeLazy:
		return "lazy"
	case meta.ModeAsync:
		return "async"
	case meta.ModeSync:
		return "sync"
	}
	return ""
}

// policy converts a placement. Errors: ErrInvalid, ErrNotFound for a site.
func (pl *Placements) policy(p api.Placement) (meta.Placement, error) {
	out := meta.Placement{Failover: meta.FailoverManual}
	switch p.Mode {
	case "", "async":
		out.Mode = meta.ModeAsync
	case "lazy":
		out.Mode = meta.ModeLazy
	case "sync":
		return out, scstore.Hint(fmt.Errorf("mode sync is not supported yet: %w", scstore.ErrInvalid), "use --mode async")
	default:
		return out, scstore.Hint(fmt.Errorf("mode %q: %w", p.Mode, scstore.ErrInvalid), "use --mode async or --mode lazy")
	}
	if p.Failover != "" && p.Failover != "manual" {
		return out, scstore.Hint(fmt.Errorf("failover %q is not supported yet: %w", p.Failover, scstore.ErrInvalid), "use --failover manual")
	}
	if len(p.Sites) == 0 {
		return out, scstore.Hint(fmt.Errorf("no site: %w", scstore.ErrInvalid), "name the sites that should have a copy, like --replicas ams,fra")
	}
	var known []meta.SiteID
	if err := pl.Log.View(meta.GroupNamespace, func(s *meta.State) {
		for _, site := range s.Sites() {
			known = append(known, site.Name)
		}
	}); err != nil {
		return out, err
	}
	for _, site := range p.Sites {
		if !slices.Contains(known, meta.SiteID(site)) {
			return out, noSite(site)
		}
		out.Sites = append(out.Sites, meta.SiteID(site))
	}
	slices.Sort(out.Sites)
	out.Sites = slices.Compact(out.Sites)
	return out, nil
}

// placeless returns a warning for each site without a host that can have a copy.
func (pl *Placements) placeless(sites []meta.SiteID) (list []string, err error) {
	hosts, err := pl.hosts()
	for _, site := range sites {
		holds := slices.ContainsFunc(hosts, func(h meta.Host) bool { return h.Site == site && h.State == meta.HostActive && !h.Witness })
		if !holds && err == nil {
			list = append(list, fmt.Sprintf("site %s has no host that can hold a copy: there will be one once a host has joined (scstore host token --site %s)", site, shell.Quote(string(site))))
		}
	}
	return list, err
}

// noSite returns the error for an unknown site.
func noSite(site string) error {
	return scstore.Hint(fmt.Errorf("site %q: %w", site, scstore.ErrNotFound), "list the sites with scstore site ls, or create one with scstore host token --site %s", shell.Quote(site))
}

// placement describes a policy.
func (pl *Placements) placement(e entry) (api.Placement, error) {
	var p meta.Placement
	if err := pl.Log.View(e.group, func(s *meta.State) { p, _ = s.PlacementOf(e.ID) }); err != nil {
		return api.Placement{}, err
	}
	out := api.Placement{Volume: e.Name, Sites: []string{}, Mode: modeName(p.Mode), Failover: "manual"}
	if p.Failover == meta.FailoverAuto {
		out.Failover = "auto"
	}
	for _, site := range p.Sites {
		out.Sites = append(out.Sites, string(site))
	}
	f, err := pl.locator.facts(e, false)
	if err != nil {
		return out, err
	}
	hosts, err := pl.hostsByDisk()
	out.Copies = f.copies(hosts)
	return out, err
}
