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
	"scstore/internal/base/userinput"
	"scstore/internal/base/wallclock"
	"scstore/net/ddns"
	"scstore/net/overlay"
)

// Networks lists the networks by name.
func (n *Networks) Networks(context.Context) ([]api.Network, error) {
	list, exposed, err := n.read()
	if err != nil {
		return nil, err
	}
	hosts, err := n.hosts()
	out := make([]api.Network, len(list))
	for i := range list {
		out[i] = n.describe(&list[i], exposed, hosts)
	}
	return out, err
}

// Network describes a network. Another host may have created it a moment ago: before it
// returns ErrNotFound, this host applies the decisions so far, if a leader answers soon.
func (n *Networks) Network(ctx context.Context, name string) (api.Network, error) {
	found, err := n.networkHere(ctx, name)
	if !errors.Is(err, scstore.ErrNotFound) {
		return found, err
	}
	if old := n.o.Cluster.Outdated(ctx, meta.GroupNamespace); old != "" {
		return found, scstore.Hint(err, "%s", old)
	}
	return n.networkHere(ctx, name)
}

// networkHere is Network in the state that this host has applied.
func (n *Networks) networkHere(ctx context.Context, name string) (api.Network, error) {
	list, err := n.Networks(ctx)
	if err != nil {
		return api.Network{}, err
	}
	i := slices.IndexFunc(list, func(n api.Network) bool { return n.Name == name })
	if i < 0 {
		return api.Network{}, fmt.Errorf("network %q: %w", name, meta.Result{Code: meta.CodeNoNetwork}.Err())
	}
	return list[i], nil
}

// CreateNetwork creates a network.
func (n *Networks) CreateNetwork(ctx context.Context, req api.CreateNetwork) (api.Network, error) {
	subnet, err := userinput.Subnet(req.Subnet)
	if err != nil {
		return api.Network{}, err
	}
	if req.MTU == 0 {
		req.MTU = overlay.MTU
	}
	if req.Overlay != "" && req.Overlay != api.OverlayQUIC && req.Overlay != api.OverlayKernel {
		return api.Network{}, scstore.Hint(fmt.Errorf("overlay %q: %w", req.Overlay, scstore.ErrInvalid), "choose the overlay quic or kernel, as in scstore net create NAME --subnet CIDR --overlay quic")
	}
	op := meta.CreateNetwork{
		Name: req.Name, Subnet: subnet, MTU: uint16(min(max(req.MTU, 0), 1<<16-1)), Kernel: req.Overlay == api.OverlayKernel, CreatedAtMs: wallclock.Now().UnixMilli(),
	}
	err = (meta.Command{Op: op}).Validate()
	if err == nil && !req.Isolated {
		err = n.checkSubnet(subnet)
	}
	if err == nil && req.Gateway { // before anything is created
		_, err = n.o.Cluster.Raise(ctx, meta.GroupNamespace, meta.LevelGateways)
	}
	if err == nil && req.Isolated {
		err = n.decide(ctx, meta.CreateIsolated{CreateNetwork: op})
	} else if err == nil {
		_, err = n.o.Cluster.Propose(ctx, meta.GroupNamespace, op)
	}
	if err == nil && req.Gateway {
		err = n.decide(context.WithoutCancel(ctx), meta.SetGateway{Network: req.Name, On: true})
	}
	if err != nil {
		return api.Network{}, fmt.Errorf("create network %q: %w", req.Name, err)
	}
	n.o.Logger.Info("network created", "network", req.Name, "subnet", req.Subnet)
	return n.Network(ctx, req.Name)
}

// checkSubnet returns an error if a subnet has the address of a host: with a port in that
// network, the host would look for the others behind it.
func (n *Networks) checkSubnet(subnet netip.Prefix) error {
	hosts, err := n.hosts()
	for _, h := range hosts {
		for _, address := range h.Addresses {
			a, failed := netip.ParseAddrPort(address)
			if failed == nil && h.State != meta.HostRemoved && subnet.Contains(a.Addr().Unmap()) {
				return scstore.Hint(fmt.Errorf("subnet %s contains the address %s of host %s: %w", subnet, a.Addr(), h.Name, scstore.ErrInvalid), "choose a subnet that nothing else uses")
			}
		}
	}
	return err
}

// checkOwn returns an error if this host itself uses a part of a network's subnet, and so could
// not have a device of that network.
func (n *Networks) checkOwn(name string) error {
	list, _, err := n.read()
	i := slices.IndexFunc(list, func(network meta.Network) bool { return network.Name == name })
	if err != nil || i < 0 {
		return err
	}
	if list[i].Isolated() {
		if err := n.checkSubnet(list[i].Subnet); err != nil {
			return err
		}
	}
	own := fmt.Sprintf("%s%xp", devicePrefix, list[i].VNI)
	interfaces, err := net.Interfaces()
	for _, device := range interfaces {
		addresses, failed := device.Addrs()
		err = errors.Join(err, failed)
		for _, address := range addresses {
			p, failed := netip.ParsePrefix(address.String())
			if failed == nil && p.Overlaps(list[i].Subnet) && (!strings.HasPrefix(device.Name, devicePrefix) || list[i].Isolated() && !strings.HasPrefix(device.Name, own)) {
				return scstore.Hint(fmt.Errorf("subnet %s overlaps %s of this host's device %s: %w", list[i].Subnet, p.Masked(), device.Name, scstore.ErrInvalid),
					"put the port into a network namespace (scstore net attach NETWORK PORT --netns NAME), or use a network with another subnet")
			}
		}
	}
	return err
}

// RemoveNetwork removes a network without ports.
func (n *Networks) RemoveNetwork(ctx context.Context, name string) error {
	if _, err := n.o.Cluster.Propose(ctx, meta.GroupNamespace, meta.RemoveNetwork{Name: name}); err != nil {
		return fmt.Errorf("remove network %q: %w", name, err)
	}
	n.o.Logger.Info("network removed", "network", name)
	return nil
}

// AttachPort creates a port, or moves it: to this host, or to the owner of a disk.
func (n *Networks) AttachPort(ctx context.Context, network, name string, req api.AttachPort) (api.Port, error) {
	p, err := n.attachPort(ctx, network, name, req)
	if err != nil {
		return api.Port{}, fmt.Errorf("attach port %q to network %q: %w", name, network, err)
	}
	n.o.Logger.Info("port attached", "network", network, "port", name, "address", p.Address)
	return p, nil
}

func (n *Networks) attachPort(ctx context.Context, network, name string, req api.AttachPort) (api.Port, error) {
	op := meta.AttachPort{Network: network, Name: name, Move: req.Move}
	ctx, err := n.o.Cluster.Ready(ctx)
	if err != nil {
		return api.Port{}, err
	}
	if op.Place, err = n.placeOf(ctx, req); err != nil {
		return api.Port{}, err
	}
	if req.Address != "" {
		if op.Addr, err = userinput.Address(req.Address); err != nil {
			return api.Port{}, err
		}
	}
	if network == api.DefaultNetwork {
		if err := n.ensureDefault(ctx); err != nil {
			return api.Port{}, err
		}
	}
	before, existed, err := n.Port(ctx, network, name)
	if err == nil && op.Place.Kind == meta.PortDevice && op.Place.Netns == "" && before.Host != n.o.Name {
		err = n.checkOwn(network)
	}
	if err == nil && !existed && req.Disk != "" {
		err = n.o.Cluster.RoomForCard(op.Place.Volume, op.Place.Group)
	}
	if err != nil {
		return api.Port{}, err
	}
	if _, err = n.o.Cluster.Propose(ctx, meta.GroupNamespace, op); err != nil {
		return api.Port{}, err
	}
	if !n.absorb(op) {
		if _, _, err = n.refresh(); err != nil {
			return api.Port{}, err
		}
	}
	p, _, err := n.Port(ctx, network, name)
	if err == nil {
		err = n.problem(network, name)
	}
	if err != nil && !existed {
		_, undone := n.o.Cluster.Propose(ctx, meta.GroupNamespace, meta.DetachPort{Network: network, Name: name})
		err = errors.Join(err, undone)
	}
	return p, err
}

// placeOf returns where a request wants a port. It checks the namespace before anything
// changes.
func (n *Networks) placeOf(ctx context.Context, req api.AttachPort) (meta.Place, error) {
	if req.Disk == "" {
		name, err := overlay.NamespaceName(req.Netns)
		return meta.Place{Kind: meta.PortDevice, Host: n.o.Here, Netns: name}, err
	}
	if req.Netns != "" {
		return meta.Place{}, fmt.Errorf("a port of a virtual machine has no network namespace: %w", scstore.ErrInvalid)
	}
	id, g, err := n.o.Cluster.Disk(ctx, req.Disk)
	return meta.Place{Kind: meta.PortSocket, Volume: id, Group: g}, err
}

// Port describes a port. Errors: ErrNotFound for the network.
func (n *Networks) Port(ctx context.Context, network, name string) (p api.Port, known bool, err error) {
	in, exists, err := n.readPort(network, name)
	if err == nil && !exists { // Network waits for the latest decisions, or says why it is not found
		if _, err = n.Network(ctx, network); err == nil {
			in, _, err = n.readPort(network, name)
		}
	}
	if err != nil || len(in.Ports) == 0 {
		return api.Port{}, false, err
	}
	hosts, err := n.hosts()
	return n.describe(&in, nil, hosts).Ports[0], true, err
}

// problem returns why the device of a port is not open. Devices of other hosts are theirs.
func (n *Networks) problem(network, name string) error {
	in, _, err := n.readPort(network, name)
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range in.Ports {
		if d := n.devices[portID(&in, p)]; d != nil {
			return d.err
		}
	}
	return err
}

// DetachPort removes a port, at whichever host it is.
func (n *Networks) DetachPort(ctx context.Context, network, name string) error {
	if _, err := n.o.Cluster.Propose(ctx, meta.GroupNamespace, meta.DetachPort{Network: network, Name: name}); err != nil {
		return fmt.Errorf("detach port %q from network %q: %w", name, network, err)
	}
	n.o.Logger.Info("port detached", "network", network, "port", name)
	return nil
}

// Expose makes a TCP port of a network reachable at every host.
func (n *Networks) Expose(ctx context.Context, req api.Exposed) (api.Exposed, error) {
	ctx, err := n.o.Cluster.Ready(ctx)
	if err == nil {
		req.Network, err = n.networkOf(ctx, req)
	}
	e, named := meta.Exposed{Listen: req.Listen, Network: req.Network, Port: req.Port, Target: req.Target, Proxy: req.Proxy}, map[ddns.Name]meta.Exposed{}
	if err == nil {
		e.Terms, err = termsOf(req)
	}
	req.Problem, req.Key = "", ""
	if err == nil {
		err = n.checkRoom(req.Network)
	}
	if err == nil {
		named, err = n.namedPorts()
	}
	if err == nil {
		if in, _ := n.networkHere(ctx, req.Network); len(in.Rules) > 0 { // see trustedRelays
			n.o.Cluster.TryRaise(ctx, meta.GroupNamespace, meta.LevelOrigins)
		}
		err = n.exposeWith(ctx, e)
	}
	if err == nil {
		err = n.withdraw(ctx, named)
	}
	if err == nil {
		if failed := n.update(ctx); failed != nil { // it goes on in the background
			n.o.Logger.Warn("this host does not relay to an exposed port yet", "network", req.Network, "port", req.Port, "err", failed)
		}
	}
	if err != nil {
		return api.Exposed{}, fmt.Errorf("expose %s:%d: %w", req.Port, req.Target, err)
	}
	n.o.Logger.Info("port exposed", "network", req.Network, "port", req.Port, "target", req.Target, "listen", req.Listen)
	in, err := n.Network(ctx, req.Network)
	for _, e := range in.Exposed {
		if e.Listen == req.Listen {
			return e, err
		}
	}
	return req, err
}

// networkOf returns the network of a port that is exposed. Without a name it is the only one
// with such a port.
func (n *Networks) networkOf(ctx context.Context, req api.Exposed) (string, error) {
	if req.Network != "" {
		return req.Network, nil
	}
	list, err := n.Networks(ctx)
	found := ""
	for _, n := range list {
		if !slices.ContainsFunc(n.Ports, func(p api.Port) bool { return p.Name == req.Port }) {
			continue
		}
		if found != "" {
			return "", scstore.Hint(fmt.Errorf("networks %q and %q both have a port %q: %w", found, n.Name, req.Port, scstore.ErrInvalid), "write NETWORK/PORT:TCPPORT")
		}
		found = n.Name
	}
	if found == "" && err == nil {
		err = fmt.Errorf("port %q: %w", req.Port, meta.Result{Code: meta.CodeNoPort}.Err())
	}
	return found, err
}

// Unexpose ends Expose.
func (n *Networks) Unexpose(ctx context.Context, listen uint16) error {
	named, err := n.namedPorts()
	if err == nil {
		_, err = n.o.Cluster.Propose(ctx, meta.GroupNamespace, meta.Unexpose{Listen: listen})
	}
	if err != nil {
		return fmt.Errorf("unexpose %d: %w", listen, err)
	}
	n.o.Logger.Info("port not exposed any more", "listen", listen)
	return errors.Join(n.update(ctx), n.withdraw(ctx, named))
}
