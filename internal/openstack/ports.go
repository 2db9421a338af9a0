package openstack

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// port is the record of a port. It reserves an address. The cluster has a port only while a server has it.
type port struct {
	head
	Network string
	Address netip.Addr `json:",omitzero"`  // none if the network had no subnet
	Groups  []string   `json:",omitempty"` // security groups
	Open    bool       `json:",omitempty"` // no security group limits it
	Down    bool       `json:",omitempty"`
	Server  string     `json:",omitempty"`
	Made    bool       `json:",omitempty"` // it ends with its server or its router
	Router  string     `json:",omitempty"`

	Pairs []pair `json:",omitempty"`

	real   *api.Port
	native []api.NetRule // that this API has not made
	subnet string        // of a new port: the one that its request names
}

// pair is an allowed address pair. Its Ethernet address is the port's.
type pair struct {
	Address string `json:"ip_address"` // or a subnet, as it was written
	MAC     string `json:"mac_address,omitempty"`
}

// maxPairs is how many a port has.
const maxPairs = 16

// sources returns the further addresses of IPv4 from which a port may send.
func (p port) sources() []netip.Prefix {
	list := convert(p.Pairs, func(pair pair) netip.Prefix { return parsePeer(pair.Address).Masked() })
	return where(list, func(source netip.Prefix) bool { return source.Addr().Is4() })
}

// unfiltered reports whether a request has turned port security off. The ports of other APIs keep scstore's default.
func (p port) unfiltered() bool { return p.Open && !p.Created.Equal(epoch) }

// addPorts gives networks their ports: those with a record, and those that only the cluster has.
func (c *call) addPorts(list []lan) error {
	type place struct{ network, name string }
	vms, err := c.allVMs()
	byMachine, owners, records := c.serversByMachine(), map[place]head{}, map[string][]port{}
	for i := range vms {
		for _, n := range vms[i].Nets {
			owners[place{n.Network, n.Port}] = byMachine(&vms[i]).head
		}
	}
	for _, p := range c.ports.all() {
		records[p.Network] = append(records[p.Network], p)
	}
	for i := range list {
		l := &list[i]
		l.ports = records[l.ID]
		for j := range l.segments {
			s := &l.segments[j]
			c.matchPorts(l, s.real, func(name string) head { return owners[place{s.real.Name, name}] })
			s.ports = where(l.ports, func(p port) bool { return s.prefix().Contains(p.Address) })
		}
	}
	return err
}

// matchPorts finds the record of each port that one of a network's subnets has in the cluster, or adds what stands for it.
func (c *call) matchPorts(l *lan, n api.Network, ownerOf func(port string) head) {
	at, native := map[string]int{}, nativeRules(n)
	for i, p := range l.ports {
		at[p.Address.String()] = i
	}
	for _, found := range where(n.Ports, func(p api.Port) bool { return !p.Gateway }) {
		owner := ownerOf(found.Name)
		if i, known := at[found.Address]; known && l.ports[i].Server != "" && cmp.Or(owner.ID, l.ports[i].Server) == l.ports[i].Server {
			l.ports[i].real, l.ports[i].native = &found, native[found.Name]
			continue
		}
		p := port{head: c.headOf(derivedID("port", n.ID, found.Name, owner.ID), found.Name, nil), Network: l.ID, Open: true, Server: owner.ID, Made: true}
		p.Project, p.Address, p.real, p.native = owner.Project, netip.MustParseAddr(found.Address), &found, native[found.Name]
		l.ports = append(l.ports, p)
	}
}

func (c *call) allPorts() (list []port, err error) {
	lans, err := c.allLANs()
	for _, l := range lans {
		list = append(list, l.ports...)
	}
	return list, err
}

func getPort(c *call, id string) (port, error) {
	list, err := c.allPorts()
	if err != nil {
		return port{}, err
	}
	return seen(c, "Port", list, id)
}

// lanWith returns a network of any project (I1): that of a port which the request sees.
func (c *call) lanWith(id string) lan {
	list, _ := c.allLANs() // the port came from it
	l, _ := find(list, func(l lan) bool { return l.ID == id })
	return l
}

// segmentOf returns the subnet of a port; zero if it has no address.
func (c *call) segmentOf(p port) segment { return c.lanWith(p.Network).segmentAt(p.Address) }

func (s segment) mac(p port) string {
	if !p.Address.IsValid() {
		return "00:00:00:00:00:00"
	}
	return api.MAC((&meta.Network{VNI: s.VNI}).MAC(p.Address))
}

type fixedIP struct {
	Subnet  string `json:"subnet_id"`
	Address string `json:"ip_address"`
}

func (s segment) fixedIPs(p port) []fixedIP {
	if s.ID == "" {
		return []fixedIP{}
	}
	return []fixedIP{{s.ID, p.Address.String()}}
}

func (p port) status() string {
	if p.Down || p.real == nil && p.Router == "" {
		return "DOWN"
	}
	return "ACTIVE"
}

type portBody struct {
	standard
	NetworkID    string    `json:"network_id"`
	Status       string    `json:"status"`
	Up           bool      `json:"admin_state_up"`
	MAC          string    `json:"mac_address"`
	FixedIPs     []fixedIP `json:"fixed_ips"`
	Device       string    `json:"device_id"`
	Owner        string    `json:"device_owner"`
	Groups       []string  `json:"security_groups"`
	PortSecurity bool      `json:"port_security_enabled"`
	Kind         string    `json:"binding:vnic_type"`
	Pairs        []pair    `json:"allowed_address_pairs"`
	DHCPOptions  []object  `json:"extra_dhcp_opts"`
}

func (c *call) describePort(p port) any {
	s := c.segmentOf(p)
	body := portBody{
		standard: c.standard(p.head), NetworkID: p.Network, Status: p.status(), Up: !p.Down, MAC: s.mac(p), FixedIPs: s.fixedIPs(p),
		Device: cmp.Or(p.Server, p.Router), Groups: orEmpty(p.groupIDs()), PortSecurity: !p.Open, Kind: "normal", DHCPOptions: []object{},
		Pairs: convert(p.Pairs, func(own pair) pair { return pair{own.Address, s.mac(p)} }),
	}
	if p.Server != "" {
		body.Owner = "compute:" + cmp.Or(p.real, &api.Port{Site: "nova"}).Site
	} else if p.Router != "" {
		body.Owner = "network:router_interface"
	}
	return body
}

func listPorts(c *call) ([]any, error) {
	list, err := c.allPorts()
	if ids := c.query["device_id"]; len(ids) > 0 { // the usual question, answered before all are described
		list = where(list, func(p port) bool { return slices.Contains(ids, cmp.Or(p.Server, p.Router)) })
	}
	return shown(c, list, c.describePort), err
}

func showPort(c *call, id string) (any, error) {
	p, err := getPort(c, id)
	return c.describePort(p), err
}

type portRequest struct {
	common
	NetworkID    string    `json:"network_id"`
	Up           *flag     `json:"admin_state_up"`
	FixedIPs     []fixedIP `json:"fixed_ips"`
	Groups       *[]string `json:"security_groups"`
	PortSecurity *flag     `json:"port_security_enabled"`
	Kind         string    `json:"binding:vnic_type"`

	Pairs nullable[[]pair] `json:"allowed_address_pairs"`
}

// setPairs checks and replaces the allowed address pairs of a port.
func (c *call) setPairs(p *port, list []pair) error {
	p.Pairs = nil
	for _, one := range list {
		switch {
		case !parsePeer(one.Address).IsValid():
			return bad("Invalid input for allowed_address_pairs: %.50q is no address or subnet.", one.Address)
		case one.MAC != "" && !strings.EqualFold(one.MAC, c.segmentOf(*p).mac(*p)):
			return bad("An allowed address pair has the mac_address of its port.")
		case slices.Contains(p.Pairs, pair{Address: one.Address}), len(p.Pairs) == maxPairs:
			return bad("A port has at most %d allowed address pairs, each once.", maxPairs)
		}
		p.Pairs = append(p.Pairs, pair{Address: one.Address})
	}
	if len(list) == 0 {
		return nil
	}
	return cmp.Or(c.builds(c.lanWith(p.Network)), c.upgraded(meta.LevelRouting))
}

// apply changes all of a port but its address.
func (req portRequest) apply(c *call, p *port) error {
	if req.Up != nil {
		p.Down = !bool(*req.Up)
	}
	if req.PortSecurity != nil {
		p.Open = !bool(*req.PortSecurity)
	}
	if req.Pairs.given {
		if err := c.setPairs(p, req.Pairs.value); err != nil {
			return err
		}
	}
	if req.Groups != nil {
		p.Groups = where(slices.Compact(slices.Sorted(slices.Values(*req.Groups))), func(id string) bool { return id != nativeGroupID(p.ID) })
		for _, id := range p.Groups {
			if _, err := getGroup(c, id); err != nil {
				return err
			}
		}
	}
	switch {
	case p.Open && len(p.Groups)+len(p.Pairs) > 0:
		return bad("A port has security groups and address pairs only with port_security_enabled.")
	case len(p.Groups) > MaxGroups:
		return bad("A port has at most %d security groups.", MaxGroups)
	case cmp.Or(req.Kind, "normal") != "normal", len(req.FixedIPs) > 1, cmp.Or(req.NetworkID, p.Network) != p.Network:
		return bad("A port of scstore is a normal card with one address, and stays in its network.")
	}
	return req.common.apply(c, &p.head)
}

// newPort returns a port that has no address yet.
func (c *call) newPort(req portRequest) (p port, err error) {
	l, err := getLAN(c, req.NetworkID)
	if l.ID == outside.ID {
		err = fail(http.StatusForbidden, "This network takes no ports. Use a router and a floating IP.")
	}
	p = port{head: c.newHead(""), Network: l.ID, Open: l.Open}
	if err == nil {
		err = req.apply(c, &p)
	}
	if err == nil && req.Groups == nil && !p.Open {
		p.Groups = []string{c.defaultGroup(p.Project).ID}
	}
	if err == nil && len(req.FixedIPs) > 0 {
		p.subnet, p.Address, err = l.asked(req.FixedIPs[0])
	}
	return p, err
}

// asked returns the subnet and the address that a request names, as far as it does.
func (l lan) asked(f fixedIP) (subnet string, a netip.Addr, err error) {
	a, _ = netip.ParseAddr(f.Address) // an invalid one is in no subnet
	s, found := find(l.segments, func(s segment) bool {
		return cmp.Or(f.Subnet, s.ID) == s.ID && (f.Address == "" || s.addresses().has(a))
	})
	switch {
	case !found && f.Address != "":
		return "", a, bad("%.40q is no address for a port in that subnet or network.", f.Address)
	case !found:
		return "", a, bad("The network does not have that subnet.")
	case f == fixedIP{}:
		return "", a, nil
	}
	return s.ID, a, nil
}

// free returns the first address that no port has: the one that is asked for, or one of the pools.
func (s segment) free(asked netip.Addr) (netip.Addr, bool) {
	used := map[string]bool{s.real.Service: !asked.IsValid()}
	for _, p := range s.ports {
		used[p.Address.String()] = true
	}
	for _, p := range s.real.Ports {
		used[p.Address] = true
	}
	ranges := s.ranges()
	if asked.IsValid() {
		ranges = []span{{asked, asked}}
	}
	for _, r := range ranges {
		for a := r.Start; r.has(a); a = a.Next() {
			if !used[a.String()] {
				return a, true
			}
		}
	}
	return asked, false
}

// free is that of the first subnet that has such an address. The empty id is any subnet.
func (l lan) free(subnet string, asked netip.Addr) (netip.Addr, error) {
	for _, s := range where(l.segments, func(s segment) bool { return cmp.Or(subnet, s.ID) == s.ID }) {
		if a, found := s.free(asked); found {
			return a, nil
		}
	}
	return asked, &fault{http.StatusConflict, "IpAddressAlreadyAllocated", "The address is in use, or the subnet has no free one."}
}

func (p port) clashes(other port) bool {
	return other.Network == p.Network && other.Address == p.Address
}

// reserve gives a new port an address, and writes its record.
func (c *call) reserve(p *port) error {
	c.wiring.Lock()
	defer c.wiring.Unlock()
	for asked := p.Address; ; {
		l := c.lanWith(p.Network)
		if len(l.segments) == 0 {
			return c.ports.add(c, *p)
		}
		var err error
		if p.Address, err = l.free(p.subnet, asked); err != nil {
			return err
		}
		if won, err := c.ports.claim(c, *p, p.clashes); won || err != nil {
			p.Revision = 1
			return err
		}
	}
}

// readdress gives a port that nothing uses the address of a request, unless it has it. Its Ethernet address follows.
func (c *call) readdress(p port, f fixedIP) error {
	c.wiring.Lock()
	defer c.wiring.Unlock()
	l := c.lanWith(p.Network)
	subnet, a, err := l.asked(f)
	has := l.segmentAt(p.Address).ID
	if err != nil || has != "" && cmp.Or(subnet, has) == has && cmp.Or(a, p.Address) == p.Address {
		return err
	}
	move := func(to netip.Addr) (port, error) {
		return c.ports.update(c, p, func(p *port) error {
			if p.Address = to; p.Server != "" || p.Router != "" {
				return conflict("A port keeps its address while a server or a router has it.")
			}
			return nil
		})
	}
	if a, err = l.free(subnet, a); err != nil {
		return err
	}
	moved, err := move(a)
	if err == nil && slices.ContainsFunc(c.ports.all(), func(other port) bool { return other.ID != p.ID && moved.clashes(other) }) { // as in table.claim
		_, err = move(p.Address)
		return cmp.Or(err, conflict("Another port has just got the address."))
	}
	return err
}

func createPort(c *call, body json.RawMessage) (string, error) {
	var req portRequest
	if err := decode(body, &req); err != nil {
		return "", err
	}
	p, err := c.newPort(req)
	if err != nil {
		return "", err
	}
	return p.ID, c.reserve(&p)
}

func updatePort(c *call, body json.RawMessage) error {
	var req portRequest
	p, err := owned(c, getPort, c.id())
	if err == nil {
		err = decode(body, &req)
	}
	if err != nil {
		return err
	}
	if trial := p; len(req.FixedIPs) > 0 {
		if err := req.apply(c, &trial); err != nil {
			return err
		} else if err := c.readdress(p, req.FixedIPs[0]); err != nil {
			return err
		}
	}
	return c.changePort(p, func(p *port) error { return req.apply(c, p) })
}

// changePort changes a record, and the rules that follow from it.
func (c *call) changePort(p port, f func(*port) error) error {
	if p.real != nil && p.Server == "" {
		return conflict("This port is a device of a host. scstore net rule add limits it.")
	}
	if _, err := c.ports.update(c, p, f); err != nil {
		return err
	}
	return c.wire(p.Network)
}

func deletePort(c *call, id string) error {
	p, err := owned(c, getPort, id)
	switch {
	case err != nil:
		return err
	case p.Router != "":
		return &fault{http.StatusConflict, "ServicePortInUse", "The port is an interface of a router. Remove it there."}
	case p.Server != "":
		err = c.unplug(p)
	case p.real != nil:
		return conflict("This port is a device of a host. scstore net detach removes it.")
	}
	if err != nil {
		return err
	}
	return c.dropPort(p)
}

// dropPort removes the record of a port that the cluster does not have.
func (c *call) dropPort(p port) error {
	for _, f := range where(c.floating.all(), func(f floating) bool { return f.Port == p.ID }) {
		if _, err := c.floating.update(c, f, func(f *floating) error { f.Port = ""; return nil }); gone(err) != nil {
			return err
		}
	}
	return c.ports.remove(c, p.ID)
}

// connect creates the cluster's port at a disk, with its rules and its floating IP.
func (c *call) connect(p port, s *server, disk string) error {
	n := c.segmentOf(p).real
	if n.Name == "" {
		return bad("The port has no address, because its network had no subnet.")
	}
	attach := func(name string) error {
		if slices.ContainsFunc(n.Ports, func(other api.Port) bool { return other.Name == name && other.Address != p.Address.String() }) {
			return scstore.ErrExists
		}
		_, err := c.Service.AttachPort(c.elevated(scstore.RoleOperator), n.Name, name, api.AttachPort{Disk: disk, Address: p.Address.String()})
		return err
	}
	name := slug(s.Name, "server")
	err := attach(name)
	if errors.Is(err, scstore.ErrExists) {
		err = attach(name + "-" + p.ID[:8])
	}
	if err == nil {
		err = c.wire(p.Network)
	}
	if f, found := find(c.floating.all(), func(f floating) bool { return f.Port == p.ID }); found && err == nil {
		err = c.point(f, p.ID)
	}
	return err
}

// disconnect removes the cluster's port, if there is one, and what leads to it.
func (c *call) disconnect(p port, remove func(network string) error) error {
	if p.real == nil {
		return nil
	}
	n, ctx := c.segmentOf(p).real, c.elevated(scstore.RoleOperator)
	addresses, err := c.allAddresses()
	if a, found := find(addresses, func(a api.Address) bool { return a.Network == n.Name && a.Port == p.real.Name }); found {
		_, err = c.Service.AttachAddress(ctx, a.Address, api.PortName{})
	}
	for _, f := range c.floating.all() {
		for _, to := range where(f.Forwardings, func(to forwarding) bool { return to.Port == p.ID }) {
			if err == nil {
				err = c.unforward(f, to)
			}
		}
	}
	if err == nil {
		err = gone(remove(n.Name))
	}
	return err
}

// release ends the use of a port by its server.
func (c *call) release(p port) (err error) {
	if p.Made {
		err = c.dropPort(p)
	} else {
		_, err = c.ports.update(c, p, func(p *port) error { p.Server = ""; return nil })
	}
	if err := gone(err); err != nil {
		return err
	}
	return c.wire(p.Network)
}
