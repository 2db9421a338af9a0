package network

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"

	"scstore/consensus/meta"
	"scstore/net/overlay"
	"scstore/net/probe"
)

// device is the device of a port of this host.
type device struct {
	place     meta.Place
	router    netip.Addr         // its default route; zero: none
	namespace *overlay.Namespace // nil: the host's own
	probe     *probe.Probe       // of the host's port in a copied network; otherwise nil
	err       error              // why it is not open
}

// connectLocked closes the devices of ports that have left this host, updates the kernel's table,
// and opens the devices of new ports. The order matters, because a port has one entry in that
// table.
func (n *Networks) connectLocked(list []meta.Network) (err error) {
	type local struct {
		network *meta.Network
		port    meta.Port
	}
	here := map[overlay.PortID]local{}
	for i := range list {
		for _, p := range list[i].Ports {
			if p.Host == n.o.Here {
				here[portID(&list[i], p)] = local{&list[i], p}
			}
		}
	}
	for id := range n.devices {
		if _, stays := here[id]; !stays {
			n.unplugLocked(id)
		}
	}
	if n.neighbours, err = n.neighboursOf(list); err == nil && n.kernel != nil {
		err = n.kernel.SetRemote(n.neighbours)
	}
	for _, l := range here {
		n.plugLocked(l.network, l.port)
	}
	return err
}

// plugLocked opens the device of a port, unless it is open.
func (n *Networks) plugLocked(network *meta.Network, p meta.Port) {
	id := portID(network, p)
	before := ""
	if d := n.devices[id]; d != nil {
		if d.place == p.Place && d.router == routerOf(network, p) && d.err == nil && (p.Kind != meta.PortDevice || d.namespace.Is(p.Netns)) {
			return
		}
		if d.err != nil {
			before = d.err.Error()
		}
		n.unplugLocked(id)
	}
	d := &device{place: p.Place, router: routerOf(network, p)}
	n.devices[id] = d
	wire, err := n.openDevice(d, network, p)
	if err == nil {
		err = n.overlay.Plug(id, wire, func(err error) { n.lost(d, err) })
	}
	if d.err = err; err != nil && err.Error() != before {
		n.o.Logger.Warn("cannot open the device of a port", "network", network.Name, "port", p.Name, "err", err)
	}
}

// routerOf returns the default route for the device of a port. The host's own namespace keeps its routes.
func routerOf(network *meta.Network, p meta.Port) netip.Addr {
	if !network.Gateway && len(network.Routing.Peers) == 0 || p.Netns == "" {
		return netip.Addr{}
	}
	return network.Service()
}

func (n *Networks) unplugLocked(id overlay.PortID) {
	if err := errors.Join(n.overlay.Unplug(id), n.devices[id].namespace.Close()); err != nil {
		n.o.Logger.Warn("cannot close the device of a port", "err", err)
	}
	delete(n.devices, id)
}

// lost records that a device has ended.
func (n *Networks) lost(d *device, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	d.err = err
	n.o.Logger.Warn("a port has lost its device, which is created again", "err", err)
	signal(n.ended)
}

// openDevice opens the network device or the socket of a port.
func (n *Networks) openDevice(d *device, network *meta.Network, p meta.Port) (overlay.Device, error) {
	if p.Kind == meta.PortSocket {
		if pair := pairOf(deviceName(network, p)); pair.Exists() {
			return pair.Open()
		}
		return n.openSocketLocked(n.socketPath(network, p)), nil
	}
	if p.Kind == meta.PortGateway && network.CopyOf.Name != "" {
		d.probe = probe.New(network.MAC(network.Addr(p)), network.Addr(p))
		return d.probe, nil
	}
	var err error
	if p.Kind == meta.PortGateway {
		d.namespace, err = overlay.NewNamespace()
	} else {
		d.namespace, err = overlay.OpenNamespace(p.Netns)
	}
	if err != nil {
		return nil, err
	}
	tap := overlay.TAP{
		Name: deviceName(network, p), MAC: network.MAC(network.Addr(p)), MTU: int(network.MTU), Addr: netip.PrefixFrom(network.Addr(p), network.Subnet.Bits()),
		Router: d.router,
	}
	if !network.Kernel || p.Kind != meta.PortDevice {
		return overlay.OpenTAP(d.namespace, tap)
	}
	if n.kernel == nil {
		if n.kernel, err = overlay.OpenKernel(nil); err != nil {
			return nil, err
		}
		if err := n.kernel.SetRemote(n.neighbours); err != nil {
			return nil, err
		}
	}
	return n.kernel.OpenPort(d.namespace, portID(network, p), tap)
}

// neighboursOf returns the ports that the kernel reaches by itself: the devices of other hosts
// at this host's site, in networks that allow it.
func (n *Networks) neighboursOf(list []meta.Network) (map[overlay.PortID]netip.Addr, error) {
	hosts, err := n.hosts()
	ports := map[overlay.PortID]netip.Addr{}
	for i := range list {
		for _, p := range list[i].Ports {
			h := hosts[p.Host]
			if !list[i].Kernel || p.Kind != meta.PortDevice || p.Host == n.o.Here || h.Site != n.o.Site {
				continue
			}
			for _, address := range h.Addresses {
				if a, err := netip.ParseAddrPort(address); err == nil && a.Addr().Is4() {
					ports[portID(&list[i], p)] = a.Addr()
					break
				}
			}
		}
	}
	return ports, err
}

// devicePrefix begins the names of all devices that scstore creates.
const devicePrefix = "scs"

// deviceName returns the name of a port's device, which no other port has.
func deviceName(n *meta.Network, p meta.Port) string {
	return fmt.Sprintf("%s%xp%x", devicePrefix, n.VNI, p.Number)
}

// socketPath returns where the virtual machine of a port listens.
func (n *Networks) socketPath(network *meta.Network, p meta.Port) string {
	return filepath.Join(n.o.Dir, deviceName(network, p)+".sock")
}

func portID(n *meta.Network, p meta.Port) overlay.PortID {
	return overlay.PortID{VNI: n.VNI, MAC: n.MAC(n.Addr(p))}
}

// Knock is probe.Probe.Knock for a TCP port of a card in a copied network, in which this host has a port of the kind
// meta.PortGateway.
func Knock(n *Networks, c Card, port uint16) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, d := range n.devices {
		if addr := c.Network.Addr(c.Port); id.VNI == c.Network.VNI && d.probe != nil {
			return d.probe.Knock(c.Network.MAC(addr), netip.AddrPortFrom(addr, port))
		}
	}
	return false
}
