package account

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
)

// projects has the calls about projects.
type projects struct{ records }

// IsProject reports whether a project exists. It also says so if the state cannot be read.
func (a projects) IsProject(name string) (ok bool) {
	return a.view(func(s *accounts.State) { _, ok = s.Project(name) }) != nil || ok
}

func (a projects) describe(p accounts.Project) (api.Project, error) {
	out := api.Project{Name: p.Name, ID: p.ID.String(), Networks: append([]string{}, p.Networks...), Quota: api.Amount(p.Quota), CountSnapshots: p.CountsSnapshots}
	used, err := a.used(p)
	out.Used = api.Amount(used)
	err = errors.Join(err, a.view(func(s *accounts.State) { out.Members = s.Members(p.Name) }))
	return out, err
}

// Projects lists the projects in which the caller has a role.
func (a projects) Projects(ctx context.Context) ([]api.Project, error) {
	var all []accounts.Project
	if err := a.current(ctx, func(s *accounts.State) { all = s.Projects() }); err != nil {
		return nil, err
	}
	list := []api.Project{}
	for _, p := range all {
		if caller.RightsOf(ctx).In(p.Name) == scstore.RoleNone {
			continue
		}
		out, err := a.describe(p)
		if err != nil {
			return nil, err
		}
		list = append(list, out)
	}
	return list, nil
}

// CreateProject makes a folder a project.
func (a projects) CreateProject(ctx context.Context, req api.SetProject) (api.Project, error) {
	return a.set(ctx, newID(), req)
}

// SetProject changes a project.
func (a projects) SetProject(ctx context.Context, req api.SetProject) (api.Project, error) {
	p, err := a.project(ctx, req.Name)
	if err != nil {
		return api.Project{}, err
	}
	return a.set(ctx, p.ID, req)
}

func (a projects) set(ctx context.Context, id accounts.ID, req api.SetProject) (api.Project, error) {
	op := accounts.SetProject{ID: id, Name: req.Name, Quota: accounts.Amount(req.Quota), Networks: slices.Compact(slices.Sorted(slices.Values(req.Networks)))}
	var wrong error
	var old accounts.Project
	err := a.log.Read(retry.Ensure(ctx), meta.GroupNamespace, func(s *meta.State) {
		old, _ = s.Accounts().Project(req.Name)
		for _, name := range op.Networks {
			_, exists := s.Network(name)
			switch other := s.Accounts().NetworkProject(name); {
			case other == req.Name:
			case other != "":
				wrong = fmt.Errorf("network %q belongs to project %q: %w", name, other, scstore.ErrExists)
			case !exists:
				wrong = scstore.Hint(fmt.Errorf("network %q: %w", name, scstore.ErrNotFound), "list the networks with scstore net ls")
			}
		}
	})
	counted := *cmp.Or(req.CountSnapshots, &old.CountsSnapshots)
	if err = cmp.Or(err, wrong); err == nil {
		err = meta.Command{Op: op}.Validate()
	}
	if err == nil && counted != old.CountsSnapshots {
		_, err = a.log.Raise(retry.Ensure(ctx), meta.GroupNamespace, meta.LevelPromises) // first, so that a refusal changes nothing
	}
	if err == nil {
		err = a.create(ctx, op)
	}
	if err == nil && counted != old.CountsSnapshots {
		err = a.propose(ctx, accounts.CountSnapshots{Project: op.Name, Counted: counted})
	}
	if err != nil {
		return api.Project{}, fmt.Errorf("project %q: %w", req.Name, err)
	}
	return a.describe(accounts.Project{ID: op.ID, Name: op.Name, Quota: op.Quota, Networks: op.Networks, CountsSnapshots: counted})
}

// RemoveProject removes a project.
func (a projects) RemoveProject(ctx context.Context, name string, dryRun bool) (api.Project, error) {
	p, err := a.project(ctx, name)
	if err != nil {
		return api.Project{}, err
	}
	out, err := a.describe(p)
	if err == nil && !dryRun {
		err = a.propose(ctx, accounts.RemoveProject{Name: name})
	}
	return out, err
}
