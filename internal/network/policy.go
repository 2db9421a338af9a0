package network

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
	"scstore/net/filter"
	"scstore/net/overlay"
	"scstore/net/vswitch"
	"scstore/propagate/quicnet"
)

// handOverPause is the time between two attempts to hand over a port's connections.
const handOverPause = 20 * time.Millisecond

// advertised returns the addresses by which other hosts know a host. Names are left out.
func advertised(h meta.Host) (list []netip.Addr) {
	for _, text := range h.Addresses {
		if a, err := netip.ParseAddrPort(text); err == nil && h.State != meta.HostRemoved {
			list = append(list, a.Addr().Unmap())
		}
	}
	return list
}

// protected returns the addresses that guests must not reach.
func protected(list []meta.Network, public []meta.Public, hosts cluster.Hosts, own []netip.Prefix) *filter.Protected {
	p := &filter.Protected{Hosts: map[netip.Addr]bool{}}
	for _, n := range list {
		if !n.Isolated() { // else its addresses mean nothing outside of it
			p.Networks = append(p.Networks, n.Subnet)
		}
	}
	for _, h := range hosts {
		for _, a := range advertised(h) {
			p.Hosts[a] = false
		}
	}
	for _, a := range public {
		p.Hosts[a.Addr] = false
	}
	for _, a := range own {
		p.Hosts[a.Addr()] = true
	}
	return p
}

// basis is the part of a port's policy that depends on other ports and networks.
type basis struct {
	shield *filter.Protected
	relays []netip.Addr // see trustedRelays
	hosts  cluster.Hosts
	reach
}

// convert converts a network for the overlay of a host.
func (b basis) convert(n *meta.Network, here meta.HostID, public []meta.Public) vswitch.Network {
	out := vswitch.Network{Name: cmp.Or(n.CopyOf.Name, n.Name), VNI: n.VNI, Subnet: n.Subnet, MTU: int(n.MTU), Service: n.Service(), ServiceMAC: n.MAC(n.Service()), Gateway: n.Gateway, Nameservers: n.Nameservers}
	out.Peers, out.Router, out.Interface = b.peers, n.Routing.Router, n.Routing.Interface
	out.Routes, out.GuestRoutes = switchRoutes(n.Routing.Routes), switchRoutes(n.Routing.GuestRoutes)
	rules, holders := n.RulesByPort(), map[string]meta.HostID{}
	for _, a := range public {
		if a.Network == n.Name && b.hosts[a.Host].State != meta.HostRemoved { // else the port sends through its own host
			holders[a.Port] = a.Host
		}
	}
	for _, p := range n.Ports {
		port := vswitch.Port{Name: p.Name, MAC: n.MAC(n.Addr(p)), Addr: n.Addr(p), Host: p.Host, Sources: sourcesOf(rules[p.Name])}
		if n.Gateway || len(rules[p.Name]) > 0 {
			port.Policy = &filter.Policy{Subnet: n.Subnet, Protected: b.shield, Relays: b.relays, Peers: b.subnets, Foreign: b.foreign}
			if port.Policy.Exit, port.Policy.Public = holders[p.Name]; n.Gateway && !port.Policy.Public {
				port.Policy.Exit = here
			}
			port.Policy.Rules = filterRules(rules[p.Name])
		}
		out.Ports = append(out.Ports, port)
	}
	return out
}

// NATVia returns the ports of this host that have open TCP connections through a host, as NETWORK/PORT. A port keeps
// the connections that it had before it moved, and they keep their way.
func (n *Networks) NATVia(host meta.HostID) (ports []string) {
	list, _, _ := n.read() // the log only fails when the host ends
	for _, network := range list {
		for _, p := range network.Ports {
			if p.Host == n.o.Here && n.overlay.Uses(overlay.PortID{VNI: network.VNI, MAC: network.MAC(network.Addr(p))}, host) {
				ports = append(ports, network.Name+"/"+p.Name)
			}
		}
	}
	return ports
}

// handOver brings the connections of a port to its new host, which may learn of the move later than this one. The
// request is the JSON of an overlay.Departure.
func (n *Networks) handOver(d overlay.Departure) {
	ctx, cancel := context.WithTimeout(n.life, overlay.HandOverTime)
	defer cancel()
	request, _ := json.Marshal(d) // numbers, texts and addresses
	to, err := d.To.Store()
	for err == nil {
		if _, failed := n.o.Net.Request(ctx, to, quicnet.ClassDemand, quicnet.KindConnections, request); failed == nil {
			return
		}
		select {
		case <-time.After(handOverPause):
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	n.o.Logger.Warn("the connections of a port have not reached its new host", "connections", len(d.Flows), "err", err)
}

// adopt answers such a request.
func (n *Networks) adopt(_ context.Context, _ quicnet.Peer, request []byte) ([]byte, error) {
	var d overlay.Departure
	if err := json.Unmarshal(request, &d); err != nil {
		return nil, fmt.Errorf("read the connections of a port: %v: %w", err, scstore.ErrInvalid)
	}
	return nil, n.overlay.Adopt(d)
}
