// Package undelete lists removed volumes and VMs, brings them back and purges them. It changes only the log, so it works
// at any host, also while the host with the data is down.
//
// The definition of a removed VM is a memo of its first disk. So it lasts no longer than that volume, whether the volume
// was removed with the VM, later, or not at all.
//
// Concurrency: all methods of Service are safe for concurrent use.
package undelete

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/blueprint"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
)

// currentTimeout is how long a listing waits for the latest decisions.
const currentTimeout = 3 * time.Second

// Volumes is the trash of volumes. *volumes.Trash says more.
type Volumes interface {
	Plan(ctx context.Context, name string, g meta.GroupID, p rules.Policy, o api.RemoveOptions) (*history.Label, error)
	Volumes() []history.RemovedVolume
	CheckName(v history.RemovedVolume, name string) error
	Restore(ctx context.Context, v history.RemovedVolume, name string) error
}

// Service has the API's calls.
type Service struct {
	Log      control.Membership
	Sweeper  *history.Sweeper
	Volumes  Volumes
	Networks blueprint.Networks
	// KeepPlacements is that of lifecycle.Volumes.
	KeepPlacements func(ctx context.Context, ids []scstore.VolumeID, g meta.GroupID) error
}

var _ api.Undeleting = (*Service)(nil)

// item is a volume or a VM in the trash.
type item struct {
	history.Label
	group   meta.GroupID
	owner   meta.HostID
	volumes []history.RemovedVolume // those of a VM that are in the trash too
	vm      *blueprint.Machine      // nil for a volume
	partOf  string                  // as in api.Removed

	missingDisks int // that the VM had, and comes back without
}

func (it *item) describe() api.Removed {
	out := api.Removed{PartOf: it.partOf, Kind: api.SubjectVolume, Name: it.Name, InTrash: it.Describe()}
	for _, v := range it.volumes {
		out.ID, out.SizeBytes, out.Promised = v.ID.String(), out.SizeBytes+v.SizeBytes, out.Promised && v.Kept
	}
	if it.vm != nil {
		out.Kind, out.ID = api.SubjectVM, it.vm.Record.ID.String()
	}
	return out
}

func (s *Service) catchUp(ctx context.Context) error {
	var all errgroup.Group
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		all.Go(func() error { return s.Log.Read(ctx, g, func(*meta.State) {}) })
	}
	return all.Wait()
}

// items returns what the caller may see, the latest removal first.
func (s *Service) items(ctx context.Context) (list []item) {
	byID := map[scstore.VolumeID]history.RemovedVolume{}
	for _, v := range s.Volumes.Volumes() {
		if s.Sweeper.Visible(ctx, v.Label) {
			byID[v.ID], list = v, append(list, item{Label: v.Label, group: v.Group, owner: v.Owner, volumes: []history.RemovedVolume{v}})
		}
	}
	volumes, neededBy := len(list), map[scstore.VolumeID]string{}
	for _, it := range s.machines(byID) {
		if s.Sweeper.Visible(ctx, it.Label) {
			list = append(list, it)
			for _, v := range it.volumes {
				neededBy[v.ID] = it.Name
			}
		}
	}
	for i := range volumes {
		list[i].partOf = neededBy[list[i].volumes[0].ID]
	}
	slices.SortStableFunc(list, func(a, b item) int { return cmp.Compare(b.AtMs, a.AtMs) })
	return list
}

// ListRemoved is that of api.Undeleting.
func (s *Service) ListRemoved(ctx context.Context) ([]api.Removed, error) {
	soon, cancel := context.WithTimeout(retry.Look(ctx), currentTimeout)
	defer cancel()
	_ = s.catchUp(soon) // without a majority it shows what this host knows
	list := []api.Removed{}
	for _, it := range s.items(ctx) {
		list = append(list, it.describe())
	}
	return list, nil
}

// find returns the item of a request, if the caller may change all its volumes. Errors: ErrNotFound, ErrDenied.
func (s *Service) find(ctx context.Context, req api.FromTrash) (it item, err error) {
	if req.Kind != api.SubjectVM && req.Kind != api.SubjectVolume {
		return it, fmt.Errorf("kind %.40q, want volume or vm: %w", req.Kind, scstore.ErrInvalid)
	} else if err := s.catchUp(ctx); err != nil {
		return it, err
	}
	for _, it := range s.items(ctx) {
		if r := it.describe(); r.Kind == req.Kind && r.Name == req.Name && strings.HasPrefix(r.ID, req.ID) {
			for _, v := range it.volumes {
				err = cmp.Or(err, caller.Need(ctx, scstore.RoleOperator, v.Name))
			}
			return it, err
		}
	}
	return it, scstore.Hint(fmt.Errorf("it is not in the trash: %w", scstore.ErrNotFound), "list the removed volumes and VMs with scstore trash ls")
}

// Undelete is that of api.Undeleting.
func (s *Service) Undelete(ctx context.Context, req api.Undelete) (api.Undeleted, error) {
	out, err := s.undelete(retry.Ensure(ctx), req)
	if err != nil {
		return api.Undeleted{}, fmt.Errorf("undelete %q: %w", req.Name, err)
	}
	return out, nil
}

func (s *Service) undelete(ctx context.Context, req api.Undelete) (out api.Undeleted, err error) {
	it, err := s.find(ctx, req.FromTrash)
	if err != nil {
		return out, err
	}
	if req.As == "" && !s.Sweeper.SameProject(it.Label) {
		return out, scstore.Hint(fmt.Errorf("its folder now belongs to a different project than when it was removed: %w", scstore.ErrDenied), "give the name explicitly: scstore vm undelete NAME --as NEW, or scstore volume undelete NAME --as NEW")
	}
	out = api.Undeleted{Removed: it.describe(), Name: cmp.Or(req.As, it.Name), Volumes: []string{}, DryRun: req.DryRun}
	if it.vm != nil {
		if err := s.checkVM(ctx, &it, out.Name); err != nil {
			return out, err
		}
		if it.missingDisks > 0 {
			out.Warnings = append(out.Warnings, fmt.Sprintf("it lacks %d of the disks that its removal had kept: another VM or host "+
				"has them now, or they were purged; give it one back with scstore vm attach", it.missingDisks))
		}
		out.Amount = api.Amount{Machines: 1, CPUs: int64(it.vm.Record.CPUs), MemoryBytes: it.vm.Record.MemoryBytes}
	}
	for _, v := range it.volumes {
		name := blueprint.Renamed(v.Name, it.Name, out.Name)
		if err := s.Volumes.CheckName(v, name); err != nil {
			return out, err
		}
		out.Volumes, out.Amount.Volumes, out.Amount.Bytes = append(out.Volumes, name), out.Amount.Volumes+1, out.Amount.Bytes+v.SizeBytes
	}
	if err := s.Log.CheckSpace(); err != nil {
		return out, err
	}
	if !slices.ContainsFunc(s.Log.Status().Hosts, func(h cluster.HostStatus) bool {
		return h.Disk == it.owner && h.State != meta.HostRemoved && h.Answers()
	}) {
		out.Warnings = append(out.Warnings, "its host does not answer: start that host, or continue from a copy with scstore volume promote")
	}
	for i := 0; i < len(it.volumes) && err == nil && !req.DryRun; i++ {
		err = s.Volumes.Restore(ctx, it.volumes[i], out.Volumes[i])
	}
	if err == nil && it.vm != nil && !req.DryRun {
		err = s.restoreVM(retry.Anew(ctx), &it, &out)
	}
	return out, err
}

// Foresee returns what Undelete would bring back. Errors: ErrNotFound, ErrDenied.
func (s *Service) Foresee(ctx context.Context, req api.Undelete) (history.Return, error) {
	it, err := s.find(ctx, req.FromTrash)
	back := history.Return{Group: it.group, Volumes: map[scstore.VolumeID]history.Returning{}, NewName: cmp.Or(req.As, it.Name)}
	for _, v := range it.volumes {
		back.Volumes[v.ID] = history.Returning{RemovedVolume: v, NewName: blueprint.Renamed(v.Name, it.Name, back.NewName)}
	}
	if it.vm != nil {
		back.VM = &it.vm.Record
	}
	return back, err
}

// Purge is that of api.Undeleting.
func (s *Service) Purge(ctx context.Context, req api.FromTrash) (api.Removed, error) {
	ctx = retry.Ensure(ctx)
	it, err := s.find(ctx, req)
	if err == nil {
		err = s.purge(ctx, &it, req.DryRun)
	}
	if err != nil {
		return api.Removed{}, fmt.Errorf("purge %q: %w", req.Name, err)
	}
	return it.describe(), nil
}

func (s *Service) purge(ctx context.Context, it *item, dryRun bool) error {
	err := s.Sweeper.CheckUnlocked(it.Label)
	for _, v := range it.volumes {
		if err == nil {
			err = s.Sweeper.CheckUnlocked(v.Label)
		}
	}
	if err != nil || dryRun {
		return err
	}
	if it.vm != nil {
		err = s.setMemo(ctx, &it.vm.Record, it.group, "")
	}
	for i := 0; i < len(it.volumes) && err == nil; i++ {
		err = s.Sweeper.Purge(retry.Anew(ctx), it.volumes[i].ID, it.group)
	}
	return err
}
