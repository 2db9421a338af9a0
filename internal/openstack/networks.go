package openstack

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/net/overlay"
)

// MaxNetworks is how many networks a project may make, and how many subnets, unless an admin asks.
const MaxNetworks = 32

// network is the record of a network. The cluster has one for each of its subnets.
type network struct {
	head
	VNI    uint32   `json:",omitempty"` // of Subnet, where earlier releases look for it
	Subnet *subnet  `json:",omitempty"`
	More   []subnet `json:",omitempty"`
	MTU    int      `json:",omitempty"`
	Made   bool     `json:",omitempty"` // through this API, so its project may remove it and lead it outside
	Routed bool     `json:",omitempty"` // this API sets its routing, although it has not made it
	Down   bool     `json:",omitempty"`
	Open   bool     `json:",omitempty"` // its new ports have no security groups
}

func (n network) subnets() []subnet {
	if n.Subnet == nil {
		return nil
	}
	first := *n.Subnet
	first.VNI = n.VNI
	return append([]subnet{first}, n.More...)
}

func (n *network) setSubnets(list []subnet) {
	if n.VNI, n.Subnet, n.More = 0, nil, nil; len(list) > 0 {
		n.VNI, n.Subnet, n.More = list[0].VNI, &list[0], list[1:]
	}
}

// lan is a network with what the cluster says about it.
type lan struct {
	network
	segments []segment
	ports    []port // also those without an address
}

// segmentAt returns the subnet that has an address; zero if none has.
func (l lan) segmentAt(a netip.Addr) segment {
	s, _ := find(l.segments, func(s segment) bool { return s.prefix().Contains(a) })
	return s
}

// route prepares a network for a routing.
func (c *call) route(l lan) error {
	err := c.upgraded(meta.LevelRouting)
	if err == nil && !l.Made && !l.Routed {
		_, err = c.networks.update(c, l.network, func(n *network) error { n.Routed = true; return nil })
	}
	return err
}

// outside stands for all that gateways lead to.
var outside = lan{network: network{head: head{ID: derivedID("outside"), Name: "public", Description: "The hosts' gateways and public addresses"}}}

func networkRoutes(r router) {
	r.versions(http.StatusOK)
	r = r.below("/v2.0")
	r.resource(resource{"networks", "network", networkBody{}, listNetworks, showNetwork, createNetwork, updateNetwork, deleteNetwork})
	r.resource(resource{"subnets", "subnet", subnetBody{}, listSubnets, showSubnet, createSubnet, updateSubnet, deleteSubnet})
	r.resource(resource{"subnetpools", "subnetpool", poolBody{}, listPools, showPool, createPool, updatePool, deletePool})
	r.resource(resource{"ports", "port", portBody{}, listPorts, showPort, createPort, updatePort, deletePort})
	r.resource(resource{"security-groups", "security_group", groupBody{}, listGroups, showGroup, createGroup, updateGroup, deleteGroup})
	r.resource(resource{"security-group-rules", "security_group_rule", ruleBody{}, listRules, showRule, createRule, nil, deleteRule})
	r.resource(resource{"routers", "router", routerBody{}, listRouters, showRouter, createRouter, updateRouter, deleteRouter})
	r.resource(resource{"floatingips", "floatingip", floatingBody{}, listFloating, showFloating, createFloating, updateFloating, deleteFloating})
	r.resource(resource{"floatingips/{floating}/port_forwardings", "port_forwarding", forwardingBody{}, listForwardings, showForwarding, createForwarding, nil, deleteForwarding})
	r.member("PUT /routers/{id}/add_router_interface", http.StatusOK, addInterface)
	r.member("PUT /routers/{id}/remove_router_interface", http.StatusOK, removeInterface)
	r.member("PUT /routers/{id}/add_extraroutes", http.StatusOK, extraRoutes(true))
	r.member("PUT /routers/{id}/remove_extraroutes", http.StatusOK, extraRoutes(false))
	for path, edit := range map[string]editor{
		"networks": editorOf(func(c *call) *table[network] { return c.networks }, networkRecord), "subnets": editSubnet,
		"ports": editorOf(func(c *call) *table[port] { return c.ports }, getPort), "routers": editorOf(func(c *call) *table[gateway] { return c.routers }, getRouter),
		"security-groups": editorOf(func(c *call) *table[group] { return c.groups }, getGroup), "subnetpools": editorOf(func(c *call) *table[pool] { return c.pools }, getPool),
		"floatingips": editorOf(func(c *call) *table[floating] { return c.floating }, getFloating),
	} {
		r.tags("/"+path+"/{id}/tags", edit, http.StatusCreated)
	}
	r.extensions("router", "external-net", "security-group", "port-security", "net-mtu", "subnet_allocation", "standard-attr-tag", "standard-attr-description",
		"standard-attr-timestamp", "standard-attr-revisions", "floating-ip-port-forwarding", "project-id", "pagination", "sorting", "quotas", "quota_details",
		"allowed-address-pairs", "extraroute", "extraroute-atomic")
	r.admin("GET /agents", http.StatusOK, fixed(object{"agents": []object{}}))
	r.get("/quotas/{id}", networkQuota)
	r.get("/quotas/{id}/default", networkQuota)
	r.get("/quotas/{id}/details", networkQuota)
}

// resource is a collection of Neutron, whose routes all have one form.
type resource struct {
	path, key string
	like      any // an answer
	list      func(*call) ([]any, error)
	show      func(c *call, id string) (any, error)
	create    func(c *call, body json.RawMessage) (id string, err error)
	update    func(c *call, body json.RawMessage) error // nil: it cannot be changed
	remove    func(c *call, id string) error
}

func (r router) resource(of resource) {
	one := func(c *call, id string) (any, error) {
		v, err := of.show(c, id)
		return object{of.key: c.fields(members(v))}, err
	}
	r.get("/"+of.path, func(c *call) (any, error) {
		list, err := of.list(c)
		if err != nil {
			return nil, err
		}
		found, next, err := search(c, of.like, list, "all_tenants")
		return c.listed(of.key+"s", found, next), err
	})
	r.get("/"+of.path+"/{id}", func(c *call) (any, error) { return one(c, c.id()) })
	r.member("POST /"+of.path, http.StatusCreated, of.post)
	r.member("DELETE /"+of.path+"/{id}", http.StatusNoContent, func(c *call) (any, error) { return nil, of.remove(c, c.id()) })
	if of.update == nil {
		return
	}
	r.member("PUT /"+of.path+"/{id}", http.StatusOK, func(c *call) (any, error) {
		var body json.RawMessage
		v, err := of.show(c, c.id())
		if wanted := c.r.Header.Get("If-Match"); err == nil && wanted != "" && !equal(object{"revision_number": fmt.Sprint(members(v)["revision_number"])}, wanted) {
			err = &fault{http.StatusPreconditionFailed, "RevisionNumberConstraintFailed", "The object has another revision_number by now."}
		}
		if err == nil {
			err = c.read(of.key, &body)
		}
		if err == nil {
			err = of.update(c, body)
		}
		if err != nil {
			return nil, err
		}
		return one(c, c.id())
	})
}

// maxBulk is how many objects one request may create.
const maxBulk = 256

// post creates one object, or several: all or none.
func (of resource) post(c *call) (any, error) {
	body, err := c.body()
	requests := []json.RawMessage{body[of.key]}
	if body[of.key] == nil && err == nil && (json.Unmarshal(body[of.key+"s"], &requests) != nil || len(requests) > maxBulk) {
		err = bad("The body must have %q, or a list of at most %d.", of.key, maxBulk)
	}
	var made []string
	list := []any{}
	for i := 0; i < len(requests) && err == nil; i++ {
		var id string
		var v any
		if id, err = of.create(c, requests[i]); err == nil {
			v, err = of.show(c, id)
			made, list = append(made, id), append(list, v)
		}
	}
	switch {
	case err != nil:
		for _, id := range made {
			c.note("undo a part of a request", of.remove(c, id))
		}
		return nil, err
	case body[of.key] != nil:
		return object{of.key: list[0]}, nil
	}
	return object{of.key + "s": list}, nil
}

// common is what all requests of Neutron may have.
type common struct {
	Name        *string `json:"name"`
	Description *string `json:"description"`
	TenantID    string  `json:"tenant_id"`
	ProjectID   string  `json:"project_id"`
}

// apply changes a head. An admin may make objects for other projects.
func (req common) apply(c *call, h *head) error {
	set(&h.Name, req.Name)
	set(&h.Description, req.Description)
	id := cmp.Or(req.ProjectID, req.TenantID)
	if id == "" || id == c.ownerID(h.Project) {
		return nil
	}
	if name := c.projectName(id); name != "" && c.isAdmin() && h.Revision == 0 {
		h.Project = name
		return nil
	}
	return fail(http.StatusForbidden, "The object cannot belong to that project.")
}

// standard is what all answers of Neutron have.
type standard struct {
	ID          string   `json:"id"`
	Name        string   `json:"name"`
	Description string   `json:"description"`
	TenantID    string   `json:"tenant_id"`
	ProjectID   string   `json:"project_id"`
	Tags        []string `json:"tags"`
	Revision    int      `json:"revision_number"`
	CreatedAt   string   `json:"created_at"`
	UpdatedAt   string   `json:"updated_at"`
}

func (c *call) standard(h head) standard {
	owner := c.ownerID(h.Project)
	return standard{h.ID, h.Name, h.Description, owner, owner, orEmpty(h.Tags), h.Revision, zulu(h.Created), zulu(h.Updated)}
}

// shown returns the answers for those of a list that the request sees. Neutron shows an admin those of all projects.
func shown[T record](c *call, list []T, describe func(T) any) []any {
	return convert(where(list, func(v T) bool { return c.sees(v.key().Project) }), describe)
}

// allLANs returns the networks of all projects (I1).
func (c *call) allLANs() ([]lan, error) {
	return c.cluster.lans.get(c, func(context.Context) (list []lan, err error) {
		all, err := c.allNetworks() // before the records: see wire
		unclaimed := map[uint32]api.Network{}
		for _, n := range all {
			unclaimed[n.VNI] = n
		}
		view := func(n network) {
			l := lan{network: n}
			for _, s := range where(n.subnets(), func(s subnet) bool { return unclaimed[s.VNI].Name != "" }) {
				l.segments = append(l.segments, segment{subnet: s, network: n.ID, real: unclaimed[s.VNI]})
				delete(unclaimed, s.VNI)
			}
			list = append(list, l)
		}
		for _, n := range c.networks.all() {
			view(n)
		}
		for _, n := range where(all, func(n api.Network) bool { return unclaimed[n.VNI].Name != "" }) {
			view(network{head: c.headOf(derivedID("network", n.ID), n.Name, nil), VNI: n.VNI, Subnet: &subnet{head: c.headOf(derivedID("subnet", n.ID), n.Name, nil)}})
		}
		c.namespace(func(s *meta.State) {
			for i := range list {
				l := &list[i]
				if len(l.segments) > 0 {
					l.Project = cmp.Or(s.Accounts().NetworkProject(l.segments[0].real.Name), l.Project)
				}
				for j := range l.segments {
					l.segments[j].Project = l.Project
				}
			}
		})
		if err != nil {
			return list, err
		}
		return list, c.addPorts(list)
	})
}

// usable returns the networks in which the request may have ports.
func (c *call) usable() ([]lan, error) {
	list, err := c.allLANs()
	return where(list, func(l lan) bool { return c.sees(l.Project) }), err
}

func getLAN(c *call, id string) (lan, error) {
	list, err := c.usable()
	l, found := find(append(list, outside), func(l lan) bool { return l.ID == id })
	if err == nil && !found {
		err = missing("Network", id)
	}
	return l, err
}

// ownLAN returns a network that the request may change.
func ownLAN(c *call, id string) (lan, error) {
	if id == outside.ID {
		return lan{}, fail(http.StatusForbidden, "This network stands for the outside. scstore net address add gives it addresses.")
	}
	return owned(c, getLAN, id)
}

// builds returns an error unless the request may remove a network or give it a gateway (I1).
func (c *call) builds(l lan) error {
	if !l.Made && c.rights.Cluster < scstore.RoleOperator {
		return fail(http.StatusForbidden, "An operator of the cluster has made this network, and only one may do that.")
	}
	return nil
}

func networkRecord(c *call, id string) (network, error) {
	get := getLAN
	if c.r.Method != http.MethodGet {
		get = ownLAN
	}
	l, err := get(c, id)
	return l.network, err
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

func (c *call) describeNetwork(l lan) any {
	body := networkBody{
		standard: c.standard(l.head), Status: "ACTIVE", Up: !l.Down, External: l.ID == outside.ID, PortSecurity: !l.Open,
		MTU: l.MTU, Subnets: []string{}, Zones: []string{}, ZoneHints: []string{},
	}
	if body.External {
		body.TenantID, body.ProjectID = "", ""
	}
	for _, s := range l.segments {
		body.Subnets, body.MTU = append(body.Subnets, s.ID), s.real.MTU
	}
	return body
}

func listNetworks(c *call) ([]any, error) {
	list, err := c.usable()
	return convert(append(list, outside), c.describeNetwork), err
}

func showNetwork(c *call, id string) (any, error) {
	l, err := getLAN(c, id)
	return c.describeNetwork(l), err
}

// changeNetwork applies a request.
func (c *call) changeNetwork(n *network, body json.RawMessage) error {
	req := struct {
		common
		Up           flag    `json:"admin_state_up"`
		PortSecurity flag    `json:"port_security_enabled"`
		MTU          *number `json:"mtu"`
	}{Up: flag(!n.Down), PortSecurity: flag(!n.Open)}
	if err := decode(body, &req); err != nil {
		return err
	}
	if n.Down, n.Open = !bool(req.Up), !bool(req.PortSecurity); req.MTU != nil && *req.MTU != 0 && int(*req.MTU) != n.MTU {
		if n.MTU = int(*req.MTU); n.VNI != 0 {
			return bad("A network keeps its MTU once it has a subnet.")
		}
	}
	return req.apply(c, &n.head)
}

func createNetwork(c *call, body json.RawMessage) (string, error) {
	n := network{head: c.newHead(""), Made: true, MTU: overlay.MTU}
	if err := c.changeNetwork(&n, body); err != nil {
		return "", err
	}
	if len(where(c.networks.all(), func(other network) bool { return other.Project == n.Project })) >= MaxNetworks && !c.isAdmin() {
		return "", &fault{http.StatusConflict, "OverQuota", "Quota exceeded for resources: ['network']. An admin can make more."}
	}
	return n.ID, c.networks.add(c, n)
}

func updateNetwork(c *call, body json.RawMessage) error {
	l, err := ownLAN(c, c.id())
	if err == nil {
		_, err = c.networks.update(c, l.network, func(n *network) error { return c.changeNetwork(n, body) })
	}
	if err != nil {
		return err
	}
	return c.wire(l.ID)
}

func deleteNetwork(c *call, id string) error {
	l, err := ownLAN(c, id)
	switch {
	case err != nil:
		return err
	case len(l.ports) > 0:
		return &fault{http.StatusConflict, "NetworkInUse", "The network has ports. Delete them, or their servers, first."}
	}
	err = c.builds(l)
	for _, s := range l.segments {
		if err == nil {
			err = c.dismantle(s)
		}
	}
	if err != nil {
		return err
	}
	return c.networks.remove(c, id)
}

// dismantle removes the cluster's network of a subnet.
func (c *call) dismantle(s segment) error {
	if err := gone(c.Service.RemoveNetwork(c.elevated(scstore.RoleOperator), s.real.Name)); err != nil {
		return err
	}
	return c.share(s.Project, s.real.Name, false)
}

// share gives a project a network, or takes it away. It repeats that until no other host has undone it.
func (c *call) share(project, name string, on bool) error {
	c.wiring.Lock()
	defer c.wiring.Unlock()
	for ctx := c.elevated(scstore.RoleAdmin); ; {
		p, found := c.projectRecord(project)
		if !found || slices.Contains(p.Networks, name) == on {
			return nil
		}
		names := where(p.Networks, func(other string) bool { return other != name })
		if on {
			names = append(names, name)
		}
		if _, err := c.Service.SetProject(ctx, api.SetProject{Name: project, Networks: names, Quota: api.Amount(p.Quota)}); err != nil {
			return err
		}
	}
}

func networkQuota(c *call) (any, error) {
	p, err := c.quotaProject()
	if err != nil {
		return nil, err
	}
	own := func(h head) bool { return h.Project == p.Name }
	subnets, _ := c.allSubnets() // a count of 0 hurts nobody
	subnets = where(subnets, func(s segment) bool { return own(s.head) })
	limits := map[string]usage{
		"network": {MaxNetworks, count(c.networks, own)}, "subnet": {MaxNetworks, int64(len(subnets))}, "port": {MaxRecords, count(c.ports, own)},
		"router": {MaxRecords, count(c.routers, own)}, "floatingip": {MaxFloating, count(c.floating, own)}, "subnetpool": {MaxRecords, count(c.pools, own)},
		"security_group": {MaxRecords, count(c.groups, own)}, "security_group_rule": {-1, 0}, "rbac_policy": {0, 0},
	}
	return object{"quota": quotaSet(limits, strings.HasSuffix(c.r.URL.Path, "/details"), "used")}, nil
}
