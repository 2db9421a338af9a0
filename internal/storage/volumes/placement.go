package volumes

import (
	"context"
	"fmt"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/storage/protection"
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
	warnings, err := pl.place(ctx, e, p)
	if err != nil {
		return api.Placement{}, fmt.Errorf("place %q: %w", name, err)
	}
	set, err := pl.placement(ctx, e)
	pl.Logger.Info("placement set", "volume", name, "volume_id", e.ID, "sites", strings.Join(set.Sites, ","), "mode", set.Mode)
	set.Warnings = warnings
	return set, err
}

func (pl *Placements) place(ctx context.Context, e entry, p api.Placement) (warnings []string, err error) {
	policy, err := pl.parse(p)
	if err != nil {
		return nil, err
	}
	return pl.Protection.Planner.Place(ctx, e.Record, e.group, e.Name, policy)
}

func (pl *Placements) parse(p api.Placement) (protection.Policy, error) {
	var sites []meta.Site
	if err := pl.Log.View(meta.GroupNamespace, func(s *meta.State) { sites = s.Sites() }); err != nil {
		return protection.Policy{}, err
	}
	return protection.ParsePolicy(p, sites)
}

// PreviewPlacement is the dry run of SetPlacement and of UnsetPlacement.
func (pl *Placements) PreviewPlacement(ctx context.Context, name string, req api.PreviewPlacement) (api.Placement, error) {
	out, err := pl.preview(ctx, name, req.Placement)
	if err != nil {
		return api.Placement{}, fmt.Errorf("place %q: %w", name, err)
	}
	out.Volume = name
	return out, nil
}

func (pl *Placements) preview(ctx context.Context, name string, wanted *api.Placement) (none api.Placement, err error) {
	ctx, err = pl.names.Ready(ctx, name)
	if err != nil {
		return none, err
	}
	if wanted == nil {
		p, err := pl.names.findVolume(ctx, name)
		if err != nil {
			return none, err
		}
		return pl.Protection.Planner.PreviewYield(p.ID, p.group)
	}
	e, err := pl.names.findPlaced(ctx, name)
	if err != nil {
		return none, err
	}
	policy, err := pl.parse(*wanted)
	if err != nil {
		return none, err
	}
	return pl.Protection.Planner.PreviewPlace(ctx, e.Record, e.group, e.Name, policy)
}

// UnsetPlacement makes a volume inherit the default of its folder.
func (pl *Placements) UnsetPlacement(ctx context.Context, name string) (api.Placement, error) {
	ctx, err := pl.names.Ready(ctx, name)
	var p place
	if err == nil {
		p, err = pl.names.findVolume(ctx, name)
	}
	var warnings []string
	if err == nil {
		warnings = pl.Protection.Planner.WarnOfYield(p.ID, p.group)
		err = pl.Protection.Planner.Yield(ctx, p.ID, p.group)
	}
	if err != nil {
		return api.Placement{}, fmt.Errorf("unset the placement of %q: %w", name, err)
	}
	out, err := pl.placement(ctx, p.entry)
	out.Warnings = warnings
	return out, err
}

// Placement returns the policy and the state of each site's copy.
func (pl *Placements) Placement(ctx context.Context, name string) (api.Placement, error) {
	e, err := pl.names.findPlaced(ctx, name)
	if err != nil {
		return api.Placement{}, err
	}
	return pl.placement(ctx, e)
}

// placement describes a policy.
func (pl *Placements) placement(ctx context.Context, e entry) (out api.Placement, err error) {
	hosts, err := pl.hostsByDisk()
	if err != nil {
		return api.Placement{}, err
	}
	outlook := pl.Protection.Verdicts.Outlook()
	standing := outlook.Of(ctx, e.ID, e.group, false)
	out = pl.Protection.Planner.Describe(e.ID, e.group)
	if err := pl.Log.View(e.group, func(s *meta.State) {
		out.Volume, out.Protection = e.Name, protectionOf(s, e.ID, hosts, standing)
	}); err != nil {
		return api.Placement{}, err
	}
	f, err := pl.locator.facts(e, false)
	w := api.Where{Copies: f.copies(hosts, outlook.Answers)}
	f.markLeftovers(&w, false)
	out.Copies = w.Copies
	return out, err
}

// inherit gives a new volume the default placement of its folder, or the new volumes of a VM the placement of that VM,
// and waits until they are as safe as a flush would be. placed are volumes that the caller has just given a placement.
func (st *state) inherit(ctx context.Context, id scstore.VolumeID, g meta.GroupID, placed ...scstore.VolumeID) error {
	fresh, err := st.Protection.Planner.Inherit(ctx, id, g)
	if err != nil {
		return err
	}
	return st.Protection.Securer.Secure(ctx, id, g, append(fresh, placed...)...)
}

// notSecured explains an error of Securer.Secure for a command that has had its effect at the owner.
func notSecured(err error) error {
	if err == nil {
		return nil
	}
	return scstore.Hint(fmt.Errorf("the owner has made the change, but the copy has not received it yet: %w", err),
		"the change stays, and the copy catches up by itself; run scstore status here and on the copy's host, which may be out of space")
}
