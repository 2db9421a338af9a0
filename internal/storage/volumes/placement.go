package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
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
	policy, timing, err := pl.policy(p)
	placed := 0
	if err == nil {
		placed, err = pl.place(ctx, e, policy, timing)
	}
	if err != nil {
		return api.Placement{}, fmt.Errorf("place %q: %w", name, err)
	}
	pl.Logger.Info("placement set", "volume", name, "sites", strings.Join(p.Sites, ","), "mode", modeName(policy.Mode))
	set, err := pl.placement(e)
	if err == nil {
		set.Warnings, err = pl.placeless(policy.Sites)
	}
	if placed > 1 {
		set.Warnings = append(set.Warnings, fmt.Sprintf("%d volumes of its VM have this placement now: they are taken over together", placed))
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
func (pl *Placements) policy(p api.Placement) (meta.Placement, meta.Timing, error) {
	out := meta.Placement{
		Mode:     map[string]meta.Mode{"": meta.ModeAsync, "async": meta.ModeAsync, "lazy": meta.ModeLazy, "sync": meta.ModeSync}[p.Mode],
		Failover: map[string]meta.Failover{"": meta.FailoverManual, "manual": meta.FailoverManual, "auto": meta.FailoverAuto}[p.Failover],
	}
	timing, err := timingOf(p, out)
	switch {
	case out.Mode == 0:
		err = scstore.Hint(fmt.Errorf("mode %q: %w", p.Mode, scstore.ErrInvalid), "use --mode async, --mode sync or --mode lazy")
	case out.Failover == 0:
		err = scstore.Hint(fmt.Errorf("failover %q: %w", p.Failover, scstore.ErrInvalid), "use --failover manual or --failover auto")
	case err == nil:
		out.Sites, err = pl.sites(p.Sites)
	}
	return out, timing, err
}

// sites converts the names of sites. Errors: ErrInvalid, ErrNotFound.
func (pl *Placements) sites(names []string) (out []meta.SiteID, err error) {
	if len(names) == 0 {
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
	for _, site := range names {
		if !slices.Contains(known, meta.SiteID(site)) {
			return out, noSite(site)
		}
		out = append(out, meta.SiteID(site))
	}
	slices.Sort(out)
	return slices.Compact(out), nil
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
	hosts, err := pl.hostsByDisk()
	if err != nil {
		return api.Placement{}, err
	}
	var p meta.Placement
	var timing meta.Timing
	out := api.Placement{Volume: e.Name, Sites: []string{}, Failover: "manual"}
	if err := pl.Log.View(e.group, func(s *meta.State) {
		p, _ = s.PlacementOf(e.ID)
		timing, out.Protection = s.ProtectionOf(e.ID).Timing, protectionOf(s, e.ID, hosts)
	}); err != nil {
		return api.Placement{}, err
	}
	if out.Mode = modeName(p.Mode); p.Mode == meta.ModeSync {
		out.DegradeAfterMs = cmp.Or(timing.DegradeMs, api.Never)
	}
	if p.Failover == meta.FailoverAuto {
		out.Failover, out.LeaseMs, out.MaxLossMs = "auto", timing.LeaseMs, timing.MaxLossMs
	}
	for _, site := range p.Sites {
		out.Sites = append(out.Sites, string(site))
	}
	f, err := pl.locator.facts(e, false)
	out.Copies = f.copies(hosts)
	return out, err
}
