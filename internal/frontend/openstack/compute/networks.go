package compute

import (
	"cmp"
	"encoding/json"
	"slices"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
)

// requestedNetwork is an entry of networks.
type requestedNetwork struct {
	Network string `json:"uuid"`
	Port    string `json:"port"`
	Address string `json:"fixed_ip"`
}

// requestedNetworks reads the networks of a request. Without any, a server gets the only one of its project.
func requestedNetworks(c *cloud.Call, text json.RawMessage) (list []requestedNetwork, err error) {
	var items []json.RawMessage
	if string(text) == `"none"` {
		return nil, nil
	} else if text != nil && string(text) != `"auto"` {
		err = cloud.Decode(text, &items)
	}
	list = make([]requestedNetwork, len(items))
	for i := range items {
		if err == nil {
			err = cloud.Decode(items[i], &list[i])
		}
	}
	if err != nil || len(list) > 0 {
		return list, err
	}
	all, err := network.UsableNetworks(c)
	if all = seq.Where(all, func(l network.Network) bool { return l.Project == c.Project && len(l.Subnets) > 0 }); len(all) > 1 {
		return nil, cloud.Conflict("Multiple possible networks found, use a Network ID to be more specific.")
	}
	return seq.Map(all, func(l network.Network) requestedNetwork { return requestedNetwork{Network: l.ID} }), err
}

// portFor returns the port that a request names, or a new one.
func portFor(c *cloud.Call, w requestedNetwork, groups *[]string) (p network.Port, err error) {
	if w.Port != "" {
		if p, err = cloud.Owned(c, network.GetPort, w.Port); err == nil && (p.Server != "" || p.Router != "" || p.Native != nil) {
			err = cloud.Conflict("Port %s is still in use.", p.ID)
		}
	} else {
		p, err = network.NewPort(c, network.PortRequest{NetworkID: w.Network, Groups: groups, FixedIPs: []network.FixedIP{{Address: w.Address}}})
		p.Made = true
	}
	l := network.ByID(c, p.Network)
	s := l.SubnetAt(p.Address)
	if len(l.Subnets) > 0 && !p.Address.IsValid() { // it gets one later
		if s, _ = seq.Find(l.Subnets, func(s network.Subnet) bool { return !s.NoDHCP }); slices.ContainsFunc(l.Subnets, func(s network.Subnet) bool { return s.NoDHCP }) {
			p.Subnet, s.NoDHCP = s.ID, s.ID == ""
		}
	}
	switch {
	case err != nil:
	case s.NoDHCP:
		err = network.ErrNoDHCP
	case p.Address.IsValid() && p.Address == s.Service():
		err = cloud.Bad("No server can have %s: the hosts answer DHCP and DNS at the first address of a subnet.", p.Address)
	}
	return p, err
}

func orderPorts(c *cloud.Call, req *serverRequest, o *bootRequest) error {
	var groups *[]string
	for _, asked := range req.Groups {
		g, err := network.GroupNamed(c, c.Project, asked.Name)
		if err != nil {
			return err
		}
		groups = new(append(*cmp.Or(groups, new([]string)), g.ID))
	}
	list, err := requestedNetworks(c, req.Networks)
	for _, w := range list {
		p, failed := portFor(c, w, groups)
		if slices.ContainsFunc(o.ports, func(other network.Port) bool { return other.Network == p.Network }) {
			failed = cmp.Or(failed, errSameNetwork)
		}
		o.ports, err = append(o.ports, p), cmp.Or(err, failed)
	}
	return err
}

var errSameNetwork = cloud.Bad("A server of scstore has one port in a network.")

// occupy gives a port to a server.
func occupy(c *cloud.Call, p *network.Port, server string) (err error) {
	if p.Revision == 0 {
		p.ID, p.Server = cloud.NewID(), server
		return network.Reserve(c, p)
	}
	*p, err = network.PortTable.Update(c, *p, func(p *network.Port) error {
		if p.Server != "" || p.Router != "" {
			return cloud.Conflict("Port %s is still in use.", p.ID)
		}
		p.Server = server
		return nil
	})
	return err
}
