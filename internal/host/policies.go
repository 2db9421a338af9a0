package host

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

// comparison compares all four kinds of policies.
func (h *Host) comparison() policy.Comparison {
	comparers := []policy.Comparer{h.protector.Planner, h.limiter, h.past.Policies, h.backups.Policies}
	return policy.Comparison{Families: family.Finder{Log: h.cluster}, Comparers: comparers}
}

// warnOfWeakening runs a command that may take the volumes at some names away from their policies, and returns warnings
// about those that it has. The host that was asked first does that, so the owner may run an earlier release.
// vm, unless it is empty, names a VM whose disks are compared too.
func (h *Host) warnOfWeakening(ctx context.Context, vm string, names []string, command func(context.Context) error) ([]string, error) {
	c := h.comparison()
	if _, passedOn := caller.Host(ctx); passedOn || len(names) == 0 || vm == "" && !c.Needed() {
		return nil, command(ctx)
	}
	ctx = retry.Ensure(ctx)
	if err := control.CatchUp(ctx, h.cluster); err != nil {
		return nil, fmt.Errorf("read the policies of %q: %w", names[0], err)
	}
	var volumes []family.Key
	for _, name := range names {
		volumes = append(volumes, c.Families.At(strings.Trim(name, "/"))...)
	}
	if m, err := c.Families.Named(vm, api.SubjectVM); err == nil {
		volumes = append(volumes, m.Key())
	}
	warnings := c.Begin(volumes)
	if err := command(ctx); err != nil {
		return nil, err
	}
	if err := control.CatchUp(ctx, h.cluster); err != nil {
		return []string{"it is not known whether this has weakened a policy: " + err.Error()}, nil
	}
	if m, err := c.Families.Named(vm, api.SubjectVM); err == nil {
		return append(warnings(), h.protector.Planner.WarnOfScattering(m.Volume, m.Group)...), nil
	}
	return warnings(), nil
}

// Rename renames a volume, an image or a folder. It waits until the placement of the new folder holds, and says if the
// rename weakens a policy.
func (h *Host) Rename(ctx context.Context, kind api.Kind, name, to string) (v api.Volume, err error) {
	warnings, err := h.warnOfWeakening(ctx, "", []string{name}, func(ctx context.Context) (err error) {
		adopt := h.protector.Securer.BeforeRename(strings.Trim(name, "/"))
		if v, err = h.Volumes.Rename(ctx, kind, name, to); err != nil {
			return err
		}
		unprotected, err := adopt(ctx)
		v.Warnings = append(v.Warnings, unprotected...)
		return err
	})
	v.Warnings = append(v.Warnings, warnings...)
	return v, err
}

// CreateVM creates a VM, and says if that weakens a policy of an existing volume that becomes its disk.
func (h *Host) CreateVM(ctx context.Context, req api.CreateVM) (vm api.VM, err error) {
	if req.DryRun {
		return h.machines.CreateVM(ctx, req)
	}
	warnings, err := h.warnOfWeakening(ctx, req.Name, req.Volumes, func(ctx context.Context) (err error) {
		vm, err = h.machines.CreateVM(ctx, req)
		return err
	})
	vm.Warnings = append(vm.Warnings, warnings...)
	return vm, err
}

// ChangeVM changes a VM, and says if attaching or detaching a disk weakens a policy of that disk or of the VM.
func (h *Host) ChangeVM(ctx context.Context, name string, req api.ChangeVM) (vm api.VM, err error) {
	warnings, err := h.warnOfWeakening(ctx, name, slices.Concat(req.Attach, req.Detach), func(ctx context.Context) (err error) {
		vm, err = h.machines.ChangeVM(ctx, name, req)
		return err
	})
	vm.Warnings = append(vm.Warnings, warnings...)
	return vm, err
}
