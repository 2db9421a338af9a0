// Package limits limits the operations and bytes a second of volumes, VMs and folders.
//
// A limit is a setting in the replicated state (package settings), so every host knows it. Each host has a bucket for
// each limit, and a throttle for each volume that a guest has open there (package blockdev). The Enforcer follows the
// log, and keeps in each throttle the buckets of the volume, of its VM and of the folders above it. Hosts do not
// exchange what their guests have used: each one allows the whole limit of a folder.
//
// Invariants:
//
//	I1 Each rank of callers has its own field in a record, and the highest one holds. So no race between two commands
//	   lets a tenant replace the limit of an admin.
//	I2 A bucket lasts as long as its limit, also while no volume is open. So a new connection gets no new burst.
//	I3 A waiver is paid from a credit of its VM. So repeated commands do not lift a limit for long.
package limits

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
)

// The bounds of a limit.
const (
	MaxIOPS           = 100_000_000
	MinBytesPerSecond = 64 << 10 // so that the largest request of a mount, which no signal ends, waits for seconds
	MaxBytesPerSecond = 1 << 40
	MaxBurst          = time.Hour

	defaultBurst = time.Second
)

// stored is the value of a field, as JSON. It is apart from api.Rates because its form must not change.
type stored struct {
	IOPS           int64 `json:"iops,omitempty"`
	BytesPerSecond int64 `json:"bytes_per_second,omitempty"`
	BurstMs        int64 `json:"burst_ms"`
}

// check returns why a limit cannot be enforced. Errors: ErrInvalid.
func (r stored) check() error {
	switch {
	case r.IOPS == 0 && r.BytesPerSecond == 0:
		return scstore.Hint(fmt.Errorf("the limit has neither IOPS nor a bandwidth: %w", scstore.ErrInvalid), "set at least one, as in scstore limit set NAME --iops 500 --bandwidth 100M, or remove the limit with scstore limit rm")
	case r.IOPS < 0 || r.IOPS > MaxIOPS:
		return fmt.Errorf("%d operations a second, want 1 to %d: %w", r.IOPS, MaxIOPS, scstore.ErrInvalid)
	case r.BytesPerSecond != 0 && (r.BytesPerSecond < MinBytesPerSecond || r.BytesPerSecond > MaxBytesPerSecond):
		return scstore.Hint(fmt.Errorf("%d bytes a second, want %d KiB to %d TiB: %w", r.BytesPerSecond, MinBytesPerSecond>>10, MaxBytesPerSecond>>40, scstore.ErrInvalid), "write the bandwidth with a unit, such as 100M")
	case r.BurstMs < blockdev.MinBurst.Milliseconds() || r.BurstMs > MaxBurst.Milliseconds():
		return fmt.Errorf("a burst of %d ms, want %v to %v: %w", r.BurstMs, blockdev.MinBurst, MaxBurst, scstore.ErrInvalid)
	}
	return nil
}

// tagOf returns the field of a rank (I1).
func tagOf(rank scstore.Rank) meta.SettingTag {
	return meta.TagLimit + meta.SettingTag(rank-scstore.RankOperator)
}

// limit is the limit that holds for a record of settings.
type limit struct {
	stored
	by scstore.Rank
}

// limitsIn returns the limits of the namespace by their records. It leaves out those that this release cannot enforce.
func limitsIn(s *meta.State) map[scstore.VolumeID]limit {
	all := map[scstore.VolumeID]limit{}
	for rank := scstore.RankOperator; rank <= scstore.RankClusterAdmin; rank++ {
		for _, id := range s.Settings().Having(tagOf(rank)) {
			var r stored
			if json.Unmarshal([]byte(s.Settings().Value(id, tagOf(rank))), &r) == nil && r.check() == nil {
				all[id] = limit{r, rank}
			}
		}
	}
	return all
}

// machinesIn returns the VMs that have one of the limits, by their records.
func machinesIn(s *meta.State, all map[scstore.VolumeID]limit) map[scstore.VolumeID]meta.VMName {
	machines := map[scstore.VolumeID]meta.VMName{}
	if len(all) == 0 { // so that a cluster without limits walks through no names
		return machines
	}
	for id, name := range s.Settings().Machines() {
		if _, limited := all[id]; limited {
			machines[id], _ = s.VMName(name)
		}
	}
	return machines
}

// Service has the API's calls about limits.
type Service struct {
	Log      cluster.Log
	Enforcer *Enforcer
	// Ready returns once this host has all decisions so far about a volume, whose name may be empty.
	Ready func(ctx context.Context, name string) (context.Context, error)
	// MakeFolder creates a folder unless it exists. Its path ends with a slash; that of the root is empty.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
}

var _ api.Limiting = (*Service)(nil)

// Limits is that of api.Limiting.
func (sv *Service) Limits(context.Context) ([]api.Limit, error) {
	var all map[scstore.VolumeID]limit
	var machines map[scstore.VolumeID]meta.VMName
	if err := sv.Log.View(meta.GroupNamespace, func(s *meta.State) { all = limitsIn(s); machines = machinesIn(s, all) }); err != nil {
		return nil, fmt.Errorf("list the limits: %w", err)
	}
	list := []api.Limit{}
	for id, l := range all {
		out := api.Limit{Rates: new(api.Rates(l.stored)), SetBy: l.by, VM: machines[id].Name}
		if out.VM != "" {
			out.Disks = sv.disksOf(machines[id])
		} else {
			out.Volume, out.Folder = sv.nameOf(id)
		}
		if out.Name() != "" { // a removed file keeps its inode while it may be open
			list = append(list, out)
		}
	}
	slices.SortFunc(list, func(a, b api.Limit) int { return cmp.Or(cmp.Compare(a.Name(), b.Name()), cmp.Compare(b.VM, a.VM)) })
	return list, nil
}

// nameOf returns the name of an inode as one of the two results.
func (sv *Service) nameOf(id scstore.VolumeID) (volume, folder string) {
	_ = sv.Log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		path, named := s.Path(id)
		if _, isFolder := s.Parent(id); named && isFolder {
			folder = path + "/"
		} else {
			volume = path
		}
	})
	return volume, folder
}

func (sv *Service) disksOf(name meta.VMName) (disks []string) {
	for _, d := range machine(sv.Log, name).Disks {
		if volume, _ := sv.nameOf(d.Volume); volume != "" {
			disks = append(disks, volume)
		}
	}
	return disks
}

// machine returns the record of a VM; the zero value if this host has none.
func machine(log cluster.State, name meta.VMName) (vm meta.PlacedVM) {
	_ = log.View(name.Group, func(s *meta.State) { vm, _ = s.VM(name.ID) }) // the log only fails when the host ends
	return vm
}

// SetLimit is that of api.Limiting. The limit holds at this host when it returns, and at the others when they have
// applied the entry.
func (sv *Service) SetLimit(ctx context.Context, req api.SetLimit) (api.Limit, error) {
	out := api.Limit{Volume: req.Volume, VM: req.VM, Folder: req.Folder}
	if err := sv.set(ctx, &out, req.Rates); err != nil {
		return api.Limit{}, fmt.Errorf("limit of %q: %w", out.Name(), err)
	}
	return out, nil
}

// set carries out a request for the subject that out names, and completes out.
func (sv *Service) set(ctx context.Context, out *api.Limit, rates *api.Rates) error {
	if err := checkName(*out); err != nil {
		return err
	}
	rights, value := caller.RightsOf(ctx), ""
	rank := rights.Rank(rights.In(caller.ProjectOf(out.Name())))
	if rates != nil {
		r := stored(*rates)
		r.BurstMs = cmp.Or(r.BurstMs, defaultBurst.Milliseconds())
		if err := r.check(); err != nil {
			return err
		}
		text, _ := json.Marshal(r) // it has only numbers
		value, out.Rates, out.SetBy = string(text), new(api.Rates(r)), rank
	}
	ctx, err := sv.Ready(ctx, out.Volume)
	if err != nil {
		return err
	}
	id, ranks, err := sv.find(*out)
	switch {
	case err != nil:
		return err
	case len(ranks) == 0 && rates == nil:
		return scstore.Hint(fmt.Errorf("it has none: %w", scstore.ErrNotFound), "list the limits with scstore limit ls")
	case len(ranks) > 0 && slices.Max(ranks) > rank:
		return scstore.Hint(fmt.Errorf("the limit was set by the role %v: %w", slices.Max(ranks), scstore.ErrDenied), "ask somebody with that role to change it")
	}
	if _, err = sv.Log.Raise(ctx, meta.GroupNamespace, meta.LevelPromises); err == nil && id.IsZero() {
		id, err = sv.MakeFolder(ctx, out.Folder)
	}
	if err != nil {
		return err
	}
	defer sv.Enforcer.reload()
	return sv.record(ctx, id, rank, value, ranks)
}

// record writes the field of a rank, and removes those of the ranks that had one, which ascend. In this order the old
// or the new limit holds after each step.
func (sv *Service) record(ctx context.Context, id scstore.VolumeID, rank scstore.Rank, value string, had []scstore.Rank) error {
	var fields []meta.Setting
	if value != "" {
		fields = append(fields, meta.Setting{Tag: tagOf(rank), Value: value})
	}
	for _, old := range had {
		if old != rank || value == "" {
			fields = append(fields, meta.Setting{Tag: tagOf(old)})
		}
	}
	for _, f := range fields {
		if _, err := sv.Log.Propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: id, Field: f}); err != nil {
			return err
		}
	}
	return nil
}

// checkName checks that a limit has one name, and the form of a folder's. Errors: ErrInvalid.
func checkName(l api.Limit) error {
	if l.Name() == "" || l.Name() != l.Volume+l.VM+l.Folder {
		return fmt.Errorf("want the name of one volume, one VM or one folder: %w", scstore.ErrInvalid)
	}
	path, slash := strings.CutSuffix(l.Folder, "/")
	odd := func(part string) bool { return part == "" || part == "." || part == ".." }
	if l.Folder != "" && (!slash || path != "" && slices.ContainsFunc(strings.Split(path, "/"), odd)) {
		return scstore.Hint(fmt.Errorf("it is not the name of a folder: %w", scstore.ErrInvalid), "write a folder such as prod/db/, or / for the whole cluster")
	}
	return nil
}

// find returns the record of settings for the subject of a limit, and the ranks that have a field there, in ascending
// order. The id is zero for a folder that does not exist. Errors: ErrNotFound, ErrInvalid.
func (sv *Service) find(l api.Limit) (id scstore.VolumeID, ranks []scstore.Rank, refusal error) {
	err := sv.Log.View(meta.GroupNamespace, func(s *meta.State) {
		id, refusal = recordOf(s, l)
		for rank := scstore.RankOperator; rank <= scstore.RankClusterAdmin; rank++ {
			if s.Settings().Value(id, tagOf(rank)) != "" {
				ranks = append(ranks, rank)
			}
		}
	})
	if err != nil {
		return id, nil, err
	}
	return id, ranks, refusal
}

func recordOf(s *meta.State, l api.Limit) (none scstore.VolumeID, err error) {
	_, isVM := s.VMName(l.Name())
	inode, _, missing := s.Resolve(cmp.Or(l.Volume, strings.TrimSuffix(l.Folder, "/")))
	switch {
	case l.VM != "" && isVM:
		return meta.SettingsOfVM(l.VM), nil
	case l.VM != "":
		return none, scstore.Hint(fmt.Errorf("virtual machine: %w", scstore.ErrNotFound), "list the names with scstore vm ls")
	case l.Folder != "" && missing != nil:
		return none, nil
	case l.Folder != "" && inode.Type != scstore.FileFolder:
		return none, scstore.Hint(fmt.Errorf("it is not a folder: %w", scstore.ErrInvalid), "leave out the slash to limit that volume")
	case l.Volume != "" && inode.Type == scstore.FileFolder && missing == nil:
		return none, scstore.Hint(fmt.Errorf("it is a folder: %w", scstore.ErrInvalid), "end the folder's name with a slash: %s", shell.Quote(l.Volume+"/"))
	case l.Volume != "" && (missing != nil || inode.Type != scstore.FileRegular):
		hint := "list the names with scstore volume ls; a snapshot has the limit of its volume"
		if isVM {
			hint = "to select the virtual machine with this name, run scstore limit set (or rm, ls) with --vm"
		}
		return none, scstore.Hint(fmt.Errorf("volume: %w", scstore.ErrNotFound), "%s", hint)
	}
	return inode.ID, nil
}
