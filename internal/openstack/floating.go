package openstack

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
)

// MaxFloating is how many public addresses a project may take, unless an admin asks.
const MaxFloating = 16

// floating is the record of a public address that a project has taken.
type floating struct {
	head
	Address     string
	Port        string       `json:",omitempty"` // which gets it whenever a server has that port
	Forwardings []forwarding `json:",omitempty"`

	to    port // that has it, or will
	zone  string
	works bool // its host and that of its port answer
}

// forwarding is an exposed port.
type forwarding struct {
	ID, Port, Description string
	Listen, Target        uint16
}

// allFloating returns the addresses that projects have taken, and those that the cluster has attached (I1).
func (c *call) allFloating() (list []floating, err error) {
	addresses, err := c.allAddresses()
	lans, unread := c.allLANs()
	hosts, unknown := c.allHosts()
	answers := func(name string) bool {
		return slices.ContainsFunc(hosts, func(h api.Peer) bool { return h.Name == name && h.Figures != nil })
	}
	for _, a := range addresses {
		f, taken := find(c.floating.all(), func(f floating) bool { return f.Address == a.Address })
		for _, l := range lans {
			if p, found := find(l.ports, func(p port) bool {
				return p.real == nil && p.ID == f.Port && a.Port == "" || p.real != nil && p.real.Name == a.Port && l.segmentAt(p.Address).real.Name == a.Network
			}); found {
				f.to = p
			}
		}
		if f.zone, f.works = a.Site, f.to.real != nil && answers(a.Host) && answers(f.to.real.Host); !taken {
			f.head, f.Address = head{ID: derivedID("address", a.Address), Project: f.to.Project, Created: epoch, Updated: epoch}, a.Address
		}
		if taken || a.Port != "" {
			list = append(list, f)
		}
	}
	return list, cmp.Or(err, unread, unknown)
}

func getFloating(c *call, id string) (floating, error) {
	list, err := c.allFloating()
	if err != nil {
		return floating{}, err
	}
	return seen(c, "Floating IP", list, id)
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

func (c *call) describeFloating(f floating) any {
	body := floatingBody{standard: c.standard(f.head), Address: f.Address, NetworkID: outside.ID, Status: "DOWN", Zone: f.zone}
	if f.to.ID != "" && c.sees(f.to.Project) {
		body.Port, body.Fixed, body.Router = &f.to.ID, new(f.to.Address.String()), orNull(c.segmentOf(f.to).router().Router)
	}
	if f.works {
		body.Status = "ACTIVE"
	}
	return body
}

func listFloating(c *call) ([]any, error) {
	list, err := c.allFloating()
	return shown(c, list, c.describeFloating), err
}

func showFloating(c *call, id string) (any, error) {
	f, err := getFloating(c, id)
	return c.describeFloating(f), err
}

type floatingChange struct {
	common
	Port  nullable[string] `json:"port_id"`
	Fixed string           `json:"fixed_ip_address"`
}

// take reserves a free public address: the one that f names, or one of its zone. Without a zone it prefers that of
// a port's server, because the address ends with its own zone.
func (c *call) take(f *floating, portID string) error {
	addresses, err := c.allAddresses()
	hosts, unread := c.allHosts()
	if err = cmp.Or(err, unread); err != nil {
		return err
	} else if f.zone != "" && !slices.Contains(zones(hosts), f.zone) {
		return bad("Availability zone %.60q is invalid. The zones are %s.", f.zone, strings.Join(zones(hosts), ", "))
	}
	p, _ := getPort(c, portID) // it is checked later
	rank := func(a api.Address) int {
		lost := !slices.ContainsFunc(hosts, func(h api.Peer) bool { return h.Name == a.Host && h.Figures != nil })
		return map[bool]int{true: 2}[lost] + map[bool]int{true: 1}[p.real == nil || p.real.Site != a.Site]
	}
	free := where(addresses, func(a api.Address) bool {
		return a.Port == "" && cmp.Or(f.Address, a.Address) == a.Address && cmp.Or(f.zone, a.Site) == a.Site
	})
	slices.SortStableFunc(free, func(a, b api.Address) int { return rank(a) - rank(b) })
	for _, a := range free {
		same := func(other floating) bool { return other.Address == a.Address }
		if slices.ContainsFunc(c.floating.all(), same) {
			continue
		}
		f.Address = a.Address
		if won, err := c.floating.claim(c, *f, same); won || err != nil {
			return err
		}
	}
	return &fault{http.StatusConflict, "IpAddressGenerationFailure", "No such public address is free. An admin adds one with scstore net address add."}
}

func createFloating(c *call, body json.RawMessage) (string, error) {
	var req struct {
		floatingChange
		NetworkID string `json:"floating_network_id"`
		Address   string `json:"floating_ip_address"`
		Zone      string `json:"availability_zone"`
	}
	f := floating{head: c.newHead("")}
	err := decode(body, &req)
	if err == nil {
		err = req.apply(c, &f.head)
	}
	_, unknown := getLAN(c, req.NetworkID)
	switch f.Address, f.zone = req.Address, req.Zone; {
	case err != nil || unknown != nil:
		return "", cmp.Or(err, unknown)
	case req.NetworkID != outside.ID:
		return "", bad("Floating IPs are of the network %s.", outside.Name)
	case count(c.floating, func(h head) bool { return h.Project == f.Project }) >= MaxFloating && !c.isAdmin():
		return "", &fault{http.StatusConflict, "OverQuota", "Quota exceeded for resources: ['floatingip']. An admin can take more."}
	}
	if err := c.take(&f, req.Port.value); err != nil {
		return "", err
	}
	if err = c.changeFloating(f.ID, req.floatingChange); err != nil {
		c.note("give back an address", c.floating.remove(c, f.ID))
	}
	return f.ID, err
}

func updateFloating(c *call, body json.RawMessage) error {
	var req floatingChange
	if err := decode(body, &req); err != nil {
		return err
	}
	return c.changeFloating(c.id(), req)
}

func (c *call) changeFloating(id string, req floatingChange) error {
	f, err := owned(c, getFloating, id)
	if to := req.Port.value; err == nil && to != "" {
		err = c.checkTarget(f, to, req.Fixed)
	}
	if err == nil && req.Port.given {
		err = c.point(f, req.Port.value)
	}
	if err != nil {
		return err
	}
	_, err = c.floating.update(c, f, func(f *floating) error {
		if req.Port.given {
			f.Port = req.Port.value
		}
		return req.apply(c, &f.head)
	})
	return err
}

func (c *call) checkTarget(f floating, id, address string) error {
	p, err := owned(c, getPort, id)
	switch {
	case err != nil:
		return err
	case !p.Address.IsValid() || p.Router != "" || cmp.Or(address, p.Address.String()) != p.Address.String():
		return bad("The port does not have that address.")
	case !c.segmentOf(p).real.Gateway:
		return &fault{http.StatusNotFound, "ExternalGatewayForFloatingIPNotFound", "The external network is not reachable from the port's subnet. Give it a router with an external gateway."}
	case len(f.Forwardings) > 0, slices.ContainsFunc(c.floating.all(), func(other floating) bool { return other.ID != f.ID && other.Port == id }):
		return conflict("The address has port forwardings, or the port has another floating IP.")
	}
	return nil
}

// point attaches an address to a port as far as the cluster has that. The empty id only takes it away.
func (c *call) point(f floating, id string) error {
	ports, err := c.allPorts()
	addresses, unread := c.allAddresses()
	var to api.PortName
	if p, _ := find(ports, func(p port) bool { return p.ID == id }); p.real != nil {
		to = api.PortName{Network: c.segmentOf(p).real.Name, Port: p.real.Name}
	}
	ctx := c.elevated(scstore.RoleOperator)
	a, _ := find(addresses, func(a api.Address) bool { return a.Address == f.Address })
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

func deleteFloating(c *call, id string) error {
	f, err := owned(c, getFloating, id)
	if err != nil {
		return err
	}
	for _, to := range f.Forwardings {
		if err == nil {
			err = c.unforward(f, to)
		}
	}
	if err == nil {
		err = c.point(f, "")
	}
	if err != nil {
		return err
	}
	return c.floating.remove(c, id)
}

type forwardingBody struct {
	ID          string `json:"id"`
	Protocol    string `json:"protocol"`
	Listen      number `json:"external_port"`
	Target      number `json:"internal_port"`
	Port        string `json:"internal_port_id"`
	Address     string `json:"internal_ip_address"`
	Description string `json:"description"`
}

func listForwardings(c *call) ([]any, error) {
	f, err := getFloating(c, c.r.PathValue("floating"))
	if err != nil {
		return nil, err
	}
	return convert(f.Forwardings, func(to forwarding) any {
		p, _ := getPort(c, to.Port) // it ends with its port
		return forwardingBody{to.ID, "tcp", number(to.Listen), number(to.Target), to.Port, p.Address.String(), to.Description}
	}), nil
}

func showForwarding(c *call, id string) (any, error) {
	list, err := listForwardings(c)
	v, found := find(list, func(v any) bool { return members(v)["id"] == id })
	if !found {
		err = cmp.Or(err, missing("Port Forwarding", id))
	}
	return v, err
}

// createForwarding exposes a port. That takes a port of every host, so the guard wants a role in the cluster.
func createForwarding(c *call, body json.RawMessage) (string, error) {
	var req forwardingBody
	f, err := owned(c, getFloating, c.r.PathValue("floating"))
	if err == nil {
		err = decode(body, &req)
	}
	if err == nil {
		err = checkText("description", req.Description, false)
	}
	if err != nil {
		return "", err
	}
	p, err := owned(c, getPort, req.Port)
	switch {
	case err != nil:
		return "", err
	case !slices.Contains([]string{"", "tcp", "6"}, req.Protocol), min(req.Listen, req.Target) < 1, max(req.Listen, req.Target) >= 1<<16:
		return "", bad("scstore forwards single ports of TCP.")
	case p.real == nil || f.to.ID != "" || cmp.Or(req.Address, p.real.Address) != p.real.Address:
		return "", conflict("A forwarding needs a floating IP without a port, and the address of a server's port.")
	}
	to := forwarding{newID(), p.ID, req.Description, uint16(req.Listen), uint16(req.Target)}
	if _, err = c.Service.Expose(c.ctx, api.Exposed{Listen: to.Listen, Network: c.segmentOf(p).real.Name, Port: p.real.Name, Target: to.Target}); err != nil {
		return "", err
	}
	_, err = c.floating.update(c, f, func(f *floating) error { f.Forwardings = append(f.Forwardings, to); return nil })
	return to.ID, err
}

func deleteForwarding(c *call, id string) error {
	f, err := owned(c, getFloating, c.r.PathValue("floating"))
	to, found := find(f.Forwardings, func(to forwarding) bool { return to.ID == id })
	if err != nil || !found {
		return cmp.Or(err, missing("Port Forwarding", id))
	}
	return c.unforward(f, to)
}

// unforward ends a forwarding, unless its port at the hosts leads elsewhere by now.
func (c *call) unforward(f floating, to forwarding) error {
	ports, err := c.allPorts()
	if p, _ := find(ports, func(p port) bool { return p.ID == to.Port }); p.real != nil &&
		slices.ContainsFunc(c.segmentOf(p).real.Exposed, func(e api.Exposed) bool { return e.Listen == to.Listen && e.Port == p.real.Name }) {
		err = gone(c.Service.Unexpose(c.elevated(scstore.RoleOperator), to.Listen))
	}
	if err == nil {
		_, err = c.floating.update(c, f, func(f *floating) error {
			f.Forwardings = where(f.Forwardings, func(other forwarding) bool { return other.ID != to.ID })
			return nil
		})
	}
	return err
}
