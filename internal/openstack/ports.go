package openstack

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"slices"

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

	real *api.Port
}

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
		at := map[string]int{}
		for i, p := range records[l.ID] {
			at[p.Address.String()] = i
		}
		l.ports = records[l.ID]
		for _, found := range where(l.real.Ports, func(p api.Port) bool { return !p.Gateway }) {
			owner := owners[place{l.real.Name, found.Name}]
			if j, known := at[found.Address]; known && l.ports[j].Server != "" && cmp.Or(owner.ID, l.ports[j].Server) == l.ports[j].Server {
				l.ports[j].real = &found
				continue
			}
			p := port{head: c.headOf(derivedID("port", l.real.ID, found.Name, owner.ID), found.Name, nil), Network: l.ID, Open: true, Server: owner.ID, Made: true, real: &found}
			p.Project, p.Address = owner.Project, netip.MustParseAddr(found.Address)
			l.ports = append(l.ports, p)
		}
	}
	return err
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

func (l lan) mac(p port) string {
	if !p.Address.IsValid() {
		return "00:00:00:00:00:00"
	}
	return api.MAC((&meta.Network{VNI: l.VNI}).MAC(p.Address))
}

type fixedIP struct {
	Subnet  string `json:"subnet_id"`
	Address string `json:"ip_address"`
}

func (l lan) fixedIPs(p port) []fixedIP {
	if l.Subnet == nil || !p.Address.IsValid() {
		return []fixedIP{}
	}
	return []fixedIP{{l.Subnet.ID, p.Address.String()}}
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
	Pairs        []object  `json:"allowed_address_pairs"`
	DHCPOptions  []object  `json:"extra_dhcp_opts"`
}

func (c *call) describePort(p port) any {
	l := c.lanWith(p.Network)
	body := portBody{
		standard: c.standard(p.head), NetworkID: p.Network, Status: p.status(), Up: !p.Down, MAC: l.mac(p), FixedIPs: l.fixedIPs(p),
		Device: cmp.Or(p.Server, p.Router), Groups: orEmpty(p.Groups), PortSecurity: !p.Open, Kind: "normal", Pairs: []object{}, DHCPOptions: []object{},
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
}

// apply changes all of a port but its address.
func (req portRequest) apply(c *call, p *port) error {
	if req.Up != nil {
		p.Down = !bool(*req.Up)
	}
	if req.PortSecurity != nil {
		p.Open = !bool(*req.PortSecurity)
	}
	if req.Groups != nil {
		p.Groups = slices.Compact(slices.Sorted(slices.Values(*req.Groups)))
		for _, id := range p.Groups {
			if _, err := getGroup(c, id); err != nil {
				return err
			}
		}
	}
	switch {
	case p.Open && len(p.Groups) > 0:
		return bad("A port has security groups only with port_security_enabled.")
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
		p.Address, err = l.asked(req.FixedIPs[0])
	}
	return p, err
}

// asked returns the address that a request names, if it names one.
func (l lan) asked(f fixedIP) (netip.Addr, error) {
	a, err := netip.ParseAddr(f.Address)
	switch {
	case l.Subnet == nil, cmp.Or(f.Subnet, l.Subnet.ID) != l.Subnet.ID:
		return a, bad("The network does not have that subnet.")
	case f.Address != "" && (err != nil || !forPorts(l.prefix()).has(a)):
		return a, bad("%.40q is no address for a port in %s.", f.Address, l.real.Subnet)
	}
	return a, nil
}

// free returns the first address that no port has.
func (l lan) free(asked netip.Addr) (netip.Addr, error) {
	used := map[string]bool{}
	for _, p := range l.ports {
		used[p.Address.String()] = true
	}
	for _, p := range l.real.Ports {
		used[p.Address] = true
	}
	ranges := l.ranges()
	if asked.IsValid() {
		ranges = []span{{asked, asked}}
	}
	for _, r := range ranges {
		for a := r.Start; r.has(a); a = a.Next() {
			if !used[a.String()] {
				return a, nil
			}
		}
	}
	return asked, &fault{http.StatusConflict, "IpAddressAlreadyAllocated", "The address is in use, or the subnet has no free one."}
}

// reserve gives a new port an address, and writes its record.
func (c *call) reserve(p *port) error {
	c.wiring.Lock()
	defer c.wiring.Unlock()
	for asked := p.Address; ; {
		l := c.lanWith(p.Network)
		if l.Subnet == nil {
			return c.ports.add(c, *p)
		}
		var err error
		if p.Address, err = l.free(asked); err != nil {
			return err
		}
		if won, err := c.ports.claim(c, *p, func(o port) bool { return o.Network == p.Network && o.Address == p.Address }); won || err != nil {
			p.Revision = 1
			return err
		}
	}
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
	if len(req.FixedIPs) > 0 {
		if a, err := c.lanWith(p.Network).asked(req.FixedIPs[0]); err != nil || cmp.Or(a, p.Address) != p.Address || !p.Address.IsValid() {
			return cmp.Or(err, bad("A port keeps its address. Make another port."))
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
	l := c.lanWith(p.Network)
	if l.Subnet == nil || !p.Address.IsValid() {
		return bad("The port has no address, because its network had no subnet.")
	}
	attach := func(name string) error {
		if slices.ContainsFunc(l.real.Ports, func(other api.Port) bool { return other.Name == name && other.Address != p.Address.String() }) {
			return scstore.ErrExists
		}
		_, err := c.Service.AttachPort(c.elevated(scstore.RoleOperator), l.real.Name, name, api.AttachPort{Disk: disk, Address: p.Address.String()})
		return err
	}
	name := slug(s.Name, "server")
	err := attach(name)
	if errors.Is(err, scstore.ErrExists) {
		err = attach(name + "-" + p.ID[:8])
	}
	if err == nil {
		err = c.wire(l.ID)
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
	l, ctx := c.lanWith(p.Network), c.elevated(scstore.RoleOperator)
	addresses, err := c.allAddresses()
	if a, found := find(addresses, func(a api.Address) bool { return a.Network == l.real.Name && a.Port == p.real.Name }); found {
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
		err = gone(remove(l.real.Name))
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
