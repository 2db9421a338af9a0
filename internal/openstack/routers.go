package openstack

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// gateway is the record of a router. Its interfaces are ports with its id. It joins their subnets, and leads them to
// the outside by their gateways.
type gateway struct {
	head
	External bool    `json:",omitempty"`
	Down     bool    `json:",omitempty"`
	Routes   []route `json:",omitempty"`
}

// route is one of a router, or one that a subnet tells its guests.
type route struct {
	To  netip.Prefix `json:"destination"`
	Via netip.Addr   `json:"nexthop"`
}

func (r route) native() api.Route { return api.Route{To: r.To.Masked().String(), Via: r.Via.String()} }

func checkRoutes(list []route, most int) error {
	if len(list) > most || slices.ContainsFunc(list, func(r route) bool { return !r.To.Addr().Is4() || !r.Via.Is4() || !r.Via.IsGlobalUnicast() }) {
		return bad("There are at most %d routes, each with a destination and a nexthop of IPv4.", most)
	}
	return nil
}

func getRouter(c *call, id string) (gateway, error) { return c.routers.get(c, id) }

// router returns the interface that a router has in a subnet; zero if there is none.
func (s segment) router() port {
	p, _ := find(s.ports, func(p port) bool { return p.Router != "" })
	return p
}

// subnetsOf returns the subnets in which a router has interfaces.
func (c *call) subnetsOf(router string) (list []segment) {
	for _, p := range where(c.ports.all(), func(p port) bool { return p.Router == router }) {
		list = append(list, c.segmentOf(p))
	}
	return list
}

type uplink struct {
	NetworkID string    `json:"network_id"`
	SNAT      *bool     `json:"enable_snat"`
	FixedIPs  []fixedIP `json:"external_fixed_ips"`
}

type routerBody struct {
	standard
	Status    string   `json:"status"`
	Up        bool     `json:"admin_state_up"`
	Uplink    *uplink  `json:"external_gateway_info"`
	Routes    []route  `json:"routes"`
	Zones     []string `json:"availability_zones"`
	ZoneHints []string `json:"availability_zone_hints"`
}

func (c *call) describeRouter(g gateway) any {
	body := routerBody{standard: c.standard(g.head), Status: "ACTIVE", Up: !g.Down, Routes: orEmpty(g.Routes), Zones: []string{}, ZoneHints: []string{}}
	if g.External {
		body.Uplink = &uplink{outside.ID, new(true), []fixedIP{}}
	}
	return body
}

func listRouters(c *call) ([]any, error) { return shown(c, c.routers.all(), c.describeRouter), nil }

func showRouter(c *call, id string) (any, error) {
	g, err := getRouter(c, id)
	return c.describeRouter(g), err
}

func (c *call) changeRouter(g *gateway, body json.RawMessage) error {
	req := struct {
		common
		Up     flag              `json:"admin_state_up"`
		Uplink nullable[uplink]  `json:"external_gateway_info"`
		Routes nullable[[]route] `json:"routes"`
	}{Up: flag(!g.Down)}
	if err := decode(body, &req); err != nil {
		return err
	}
	up := req.Uplink.value
	if g.Down = !bool(req.Up); req.Uplink.given {
		g.External = up.NetworkID != ""
	}
	if up.NetworkID != "" && up.NetworkID != outside.ID {
		_, err := getLAN(c, up.NetworkID)
		return cmp.Or(err, bad("Network %s is not an external network. The only one is %s.", up.NetworkID, outside.Name))
	}
	if up.SNAT != nil && !*up.SNAT || len(up.FixedIPs) > 0 {
		return bad("A router leads outside by the address of its server's host, or by a floating IP.")
	}
	if req.Routes.given {
		if err := c.setRoutes(g, req.Routes.value); err != nil {
			return err
		}
	}
	return req.apply(c, &g.head)
}

func (c *call) setRoutes(g *gateway, list []route) error {
	subnets := c.subnetsOf(g.ID)
	for _, r := range list {
		if !slices.ContainsFunc(subnets, func(s segment) bool { return s.prefix().Contains(r.Via) }) {
			return bad("Invalid format for routes: the nexthop %s is not connected with the router.", r.Via)
		}
	}
	if g.Routes = list; len(list) == 0 {
		return nil
	}
	return cmp.Or(checkRoutes(list, meta.MaxRoutes), c.upgraded(meta.LevelRouting))
}

// lead turns the gateway of a subnet on or off.
func (c *call) lead(s segment, on bool) error {
	if s.ID == "" || s.real.Gateway == on {
		return nil
	} else if err := c.builds(c.lanWith(s.network)); err != nil {
		return err
	}
	_, err := c.Service.SetGateway(c.elevated(scstore.RoleOperator), s.real.Name, on)
	return err
}

func createRouter(c *call, body json.RawMessage) (string, error) {
	g := gateway{head: c.newHead("")}
	if err := c.changeRouter(&g, body); err != nil {
		return "", err
	}
	return g.ID, c.routers.add(c, g)
}

func updateRouter(c *call, body json.RawMessage) error {
	return c.editRouter(func(g *gateway) error { return c.changeRouter(g, body) })
}

// editRouter changes the router in the request's path, and its subnets with it.
func (c *call) editRouter(change func(*gateway) error) error {
	g, err := owned(c, getRouter, c.id())
	if err != nil {
		return err
	}
	if _, err = c.routers.update(c, g, func(g *gateway) error {
		err := change(g)
		for _, s := range c.subnetsOf(g.ID) {
			if err == nil {
				err = c.lead(s, g.External && !g.Down)
			}
		}
		return err
	}); err != nil {
		return err
	}
	return c.wireWhere(func(p port) bool { return p.Router == g.ID })
}

// extraRoutes adds routes to those of a router, or removes some.
func extraRoutes(add bool) handler {
	return func(c *call) (any, error) {
		var req struct {
			Routes []route `json:"routes"`
		}
		err := c.read("router", &req)
		if err == nil {
			err = c.editRouter(func(g *gateway) error {
				list := where(g.Routes, func(r route) bool { return !slices.Contains(req.Routes, r) })
				if add {
					list = append(list, req.Routes...)
				}
				return c.setRoutes(g, list)
			})
		}
		body, unknown := showRouter(c, c.id())
		return object{"router": body}, cmp.Or(err, unknown)
	}
}

func deleteRouter(c *call, id string) error {
	if _, err := owned(c, getRouter, id); err != nil {
		return err
	}
	if len(c.subnetsOf(id)) > 0 {
		return &fault{http.StatusConflict, "RouterInUse", "The router still has an interface."}
	}
	return c.routers.remove(c, id)
}

// readInterface returns the router of a request, and the subnet and the port that its body names.
func (c *call) readInterface() (g gateway, s segment, p port, err error) {
	var req struct {
		Subnet string `json:"subnet_id"`
		Port   string `json:"port_id"`
	}
	g, err = owned(c, getRouter, c.id())
	if err == nil {
		err = c.readInto(&req)
	}
	if err != nil {
		return g, s, p, err
	}
	if req.Port == "" {
		s, err = owned(c, getSubnet, req.Subnet)
	} else if p, err = owned(c, getPort, req.Port); err == nil {
		if s = c.segmentOf(p); s.ID == "" {
			return g, s, p, bad("Router port must have at least one fixed IP.")
		}
		s, err = owned(c, getSubnet, s.ID)
	}
	if err == nil {
		err = c.builds(c.lanWith(s.network))
	}
	return g, s, p, err
}

func (c *call) describeInterface(g gateway, s segment, p port) object {
	owner := c.ownerID(g.Project)
	return object{"id": g.ID, "port_id": p.ID, "network_id": s.network, "subnet_id": s.ID, "subnet_ids": []string{s.ID}, "tenant_id": owner, "project_id": owner}
}

// checkInterface returns an error unless a router can have a port in a subnet.
func (c *call) checkInterface(g gateway, s segment, p port) error {
	others := c.subnetsOf(g.ID)
	switch other, overlaps := find(others, func(other segment) bool { return other.prefix().Overlaps(s.prefix()) }); {
	case s.router().ID != "":
		return bad("The subnet has a router.")
	case overlaps:
		return bad("Cidr %s of subnet %s overlaps with cidr %s of subnet %s.", s.real.Subnet, s.ID, other.real.Subnet, other.ID)
	case len(others) >= maxInterfaces:
		return conflict("A router has at most %d interfaces.", maxInterfaces)
	case !p.Address.IsValid():
		return bad("Subnet for router interface must have a gateway IP.")
	case p.Server != "" || p.real != nil:
		return &fault{http.StatusConflict, "PortInUse", "The port is in use."}
	case slices.ContainsFunc(s.ports, func(other port) bool { return other.ID != p.ID && other.Address == p.Address }):
		return &fault{http.StatusConflict, "IpAddressAlreadyAllocated", "Another port has the subnet's gateway_ip."}
	}
	return nil
}

// maxInterfaces leaves room among a subnet's peers for the other subnets of its network.
const maxInterfaces = meta.MaxPeers - maxSubnets

func addInterface(c *call) (any, error) {
	g, s, p, err := c.readInterface()
	if err != nil {
		return nil, err
	}
	was := p
	if p.ID == "" {
		p = port{head: c.newHead(""), Network: s.network, Address: s.gateway()}
		p.Project = g.Project
	}
	if err = c.checkInterface(g, s, p); err == nil && (len(c.subnetsOf(g.ID)) > 0 || p.Address != s.service()) {
		err = c.route(c.lanWith(s.network))
	}
	if err == nil {
		p, err = c.ports.update(c, p, func(p *port) error {
			p.Router, p.Made, p.Open, p.Groups = g.ID, true, true, nil
			return nil
		})
	}
	if err != nil {
		return nil, err
	}
	if err = c.lead(s, g.External && !g.Down); err == nil {
		err = c.wire(s.network)
	}
	if err != nil && was.ID == "" {
		c.note("take back an interface", c.ports.remove(c, p.ID))
	} else if err != nil {
		_, undone := c.ports.update(c, p, func(p *port) error { *p = was; return nil })
		c.note("take back an interface", undone)
	}
	return c.describeInterface(g, s, p), err
}

func removeInterface(c *call) (any, error) {
	g, s, asked, err := c.readInterface()
	p := s.router()
	switch {
	case err != nil:
		return nil, err
	case p.Router != g.ID || cmp.Or(asked.ID, p.ID) != p.ID:
		return nil, missing("Router Interface", s.ID)
	case slices.ContainsFunc(g.Routes, func(r route) bool { return s.prefix().Contains(r.Via) }):
		return nil, &fault{http.StatusConflict, "RouterInterfaceInUseByRoute", "A route of the router needs the interface."}
	}
	if err = c.lead(s, false); err == nil {
		err = c.ports.remove(c, p.ID)
	}
	if err == nil {
		err = c.wire(s.network)
	}
	return c.describeInterface(g, s, p), err
}
