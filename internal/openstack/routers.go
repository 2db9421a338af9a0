package openstack

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/netip"
	"slices"

	"scstore"
)

// gateway is the record of a router. It leads one network to the outside, by that network's gateway. Its interface is
// a port with its id.
type gateway struct {
	head
	External bool `json:",omitempty"`
	Down     bool `json:",omitempty"`
}

func getRouter(c *call, id string) (gateway, error) { return c.routers.get(c, id) }

// router returns the id of a network's router; empty if it has none.
func (l lan) router() string {
	p, _ := find(l.ports, func(p port) bool { return p.Router != "" })
	return p.Router
}

func (c *call) interfaceOf(router string) (port, bool) {
	return find(c.ports.all(), func(p port) bool { return p.Router == router })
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
	Routes    []object `json:"routes"`
	Zones     []string `json:"availability_zones"`
	ZoneHints []string `json:"availability_zone_hints"`
}

func (c *call) describeRouter(g gateway) any {
	body := routerBody{standard: c.standard(g.head), Status: "ACTIVE", Up: !g.Down, Routes: []object{}, Zones: []string{}, ZoneHints: []string{}}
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
		Up     flag             `json:"admin_state_up"`
		Uplink nullable[uplink] `json:"external_gateway_info"`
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
	return req.apply(c, &g.head)
}

// lead turns the gateway of a network on or off.
func (c *call) lead(network string, on bool) error {
	l := c.lanWith(network)
	if l.Subnet == nil || l.real.Gateway == on {
		return nil
	} else if err := c.builds(l); err != nil {
		return err
	}
	_, err := c.Service.SetGateway(c.elevated(scstore.RoleOperator), l.real.Name, on)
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
	g, err := owned(c, getRouter, c.id())
	if err != nil {
		return err
	}
	_, err = c.routers.update(c, g, func(g *gateway) error {
		err := c.changeRouter(g, body)
		if p, found := c.interfaceOf(g.ID); found && err == nil {
			err = c.lead(p.Network, g.External && !g.Down)
		}
		return err
	})
	return err
}

func deleteRouter(c *call, id string) error {
	if _, err := owned(c, getRouter, id); err != nil {
		return err
	}
	if _, found := c.interfaceOf(id); found {
		return &fault{http.StatusConflict, "RouterInUse", "The router still has an interface."}
	}
	return c.routers.remove(c, id)
}

// readInterface returns the router of a request, and the network and the port that its body names.
func (c *call) readInterface() (g gateway, l lan, p port, err error) {
	var req struct {
		Subnet string `json:"subnet_id"`
		Port   string `json:"port_id"`
	}
	g, err = owned(c, getRouter, c.id())
	if err == nil {
		err = c.readInto(&req)
	}
	if err != nil {
		return g, l, p, err
	}
	if req.Port == "" {
		l, err = owned(c, getSubnet, req.Subnet)
	} else if p, err = owned(c, getPort, req.Port); err == nil {
		l, err = ownLAN(c, p.Network)
	}
	if err == nil {
		err = c.builds(l)
	}
	if err == nil && (l.Subnet == nil || l.Subnet.NoGateway) {
		err = bad("A router's interface needs a subnet with a gateway_ip.")
	}
	return g, l, p, err
}

func (c *call) describeInterface(g gateway, l lan, p port) object {
	owner := c.ownerID(g.Project)
	return object{"id": g.ID, "port_id": p.ID, "network_id": l.ID, "subnet_id": l.Subnet.ID, "subnet_ids": []string{l.Subnet.ID}, "tenant_id": owner, "project_id": owner}
}

func addInterface(c *call) (any, error) {
	g, l, p, err := c.readInterface()
	switch _, has := c.interfaceOf(g.ID); {
	case err != nil:
		return nil, err
	case has:
		return nil, bad("A router has one interface, because scstore does not route between networks. Give each network a router, and a server a port in both.")
	case l.router() != "":
		return nil, bad("The subnet has a router.")
	case p.Server != "" || p.real != nil:
		return nil, &fault{http.StatusConflict, "PortInUse", "The port is in use."}
	case p.ID == "":
		p = port{head: c.newHead(""), Network: l.ID}
		p.Project = g.Project
	}
	if _, err = c.ports.update(c, p, func(p *port) error {
		p.Router, p.Made, p.Open, p.Groups, p.Address = g.ID, true, true, nil, netip.MustParseAddr(l.real.Service)
		return nil
	}); err != nil {
		return nil, err
	}
	if err = c.lead(l.ID, g.External && !g.Down); err != nil {
		c.note("take back an interface", c.ports.remove(c, p.ID))
	}
	return c.describeInterface(g, l, p), err
}

func removeInterface(c *call) (any, error) {
	g, l, asked, err := c.readInterface()
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(l.ports, func(p port) bool { return p.Router == g.ID && cmp.Or(asked.ID, p.ID) == p.ID })
	if i < 0 {
		return nil, missing("Router Interface", l.Subnet.ID)
	}
	if err := c.lead(l.ID, false); err != nil {
		return nil, err
	}
	return c.describeInterface(g, l, l.ports[i]), c.ports.remove(c, l.ports[i].ID)
}
