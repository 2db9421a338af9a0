package network

import (
	"cmp"
	"encoding/json"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

type forwardingBody struct {
	ID          string       `json:"id"`
	Protocol    string       `json:"protocol"`
	Listen      cloud.Number `json:"external_port"`
	Target      cloud.Number `json:"internal_port"`
	Port        string       `json:"internal_port_id"`
	Address     string       `json:"internal_ip_address"`
	Description string       `json:"description"`
}

func listForwardings(c *cloud.Call) ([]any, error) {
	f, err := getFloating(c, c.Request.PathValue("floating"))
	if err != nil {
		return nil, err
	}
	return seq.Map(f.Forwardings, func(to forwarding) any {
		p, _ := GetPort(c, to.Port) // it ends with its port
		return forwardingBody{to.ID, "tcp", cloud.Number(to.Listen), cloud.Number(to.Target), to.Port, p.Address.String(), to.Description}
	}), nil
}

func showForwarding(c *cloud.Call, id string) (any, error) {
	list, err := listForwardings(c)
	v, found := seq.Find(list, func(v any) bool { return cloud.Members(v)["id"] == id })
	if !found {
		err = cmp.Or(err, cloud.Missing("Port Forwarding", id))
	}
	return v, err
}

// createForwarding exposes a port. That takes a port of every host, so the guard wants a role in the cluster.
func createForwarding(c *cloud.Call, body json.RawMessage) (string, error) {
	var req forwardingBody
	f, err := cloud.Owned(c, getFloating, c.Request.PathValue("floating"))
	if err == nil {
		err = cloud.Decode(body, &req)
	}
	if err == nil {
		err = cloud.CheckText("description", req.Description, false)
	}
	if err != nil {
		return "", err
	}
	p, err := cloud.Owned(c, GetPort, req.Port)
	switch {
	case err != nil:
		return "", err
	case !slices.Contains([]string{"", "tcp", "6"}, req.Protocol), min(req.Listen, req.Target) < 1, max(req.Listen, req.Target) >= 1<<16:
		return "", cloud.Bad("scstore forwards single ports of TCP.")
	case p.Native == nil || f.to.ID != "" || cmp.Or(req.Address, p.Native.Address) != p.Native.Address:
		return "", cloud.Conflict("A forwarding needs a floating IP without a port, and the address of a server's port.")
	}
	to := forwarding{cloud.NewID(), p.ID, req.Description, uint16(req.Listen), uint16(req.Target)}
	if _, err = c.Service.Expose(c.Ctx, api.Exposed{Listen: to.Listen, Network: SubnetOf(c, p).Native.Name, Port: p.Native.Name, Target: to.Target}); err != nil {
		return "", err
	}
	_, err = floatingTable.Update(c, f, func(f *floatingIP) error { f.Forwardings = append(f.Forwardings, to); return nil })
	return to.ID, err
}

func deleteForwarding(c *cloud.Call, id string) error {
	f, err := cloud.Owned(c, getFloating, c.Request.PathValue("floating"))
	to, found := seq.Find(f.Forwardings, func(to forwarding) bool { return to.ID == id })
	if err != nil || !found {
		return cmp.Or(err, cloud.Missing("Port Forwarding", id))
	}
	return unforward(c, f, to)
}

// unforward ends a forwarding, unless its port at the hosts leads elsewhere by now.
func unforward(c *cloud.Call, f floatingIP, to forwarding) error {
	ports, err := allPorts(c)
	if p, _ := seq.Find(ports, func(p Port) bool { return p.ID == to.Port }); p.Native != nil &&
		slices.ContainsFunc(SubnetOf(c, p).Native.Exposed, func(e api.Exposed) bool { return e.Listen == to.Listen && e.Port == p.Native.Name }) {
		err = cloud.Gone(c.Service.Unexpose(c.Elevated(scstore.RoleOperator), to.Listen))
	}
	if err == nil {
		_, err = floatingTable.Update(c, f, func(f *floatingIP) error {
			f.Forwardings = seq.Where(f.Forwardings, func(other forwarding) bool { return other.ID != to.ID })
			return nil
		})
	}
	return err
}
