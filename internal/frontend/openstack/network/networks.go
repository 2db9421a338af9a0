package network

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
	"scstore/net/overlay"
)

// MaxNetworks is how many networks a project may make, and how many subnets, unless an admin asks.
const MaxNetworks = 32

// networkRecord is the record of a network. The cluster has one for each of its subnets.
type networkRecord struct {
	cloud.Head
	VNI    uint32         `json:",omitempty"` // of Subnet, where earlier releases look for it
	Subnet *subnetRecord  `json:",omitempty"`
	More   []subnetRecord `json:",omitempty"`
	MTU    int            `json:",omitempty"`
	Made   bool           `json:",omitempty"` // through this API, so its project may remove it and lead it outside
	Routed bool           `json:",omitempty"` // this API sets its routing, although it has not made it
	Down   bool           `json:",omitempty"`
	Open   bool           `json:",omitempty"` // its new ports have no security groups
}

// networkTable has the records.
var networkTable = &cloud.Table[networkRecord]{Kind: "Network"}

func (n networkRecord) subnetRecords() []subnetRecord {
	if n.Subnet == nil {
		return nil
	}
	first := *n.Subnet
	first.VNI = n.VNI
	return append([]subnetRecord{first}, n.More...)
}

func (n *networkRecord) setSubnetRecords(list []subnetRecord) {
	if n.VNI, n.Subnet, n.More = 0, nil, nil; len(list) > 0 {
		n.VNI, n.Subnet, n.More = list[0].VNI, &list[0], list[1:]
	}
}

// Network is a network with what the cluster says about it.
type Network struct {
	networkRecord
	Subnets []Subnet
	Ports   []Port // also those without an address
}

// SubnetAt returns the subnet that has an address; zero if none has.
func (l Network) SubnetAt(a netip.Addr) Subnet {
	s, _ := seq.Find(l.Subnets, func(s Subnet) bool { return s.prefix().Contains(a) })
	return s
}

// mayRoute returns an error unless the request may say where the packets of a network go.
func mayRoute(c *cloud.Call, id string) error {
	if err := mayBuild(c, ByID(c, id)); err != nil {
		return err
	}
	return c.Upgraded(meta.LevelRouting)
}

// prepareRouting prepares a network for a routing.
func prepareRouting(c *cloud.Call, l Network) error {
	err := c.Upgraded(meta.LevelRouting)
	if err == nil && !l.Made && !l.Routed {
		_, err = networkTable.Update(c, l.networkRecord, func(n *networkRecord) error { n.Routed = true; return nil })
	}
	return err
}

// outside stands for all that gateways lead to.
var outside = Network{ID: cloud.DerivedID("outside"), Name: "public", Description: "The hosts' gateways and public addresses"}

var networkCache cloud.Local[cloud.Cached[[]Network]]

// AllNetworks returns the networks of all projects (I1).
func AllNetworks(c *cloud.Call) ([]Network, error) {
	return networkCache.Of(c).Get(c, func(context.Context) (list []Network, err error) {
		all, err := c.AllNetworks() // before the records: see wire
		unclaimed := map[uint32]api.Network{}
		for _, n := range all {
			unclaimed[n.VNI] = n
		}
		view := func(n networkRecord) {
			l := Network{networkRecord: n}
			for _, s := range seq.Where(n.subnetRecords(), func(s subnetRecord) bool { return unclaimed[s.VNI].Name != "" }) {
				l.Subnets = append(l.Subnets, Subnet{subnetRecord: s, network: n.ID, Native: unclaimed[s.VNI]})
				delete(unclaimed, s.VNI)
			}
			list = append(list, l)
		}
		for _, n := range networkTable.All(c) {
			view(n)
		}
		for _, n := range seq.Where(all, func(n api.Network) bool { return unclaimed[n.VNI].Name != "" }) {
			view(networkRecord{Head: c.HeadOf(cloud.DerivedID("network", n.ID), n.Name, nil), VNI: n.VNI, Subnet: &subnetRecord{Head: c.HeadOf(cloud.DerivedID("subnet", n.ID), n.Name, nil)}})
		}
		c.Namespace(func(s *meta.State) {
			for i := range list {
				l := &list[i]
				if len(l.Subnets) > 0 {
					l.Project = cmp.Or(s.Accounts().NetworkProject(l.Subnets[0].Native.Name), l.Project)
				}
				for j := range l.Subnets {
					l.Subnets[j].Project = l.Project
				}
			}
		})
		if err != nil {
			return list, err
		}
		return list, addPorts(c, list)
	})
}

// UsableNetworks returns the networks in which the request may have ports.
func UsableNetworks(c *cloud.Call) ([]Network, error) {
	list, err := AllNetworks(c)
	return seq.Where(list, func(l Network) bool { return c.Sees(l.Project) }), err
}

func getNetwork(c *cloud.Call, id string) (Network, error) {
	list, err := UsableNetworks(c)
	l, found := seq.Find(append(list, outside), func(l Network) bool { return l.ID == id })
	if err == nil && !found {
		err = cloud.Missing("Network", id)
	}
	return l, err
}

// ownNetwork returns a network that the request may change.
func ownNetwork(c *cloud.Call, id string) (Network, error) {
	if id == outside.ID {
		return Network{}, cloud.Fail(http.StatusForbidden, "This network stands for the outside. scstore net address add gives it addresses.")
	}
	return cloud.Owned(c, getNetwork, id)
}

// mayBuild returns an error unless the request may remove a network or give it a gateway (I1).
func mayBuild(c *cloud.Call, l Network) error {
	if !l.Made && c.Rights.Cluster < scstore.RoleOperator {
		return cloud.Fail(http.StatusForbidden, "An operator of the cluster has made this network, and only one may do that.")
	}
	return nil
}

func networkToEdit(c *cloud.Call, id string) (networkRecord, error) {
	get := getNetwork
	if c.Request.Method != http.MethodGet {
		get = ownNetwork
	}
	l, err := get(c, id)
	return l.networkRecord, err
}

type networkBody struct {
	standard
	Status       string   `json:"status"`
	Up           bool     `json:"admin_state_up"`
	Shared       bool     `json:"shared"`
	External     bool     `json:"router:external"`
	PortSecurity bool     `json:"port_security_enabled"`
	MTU          int      `json:"mtu"`
	Subnets      []string `json:"subnets"`
	Zones        []string `json:"availability_zones"`
	ZoneHints    []string `json:"availability_zone_hints"`
}

func describeNetwork(c *cloud.Call, l Network) any {
	body := networkBody{
		standard: standardOf(c, l.Head), Status: "ACTIVE", Up: !l.Down, External: l.ID == outside.ID, PortSecurity: !l.Open,
		MTU: l.MTU, Subnets: []string{}, Zones: []string{}, ZoneHints: []string{},
	}
	if body.External {
		body.TenantID, body.ProjectID = "", ""
	}
	for _, s := range l.Subnets {
		body.Subnets, body.MTU = append(body.Subnets, s.ID), s.Native.MTU
	}
	return body
}

func listNetworks(c *cloud.Call) ([]any, error) {
	list, err := UsableNetworks(c)
	return seq.Map(append(list, outside), cloud.Bind(c, describeNetwork)), err
}

func showNetwork(c *cloud.Call, id string) (any, error) {
	l, err := getNetwork(c, id)
	return describeNetwork(c, l), err
}

// changeNetwork applies a request.
func changeNetwork(c *cloud.Call, n *networkRecord, body json.RawMessage) error {
	req := struct {
		cloud.Common
		Up           cloud.Flag    `json:"admin_state_up"`
		PortSecurity cloud.Flag    `json:"port_security_enabled"`
		MTU          *cloud.Number `json:"mtu"`
	}{Up: cloud.Flag(!n.Down), PortSecurity: cloud.Flag(!n.Open)}
	if err := cloud.Decode(body, &req); err != nil {
		return err
	}
	if n.Down, n.Open = !bool(req.Up), !bool(req.PortSecurity); req.MTU != nil && *req.MTU != 0 && int(*req.MTU) != n.MTU {
		if n.MTU = int(*req.MTU); n.VNI != 0 {
			return cloud.Bad("A network keeps its MTU once it has a subnet.")
		}
	}
	return req.Apply(c, &n.Head)
}

func createNetwork(c *cloud.Call, body json.RawMessage) (string, error) {
	n := networkRecord{Head: c.NewHead(""), Made: true, MTU: overlay.MTU}
	if err := changeNetwork(c, &n, body); err != nil {
		return "", err
	}
	if len(seq.Where(networkTable.All(c), func(other networkRecord) bool { return other.Project == n.Project })) >= MaxNetworks && !c.IsAdmin() {
		return "", &cloud.Fault{Status: http.StatusConflict, Kind: "OverQuota", Message: "Quota exceeded for resources: ['network']. An admin can make more."}
	}
	return n.ID, networkTable.Add(c, n)
}

func updateNetwork(c *cloud.Call, body json.RawMessage) error {
	l, err := ownNetwork(c, c.ID())
	if err == nil {
		_, err = networkTable.Update(c, l.networkRecord, func(n *networkRecord) error { return changeNetwork(c, n, body) })
	}
	if err != nil {
		return err
	}
	return wire(c, l.ID)
}

func deleteNetwork(c *cloud.Call, id string) error {
	l, err := ownNetwork(c, id)
	switch {
	case err != nil:
		return err
	case len(l.Ports) > 0:
		return &cloud.Fault{Status: http.StatusConflict, Kind: "NetworkInUse", Message: "The network has ports. Delete them, or their servers, first."}
	}
	err = mayBuild(c, l)
	for _, s := range l.Subnets {
		if err == nil {
			err = dismantle(c, s)
		}
	}
	if err != nil {
		return err
	}
	return networkTable.Remove(c, id)
}

// dismantle removes the cluster's network of a subnet.
func dismantle(c *cloud.Call, s Subnet) error {
	if err := cloud.Gone(c.Service.RemoveNetwork(c.Elevated(scstore.RoleOperator), s.Native.Name)); err != nil {
		return err
	}
	return shareNetwork(c, s.Project, s.Native.Name, false)
}

// shareNetwork gives a project a network, or takes it away. It repeats that until no other host has undone it.
func shareNetwork(c *cloud.Call, project, name string, on bool) error {
	defer c.Lock(&wiringLock)()
	for ctx := c.Elevated(scstore.RoleAdmin); ; {
		p, found := c.ProjectRecord(project)
		if !found || slices.Contains(p.Networks, name) == on {
			return nil
		}
		names := seq.Where(p.Networks, func(other string) bool { return other != name })
		if on {
			names = append(names, name)
		}
		if _, err := c.Service.SetProject(ctx, api.SetProject{Name: project, Networks: names, Quota: api.Amount(p.Quota)}); err != nil {
			return err
		}
	}
}
