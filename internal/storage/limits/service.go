package limits

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

// Service has the API's calls about limits.
type Service struct {
	Log      cluster.Log
	Enforcer *Enforcer
	// Ready returns once this host has all decisions so far about a volume, whose name may be empty.
	Ready func(ctx context.Context, name string) (context.Context, error)
}

var _ api.Limiting = (*Service)(nil)

func (l limit) describe() api.Limit { return api.Limit{Rates: new(api.Rates(l.stored)), SetBy: l.by} }

// Limits is that of api.Limiting.
func (sv *Service) Limits(context.Context) ([]api.Limit, error) {
	list := []api.Limit{}
	for _, entry := range sv.Enforcer.limits.List() {
		out := entry.Policy.describe()
		if strings.HasSuffix(entry.Name, "/") {
			out.Folder = entry.Name
		} else {
			out.Volume = entry.Name
		}
		list = append(list, out)
	}
	tree := sv.Enforcer.limits.Tree()
	for record, name := range limitedMachines(sv.Log, tree) {
		out := tree.Own(record).describe()
		out.VM, out.Disks = name.Name, sv.disksOf(name)
		list = append(list, out)
	}
	slices.SortFunc(list, func(a, b api.Limit) int { return cmp.Or(cmp.Compare(a.Name(), b.Name()), cmp.Compare(b.VM, a.VM)) })
	return list, nil
}

func (sv *Service) disksOf(name meta.VMName) (disks []string) {
	vm := machine(sv.Log, name)
	control.View(sv.Log, meta.GroupNamespace, func(s *meta.State) {
		for _, d := range vm.Disks {
			if path, named := s.Path(d.Volume); named {
				disks = append(disks, path)
			}
		}
	})
	return disks
}

// SetLimit is that of api.Limiting. The limit holds at this host when it returns, and at the others when they have
// applied the entry.
func (sv *Service) SetLimit(ctx context.Context, req api.SetLimit) (api.Limit, error) {
	out := api.Limit{Volume: req.Volume, VM: req.VM, Folder: req.Folder, DryRun: req.DryRun}
	if err := sv.set(ctx, &out, req.Rates); err != nil {
		return api.Limit{}, fmt.Errorf("limit of %q: %w", out.Name(), err)
	}
	return out, nil
}

// set carries out a request for the subject that out names, and completes out.
func (sv *Service) set(ctx context.Context, out *api.Limit, rates *api.Rates) error {
	if out.Name() == "" || out.Name() != out.Volume+out.VM+out.Folder {
		return fmt.Errorf("want the name of one volume, one VM or one folder: %w", scstore.ErrInvalid)
	}
	rights, value := caller.RightsOf(ctx), ""
	rank := rights.Rank(rights.In(caller.ProjectOf(out.Name())))
	if rates != nil {
		r := stored(*rates)
		r.BurstMs = cmp.Or(r.BurstMs, defaultBurst.Milliseconds())
		if err := r.check(); err != nil {
			return err
		}
		text, err := json.Marshal(r)
		if err != nil {
			return err
		}
		value, out.Rates, out.SetBy = string(text), new(api.Rates(r)), rank
	}
	ctx, err := sv.Ready(ctx, out.Volume)
	if err != nil {
		return err
	}
	holder, err := sv.holderOf(*out)
	if err != nil {
		return err
	}
	out.NewFolder = sv.Enforcer.limits.WouldCreate(holder)
	switch ranks := sv.ranksAt(holder); {
	case len(ranks) == 0 && rates == nil:
		return policy.NotSet("limit")
	case len(ranks) > 0 && slices.Max(ranks) > rank:
		err := fmt.Errorf("the limit was set by the role %v: %w", slices.Max(ranks), scstore.ErrDenied)
		return scstore.Hint(err, "ask somebody with that role to change it")
	case out.DryRun:
		return nil
	default:
		return sv.record(ctx, holder, rank, value, ranks)
	}
}

// record writes the field of a rank, and removes those of the ranks that had one, which ascend. In this order the old
// or the new limit holds after each step.
func (sv *Service) record(ctx context.Context, holder policy.Holder, rank scstore.Rank, value string, had []scstore.Rank) error {
	if _, err := sv.Log.Raise(ctx, meta.GroupNamespace, meta.LevelPromises); err != nil {
		return err
	}
	var fields []meta.Setting
	if value != "" {
		fields = append(fields, meta.Setting{Tag: tagOf(rank), Value: value})
	}
	for _, old := range had {
		if old != rank || value == "" {
			fields = append(fields, meta.Setting{Tag: tagOf(old)})
		}
	}
	defer sv.Enforcer.reload()
	return sv.Enforcer.limits.SetFields(ctx, holder, fields...)
}

// ranksAt returns the ranks that have a field at a holder, in ascending order.
func (sv *Service) ranksAt(holder policy.Holder) (ranks []scstore.Rank) {
	control.View(sv.Log, meta.GroupNamespace, func(s *meta.State) {
		record := holder.Volume
		if holder.IsFolder() {
			folder, _, missing := s.Resolve(strings.TrimSuffix(holder.Folder, "/"))
			if missing != nil {
				return
			}
			record = folder.ID
		}
		for rank := scstore.RankOperator; rank <= scstore.RankClusterAdmin; rank++ {
			if s.Settings().Value(record, tagOf(rank)) != "" {
				ranks = append(ranks, rank)
			}
		}
	})
	return ranks
}

// holderOf finds the subject of a limit. A folder need not exist. Errors: ErrNotFound, ErrInvalid.
func (sv *Service) holderOf(l api.Limit) (holder policy.Holder, refusal error) {
	if l.Folder != "" {
		return policy.FindFolder(sv.Log, l.Folder)
	}
	if err := sv.Log.View(meta.GroupNamespace, func(s *meta.State) { holder.Volume, refusal = recordOf(s, l) }); err != nil {
		return holder, err
	}
	return holder, refusal
}

// recordOf returns the record of settings for a VM or a volume.
func recordOf(s *meta.State, l api.Limit) (none scstore.VolumeID, err error) {
	_, isVM := s.VMName(l.Name())
	inode, _, missing := s.Resolve(l.Volume)
	switch {
	case l.VM != "" && isVM:
		return meta.SettingsOfVM(l.VM), nil
	case l.VM != "":
		return none, scstore.Hint(fmt.Errorf("virtual machine: %w", scstore.ErrNotFound), "list the names with scstore vm ls")
	case missing == nil && inode.Type == scstore.FileFolder:
		err := fmt.Errorf("it is a folder: %w", scstore.ErrInvalid)
		return none, scstore.Hint(err, "end the folder's name with a slash: %s", shell.Quote(l.Volume+"/"))
	case missing != nil || inode.Type != scstore.FileRegular:
		hint := "list the names with scstore volume ls; a snapshot has the limit of its volume"
		if isVM {
			hint = "to select the virtual machine with this name, run scstore limit set (or unset, get) with --vm"
		}
		return none, scstore.Hint(fmt.Errorf("volume: %w", scstore.ErrNotFound), "%s", hint)
	}
	return inode.ID, nil
}

// Tree has all limits.
type Tree = policy.Tree[limit]

// Tree returns them as this host has applied them.
func (sv *Service) Tree() Tree { return sv.Enforcer.limits.Tree() }

// Shared returns the names of the VM and the folders whose limits apply to one of the volumes of a family, by their records.
func Shared(t Tree, f *family.Family, i int) map[scstore.VolumeID]string {
	names := map[scstore.VolumeID]string{}
	for folder, l := range t.Above(f.Paths[i]) {
		names[l.record] = folder.FolderName()
	}
	if l, limited := t.Get(policy.Holder{Volume: meta.SettingsOfVM(f.Name)}); limited && f.IsVM() {
		names[l.record] = "VM " + f.Name
	}
	return names
}
