package network

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Routes adds the routes of the API.
func Routes(r cloud.Router, servers Servers) {
	*portUsers.Of(r.Local()) = servers
	r.Versions(http.StatusOK)
	r = r.Below("/v2.0")
	addResource(r, resource{"networks", "network", networkBody{}, listNetworks, showNetwork, createNetwork, updateNetwork, deleteNetwork})
	addResource(r, resource{"subnets", "subnet", subnetBody{}, listSubnets, showSubnet, createSubnet, updateSubnet, deleteSubnet})
	addResource(r, resource{"subnetpools", "subnetpool", poolBody{}, listPools, showPool, createPool, updatePool, deletePool})
	addResource(r, resource{"ports", "port", portBody{}, listPorts, showPort, createPort, updatePort, deletePort})
	addResource(r, resource{"security-groups", "security_group", groupBody{}, listGroups, showGroup, createGroup, updateGroup, deleteGroup})
	addResource(r, resource{"security-group-rules", "security_group_rule", ruleBody{}, listRules, showRule, createRule, nil, deleteRule})
	addResource(r, resource{"routers", "router", routerBody{}, listRouters, showRouter, createRouter, updateRouter, deleteRouter})
	addResource(r, resource{"floatingips", "floatingip", floatingBody{}, listFloating, showFloating, createFloating, updateFloating, deleteFloating})
	addResource(r, resource{"floatingips/{floating}/port_forwardings", "port_forwarding", forwardingBody{}, listForwardings, showForwarding, createForwarding, nil, deleteForwarding})
	r.Member("PUT /routers/{id}/add_router_interface", http.StatusOK, addInterface)
	r.Member("PUT /routers/{id}/remove_router_interface", http.StatusOK, removeInterface)
	r.Member("PUT /routers/{id}/add_extraroutes", http.StatusOK, extraRoutes(true))
	r.Member("PUT /routers/{id}/remove_extraroutes", http.StatusOK, extraRoutes(false))
	for path, edit := range map[string]cloud.Editor{
		"networks": cloud.EditorOf(networkTable, networkToEdit), "subnets": editSubnet,
		"ports": cloud.EditorOf(PortTable, GetPort), "routers": cloud.EditorOf(routerTable, getRouter),
		"security-groups": cloud.EditorOf(groupTable, getGroup), "subnetpools": cloud.EditorOf(poolTable, getPool),
		"floatingips": cloud.EditorOf(floatingTable, getFloating),
	} {
		r.Tags("/"+path+"/{id}/tags", edit, http.StatusCreated)
	}
	r.Extensions("router", "external-net", "security-group", "port-security", "net-mtu", "subnet_allocation", "standard-attr-tag", "standard-attr-description",
		"standard-attr-timestamp", "standard-attr-revisions", "floating-ip-port-forwarding", "project-id", "pagination", "sorting", "quotas", "quota_details",
		"allowed-address-pairs", "extraroute", "extraroute-atomic")
	r.Admin("GET /agents", http.StatusOK, cloud.Fixed(cloud.Object{"agents": []cloud.Object{}}))
	r.Get("/quotas/{id}", networkQuota)
	r.Get("/quotas/{id}/default", networkQuota)
	r.Get("/quotas/{id}/details", networkQuota)
}

// resource is a collection of Neutron, whose routes all have one form.
type resource struct {
	path, key string
	like      any // an answer
	list      func(*cloud.Call) ([]any, error)
	show      func(c *cloud.Call, id string) (any, error)
	create    func(c *cloud.Call, body json.RawMessage) (id string, err error)
	update    func(c *cloud.Call, body json.RawMessage) error // nil: it cannot be changed
	remove    func(c *cloud.Call, id string) error
}

func addResource(r cloud.Router, of resource) {
	one := func(c *cloud.Call, id string) (any, error) {
		v, err := of.show(c, id)
		return cloud.Object{of.key: c.Fields(cloud.Members(v))}, err
	}
	r.Get("/"+of.path, func(c *cloud.Call) (any, error) {
		list, err := of.list(c)
		if err != nil {
			return nil, err
		}
		found, next, err := cloud.Search(c, of.like, list, "all_tenants")
		return c.Listed(of.key+"s", found, next), err
	})
	r.Get("/"+of.path+"/{id}", func(c *cloud.Call) (any, error) { return one(c, c.ID()) })
	r.Member("POST /"+of.path, http.StatusCreated, of.post)
	r.Member("DELETE /"+of.path+"/{id}", http.StatusNoContent, func(c *cloud.Call) (any, error) { return nil, of.remove(c, c.ID()) })
	if of.update == nil {
		return
	}
	r.Member("PUT /"+of.path+"/{id}", http.StatusOK, func(c *cloud.Call) (any, error) {
		var body json.RawMessage
		v, err := of.show(c, c.ID())
		if wanted := c.Request.Header.Get("If-Match"); err == nil && wanted != "" && !cloud.Equal(cloud.Object{"revision_number": fmt.Sprint(cloud.Members(v)["revision_number"])}, wanted) {
			err = &cloud.Fault{Status: http.StatusPreconditionFailed, Kind: "RevisionNumberConstraintFailed", Message: "The object has another revision_number by now."}
		}
		if err == nil {
			err = c.Read(of.key, &body)
		}
		if err == nil {
			err = of.update(c, body)
		}
		if err != nil {
			return nil, err
		}
		return one(c, c.ID())
	})
}

// maxBulk is how many objects one request may create.
const maxBulk = 256

// post creates one object, or several: all or none.
func (of resource) post(c *cloud.Call) (any, error) {
	body, err := c.Body()
	requests := []json.RawMessage{body[of.key]}
	if body[of.key] == nil && err == nil && (json.Unmarshal(body[of.key+"s"], &requests) != nil || len(requests) > maxBulk) {
		err = cloud.Bad("The body must have %q, or a list of at most %d.", of.key, maxBulk)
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
			c.Note("undo a part of a request", of.remove(c, id))
		}
		return nil, err
	case body[of.key] != nil:
		return cloud.Object{of.key: list[0]}, nil
	}
	return cloud.Object{of.key + "s": list}, nil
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

func standardOf(c *cloud.Call, h cloud.Head) standard {
	owner := c.OwnerID(h.Project)
	return standard{h.ID, h.Name, h.Description, owner, owner, seq.OrEmpty(h.Tags), h.Revision, cloud.Zulu(h.Created), cloud.Zulu(h.Updated)}
}

// shown returns the answers for those of a list that the request sees. Neutron shows an admin those of all projects.
func shown[T cloud.Record](c *cloud.Call, list []T, describe func(T) any) []any {
	return seq.Map(seq.Where(list, func(v T) bool { return c.Sees(v.Header().Project) }), describe)
}

func networkQuota(c *cloud.Call) (any, error) {
	p, err := c.QuotaProject()
	if err != nil {
		return nil, err
	}
	own := func(h cloud.Head) bool { return h.Project == p.Name }
	subnets, _ := allSubnets(c) // a count of 0 hurts nobody
	subnets = seq.Where(subnets, func(s Subnet) bool { return own(s.Head) })
	limits := map[string]cloud.Usage{
		"network": {Limit: MaxNetworks, Used: networkTable.Count(c, own)}, "subnet": {Limit: MaxNetworks, Used: int64(len(subnets))}, "port": {Limit: cloud.MaxRecords, Used: PortTable.Count(c, own)},
		"router": {Limit: cloud.MaxRecords, Used: routerTable.Count(c, own)}, "floatingip": {Limit: MaxFloating, Used: floatingTable.Count(c, own)}, "subnetpool": {Limit: cloud.MaxRecords, Used: poolTable.Count(c, own)},
		"security_group": {Limit: cloud.MaxRecords, Used: groupTable.Count(c, own)}, "security_group_rule": {Limit: -1, Used: 0}, "rbac_policy": {Limit: 0, Used: 0},
	}
	return cloud.Object{"quota": cloud.QuotaSet(limits, strings.HasSuffix(c.Request.URL.Path, "/details"), "used")}, nil
}
