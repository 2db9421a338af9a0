package network

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Port is the record of a port. It reserves an address. The cluster has a port only while a server has it.
type Port struct {
	cloud.Head
	Network string
	Address netip.Addr `json:",omitzero"`  // none if the network had no subnet
	Groups  []string   `json:",omitempty"` // security groups
	Open    bool       `json:",omitempty"` // no security group limits it
	Down    bool       `json:",omitempty"`
	Server  string     `json:",omitempty"`
	Made    bool       `json:",omitempty"` // it ends with its server or its router
	Router  string     `json:",omitempty"`

	Pairs []pair `json:",omitempty"`

	Native      *api.Port     `json:"-"`
	nativeRules []api.NetRule // that this API has not made
	Subnet      string        `json:"-"` // of a new port: the one that its request names
}

// PortTable has the records.
var PortTable = &cloud.Table[Port]{Kind: "Port"}

// pair is an allowed address pair. Its Ethernet address is the port's.
type pair struct {
	Address string `json:"ip_address"` // or a subnet, as it was written
	MAC     string `json:"mac_address,omitempty"`
}

// maxPairs is how many a port has.
const maxPairs = 16

// sources returns the further addresses of IPv4 from which a port may send.
func (p Port) sources() []netip.Prefix {
	list := seq.Map(p.Pairs, func(pair pair) netip.Prefix { return parsePeer(pair.Address).Masked() })
	return seq.Where(list, func(source netip.Prefix) bool { return source.Addr().Is4() })
}

// unfiltered reports whether a request has turned port security off. The ports of other APIs keep scstore's default.
func (p Port) unfiltered() bool { return p.Open && !p.Created.Equal(cloud.Epoch) }

// Servers is what this API needs of the servers that have ports.
type Servers interface {
	// ByMachine returns a function that finds the server of a VM.
	ByMachine(c *cloud.Call) func(*api.VM) cloud.Head
	// Recorded reports whether a server has a record.
	Recorded(c *cloud.Call, id string) bool
	// Unplug takes a port from its server.
	Unplug(c *cloud.Call, p Port) error
}

var portUsers cloud.Local[Servers]

// addPorts gives networks their ports: those with a record, and those that only the cluster has.
func addPorts(c *cloud.Call, list []Network) error {
	type place struct{ networkRecord, name string }
	vms, err := c.AllVMs()
	byMachine, owners, records := (*portUsers.Of(c)).ByMachine(c), map[place]cloud.Head{}, map[string][]Port{}
	for i := range vms {
		for _, n := range vms[i].Nets {
			owners[place{n.Network, n.Port}] = byMachine(&vms[i])
		}
	}
	for _, p := range PortTable.All(c) {
		records[p.Network] = append(records[p.Network], p)
	}
	for i := range list {
		l := &list[i]
		l.Ports = records[l.ID]
		for j := range l.Subnets {
			s := &l.Subnets[j]
			matchPorts(c, l, s.Native, func(name string) cloud.Head { return owners[place{s.Native.Name, name}] })
			s.ports = seq.Where(l.Ports, func(p Port) bool { return s.prefix().Contains(p.Address) })
		}
	}
	return err
}

// matchPorts finds the record of each port that one of a network's subnets has in the cluster, or adds what stands for it.
func matchPorts(c *cloud.Call, l *Network, n api.Network, ownerOf func(port string) cloud.Head) {
	at, native := map[string]int{}, nativeRules(n)
	for i, p := range l.Ports {
		at[p.Address.String()] = i
	}
	for _, found := range seq.Where(n.Ports, func(p api.Port) bool { return !p.Gateway }) {
		owner := ownerOf(found.Name)
		if i, known := at[found.Address]; known && l.Ports[i].Server != "" && cmp.Or(owner.ID, l.Ports[i].Server) == l.Ports[i].Server {
			l.Ports[i].Native, l.Ports[i].nativeRules = &found, native[found.Name]
			continue
		}
		p := Port{Head: c.HeadOf(cloud.DerivedID("port", n.ID, found.Name, owner.ID), found.Name, nil), Network: l.ID, Open: true, Server: owner.ID, Made: true}
		p.Project, p.Address, p.Native, p.nativeRules = owner.Project, netip.MustParseAddr(found.Address), &found, native[found.Name]
		l.Ports = append(l.Ports, p)
	}
}

func allPorts(c *cloud.Call) (list []Port, err error) {
	lans, err := AllNetworks(c)
	for _, l := range lans {
		list = append(list, l.Ports...)
	}
	return list, err
}

// GetPort returns a port that the request may see.
func GetPort(c *cloud.Call, id string) (Port, error) {
	list, err := allPorts(c)
	if err != nil {
		return Port{}, err
	}
	return cloud.Seen(c, "Port", list, id)
}

// ByID returns a network of any project (I1): that of a port which the request sees.
func ByID(c *cloud.Call, id string) Network {
	list, _ := AllNetworks(c) // the port came from it
	l, _ := seq.Find(list, func(l Network) bool { return l.ID == id })
	return l
}

// SubnetOf returns the subnet of a port; zero if it has no address.
func SubnetOf(c *cloud.Call, p Port) Subnet { return ByID(c, p.Network).SubnetAt(p.Address) }

// MAC returns the Ethernet address of one of its ports.
func (s Subnet) MAC(p Port) string {
	if !p.Address.IsValid() {
		return "00:00:00:00:00:00"
	}
	return api.MAC((&meta.Network{VNI: s.VNI}).MAC(p.Address))
}

// FixedIP is an address of a port.
type FixedIP struct {
	Subnet  string `json:"subnet_id"`
	Address string `json:"ip_address"`
}

// FixedIPs returns the address of one of its ports.
func (s Subnet) FixedIPs(p Port) []FixedIP {
	if s.ID == "" {
		return []FixedIP{}
	}
	return []FixedIP{{s.ID, p.Address.String()}}
}

// Status returns ACTIVE or DOWN.
func (p Port) Status() string {
	if p.Down || p.Native == nil && p.Router == "" {
		return "DOWN"
	}
	return "ACTIVE"
}

type portBody struct {
	standard
	NetworkID    string         `json:"network_id"`
	Status       string         `json:"status"`
	Up           bool           `json:"admin_state_up"`
	MAC          string         `json:"mac_address"`
	FixedIPs     []FixedIP      `json:"fixed_ips"`
	Device       string         `json:"device_id"`
	Owner        string         `json:"device_owner"`
	Groups       []string       `json:"security_groups"`
	PortSecurity bool           `json:"port_security_enabled"`
	Kind         string         `json:"binding:vnic_type"`
	Pairs        []pair         `json:"allowed_address_pairs"`
	DHCPOptions  []cloud.Object `json:"extra_dhcp_opts"`

	Native []api.NetRule `json:"scstore:rules"` // that this API has not made
}

func describePort(c *cloud.Call, p Port) any {
	s := SubnetOf(c, p)
	body := portBody{
		standard: standardOf(c, p.Head), NetworkID: p.Network, Status: p.Status(), Up: !p.Down, MAC: s.MAC(p), FixedIPs: s.FixedIPs(p),
		Device: cmp.Or(p.Server, p.Router), Groups: seq.OrEmpty(p.Groups), PortSecurity: !p.Open, Kind: "normal", DHCPOptions: []cloud.Object{}, Native: seq.OrEmpty(p.nativeRules),
		Pairs: seq.Map(p.Pairs, func(own pair) pair { return pair{own.Address, s.MAC(p)} }),
	}
	if p.Server != "" {
		body.Owner = "compute:" + cmp.Or(p.Native, &api.Port{Site: "nova"}).Site
	} else if p.Router != "" {
		body.Owner = "network:router_interface"
	}
	return body
}

func listPorts(c *cloud.Call) ([]any, error) {
	list, err := allPorts(c)
	if ids := c.Query["device_id"]; len(ids) > 0 { // the usual question, answered before all are described
		list = seq.Where(list, func(p Port) bool { return slices.Contains(ids, cmp.Or(p.Server, p.Router)) })
	}
	return shown(c, list, cloud.Bind(c, describePort)), err
}

func showPort(c *cloud.Call, id string) (any, error) {
	p, err := GetPort(c, id)
	return describePort(c, p), err
}

// PortRequest is the body for a new port, or for a change.
type PortRequest struct {
	cloud.Common
	NetworkID    string      `json:"network_id"`
	Up           *cloud.Flag `json:"admin_state_up"`
	FixedIPs     []FixedIP   `json:"fixed_ips"`
	Groups       *[]string   `json:"security_groups"`
	PortSecurity *cloud.Flag `json:"port_security_enabled"`
	Kind         string      `json:"binding:vnic_type"`

	Pairs cloud.Nullable[[]pair] `json:"allowed_address_pairs"`
}

// setPairs checks and replaces the allowed address pairs of a port.
func setPairs(c *cloud.Call, p *Port, list []pair) error {
	p.Pairs = nil
	for _, one := range list {
		switch {
		case !parsePeer(one.Address).IsValid():
			return cloud.Bad("Invalid input for allowed_address_pairs: %.50q is not a valid address or subnet.", one.Address)
		case one.MAC != "" && !strings.EqualFold(one.MAC, SubnetOf(c, *p).MAC(*p)):
			return cloud.Bad("An allowed address pair has the mac_address of its port.")
		case slices.Contains(p.Pairs, pair{Address: one.Address}), len(p.Pairs) == maxPairs:
			return cloud.Bad("A port has at most %d allowed address pairs, each once.", maxPairs)
		}
		p.Pairs = append(p.Pairs, pair{Address: one.Address})
	}
	if len(list) == 0 {
		return nil
	}
	return mayRoute(c, p.Network)
}

// Apply changes all of a port but its address.
func (req PortRequest) Apply(c *cloud.Call, p *Port) error {
	if req.Up != nil {
		p.Down = !bool(*req.Up)
	}
	if req.PortSecurity != nil {
		p.Open = !bool(*req.PortSecurity)
	}
	if req.Pairs.Given {
		if err := setPairs(c, p, req.Pairs.Value); err != nil {
			return err
		}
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
	case p.Open && len(p.Groups)+len(p.Pairs) > 0:
		return cloud.Bad("A port has security groups and address pairs only with port_security_enabled.")
	case len(p.Groups) > MaxGroups:
		return cloud.Bad("A port has at most %d security groups.", MaxGroups)
	case cmp.Or(req.Kind, "normal") != "normal", len(req.FixedIPs) > 1, cmp.Or(req.NetworkID, p.Network) != p.Network:
		return cloud.Bad("A port of scstore is a normal card with one address, and stays in its network.")
	}
	return req.Common.Apply(c, &p.Head)
}

// NewPort returns a port that has no address yet.
func NewPort(c *cloud.Call, req PortRequest) (p Port, err error) {
	l, err := getNetwork(c, req.NetworkID)
	if l.ID == outside.ID {
		err = cloud.Fail(http.StatusForbidden, "This network takes no ports. Use a router and a floating IP.")
	}
	p = Port{Head: c.NewHead(""), Network: l.ID, Open: l.Open}
	if err == nil {
		err = req.Apply(c, &p)
	}
	if err == nil && req.Groups == nil && !p.Open {
		p.Groups = []string{defaultGroup(c, p.Project).ID}
	}
	if err == nil && len(req.FixedIPs) > 0 {
		p.Subnet, p.Address, err = l.asked(req.FixedIPs[0])
	}
	return p, err
}

func createPort(c *cloud.Call, body json.RawMessage) (string, error) {
	var req PortRequest
	if err := cloud.Decode(body, &req); err != nil {
		return "", err
	}
	p, err := NewPort(c, req)
	if err != nil {
		return "", err
	}
	return p.ID, Reserve(c, &p)
}

func updatePort(c *cloud.Call, body json.RawMessage) error {
	var req PortRequest
	p, err := cloud.Owned(c, GetPort, c.ID())
	if err == nil {
		err = cloud.Decode(body, &req)
	}
	if err != nil {
		return err
	}
	if trial := p; len(req.FixedIPs) > 0 {
		if err := req.Apply(c, &trial); err != nil {
			return err
		} else if err := readdress(c, p, req.FixedIPs[0]); err != nil {
			return err
		}
	}
	return ChangePort(c, p, func(p *Port) error { return req.Apply(c, p) })
}

// ChangePort changes a record, and the rules that follow from it.
func ChangePort(c *cloud.Call, p Port, f func(*Port) error) error {
	if p.Native != nil && p.Server == "" {
		return cloud.Conflict("This port is a device of a host. scstore net rule add limits it.")
	}
	if _, err := PortTable.Update(c, p, f); err != nil {
		return err
	}
	return wire(c, p.Network)
}

func deletePort(c *cloud.Call, id string) error {
	p, err := cloud.Owned(c, GetPort, id)
	switch {
	case err != nil:
		return err
	case p.Router != "":
		return &cloud.Fault{Status: http.StatusConflict, Kind: "ServicePortInUse", Message: "The port is an interface of a router. Remove it there."}
	case p.Server != "":
		err = (*portUsers.Of(c)).Unplug(c, p)
	case p.Native != nil:
		return cloud.Conflict("This port is a device of a host. scstore net detach removes it.")
	}
	if err != nil {
		return err
	}
	return dropPort(c, p)
}

// dropPort removes the record of a port that the cluster does not have.
func dropPort(c *cloud.Call, p Port) error {
	for _, f := range seq.Where(floatingTable.All(c), func(f floatingIP) bool { return f.Port == p.ID }) {
		if _, err := floatingTable.Update(c, f, func(f *floatingIP) error { f.Port = ""; return nil }); cloud.Gone(err) != nil {
			return err
		}
	}
	return PortTable.Remove(c, p.ID)
}
