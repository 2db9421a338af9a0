package network

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// MaxFloating is how many public addresses a project may take, unless an admin asks.
const MaxFloating = 16

// floatingIP is the record of a public address that a project has taken.
type floatingIP struct {
	cloud.Head
	Address     string
	Port        string       `json:",omitempty"` // which gets it whenever a server has that port
	Forwardings []forwarding `json:",omitempty"`

	to    Port // that has it, or will
	zone  string
	works bool // its host and that of its port answer
}

// floatingTable has the records.
var floatingTable = &cloud.Table[floatingIP]{Kind: "Floating IP"}

// forwarding is an exposed port.
type forwarding struct {
	ID, Port, Description string
	Listen, Target        uint16
}

// allFloating returns the addresses that projects have taken, and those that the cluster has attached (I1).
func allFloating(c *cloud.Call) (list []floatingIP, err error) {
	addresses, err := c.AllAddresses()
	lans, unread := AllNetworks(c)
	hosts, unknown := c.AllHosts()
	answers := func(name string) bool {
		return slices.ContainsFunc(hosts, func(h api.Peer) bool { return h.Name == name && h.Figures != nil })
	}
	for _, a := range addresses {
		f, taken := seq.Find(floatingTable.All(c), func(f floatingIP) bool { return f.Address == a.Address })
		for _, l := range lans {
			if p, found := seq.Find(l.Ports, func(p Port) bool {
				return p.Native == nil && p.ID == f.Port && a.Port == "" || p.Native != nil && p.Native.Name == a.Port && l.SubnetAt(p.Address).Native.Name == a.Network
			}); found {
				f.to = p
			}
		}
		if f.zone, f.works = a.Site, f.to.Native != nil && answers(a.Host) && answers(f.to.Native.Host); !taken {
			f.Head, f.Address = cloud.Head{ID: cloud.DerivedID("address", a.Address), Project: f.to.Project, Created: cloud.Epoch, Updated: cloud.Epoch}, a.Address
		}
		if taken || a.Port != "" {
			list = append(list, f)
		}
	}
	return list, cmp.Or(err, unread, unknown)
}

func getFloating(c *cloud.Call, id string) (floatingIP, error) {
	list, err := allFloating(c)
	if err != nil {
		return floatingIP{}, err
	}
	return cloud.Seen(c, "Floating IP", list, id)
}

type floatingBody struct {
	standard
	Name      *string `json:"name,omitempty"` // it has none: clients take its address for that
	Address   string  `json:"floating_ip_address"`
	NetworkID string  `json:"floating_network_id"`
	Status    string  `json:"status"`
	Port      *string `json:"port_id"`
	Fixed     *string `json:"fixed_ip_address"`
	Router    *string `json:"router_id"`
	Zone      string  `json:"availability_zone"`
}

func describeFloating(c *cloud.Call, f floatingIP) any {
	body := floatingBody{standard: standardOf(c, f.Head), Address: f.Address, NetworkID: outside.ID, Status: "DOWN", Zone: f.zone}
	if f.to.ID != "" && c.Sees(f.to.Project) {
		body.Port, body.Fixed, body.Router = &f.to.ID, new(f.to.Address.String()), cloud.OrNull(SubnetOf(c, f.to).router().Router)
	}
	if f.works {
		body.Status = "ACTIVE"
	}
	return body
}

func listFloating(c *cloud.Call) ([]any, error) {
	if names := c.Query["name"]; names != nil && !c.Query.Has("floating_ip_address") { // see floatingBody
		c.Query["floating_ip_address"] = names
		c.Query.Del("name")
	}
	list, err := allFloating(c)
	return shown(c, list, cloud.Bind(c, describeFloating)), err
}

func showFloating(c *cloud.Call, id string) (any, error) {
	f, err := getFloating(c, id)
	return describeFloating(c, f), err
}

type floatingChange struct {
	cloud.Common
	Port  cloud.Nullable[string] `json:"port_id"`
	Fixed string                 `json:"fixed_ip_address"`
}

// takeAddress reserves a free public address: the one that f names, or one of its zone. Without a zone it prefers that of
// a port's server, because the address ends with its own zone.
func takeAddress(c *cloud.Call, f *floatingIP, portID string) error {
	addresses, err := c.AllAddresses()
	hosts, unread := c.AllHosts()
	if err = cmp.Or(err, unread); err != nil {
		return err
	} else if f.zone != "" && !slices.Contains(cloud.Zones(hosts), f.zone) {
		return cloud.Bad("Availability zone %.60q is invalid. The zones are %s.", f.zone, strings.Join(cloud.Zones(hosts), ", "))
	}
	p, _ := GetPort(c, portID) // it is checked later
	rank := func(a api.Address) int {
		lost := !slices.ContainsFunc(hosts, func(h api.Peer) bool { return h.Name == a.Host && h.Figures != nil })
		return map[bool]int{true: 2}[lost] + map[bool]int{true: 1}[p.Native == nil || p.Native.Site != a.Site]
	}
	free := seq.Where(addresses, func(a api.Address) bool {
		return a.Port == "" && cmp.Or(f.Address, a.Address) == a.Address && cmp.Or(f.zone, a.Site) == a.Site
	})
	slices.SortStableFunc(free, func(a, b api.Address) int { return rank(a) - rank(b) })
	for _, a := range free {
		same := func(other floatingIP) bool { return other.Address == a.Address }
		if slices.ContainsFunc(floatingTable.All(c), same) {
			continue
		}
		f.Address = a.Address
		if won, err := floatingTable.Claim(c, *f, same); won || err != nil {
			return err
		}
	}
	return &cloud.Fault{Status: http.StatusConflict, Kind: "IpAddressGenerationFailure", Message: "No such public address is free. An admin adds one with scstore net address add."}
}

func createFloating(c *cloud.Call, body json.RawMessage) (string, error) {
	var req struct {
		floatingChange
		NetworkID string `json:"floating_network_id"`
		Subnet    string `json:"subnet_id"`
		Address   string `json:"floating_ip_address"`
		Zone      string `json:"availability_zone"`
	}
	f := floatingIP{Head: c.NewHead("")}
	err := cloud.Decode(body, &req)
	if err == nil {
		err = req.Apply(c, &f.Head)
	}
	_, unknown := getNetwork(c, req.NetworkID)
	switch f.Address, f.zone = req.Address, req.Zone; {
	case err != nil || unknown != nil:
		return "", cmp.Or(err, unknown)
	case req.NetworkID != outside.ID, cmp.Or(req.Subnet, outsideSubnet) != outsideSubnet:
		return "", cloud.Bad("Floating IPs are of the network %s.", outside.Name)
	case floatingTable.Count(c, func(h cloud.Head) bool { return h.Project == f.Project }) >= MaxFloating && !c.IsAdmin():
		return "", &cloud.Fault{Status: http.StatusConflict, Kind: "OverQuota", Message: "Quota exceeded for resources: ['floatingip']. An admin can take more."}
	}
	if err := takeAddress(c, &f, req.Port.Value); err != nil {
		return "", err
	}
	if err = changeFloating(c, f.ID, req.floatingChange); err != nil {
		c.Note("give back an address", floatingTable.Remove(c, f.ID))
	}
	return f.ID, err
}

func updateFloating(c *cloud.Call, body json.RawMessage) error {
	var req floatingChange
	if err := cloud.Decode(body, &req); err != nil {
		return err
	}
	return changeFloating(c, c.ID(), req)
}

func changeFloating(c *cloud.Call, id string, req floatingChange) error {
	f, err := cloud.Owned(c, getFloating, id)
	if to := req.Port.Value; err == nil && to != "" {
		err = checkTarget(c, f, to, req.Fixed)
	}
	if err == nil && req.Port.Given {
		err = pointAt(c, f, req.Port.Value)
	}
	if err != nil {
		return err
	}
	_, err = floatingTable.Update(c, f, func(f *floatingIP) error {
		if req.Port.Given {
			f.Port = req.Port.Value
		}
		return req.Apply(c, &f.Head)
	})
	return err
}

func checkTarget(c *cloud.Call, f floatingIP, id, address string) error {
	p, err := cloud.Owned(c, GetPort, id)
	switch {
	case err != nil:
		return err
	case !p.Address.IsValid() || p.Router != "" || cmp.Or(address, p.Address.String()) != p.Address.String():
		return cloud.Bad("The port does not have that address.")
	case !SubnetOf(c, p).Native.Gateway:
		return &cloud.Fault{Status: http.StatusNotFound, Kind: "ExternalGatewayForFloatingIPNotFound", Message: "The external network is not reachable from the port's subnet. Give it a router with an external gateway."}
	case len(f.Forwardings) > 0, slices.ContainsFunc(floatingTable.All(c), func(other floatingIP) bool { return other.ID != f.ID && other.Port == id }):
		return cloud.Conflict("The address has port forwardings, or the port has another floating IP.")
	}
	return nil
}

// pointAt attaches an address to a port as far as the cluster has that. The empty id only takes it away.
func pointAt(c *cloud.Call, f floatingIP, id string) error {
	ports, err := allPorts(c)
	addresses, unread := c.AllAddresses()
	var to api.PortName
	if p, _ := seq.Find(ports, func(p Port) bool { return p.ID == id }); p.Native != nil {
		to = api.PortName{Network: SubnetOf(c, p).Native.Name, Port: p.Native.Name}
	}
	ctx := c.Elevated(scstore.RoleOperator)
	a, _ := seq.Find(addresses, func(a api.Address) bool { return a.Address == f.Address })
	if err = cmp.Or(err, unread); err != nil || to == (api.PortName{Network: a.Network, Port: a.Port}) {
		return err
	}
	if a.Port != "" {
		_, err = c.Service.AttachAddress(ctx, f.Address, api.PortName{})
	}
	if err == nil && to.Port != "" {
		_, err = c.Service.AttachAddress(ctx, f.Address, to)
	}
	return err
}

func deleteFloating(c *cloud.Call, id string) error {
	f, err := cloud.Owned(c, getFloating, id)
	if err != nil {
		return err
	}
	for _, to := range f.Forwardings {
		if err == nil {
			err = unforward(c, f, to)
		}
	}
	if err == nil {
		err = pointAt(c, f, "")
	}
	if err != nil {
		return err
	}
	return floatingTable.Remove(c, id)
}
