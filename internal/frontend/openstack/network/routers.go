package network

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// router is the record of a router. Its interfaces are ports with its id. It joins their subnets, and leads them to
// the outside by their gateways.
type router struct {
	cloud.Head
	External bool       `json:",omitempty"`
	Exit     netip.Addr `json:",omitzero"` // see uplink
	Down     bool       `json:",omitempty"`
	Routes   []route    `json:",omitempty"`
}

// routerTable has the records.
var routerTable = &cloud.Table[router]{Kind: "Router"}

// route is one of a router, or one that a subnet tells its guests.
type route struct {
	To  netip.Prefix `json:"destination"`
	Via netip.Addr   `json:"nexthop"`
}

func (r route) native() api.Route { return api.Route{To: r.To.Masked().String(), Via: r.Via.String()} }

func checkRoutes(list []route, most int) error {
	if len(list) > most || slices.ContainsFunc(list, func(r route) bool { return !r.To.Addr().Is4() || !r.Via.Is4() || !r.Via.IsGlobalUnicast() }) {
		return cloud.Bad("There are at most %d routes, each with a destination and a nexthop of IPv4.", most)
	}
	return nil
}

func getRouter(c *cloud.Call, id string) (router, error) { return routerTable.Get(c, id) }

// router returns the interface that a router has in a subnet; zero if there is none.
func (s Subnet) router() Port {
	p, _ := seq.Find(s.ports, func(p Port) bool { return p.Router != "" })
	return p
}

// subnetsOf returns the subnets in which a router has interfaces.
func subnetsOf(c *cloud.Call, router string) (list []Subnet) {
	for _, p := range seq.Where(PortTable.All(c), func(p Port) bool { return p.Router == router }) {
		list = append(list, SubnetOf(c, p))
	}
	return list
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

func describeRouter(c *cloud.Call, g router, exits []netip.Addr) any {
	return routerBody{
		standard: standardOf(c, g.Head), Status: "ACTIVE", Up: !g.Down, Uplink: describeUplink(g, exits), Routes: seq.OrEmpty(g.Routes), Zones: []string{}, ZoneHints: []string{},
	}
}

func listRouters(c *cloud.Call) ([]any, error) {
	all, err := exits(c)
	return shown(c, routerTable.All(c), func(g router) any { return describeRouter(c, g, all) }), err
}

func showRouter(c *cloud.Call, id string) (any, error) {
	g, err := getRouter(c, id)
	all, unread := exits(c)
	return describeRouter(c, g, all), cmp.Or(err, unread)
}

func changeRouter(c *cloud.Call, g *router, body json.RawMessage) error {
	req := struct {
		cloud.Common
		Up     cloud.Flag              `json:"admin_state_up"`
		Uplink cloud.Nullable[uplink]  `json:"external_gateway_info"`
		Routes cloud.Nullable[[]route] `json:"routes"`
	}{Up: cloud.Flag(!g.Down)}
	if err := cloud.Decode(body, &req); err != nil {
		return err
	}
	g.Down = !bool(req.Up)
	if err := setUplink(c, g, req.Uplink); err != nil {
		return err
	}
	if req.Routes.Given {
		if err := setRoutes(c, g, req.Routes.Value); err != nil {
			return err
		}
	}
	return req.Apply(c, &g.Head)
}

func setRoutes(c *cloud.Call, g *router, list []route) error {
	subnets := subnetsOf(c, g.ID)
	for _, r := range list {
		if !slices.ContainsFunc(subnets, func(s Subnet) bool { return s.prefix().Contains(r.Via) }) {
			return cloud.Bad("Invalid format for routes: the nexthop %s is not connected with the router.", r.Via)
		}
	}
	if g.Routes = list; len(list) == 0 {
		return nil
	}
	if err := checkRoutes(list, meta.MaxRoutes); err != nil {
		return err
	}
	return c.Upgraded(meta.LevelRouting)
}

// setGateway turns the gateway of a subnet on or off.
func setGateway(c *cloud.Call, s Subnet, on bool) error {
	if s.ID == "" || s.Native.Gateway == on {
		return nil
	} else if err := mayBuild(c, ByID(c, s.network)); err != nil {
		return err
	}
	_, err := c.Service.SetGateway(c.Elevated(scstore.RoleOperator), s.Native.Name, on)
	return err
}

func createRouter(c *cloud.Call, body json.RawMessage) (string, error) {
	g := router{Head: c.NewHead("")}
	if err := changeRouter(c, &g, body); err != nil {
		return "", err
	}
	return g.ID, routerTable.Add(c, g)
}

func updateRouter(c *cloud.Call, body json.RawMessage) error {
	return editRouter(c, func(g *router) error { return changeRouter(c, g, body) })
}

// editRouter changes the router in the request's path, and its subnets with it.
func editRouter(c *cloud.Call, change func(*router) error) error {
	g, err := cloud.Owned(c, getRouter, c.ID())
	if err != nil {
		return err
	}
	if _, err = routerTable.Update(c, g, func(g *router) error {
		err := change(g)
		for _, s := range subnetsOf(c, g.ID) {
			if err == nil {
				err = setGateway(c, s, g.External && !g.Down)
			}
		}
		return err
	}); err != nil {
		return err
	}
	return wireWhere(c, func(p Port) bool { return p.Router == g.ID })
}

// extraRoutes adds routes to those of a router, or removes some.
func extraRoutes(add bool) cloud.Handler {
	return func(c *cloud.Call) (any, error) {
		var req struct {
			Routes []route `json:"routes"`
		}
		err := c.Read("router", &req)
		if err == nil {
			err = editRouter(c, func(g *router) error {
				list := seq.Where(g.Routes, func(r route) bool { return !slices.Contains(req.Routes, r) })
				if add {
					list = append(list, req.Routes...)
				}
				return setRoutes(c, g, list)
			})
		}
		body, unknown := showRouter(c, c.ID())
		return cloud.Object{"router": body}, cmp.Or(err, unknown)
	}
}

func deleteRouter(c *cloud.Call, id string) error {
	if _, err := cloud.Owned(c, getRouter, id); err != nil {
		return err
	}
	if len(subnetsOf(c, id)) > 0 {
		return &cloud.Fault{Status: http.StatusConflict, Kind: "RouterInUse", Message: "The router still has an interface."}
	}
	return routerTable.Remove(c, id)
}

// readInterface returns the router of a request, and the subnet and the port that its body names.
func readInterface(c *cloud.Call) (g router, s Subnet, p Port, err error) {
	var req struct {
		Subnet string `json:"subnet_id"`
		Port   string `json:"port_id"`
	}
	g, err = cloud.Owned(c, getRouter, c.ID())
	if err == nil {
		err = c.ReadInto(&req)
	}
	if err != nil {
		return g, s, p, err
	}
	if req.Port == "" {
		s, err = cloud.Owned(c, getSubnet, req.Subnet)
	} else if p, err = cloud.Owned(c, GetPort, req.Port); err == nil {
		if s = SubnetOf(c, p); s.ID == "" {
			return g, s, p, cloud.Bad("Router port must have at least one fixed IP.")
		}
		s, err = cloud.Owned(c, getSubnet, s.ID)
	}
	if err == nil {
		err = mayBuild(c, ByID(c, s.network))
	}
	return g, s, p, err
}

func describeInterface(c *cloud.Call, g router, s Subnet, p Port) cloud.Object {
	owner := c.OwnerID(g.Project)
	return cloud.Object{"id": g.ID, "port_id": p.ID, "network_id": s.network, "subnet_id": s.ID, "subnet_ids": []string{s.ID}, "tenant_id": owner, "project_id": owner}
}

// checkInterface returns an error unless a router can have a port in a subnet.
func checkInterface(c *cloud.Call, g router, s Subnet, p Port) error {
	others := subnetsOf(c, g.ID)
	switch other, overlaps := seq.Find(others, func(other Subnet) bool { return other.prefix().Overlaps(s.prefix()) }); {
	case s.router().ID != "":
		return cloud.Bad("The subnet has a router.")
	case overlaps:
		return cloud.Bad("Cidr %s of subnet %s overlaps with cidr %s of subnet %s.", s.Native.Subnet, s.ID, other.Native.Subnet, other.ID)
	case len(others) >= maxInterfaces:
		return cloud.Conflict("A router has at most %d interfaces.", maxInterfaces)
	case !p.Address.IsValid():
		return cloud.Bad("Subnet for router interface must have a gateway IP.")
	case p.Server != "" || p.Native != nil:
		return &cloud.Fault{Status: http.StatusConflict, Kind: "PortInUse", Message: "The port is in use."}
	case slices.ContainsFunc(s.ports, func(other Port) bool { return other.ID != p.ID && other.Address == p.Address }):
		return &cloud.Fault{Status: http.StatusConflict, Kind: "IpAddressAlreadyAllocated", Message: "Another port has the subnet's gateway_ip."}
	}
	return nil
}

// maxInterfaces leaves room among a subnet's peers for the other subnets of its network.
const maxInterfaces = meta.MaxPeers - maxSubnets

func addInterface(c *cloud.Call) (any, error) {
	g, s, p, err := readInterface(c)
	if err != nil {
		return nil, err
	}
	was := p
	if p.ID == "" {
		p = Port{Head: c.NewHead(""), Network: s.network, Address: s.gateway()}
		p.Project = g.Project
	}
	if err = checkInterface(c, g, s, p); err == nil && (len(subnetsOf(c, g.ID)) > 0 || p.Address != s.Service()) {
		err = prepareRouting(c, ByID(c, s.network))
	}
	if err == nil {
		p, err = PortTable.Update(c, p, func(p *Port) error {
			p.Router, p.Made, p.Open, p.Groups = g.ID, true, true, nil
			return nil
		})
	}
	if err != nil {
		return nil, err
	}
	if err = setGateway(c, s, g.External && !g.Down); err == nil {
		err = wire(c, s.network)
	}
	if err != nil && was.ID == "" {
		c.Note("take back an interface", PortTable.Remove(c, p.ID))
	} else if err != nil {
		_, undone := PortTable.Update(c, p, func(p *Port) error { *p = was; return nil })
		c.Note("take back an interface", undone)
	}
	return describeInterface(c, g, s, p), err
}

func removeInterface(c *cloud.Call) (any, error) {
	g, s, asked, err := readInterface(c)
	p := s.router()
	switch {
	case err != nil:
		return nil, err
	case p.Router != g.ID || cmp.Or(asked.ID, p.ID) != p.ID:
		return nil, cloud.Missing("Router Interface", s.ID)
	case slices.ContainsFunc(g.Routes, func(r route) bool { return s.prefix().Contains(r.Via) }):
		return nil, &cloud.Fault{Status: http.StatusConflict, Kind: "RouterInterfaceInUseByRoute", Message: "A route of the router needs the interface."}
	}
	if err = setGateway(c, s, false); err == nil {
		err = PortTable.Remove(c, p.ID)
	}
	if err == nil {
		err = wire(c, s.network)
	}
	return describeInterface(c, g, s, p), err
}
