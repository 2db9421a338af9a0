package blueprint

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/network"
)

// Networks are the tenants' networks. *network.Networks says more.
type Networks interface {
	CreateNetwork(ctx context.Context, req api.CreateNetwork) (api.Network, error)
	AttachPort(ctx context.Context, network, name string, req api.AttachPort) (api.Port, error)
	CopyRules(ctx context.Context, from network.Card, network, port string) error
}

// Builder creates VMs and networks from their blueprints.
type Builder struct {
	Log      cluster.Log
	Networks Networks
	Warn     func(format string, args ...any) // is told what cannot be as it was
}

func (b Builder) propose(ctx context.Context, g meta.GroupID, ops ...meta.Op) error {
	for _, op := range ops {
		if _, err := b.Log.Propose(retry.Ensure(ctx), g, op); err != nil {
			return err
		}
	}
	return nil
}

// CreateVM creates a stopped VM whose volumes have names. Its ports come first, so that it never runs without their rules.
// A crash before it has its name leaves a record that its host removes.
func (b Builder) CreateVM(ctx context.Context, m *Machine, g meta.GroupID) error {
	vm := &m.Record
	for _, c := range m.Cards {
		if err := b.createPort(ctx, c); err != nil {
			return fmt.Errorf("its port in network %q: %w", c.Network, err)
		}
	}
	if err := b.propose(ctx, g, meta.Definition(vm)...); err != nil {
		return err
	}
	if err := b.propose(ctx, meta.GroupNamespace, meta.NameVM{Name: vm.Name, ID: vm.ID, Group: g}); err != nil {
		return err
	}
	if err := b.propose(ctx, meta.GroupNamespace, rulesOf(vm.Name, m.policy, m.settings)...); err != nil {
		b.Warn("it lacks its limit or its rules for the scheduler: %v", err)
	}
	return nil
}

// createPort creates a port again. Its name and its address may have been given to others, and its network may be gone.
func (b Builder) createPort(ctx context.Context, c Card) error {
	var now meta.Network
	var req api.AttachPort
	if err := b.Log.View(meta.GroupNamespace, func(st *meta.State) {
		now, _ = st.Network(c.Network)
		req.Disk, _ = st.Path(c.Volume)
	}); err != nil {
		return err
	}
	if now.Name == "" || now.VNI != c.VNI || caller.NeedNetwork(ctx, scstore.RoleOperator, c.Network) != nil {
		b.Warn("it has no card in network %s, which is gone or not yours any more", c.Network)
		return nil
	}
	var name string
	name, req.Address = c.placeIn(&now)
	port, err := b.Networks.AttachPort(ctx, c.Network, name, req)
	if err != nil {
		return err
	}
	b.warnOfDifferences(c, name, port)
	return b.copyRules(ctx, c, &now, name)
}

// placeIn returns the name and the address that a card can have in a network. The address is empty if it needs another one.
func (c Card) placeIn(n *meta.Network) (name, address string) {
	name = c.Port
	if addr, err := netip.ParseAddr(c.Address); err == nil && n.Subnet.Contains(addr) {
		address = c.Address
	}
	for _, p := range n.Ports {
		if suffix := "-" + c.Volume.String()[:8]; p.Name == c.Port && p.Volume != c.Volume {
			name = c.Port[:min(len(c.Port), meta.MaxLabelBytes-len(suffix))] + suffix
		}
		if n.Addr(p).String() == c.Address && p.Volume != c.Volume {
			address = ""
		}
	}
	return name, address
}

func (b Builder) warnOfDifferences(c Card, name string, port api.Port) {
	if port.Address != c.Address || name != c.Port {
		b.Warn("in network %s it is %s at %s, because another port has taken the name %s or the address %s", c.Network, name, port.Address, c.Port, c.Address)
	}
	if c.MAC != "" && port.MAC != c.MAC {
		b.Warn("its card in network %s has the Ethernet address %s instead of %s, which matters to a guest that finds its card by that", c.Network, port.MAC, c.MAC)
	}
	if c.Public != "" {
		b.Warn("it had the public address %s: attach that again with scstore net address attach", c.Public)
	}
	if c.Exposed {
		b.Warn("it had exposed ports in network %s: open them again with scstore net expose", c.Network)
	}
}

// copyRules gives a port the rules of a card. A group of which the network knows nothing gets its rules first, or the port
// would be less protected than it was.
func (b Builder) copyRules(ctx context.Context, c Card, now *meta.Network, port string) error {
	rules, err := decodeRules(c.Rules)
	for _, r := range rules {
		known := slices.ContainsFunc(now.Rules, func(other meta.Rule) bool { return other.Group == r.Group })
		if err == nil && r.Port == "" && !known && !strings.HasPrefix(r.Group, api.ManagedGroups) {
			if _, err = b.Log.Raise(ctx, meta.GroupNamespace, meta.LevelRouting); err == nil {
				err = b.propose(ctx, meta.GroupNamespace, addRule(ctx, c.Network, r))
			}
		}
	}
	if err != nil {
		return err
	}
	return b.Networks.CopyRules(ctx, network.Card{Network: meta.Network{Name: c.Network, Rules: rules}, Port: meta.Port{Name: c.Port}}, c.Network, port)
}
