package guard

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// Locks reports whether an admin of the cluster has locked a VM.
type Locks func(vm string) bool

// needVM checks the role for a change of a VM, and that no lock forbids it.
func (b behind) needVM(ctx context.Context, name string) error {
	if err := caller.Need(ctx, operator, name); err != nil || caller.RightsOf(ctx).Cluster >= operator {
		return err
	}
	if slices.ContainsFunc(b.locks, func(locked Locks) bool { return locked(name) }) {
		return scstore.Hint(fmt.Errorf("an admin has locked virtual machine %q: %w", name, scstore.ErrDenied), "ask an admin to unlock it")
	}
	return nil
}

// needPort checks that the caller may take a port from its VM, and so its firewall rules.
func (b behind) needPort(ctx context.Context, network, port string) error {
	rights := caller.RightsOf(ctx)
	rank := rights.Rank(rights.Networks[network])
	if err := caller.NeedNetwork(ctx, operator, network); err != nil || rank == scstore.RankClusterAdmin {
		return err
	}
	n, _ := b.s.Network(ctx, network) // the call itself reports the error
	if slices.ContainsFunc(n.Ports, func(p api.Port) bool { return p.Name == port && p.RestrictedBy > rank }) {
		return scstore.Hint(fmt.Errorf("port %q has a firewall rule of a higher role: %w", port, scstore.ErrDenied), "ask an admin to remove it; scstore net rule ls lists it")
	}
	return nil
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
