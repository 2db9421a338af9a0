package guard

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// Locks knows which VMs are locked, and what belongs to them. A lock holds against every lower role in a project, for
// the VM, its disks with their snapshots, and its ports.
type Locks interface {
	// Refresh learns the latest decisions about locks and a volume, if a leader answers soon. name may be empty.
	Refresh(ctx context.Context, name string)
	// LockedBy returns the rank of who has locked a VM; RankUnknown if nobody has.
	LockedBy(vm string) scstore.Rank
	// MachineWith returns the VM that has a volume, or the volume of a snapshot; else "".
	MachineWith(volume string) string
	// MachineAt returns the VM that has a port; else "".
	MachineAt(network, port string) string
}

// passesLocks reports whether no lock holds against the caller.
func passesLocks(ctx context.Context) bool { return caller.RightsOf(ctx).Cluster >= operator }

// unlocked returns an error if a higher role than the caller's has locked a VM, which may be empty.
func (b behind) unlocked(ctx context.Context, vm string) error {
	rights := caller.RightsOf(ctx)
	if vm == "" || passesLocks(ctx) || b.locks.LockedBy(vm) <= rights.Rank(rights.In(caller.ProjectOf(vm))) {
		return nil
	}
	return b.redactor(ctx).answer(nil, scstore.Hint(fmt.Errorf("an admin has locked virtual machine %q: %w", vm, scstore.ErrDenied), "ask an admin to unlock it"))
}

// needVM checks the role for a change of a VM, and that no lock forbids it.
func (b behind) needVM(ctx context.Context, name string) error {
	if err := caller.Need(ctx, operator, name); err != nil || passesLocks(ctx) {
		return err
	}
	b.locks.Refresh(ctx, "")
	return b.unlocked(ctx, name)
}

// needVolume checks the role for a change of a volume or a snapshot, and that the lock of its VM does not forbid it.
func (b behind) needVolume(ctx context.Context, name string) error {
	if err := caller.Need(ctx, operator, name); err != nil || name == "" || passesLocks(ctx) {
		return err
	}
	b.locks.Refresh(ctx, name)
	return b.unlocked(ctx, b.locks.MachineWith(name))
}

// lockedDisk reports whether a lock keeps the caller from writing a volume. It waits for no leader.
func (b behind) lockedDisk(ctx context.Context, name string) bool {
	return !passesLocks(ctx) && b.unlocked(ctx, b.locks.MachineWith(name)) != nil
}

// needPort checks that the caller may take a port from its VM, and so its firewall rules, and that the VM is not locked.
func (b behind) needPort(ctx context.Context, network, port string) error {
	rights := caller.RightsOf(ctx)
	rank := rights.Rank(rights.Networks[network])
	if err := caller.NeedNetwork(ctx, operator, network); err != nil || rank == scstore.RankClusterAdmin {
		return err
	}
	n, _ := b.s.Network(ctx, network) // the call itself reports the error
	if slices.ContainsFunc(n.Ports, func(p api.Port) bool { return p.Name == port && p.RestrictedBy > rank }) {
		return scstore.Hint(fmt.Errorf("port %q has a firewall rule set by a higher role: %w", port, scstore.ErrDenied), "ask an admin to remove the rule; scstore net rule ls lists the rules")
	}
	return b.unlocked(ctx, b.locks.MachineAt(network, port))
}

// needChange is needVM, and needPort for the ports that a VM loses.
func (b behind) needChange(ctx context.Context, name string, leaves []string) error {
	err := b.needVM(ctx, name)
	if err != nil || len(leaves) == 0 {
		return err
	}
	vm, _ := b.s.VM(ctx, name) // the call itself reports the error
	for _, card := range vm.Nets {
		if err == nil && slices.Contains(leaves, card.Network) {
			err = b.needPort(ctx, card.Network, card.Port)
		}
	}
	return err
}
