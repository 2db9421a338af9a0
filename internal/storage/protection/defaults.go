package protection

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/policy"
)

// maxPlacing limits the families whose placements one command changes at the same time.
const maxPlacing = 32

// defaultFor returns the default for a volume with a name, which is that of the nearest folder above it. The clones of
// drills get none.
func defaultFor(defaults policy.Tree[Policy], path string) (folder policy.Holder, p Policy, has bool) {
	if !api.InDrill(path) {
		for folder, p := range defaults.Above(path) {
			return folder, p, true
		}
	}
	return folder, p, false
}

// Folders manages the default placements.
type Folders struct {
	*state
	planner *Planner
}

// Defaults is that of api.Protecting.
func (f *Folders) Defaults(context.Context) ([]api.Default, error) {
	list := []api.Default{}
	for _, entry := range f.defaults.List() {
		if strings.HasSuffix(entry.Name, "/") {
			list = append(list, api.Default{Folder: entry.Name, Placement: new(entry.Policy.Describe())})
		}
	}
	return list, nil
}

// SetDefault is that of api.Protecting. The setting comes first, and then the volumes. If the command ends in between,
// the owner of each volume does the rest.
func (f *Folders) SetDefault(ctx context.Context, req api.SetDefault) (api.Default, error) {
	out, err := f.setDefault(retry.Ensure(ctx), req)
	if err != nil {
		return api.Default{}, fmt.Errorf("default placement of %q: %w", req.Folder, err)
	}
	return out, nil
}

func (f *Folders) setDefault(ctx context.Context, req api.SetDefault) (out api.Default, err error) {
	if err := control.CatchUp(ctx, f.Log); err != nil {
		return out, err
	}
	folder, err := policy.FindFolder(f.Log, req.Folder)
	if err != nil {
		return out, err
	}
	out = api.Default{Folder: req.Folder, DryRun: req.DryRun}
	pl, value := f.planner.begin(), ""
	if _, has := pl.defaults.Get(folder); req.Placement == nil && !has {
		return out, policy.NotSet("placement")
	}
	pl.defaults = pl.defaults.Without(folder)
	if req.Placement != nil {
		wanted, err := ParsePolicy(*req.Placement, f.Log.Status().Sites)
		if err != nil {
			return out, err
		}
		if err := f.Placer.CheckSites(scstore.VolumeID{}, 0, req.Folder, wanted.Sites); err != nil {
			return out, err
		}
		if !req.DryRun {
			if err := f.planner.prepareHosts(ctx, wanted); err != nil {
				return out, err
			}
			pl = f.planner.begin()
		}
		pl.defaults, value = pl.defaults.With(folder, wanted), wanted.encode()
		out.Placement, out.Warnings = new(wanted.Describe()), pl.warnings(wanted, pl.sites)
		out.Warnings = append(out.Warnings, pl.warnOfSmallSites(wanted, pl.here)...)
	}
	if !req.DryRun {
		if err := f.raise(ctx); err != nil {
			return out, err
		}
		if err := f.defaults.Set(ctx, folder, value); err != nil {
			return out, err
		}
		wanted, _ := pl.defaults.Get(folder)
		f.prepareRegrouping(ctx, wanted)
	}
	err = pl.apply(ctx, folder.Folder, &out)
	return out, err
}

// apply gives the volumes below a folder the placements that they inherit, and enters that in a report. Those whose
// owner does not answer are left to it: a successor relies on what that owner has promised under the old placement.
func (pl *planning) apply(ctx context.Context, folder string, out *api.Default) error {
	placing, ctx := errgroup.WithContext(ctx)
	placing.SetLimit(maxPlacing)
	var later, forbidden, stripped []string
	notes := map[string][]string{}
	for _, g := range cluster.VolumeGroupIDs() {
		for _, f := range pl.placedFamilies(g, pl.defaults.Candidates((*meta.State).Promised)) {
			path := pl.pathOf(f.Lead())
			if !f.inherits || !strings.HasPrefix(path, folder) {
				continue
			}
			switch ops, err := pl.plan(&f, path); {
			case errors.Is(err, errForbidden):
				forbidden = append(forbidden, path)
			case len(ops) == 0:
			case !pl.answers[f.Owner]:
				later = append(later, path)
			default:
				out.Changed += len(ops)
				if ops[0].Terms.Copies == 1 && f.now[0].Copies() {
					stripped = append(stripped, path)
				}
				for _, note := range describeChange(f.now[0], ops[0].placed(), pl.homes[f.Owner]) {
					notes[note] = append(notes[note], path)
				}
				if !out.DryRun {
					placing.Go(func() error { return pl.carryOut(ctx, &f, ops) })
				}
			}
		}
	}
	slices.Sort(forbidden)
	if len(forbidden) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the rules of %s allow none of these sites, so the default does not apply there", shell.Some(forbidden)))
	}
	slices.Sort(stripped)
	if len(stripped) > 0 {
		out.Warnings = append(out.Warnings, "with this default, the copies of "+shell.Some(stripped)+" at other hosts are deleted")
	}
	for _, note := range slices.Sorted(maps.Keys(notes)) {
		out.Warnings = append(out.Warnings, "for "+shell.Some(slices.Sorted(slices.Values(notes[note])))+", "+note)
	}
	slices.Sort(later)
	if len(later) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the owner of %s does not answer: the default applies when it is back", shell.Some(later)))
	}
	if err := placing.Wait(); err != nil {
		return scstore.Hint(fmt.Errorf("the default is set, but has not reached all volumes yet: %w", err), "the volumes' owners apply it in the background; repeat the command to wait for them")
	}
	return nil
}
