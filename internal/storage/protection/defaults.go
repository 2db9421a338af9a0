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
)

// maxPlacing limits the families whose placements one command changes at the same time.
const maxPlacing = 32

// defaults has the policies of folders, by their paths. These end with a slash; that of the root is empty.
type defaults map[string]Policy

func defaultsIn(s *meta.State) defaults {
	all := defaults{}
	for _, id := range s.Settings().Having(meta.TagPlacement) {
		path, named := s.Path(id)
		if p, ok := decodePolicy(s.Settings().Value(id, meta.TagPlacement)); ok && named {
			all[strings.TrimPrefix(path+"/", "/")] = p
		}
	}
	return all
}

// of returns the policy of the nearest folder above a name that has one.
func (d defaults) of(path string) (Policy, bool) {
	if api.InDrill(path) {
		return Policy{}, false
	}
	for {
		path = path[:strings.LastIndex(strings.TrimSuffix(path, "/"), "/")+1]
		if p, ok := d[path]; ok || path == "" {
			return p, ok
		}
	}
}

// shownFolder returns the path of a folder as people write it.
func shownFolder(path string) string {
	if path == "" {
		return "/"
	}
	return path
}

// Folders manages the default placements.
type Folders struct {
	*state
	planner *Planner
}

// Defaults is that of api.Protecting.
func (f *Folders) Defaults(context.Context) ([]api.Default, error) {
	var all defaults
	f.view(meta.GroupNamespace, func(s *meta.State) { all = defaultsIn(s) })
	list := []api.Default{}
	for _, path := range slices.Sorted(maps.Keys(all)) {
		list = append(list, api.Default{Folder: shownFolder(path), Placement: new(all[path].Describe())})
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
	path, err := f.checkFolder(ctx, req.Folder)
	if err != nil {
		return out, err
	}
	out = api.Default{Folder: req.Folder, DryRun: req.DryRun}
	pl, value := f.planner.begin(), ""
	if _, has := pl.defaults[path]; req.Placement == nil && !has {
		return out, scstore.Hint(fmt.Errorf("it has none: %w", scstore.ErrNotFound), "list the defaults with scstore placement ls")
	}
	if delete(pl.defaults, path); req.Placement != nil {
		policy, err := ParsePolicy(*req.Placement, f.Log.Status().Sites)
		if err == nil {
			err = f.Placer.CheckSites(scstore.VolumeID{}, 0, req.Folder, policy.Sites)
		}
		if err != nil {
			return out, err
		}
		pl.defaults[path], value = policy, policy.encode()
		out.Placement, out.Warnings = new(policy.Describe()), pl.warnings(policy, pl.sites)
	}
	if !req.DryRun {
		if err := f.record(ctx, path, value); err != nil {
			return out, err
		}
	}
	return out, pl.apply(ctx, path, &out)
}

// checkFolder returns the key of a folder in defaults, once this host has all decisions so far. The folder need not
// exist. Errors: ErrInvalid, ErrNoMajority.
func (f *Folders) checkFolder(ctx context.Context, name string) (path string, err error) {
	odd := func(part string) bool { return part == "" || part == "." || part == ".." }
	switch path = strings.TrimPrefix(name, "/"); {
	case !strings.HasSuffix(name, "/"):
		return "", scstore.Hint(fmt.Errorf("it is not the name of a folder: %w", scstore.ErrInvalid), "end the folder's name with a slash: %s", shell.Quote(name+"/"))
	case name != "/" && slices.ContainsFunc(strings.Split(strings.TrimSuffix(name, "/"), "/"), odd):
		return "", scstore.Hint(fmt.Errorf("it is not the name of a folder: %w", scstore.ErrInvalid), "write a folder such as prod/db/, or / for the whole cluster")
	}
	for _, g := range cluster.VolumeGroupIDs() {
		if err := f.Log.Read(ctx, g, func(*meta.State) {}); err != nil {
			return "", err
		}
	}
	isFile := false
	err = f.Log.Read(ctx, meta.GroupNamespace, func(s *meta.State) {
		inode, _, missing := s.Resolve(strings.TrimSuffix(path, "/"))
		isFile = path != "" && missing == nil && inode.Type != scstore.FileFolder
	})
	if isFile {
		return "", scstore.Hint(fmt.Errorf("it is not a folder: %w", scstore.ErrInvalid), "leave out the slash to place that volume")
	}
	return path, err
}

func (f *Folders) record(ctx context.Context, path, value string) error {
	if err := f.raise(ctx); err != nil {
		return err
	}
	folder, err := f.MakeFolder(ctx, path)
	if err == nil {
		_, err = f.Log.Propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: folder, Field: meta.Setting{Tag: meta.TagPlacement, Value: value}})
	}
	return err
}

// apply gives the volumes below a folder the placements that they inherit, and enters that in a report. Those whose
// owner does not answer are left to it: a successor relies on what that owner has promised under the old placement.
func (pl *planning) apply(ctx context.Context, folder string, out *api.Default) error {
	placing, ctx := errgroup.WithContext(ctx)
	placing.SetLimit(maxPlacing)
	var later, forbidden []string
	for _, g := range cluster.VolumeGroupIDs() {
		for _, f := range pl.families(g, func(meta.HostID) bool { return true }) {
			lead, _ := f.lead()
			path := pl.pathOf(lead)
			if !f.inherits || !strings.HasPrefix(path, folder) {
				continue
			}
			switch ops, err := pl.plan(&f, path); {
			case errors.Is(err, errForbidden):
				forbidden = append(forbidden, path)
			case len(ops) == 0:
			case !pl.answers[f.owner]:
				later = append(later, path)
			default:
				if out.Changed += len(ops); !out.DryRun {
					placing.Go(func() error { return pl.carryOut(ctx, &f, ops) })
				}
			}
		}
	}
	if slices.Sort(forbidden); len(forbidden) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the rules of %s allow none of these sites, so the default does not apply there", shell.Some(forbidden)))
	}
	if slices.Sort(later); len(later) > 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the owner of %s does not answer: the default applies when it is back", shell.Some(later)))
	}
	if err := placing.Wait(); err != nil {
		return scstore.Hint(fmt.Errorf("the default is set, but has not reached all volumes yet: %w", err), "the volumes' owners apply it in the background; repeat the command to wait for them")
	}
	return nil
}
