package cloud

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/seq"
)

// Usage is a limit, -1 for none, and how much of it is used.
type Usage struct{ Limit, Used int64 }

// Limited returns the usage of a quota of scstore, in a unit.
func Limited(limit, used, unit int64) Usage {
	if limit == 0 {
		return Usage{-1, (used + unit - 1) / unit}
	}
	return Usage{limit / unit, (used + unit - 1) / unit}
}

// QuotaSet returns the limits; in detail, with their use under the name that the service has for it.
func QuotaSet(limits map[string]Usage, detail bool, used string) Object {
	body := Object{}
	for name, u := range limits {
		if body[name] = u.Limit; detail {
			body[name] = Object{"limit": u.Limit, used: u.Used, "reserved": 0}
		}
	}
	return body
}

// QuotaProject returns the project that a request names, or that of its token.
func (c *Call) QuotaProject() (api.Project, error) {
	id := cmp.Or(c.ID(), c.Query.Get("tenant_id"), c.Query.Get("project_id"), c.Scope)
	list, err := c.Service.Projects(c.Ctx)
	p, found := seq.Find(list, func(p api.Project) bool { return (p.ID == id || p.Name == id) && c.Sees(p.Name) })
	if !found {
		err = cmp.Or(err, Missing("Project", id))
	}
	return p, err
}

// Absolute returns limits under other names: for each, that of the limit and that of its use.
func Absolute(limits map[string]Usage, names map[string][2]string) Object {
	body := Object{}
	for name, as := range names {
		if body[as[0]] = limits[name].Limit; as[1] != "" {
			body[as[1]] = limits[name].Used
		}
	}
	return Object{"limits": Object{"rate": []Object{}, "absolute": body}}
}

// SetQuota changes the five quotas that scstore has, and answers with show.
func SetQuota(show Handler, usageOf func(*Call, api.Project) map[string]Usage) Handler {
	return func(c *Call) (any, error) {
		var req map[string]json.RawMessage
		p, err := c.QuotaProject()
		if err == nil {
			err = c.Read("quota_set", &req)
		}
		for _, name := range slices.Sorted(maps.Keys(req)) {
			if err == nil && name != "force" && name != "tenant_id" && string(req[name]) != "null" {
				err = setLimit(&p, usageOf(c, p), name, req[name])
			}
		}
		if err != nil {
			return nil, err
		}
		if _, err = c.Service.SetProject(c.Ctx, api.SetProject{Name: p.Name, Networks: p.Networks, Quota: p.Quota}); err != nil {
			return nil, err
		}
		return show(c)
	}
}

// setLimit changes one quota. One that scstore does not have can only be set to what it is.
func setLimit(p *api.Project, fixed map[string]Usage, name string, value json.RawMessage) error {
	var n Number
	q := &p.Quota
	field := map[string]*int64{"instances": &q.Machines, "cores": &q.CPUs, "ram": &q.MemoryBytes, "volumes": &q.Volumes, "gigabytes": &q.Bytes}[name]
	now, shown := fixed[name]
	switch err := Decode(value, &n); {
	case err != nil:
		return err
	case field == nil && (!shown || now.Limit != int64(n)):
		return Bad("scstore does not support a quota of %.60q, and will not ignore it.", name)
	case field == nil:
	case n == 0, n < -1:
		return Bad("A quota of scstore is at least 1, or -1 for none.")
	default:
		*field = max(0, int64(n)) * cmp.Or(map[string]int64{"ram": MiB, "gigabytes": GiB}[name], 1)
	}
	return nil
}
