package network

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/net/overlay"
	"scstore/net/uplink"
)

// exit is this host's uplink in one network.
type exit struct {
	whyUser error // why it is in user space; nil: it is in the kernel
	avoids  bool  // that is because of the host's firewall
	open    bool
	err     error // why it is not open
}

// exits are this host's uplinks. Networks.mu guards them.
type exits struct {
	overlay *overlay.Overlay
	here    meta.HostID
	lost    func(e *exit, err error) // is called without the lock
	kernel  uplink.Kernel
	list    map[overlay.PortID]*exit
	own     []netip.Prefix // this host's addresses at the last update

	candidates []uplink.Link              // the links of the networks that only a firewall could keep from the kernel
	obstacles  map[string]uplink.Obstacle // of these, by device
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
	refusals, ended := x.survey(list, public), false
	for id, e := range x.list {
		if n := wanted[id]; n == nil || e.err != nil || e.whyUser == nil && x.hasDevice(n) || e.avoids != x.avoids(x.link(n, public)) {
			err = errors.Join(err, x.overlay.Unplug(id))
			delete(x.list, id)
			ended = ended || n == nil
		}
	}
	if ended { // the rules of a device go only after it
		x.obstacles = uplink.Admit(x.candidates)
	}
	var links []uplink.Link
	for i := range list {
		n, id := &list[i], uplinkID(&list[i])
		if !n.Gateway {
			continue
		}
		l := x.link(n, public)
		if x.list[id] == nil {
			x.list[id] = &exit{whyUser: refusals[id], avoids: x.avoids(l)}
		}
		if e := x.list[id]; e.avoids {
			e.whyUser = whyAvoided(x.obstacles[l.Device])
		}
		if x.list[id].whyUser != nil {
			l.Device = ""
		}
		if l.Device != "" || len(l.Public) > 0 && x.kernel.Check() == nil {
			links = append(links, l)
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

// survey finds out which networks the kernel can lead to the outside, and returns why not for the others.
func (x *exits) survey(list []meta.Network, public []meta.Public) map[overlay.PortID]error {
	refusals, had := map[overlay.PortID]error{}, x.candidates
	x.candidates = nil
	for i := range list {
		n, id := &list[i], uplinkID(&list[i])
		if e := x.list[id]; n.Gateway && (e == nil || e.whyUser != nil || x.hasDevice(n)) { // else its own device has an address in the subnet
			refusals[id] = x.checkKernel(n)
		}
		if n.Gateway && refusals[id] == nil {
			x.candidates = append(x.candidates, x.link(n, public))
		}
	}
	if !reflect.DeepEqual(had, x.candidates) {
		x.obstacles = uplink.Admit(x.candidates)
	}
	return refusals
}

// avoids reports whether a link is better off in user space. Public addresses would not work there either, and the
// prediction for a rule may be wrong.
func (x *exits) avoids(l uplink.Link) bool {
	o, blocked := x.obstacles[l.Device]
	return blocked && !o.Inbound && !o.Passing && (o.ByPolicy || len(l.Public) == 0)
}

func whyAvoided(o uplink.Obstacle) error {
	if o.Unread != "" {
		return fmt.Errorf("%s cannot be read, and may drop forwarded packets: %s: %w", o.Chain, o.Unread, scstore.ErrInvalid)
	}
	return fmt.Errorf("the host's firewall drops forwarded packets, in %s: %w", o.Chain, scstore.ErrInvalid)
}

// reachable returns the public addresses that guests may connect to, because they lead to no host.
func (x *exits) reachable(public []meta.Public, hosts cluster.Hosts) map[netip.Addr]bool {
	open := map[netip.Addr]bool{}
	for _, a := range public {
		if a.Port != "" && hosts[a.Host].State != meta.HostRemoved && (a.Host != x.here || x.kernel.Has(a.Addr)) {
			open[a.Addr] = true
		}
	}
	return open
}

// FirewallFindings reports the chains of the host's firewall that drop the packets of guests.
func (n *Networks) FirewallFindings() (list []api.Finding) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.exits.firewallChanged() {
		signal(n.changed)
	}
	for _, l := range n.exits.candidates {
		o, blocked := n.exits.obstacles[l.Device]
		f := api.Finding{Severity: api.SeverityWarning, Subject: "firewall", Hint: "run this command, and add it to the firewall's configuration: " + o.Remedy}
		if f.Message = o.Chain + " drops the packets of guests, so their public addresses do not work"; len(l.Public) == 0 {
			f.Message = o.Chain + " drops the packets of guests, so NAT is done in user space: more slowly, and without pings"
		}
		if o.Unread != "" {
			f.Message, f.Hint = o.Chain+" cannot be read, and may drop the packets of guests: "+o.Unread, o.Remedy
		}
		if blocked && !slices.ContainsFunc(list, func(o api.Finding) bool { return o.Message == f.Message && o.Hint == f.Hint }) {
			list = append(list, f)
		}
	}
	return list
}

// firewallChanged adds the rules that a reload has removed, and reports whether the obstacles are others now.
func (x *exits) firewallChanged() bool {
	if len(x.candidates) == 0 {
		return false
	}
	before := x.obstacles
	x.obstacles = uplink.Admit(x.candidates)
	return !maps.Equal(before, x.obstacles)
}

// hasDevice reports whether a port of a network is in this host's own namespace, and has the uplink's subnet there.
func (x *exits) hasDevice(n *meta.Network) bool {
	return !n.Isolated() && slices.ContainsFunc(n.Ports, func(p meta.Port) bool { return p.Place == meta.Place{Kind: meta.PortDevice, Host: x.here} })
}

// checkKernel returns why the kernel cannot have the uplink of a network.
func (x *exits) checkKernel(n *meta.Network) error {
	own, err := ownAddresses()
	if x.hasDevice(n) || slices.ContainsFunc(own, n.HostSubnet().Overlaps) {
		return fmt.Errorf("the host has an address in %s: %w", n.Subnet, scstore.ErrExists)
	}
	return errors.Join(err, x.kernel.Check())
}

func (x *exits) link(n *meta.Network, public []meta.Public) uplink.Link {
	l := uplink.Link{Device: uplinkName(n), Subnet: n.HostSubnet()}
	for _, a := range public {
		if a.Host != x.here || a.Network != n.Name {
			continue
		}
		if i := slices.IndexFunc(n.Ports, func(p meta.Port) bool { return p.Name == a.Port }); i >= 0 {
			l.Public = append(l.Public, uplink.Translation{Public: a.Addr, Port: n.AtHost(n.Addr(n.Ports[i]))})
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
		device, e.whyUser = overlay.OpenTAP(nil, overlay.TAP{Name: uplinkName(n), MAC: id.MAC, MTU: int(n.MTU), Addr: netip.PrefixFrom(n.AtHost(n.Service()), n.Subnet.Bits())})
	}
	if e.whyUser == nil && n.Isolated() {
		device = uplink.Aliased(device, n.Subnet, n.HostSubnet())
	}
	if e.whyUser != nil {
		device, e.err = uplink.OpenUser(id.MAC, n.MAC, int(n.MTU))
	}
	if e.err == nil {
		e.err = x.overlay.Plug(id, device, func(err error) { x.lost(e, err) })
	}
	e.open = e.err == nil
}

// outdated reports whether the host's addresses have changed, or another program has changed the table or the firewall.
// It also extends the forwarding to new devices.
func (x *exits) outdated() bool {
	if len(x.list) == 0 {
		return false
	}
	own, _ := ownAddresses() // an error is reported by the update
	return !slices.Equal(own, x.own) || x.kernel.Forward() != nil || x.kernel.Lost() || x.firewallChanged()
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
