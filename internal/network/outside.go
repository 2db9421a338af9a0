package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/net/filter"
	"scstore/net/uplink"
)

// Outside carries out the API's calls about gateways, rules and public addresses.
type Outside struct{ n *Networks }

var _ api.Outside = Outside{}

// NewOutside returns them for the networks of a host.
func NewOutside(n *Networks) Outside { return Outside{n} }

// decide proposes an operation that earlier releases do not know. It holds at this host afterwards.
func (n *Networks) decide(ctx context.Context, op meta.Op) error {
	if err := (meta.Command{Op: op}).Validate(); err != nil {
		return err
	}
	level := meta.LevelGateways
	switch op.(type) {
	case meta.SetNameservers:
		level = meta.LevelAnnex
	case meta.CreateIsolated, meta.SetRouting, meta.SetRuleWide:
		level = meta.LevelRouting
	}
	if _, err := n.o.Cluster.Raise(ctx, meta.GroupNamespace, level); err != nil {
		return err
	}
	if _, err := n.o.Cluster.Propose(ctx, meta.GroupNamespace, op); err != nil {
		return err
	}
	if _, _, err := n.refresh(); err != nil { // Serve tries again
		n.o.Logger.Warn("networks are not up to date", "err", err)
	}
	return nil
}

// ensureDefault creates the network api.DefaultNetwork, with a subnet that neither the cluster nor this host uses.
func (n *Networks) ensureDefault(ctx context.Context) error {
	if _, exists, err := n.readPort(api.DefaultNetwork, ""); err != nil || exists {
		return err
	}
	list, _, err := n.read()
	if err != nil {
		return err
	}
	used, err := ownAddresses()
	for _, network := range list {
		used = append(used, network.HostSubnet())
	}
	for second := byte(212); err == nil && second > 128; second-- {
		subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, second, 0, 0}), 20)
		if slices.ContainsFunc(used, subnet.Overlaps) || n.checkSubnet(subnet) != nil {
			continue
		}
		if _, err = n.CreateNetwork(ctx, api.CreateNetwork{Name: api.DefaultNetwork, Subnet: subnet.String(), Gateway: true}); err == nil || errors.Is(err, scstore.ErrExists) {
			return nil // another command may have been faster
		}
	}
	return scstore.Hint(errors.Join(err, fmt.Errorf("the default network: %w", scstore.ErrNotFound)), "create it: scstore net create default --gateway --subnet CIDR")
}

// SetGateway gives a network a gateway, or takes it away.
func (o Outside) SetGateway(ctx context.Context, network string, on bool) (api.Network, error) {
	if err := o.n.decide(ctx, meta.SetGateway{Network: network, On: on}); err != nil {
		return api.Network{}, fmt.Errorf("change the gateway of network %q: %w", network, err)
	}
	return o.n.Network(ctx, network)
}

// SetDNS says which name servers guests get.
func (o Outside) SetDNS(ctx context.Context, network string, servers []string) (_ api.Network, err error) {
	op := meta.SetNameservers{Network: network, Servers: make([]netip.Addr, len(servers))}
	for i := 0; i < len(servers) && err == nil; i++ {
		op.Servers[i], err = userinput.Address(servers[i])
	}
	if err == nil {
		err = o.n.decide(ctx, op)
	}
	if err != nil {
		return api.Network{}, fmt.Errorf("change the name servers of network %q: %w", network, err)
	}
	return o.n.Network(ctx, network)
}

// SetRule adds a rule, or removes it.
func (o Outside) SetRule(ctx context.Context, network string, req api.NetRule, remove bool) (api.NetRule, error) {
	r, err := parseRule(req)
	if err == nil && r.Out && !r.Deny && r.Peer.Bits() >= opensFrom {
		denied := caller.NeedCluster(ctx, scstore.RoleAdmin)
		in, _ := o.n.Network(ctx, network) // the log refuses an unknown one
		subnet, _ := netip.ParsePrefix(in.Subnet)
		inside := subnet.Contains(r.Peer.Addr()) && subnet.Bits() <= r.Peer.Bits()
		routed := in.Isolated || len(in.Peers) > 0 // private addresses may be those of its own ports then
		if r.Opens = denied == nil && !inside; filter.Private(r.Peer.Addr()) && !inside && !routed && !remove {
			err = denied
		}
	}
	if err == nil && r.Source && !remove {
		if in, _ := o.n.Network(ctx, network); !in.Isolated { // several tenants may have ports in it
			err = caller.NeedCluster(ctx, scstore.RoleOperator)
		}
	}
	if err == nil {
		rights := caller.RightsOf(ctx)
		r.By = rights.Rank(rights.Networks[network])
		r.By, err = o.n.setRule(ctx, meta.SetRule{Network: network, Rule: r, Remove: remove})
	}
	if err != nil {
		return api.NetRule{}, fmt.Errorf("change the rules of network %q: %w", network, err)
	}
	return describeRule(r), nil
}

// Addresses lists the public addresses.
func (o Outside) Addresses(context.Context) ([]api.Address, error) {
	n := o.n
	list, _, failed := n.read()
	public, unread := n.public()
	hosts, unknown := n.hosts()
	own, err := ownAddresses()
	out := []api.Address{}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range public {
		shown := api.Address{Address: a.Addr.String(), Host: hosts.Name(a.Host), Site: string(hosts[a.Host].Site), Network: a.Network, Port: a.Port}
		i := slices.IndexFunc(list, func(network meta.Network) bool { return network.Name == a.Network })
		switch {
		case hosts[a.Host].State == meta.HostRemoved:
			shown.Problem = "its host was removed"
		case a.Host != n.o.Here:
		case !slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr() == a.Addr }):
			shown.Problem = "no device of this host has it: it works only if packets for it are routed here"
		case i >= 0:
			if e := n.exits.describe(&list[i]); e != nil && e.Kind != api.ExitKernel {
				shown.Problem = "it needs nftables: " + e.Why
			}
			if o, blocked := n.exits.obstacles[uplinkName(&list[i])]; o.Unread != "" && !o.Passing {
				shown.Problem = o.Chain + " of the host's firewall may drop its packets: see scstore doctor"
			} else if blocked && o.Unread == "" {
				shown.Problem = o.Chain + " of the host's firewall drops its packets: see scstore doctor"
			}
		}
		out = append(out, shown)
	}
	return out, errors.Join(failed, unread, unknown, err)
}

// AddAddress adds a public address of a host.
func (o Outside) AddAddress(ctx context.Context, address, host string) (api.Address, error) {
	return o.change(ctx, "add", address, func(a netip.Addr) (meta.Op, error) {
		hosts, err := o.n.hosts()
		op := meta.AddPublic{Addr: a}
		for _, h := range hosts {
			if slices.Contains(advertised(h), a) {
				return nil, scstore.Hint(fmt.Errorf("the cluster uses this address to reach host %s: %w", h.Name, scstore.ErrInvalid), "choose a spare address of a host, or forward a port with scstore net expose")
			}
			if h.State != meta.HostRemoved && (host == h.Name || host == hosts.Place(h.Disk) || host == "" && h.Disk == o.n.o.Here) {
				op.Host = h.Disk
			}
		}
		if op.Host == o.n.o.Here && o.n.needs(a) {
			return nil, scstore.Hint(fmt.Errorf("this host uses the address itself, and would be cut off: %w", scstore.ErrInvalid), "choose a spare address of the host, or forward a port with scstore net expose")
		}
		if err == nil && op.Host == "" {
			err = scstore.Hint(fmt.Errorf("host %q: %w", host, scstore.ErrNotFound), "list the hosts with scstore host ls")
		}
		return op, err
	})
}

// needs reports whether this host sends from an address, or has no other one for itself.
func (n *Networks) needs(a netip.Addr) bool {
	own, _ := ownAddresses() // the same calls fail for an uplink, which says so
	list, _, _ := n.read()
	public, _ := n.public()
	own = slices.DeleteFunc(own, func(p netip.Prefix) bool {
		return !p.Addr().IsGlobalUnicast() || slices.ContainsFunc(list, func(network meta.Network) bool { return network.HostSubnet().Contains(p.Addr()) }) ||
			slices.ContainsFunc(public, func(other meta.Public) bool { return other.Addr == p.Addr() })
	})
	return uplink.Source() == a || len(own) == 1 && own[0].Addr() == a && !onLoopback(a)
}

// onLoopback reports whether an address is one that is only routed to this host: no device that leads anywhere has it.
func onLoopback(a netip.Addr) bool {
	device, err := net.InterfaceByName("lo")
	if err != nil {
		return false
	}
	list, _ := device.Addrs() // then it has none
	return slices.ContainsFunc(list, func(own net.Addr) bool { return strings.HasPrefix(own.String(), a.String()+"/") })
}

// AttachAddress gives a public address to a port, or takes it away.
func (o Outside) AttachAddress(ctx context.Context, address string, to api.PortName) (api.Address, error) {
	return o.change(ctx, "change", address, func(a netip.Addr) (meta.Op, error) {
		return meta.AttachPublic{Addr: a, Network: to.Network, Port: to.Port}, nil
	})
}

// RemoveAddress removes a public address.
func (o Outside) RemoveAddress(ctx context.Context, address string) error {
	_, err := o.change(ctx, "remove", address, func(a netip.Addr) (meta.Op, error) { return meta.RemovePublic{Addr: a}, nil })
	return err
}

// change decides something about a public address, and describes it.
func (o Outside) change(ctx context.Context, verb, address string, how func(netip.Addr) (meta.Op, error)) (api.Address, error) {
	a, err := userinput.Address(address)
	var op meta.Op
	if err == nil {
		ctx, err = o.n.o.Cluster.Ready(ctx)
	}
	if err == nil {
		op, err = how(a)
	}
	if err == nil {
		err = o.n.decide(ctx, op)
	}
	if err != nil {
		return api.Address{}, fmt.Errorf("%s public address %s: %w", verb, shell.Quote(address), err)
	}
	list, err := o.Addresses(ctx)
	return append(slices.DeleteFunc(list, func(shown api.Address) bool { return shown.Address != a.String() }), api.Address{})[0], err
}
