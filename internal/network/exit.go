package network

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/net/overlay"
	"scstore/net/uplink"
)

// exit is this host's uplink in one network.
type exit struct {
	whyUser error // why it is in user space; nil: it is in the kernel
	open    bool
	err     error // why it is not open
}

// exits are this host's uplinks. Networks.mu guards them.
type exits struct {
	overlay *overlay.Overlay
	here    meta.DiskID
	lost    func(e *exit, err error) // is called without the lock
	kernel  uplink.Kernel
	list    map[overlay.PortID]*exit
	own     []netip.Prefix // this host's addresses at the last update
}

func uplinkID(n *meta.Network) overlay.PortID {
	return overlay.PortID{VNI: n.VNI, MAC: n.MAC(n.Service())}
}

// uplinkName returns the name of an uplink's device. It has the number of the service address.
func uplinkName(n *meta.Network) string { return deviceName(n, meta.Port{Number: 1}) }

// ownAddresses returns those of this host, with their subnets.
func ownAddresses() (list []netip.Prefix, err error) {
	addresses, err := net.InterfaceAddrs()
	for _, a := range addresses {
		if p, bad := netip.ParsePrefix(a.String()); bad == nil && p.Addr().Is4() {
			list = append(list, p)
		}
	}
	return list, err
}

// update opens and closes uplinks, so that each network with a gateway has one.
func (x *exits) update(list []meta.Network, public []meta.Public) (err error) {
	wanted := map[overlay.PortID]*meta.Network{}
	for i := range list {
		if list[i].Gateway {
			wanted[uplinkID(&list[i])] = &list[i]
		}
	}
	for id, e := range x.list {
		if n := wanted[id]; n == nil || e.err != nil || e.whyUser == nil && x.hasDevice(n) {
			err = errors.Join(err, x.overlay.Unplug(id))
			delete(x.list, id)
		}
	}
	var links []uplink.Link
	for i := range list {
		n, id := &list[i], uplinkID(&list[i])
		if n.Gateway && x.list[id] == nil {
			x.list[id] = &exit{whyUser: x.checkKernel(n)}
		}
		if n.Gateway && x.list[id].whyUser == nil {
			links = append(links, x.link(n, public))
		}
	}
	translated := x.kernel.Set(links) // before a device has packets
	for id, e := range x.list {
		switch {
		case !e.open:
			x.open(e, wanted[id], translated)
			err = errors.Join(err, e.err)
		case e.whyUser == nil:
			err = errors.Join(err, translated)
		}
	}
	return errors.Join(err, x.kernel.Forward())
}

// hasDevice reports whether a port of a network is in this host's own namespace.
func (x *exits) hasDevice(n *meta.Network) bool {
	return slices.ContainsFunc(n.Ports, func(p meta.Port) bool { return p.Place == meta.Place{Kind: meta.PortDevice, Host: x.here} })
}

// checkKernel returns why the kernel cannot have the uplink of a network.
func (x *exits) checkKernel(n *meta.Network) error {
	own, err := ownAddresses()
	if x.hasDevice(n) || slices.ContainsFunc(own, n.Subnet.Overlaps) {
		return fmt.Errorf("the host has an address in %s: %w", n.Subnet, scstore.ErrExists)
	}
	return errors.Join(err, x.kernel.Check())
}

func (x *exits) link(n *meta.Network, public []meta.Public) uplink.Link {
	l := uplink.Link{Device: uplinkName(n), Subnet: n.Subnet}
	for _, a := range public {
		if a.Host != x.here || a.Network != n.Name {
			continue
		}
		if i := slices.IndexFunc(n.Ports, func(p meta.Port) bool { return p.Name == a.Port }); i >= 0 {
			l.Public = append(l.Public, uplink.Translation{Public: a.Addr, Port: n.Addr(n.Ports[i])})
		}
	}
	return l
}

// open opens an uplink: in the kernel, unless something speaks against it, such as the error of its table.
func (x *exits) open(e *exit, n *meta.Network, table error) {
	id := uplinkID(n)
	var device overlay.Device
	if e.whyUser == nil {
		e.whyUser = table
	}
	if e.whyUser == nil {
		device, e.whyUser = overlay.OpenTAP(nil, overlay.TAP{Name: uplinkName(n), MAC: id.MAC, MTU: int(n.MTU), Addr: netip.PrefixFrom(n.Service(), n.Subnet.Bits())})
	}
	if e.whyUser != nil {
		device, e.err = uplink.OpenUser(id.MAC, n.MAC, int(n.MTU))
	}
	if e.err == nil {
		e.err = x.overlay.Plug(id, device, func(err error) { x.lost(e, err) })
	}
	e.open = e.err == nil
}

// outdated reports whether the host's addresses have changed, or another program has removed the table.
// It also extends the forwarding to new devices.
func (x *exits) outdated() bool {
	if len(x.list) == 0 {
		return false
	}
	own, _ := ownAddresses() // an error is reported by the update
	return !slices.Equal(own, x.own) || x.kernel.Forward() != nil || x.kernel.Lost()
}

func (x *exits) broken() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(x.list)), func(e *exit) bool { return e.err != nil })
}

// describe says how this host leads a network to the outside; nil if it does not.
func (x *exits) describe(n *meta.Network) *api.Exit {
	switch e := x.list[uplinkID(n)]; {
	case e == nil:
		return nil
	case e.err != nil:
		return &api.Exit{Kind: api.ExitNone, Why: reason(e.err)}
	case e.whyUser != nil:
		return &api.Exit{Kind: api.ExitUser, Why: reason(e.whyUser)}
	}
	return &api.Exit{Kind: api.ExitKernel, Why: "this host may use it"}
}

// reason returns the text of an error without its kind.
func reason(err error) string {
	return strings.TrimSuffix(strings.TrimSuffix(err.Error(), ": "+scstore.ErrInvalid.Error()), ": "+scstore.ErrExists.Error())
}
