package undelete

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/blueprint"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control/family"
	"scstore/internal/network"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
)

// memo is meta.MemoRemovedVM. It is stored as JSON.
type memo struct {
	history.Label
	blueprint.Blueprint
}

// KeepVM records a VM that is about to be removed, and says how long it stays; nil if it goes for good. If the removal
// then fails, the memo is ignored until it expires. Errors: ErrDenied for a purge under a locked policy.
func (s *Service) KeepVM(ctx context.Context, vm *meta.VM, g meta.GroupID, cards []network.Card, p rules.Policy, o api.RemoveOptions) (*api.InTrash, error) {
	label, err := s.Volumes.Plan(ctx, vm.Name, g, p, o)
	if label == nil {
		return nil, err
	} else if o.DryRun {
		return new(label.Describe()), nil
	}
	m := memo{Label: *label}
	if err := s.Log.View(meta.GroupNamespace, func(st *meta.State) { m.Blueprint = blueprint.Of(vm, cards, st) }); err != nil {
		return nil, err
	}
	text, _ := json.Marshal(m) // it has only numbers and texts
	if len(text) > meta.MaxMemoBytes {
		return nil, nil // its volumes still go to the trash
	}
	return new(label.Describe()), s.setMemo(ctx, vm, g, string(text))
}

func (s *Service) setMemo(ctx context.Context, vm *meta.VM, g meta.GroupID, text string) error {
	_, err := s.Log.Propose(retry.Ensure(ctx), g, meta.SetMemo{ID: vm.Disks[0].Volume, Memo: meta.MemoRemovedVM, Text: text})
	return err
}

// machines returns the removed VMs of which each volume is among those in the trash, or is there and has no other VM. A
// further disk that the removal has kept, and that has since been used elsewhere or destroyed, is left out.
func (s *Service) machines(inTrash map[scstore.VolumeID]history.RemovedVolume) (list []item) {
	for _, g := range cluster.VolumeGroupIDs() {
		_ = s.Log.View(g, func(st *meta.State) { // the log only fails when the host ends
			for _, first := range st.Past().Volumes() {
				var m memo
				_ = json.Unmarshal([]byte(st.Past().Memo(first, meta.MemoRemovedVM)), &m) // most volumes have none
				vm := m.Read()
				if vm == nil {
					continue
				}
				if it, whole := machineItem(st, vm, inTrash); whole {
					it.Label, it.group = m.Label, g
					list = append(list, it)
				}
			}
		})
	}
	return list
}

func machineItem(st *meta.State, vm *blueprint.Machine, inTrash map[scstore.VolumeID]history.RemovedVolume) (it item, whole bool) {
	first, _ := st.Get(vm.Record.Disks[0].Volume)
	it = item{vm: vm, owner: first.Holder}
	for _, id := range rules.MachineOf(&vm.Record).Volumes() {
		r, _ := st.Get(id)
		_, used := st.VMOf(id)
		v, removed := inTrash[id]
		free := r.Life == meta.Live && !used && r.InTrash == removed
		disk := slices.Index(vm.Record.Disks, meta.VMDisk{Volume: id})
		switch {
		case disk > 0 && (!free || r.Holder != first.Holder):
			vm.Record.Disks = slices.Delete(vm.Record.Disks, disk, disk+1)
			vm.Cards = slices.DeleteFunc(vm.Cards, func(c blueprint.Card) bool { return c.Volume == id })
			it.missingDisks++
		case !free:
			return item{}, false
		case removed:
			it.volumes = append(it.volumes, v)
		}
	}
	return it, true
}

// checkVM returns why a VM cannot come back under a name. Errors: ErrInvalid, ErrExists, ErrDenied.
func (s *Service) checkVM(ctx context.Context, it *item, name string) error {
	refusal := meta.ValidateName(name)
	for _, g := range cluster.VolumeGroupIDs() {
		_ = s.Log.View(g, func(st *meta.State) { // the log only fails when the host ends
			if _, taken := st.VM(it.vm.Record.ID); taken {
				refusal = scstore.Hint(fmt.Errorf("another VM has its UUID: %w", scstore.ErrExists), "restore only the VM's disks, with scstore volume undelete")
			}
		})
	}
	err := s.Log.View(meta.GroupNamespace, func(st *meta.State) {
		if other, taken := st.VMName(name); taken && other.ID != it.vm.Record.ID {
			refusal = scstore.Hint(fmt.Errorf("virtual machine %q: %w", name, scstore.ErrExists), "choose another name: scstore vm undelete NAME --as NEW")
		}
		for _, id := range it.vm.Record.Volumes() { // one that was not removed may be another tenant's by now
			if path, named := st.Path(id); named && caller.Need(ctx, scstore.RoleOperator, path) != nil {
				refusal = fmt.Errorf("one of its disks is in another project: %w", scstore.ErrDenied)
			}
		}
	})
	return cmp.Or(err, refusal)
}

// restoreVM creates a VM whose volumes have names. A crash before it has its name leaves the memo.
func (s *Service) restoreVM(ctx context.Context, it *item, out *api.Undeleted) error {
	warn := func(format string, args ...any) { out.Warnings = append(out.Warnings, fmt.Sprintf(format, args...)) }
	it.vm.Record.Name = out.Name
	if err := s.KeepPlacements(ctx, family.VolumesOf(&it.vm.Record), it.group); err != nil {
		return err
	}
	if err := (blueprint.Builder{Log: s.Log, Networks: s.Networks, Warn: warn}).CreateVM(ctx, it.vm, it.group); err != nil {
		return err
	}
	if err := s.sharePlacement(ctx, &it.vm.Record, it.group); err != nil {
		return err
	}
	return s.setMemo(ctx, &it.vm.Record, it.group, "")
}

// sharePlacement does for the disks of a VM what attaching them would, because those that were kept may have other placements by now.
func (s *Service) sharePlacement(ctx context.Context, vm *meta.VM, g meta.GroupID) error {
	var ops []meta.Op
	err := s.Log.View(g, func(st *meta.State) { ops = st.Inherited(vm) })
	for i := 0; i < len(ops) && err == nil; i++ {
		_, err = s.Log.Propose(retry.Ensure(ctx), g, ops[i])
	}
	return err
}
