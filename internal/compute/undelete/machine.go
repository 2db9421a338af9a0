package undelete

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/network"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
)

// KeepVM records a VM that is about to be removed, and says how long it stays; nil if it goes for good. If the removal
// then fails, the memo is ignored until it expires. Errors: ErrDenied for a purge under a locked policy.
func (s *Service) KeepVM(ctx context.Context, vm *meta.VM, g meta.GroupID, cards []network.Card, p rules.Policy, o api.RemoveOptions) (*api.InTrash, error) {
	label, err := s.Volumes.Plan(ctx, vm.Name, g, p, o)
	if label == nil {
		return nil, err
	} else if o.DryRun {
		return new(label.Describe()), nil
	}
	m, ops := memo{Label: *label}, meta.Definition(vm)
	if err := s.Log.View(meta.GroupNamespace, func(st *meta.State) {
		ops = append(ops, rulesOf(vm.Name, st.Schedules().Policy(vm.Name), st.Settings().Fields(meta.SettingsOfVM(vm.Name)))...)
	}); err != nil {
		return nil, err
	}
	for _, c := range cards {
		m.Cards = append(m.Cards, cardMemoOf(c))
	}
	m.Commands = encodeOps(ops)
	text, _ := json.Marshal(m) // it has only numbers and texts
	if len(text) > meta.MaxMemoBytes {
		return nil, nil // its volumes still go to the trash
	}
	return new(label.Describe()), s.setMemo(ctx, vm, g, string(text))
}

// rulesOf returns the operations that give the VM with a name a policy of the scheduler, and settings.
func rulesOf(name string, p schedules.Policy, settings []meta.Setting) (ops []meta.Op) {
	if p.Name = name; !p.IsZero() {
		ops = append(ops, schedules.SetPolicyBy{SetPolicy: schedules.SetPolicy{Policy: p}})
	}
	for _, f := range settings {
		ops = append(ops, meta.SetSetting{Of: meta.SettingsOfVM(name), Field: f})
	}
	return ops
}

func (s *Service) setMemo(ctx context.Context, vm *meta.VM, g meta.GroupID, text string) error {
	return s.propose(ctx, g, meta.SetMemo{ID: vm.Disks[0].Volume, Memo: meta.MemoRemovedVM, Text: text})
}

func (s *Service) propose(ctx context.Context, g meta.GroupID, ops ...meta.Op) error {
	for _, op := range ops {
		if _, err := s.Log.Propose(retry.Ensure(ctx), g, op); err != nil {
			return err
		}
	}
	return nil
}

// machines returns the removed VMs of which each volume is among those in the trash, or is there and has no other VM.
func (s *Service) machines(inTrash map[scstore.VolumeID]history.RemovedVolume) (list []item) {
	for _, g := range cluster.VolumeGroupIDs() {
		_ = s.Log.View(g, func(st *meta.State) { // the log only fails when the host ends
			for _, first := range st.Past().Volumes() {
				vm := decodeMemo(st.Past().Memo(first, meta.MemoRemovedVM))
				if vm == nil {
					continue
				}
				it, whole := item{Label: vm.Label, group: g, vm: vm}, true
				for _, id := range rules.MachineOf(&vm.record).Volumes() {
					r, _ := st.Get(id)
					_, used := st.VMOf(id)
					v, removed := inTrash[id]
					if it.owner, whole = r.Holder, whole && r.Life == meta.Live && !used && r.InTrash == removed; removed {
						it.volumes = append(it.volumes, v)
					}
				}
				if whole {
					list = append(list, it)
				}
			}
		})
	}
	return list
}

// checkVM returns why a VM cannot come back under a name. Errors: ErrInvalid, ErrExists, ErrDenied.
func (s *Service) checkVM(ctx context.Context, it *item, name string) error {
	refusal := meta.ValidateName(name)
	for _, g := range cluster.VolumeGroupIDs() {
		_ = s.Log.View(g, func(st *meta.State) { // the log only fails when the host ends
			if _, taken := st.VM(it.vm.record.ID); taken {
				refusal = scstore.Hint(fmt.Errorf("another VM has its UUID: %w", scstore.ErrExists), "bring back its disks alone, with scstore volume undelete")
			}
		})
	}
	err := s.Log.View(meta.GroupNamespace, func(st *meta.State) {
		if other, taken := st.VMName(name); taken && other.ID != it.vm.record.ID {
			refusal = scstore.Hint(fmt.Errorf("virtual machine %q: %w", name, scstore.ErrExists), "choose another name with --as")
		}
		for _, id := range it.vm.record.Volumes() { // one that was not removed may be another tenant's by now
			if path, named := st.Path(id); named && caller.Need(ctx, scstore.RoleOperator, path) != nil {
				refusal = fmt.Errorf("one of its disks is in another project: %w", scstore.ErrDenied)
			}
		}
	})
	return cmp.Or(err, refusal)
}

// restoreVM creates a VM whose volumes have names. Its ports come first, so that it never runs without their rules. A
// crash before it has its name leaves a record that its host removes, and the memo.
func (s *Service) restoreVM(ctx context.Context, it *item, out *api.Undeleted) error {
	vm := it.vm.record
	vm.Name = out.Name
	for _, c := range it.vm.Cards {
		if err := s.restoreCard(ctx, c, out); err != nil {
			return fmt.Errorf("its port in network %q: %w", c.Network, err)
		}
	}
	if err := s.propose(ctx, it.group, meta.Definition(&vm)...); err != nil {
		return err
	}
	if err := s.propose(ctx, meta.GroupNamespace, meta.NameVM{VMName: meta.VMName{Name: vm.Name, ID: vm.ID, Group: it.group}}); err != nil {
		return err
	}
	if err := s.propose(ctx, meta.GroupNamespace, rulesOf(vm.Name, it.vm.policy, it.vm.settings)...); err != nil {
		out.Warnings = append(out.Warnings, fmt.Sprintf("it lacks its limit or its rules for the scheduler: %v", err))
	}
	return s.setMemo(ctx, &vm, it.group, "")
}

// restoreCard creates a port again. Its name and its address may have been given to others, and its network may be gone.
func (s *Service) restoreCard(ctx context.Context, c cardMemo, out *api.Undeleted) error {
	warn := func(format string, args ...any) { out.Warnings = append(out.Warnings, fmt.Sprintf(format, args...)) }
	var now meta.Network
	name, req := c.Port, api.AttachPort{Address: c.Address}
	if err := s.Log.View(meta.GroupNamespace, func(st *meta.State) {
		now, _ = st.Network(c.Network)
		req.Disk, _ = st.Path(c.Volume)
	}); err != nil {
		return err
	}
	if now.VNI != c.VNI || caller.NeedNetwork(ctx, scstore.RoleOperator, c.Network) != nil {
		warn("it has no card in network %s, which is gone or not yours any more", c.Network)
		return nil
	}
	for _, p := range slices.DeleteFunc(slices.Clone(now.Ports), func(p meta.Port) bool { return p.Volume == c.Volume }) {
		if p.Name == c.Port {
			suffix := "-" + c.Volume.String()[:8]
			name = c.Port[:min(len(c.Port), meta.MaxLabelBytes-len(suffix))] + suffix
		}
		if now.Addr(p).String() == c.Address {
			req.Address = ""
		}
	}
	port, err := s.Networks.AttachPort(ctx, c.Network, name, req)
	if err != nil {
		return err
	}
	if port.Address != c.Address || name != c.Port {
		warn("in network %s it is %s at %s, because another port has taken the name %s or the address %s", c.Network, name, port.Address, c.Port, c.Address)
	}
	if c.Public != "" {
		warn("it had the public address %s: attach that again with scstore net address attach", c.Public)
	}
	card, err := c.card()
	if err != nil {
		return err
	}
	return s.Networks.CopyRules(ctx, card, c.Network, name)
}
