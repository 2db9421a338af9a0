package network

import (
	"strconv"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/net/overlay"
	"scstore/net/vswitch"
)

// describe describes a network, and the state of its devices on this host.
func (n *Networks) describe(network *meta.Network, exposed []meta.Exposed, hosts cluster.Hosts) api.Network {
	out := api.Network{
		Name: network.Name, ID: strconv.Itoa(int(network.VNI)), VNI: network.VNI, Subnet: network.Subnet.String(), MTU: int(network.MTU),
		Service: network.Service().String(), Domain: network.Name + "." + vswitch.Zone, Ports: []api.Port{}, Overlay: api.OverlayQUIC,
	}
	if network.Kernel {
		out.Overlay = api.OverlayKernel
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	out.Isolated, out.Routing = network.Isolated(), describeRouting(network.Routing)
	out.Gateway, out.Exit = network.Gateway, n.exits.describe(network)
	for _, a := range network.Nameservers {
		out.DNS = append(out.DNS, a.String())
	}
	for _, r := range network.Rules {
		out.Rules = append(out.Rules, describeRule(r))
	}
	paths, rules := map[meta.HostID]bool{n.o.Here: true}, network.RulesByPort()
	for _, p := range network.Ports {
		port := n.describePortLocked(network, p, hosts)
		port.RestrictedBy = restrictedBy(rules[p.Name])
		out.Ports = append(out.Ports, port)
		if paths[p.Host] {
			continue
		}
		paths[p.Host] = true
		if mtu := n.overlay.PathMTU(p.Host); mtu > 0 {
			out.Paths = append(out.Paths, api.Path{Host: hosts.Name(p.Host), MTU: mtu})
		}
	}
	for _, e := range exposed {
		if e.Network != network.Name {
			continue
		}
		x := api.Exposed{Listen: e.Listen, Network: e.Network, Port: e.Port, Target: e.Target, Proxy: e.Proxy, Name: e.Name, Server: e.Server}
		for _, p := range e.Clients() {
			x.From = append(x.From, p.String())
		}
		if r := n.relays[e.Listen]; r != nil && r.err != nil {
			x.Problem = r.err.Error()
		} else if ways := n.ways.Load(); ways != nil && !(*ways)[e.Listen].to.IsValid() {
			x.Problem = "this host has no gateway in the network"
		}
		out.Exposed = append(out.Exposed, x)
	}
	return out
}

func (n *Networks) describePortLocked(network *meta.Network, p meta.Port, hosts cluster.Hosts) api.Port {
	out := api.Port{
		Name: p.Name, Address: network.Addr(p).String(), MAC: api.MAC(network.MAC(network.Addr(p))),
		Host: hosts.Name(p.Host), Site: string(hosts[p.Host].Site), Netns: overlay.NamespaceText(p.Netns), Device: deviceName(network, p),
	}
	switch p.Kind {
	case meta.PortSocket:
		out.Device, out.Machine = n.socketPath(network, p), true
	case meta.PortGateway:
		out.Gateway = true
	case meta.PortDevice:
	}
	if d := n.devices[portID(network, p)]; d != nil && d.err != nil {
		out.Problem = d.err.Error()
	}
	return out
}
