package cloud

import (
	"slices"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/seq"
)

type extension struct {
	Alias       string `json:"alias"`
	Name        string `json:"name"`
	Description string `json:"description"`
	Namespace   string `json:"namespace"`
	Updated     string `json:"updated"`
	Links       []Link `json:"links"`
}

// Extensions adds the list of a service's optional parts.
func (r Router) Extensions(aliases ...string) {
	list := seq.Map(aliases, func(alias string) extension { return extension{alias, alias, alias, "scstore", released, []Link{}} })
	r.Get("/extensions", func(c *Call) (any, error) { return Searched(c, "extensions", list) })
	r.Get("/extensions/{id}", func(c *Call) (any, error) {
		if i := slices.Index(aliases, c.ID()); i >= 0 {
			return Object{"extension": list[i]}, nil
		}
		return nil, Missing("Extension", c.ID())
	})
}

// ZoneBody describes an availability zone.
type ZoneBody struct {
	Name  string `json:"zoneName"`
	State struct {
		Available bool `json:"available"`
	} `json:"zoneState"`
	Hosts Object `json:"hosts"`
}

// DescribeZones describes the sites that have hosts.
func (c *Call) DescribeZones() ([]ZoneBody, error) {
	hosts, err := c.AllHosts()
	return seq.Map(Zones(hosts), func(site string) ZoneBody {
		z := ZoneBody{Name: site}
		if c.Detailed() {
			z.Hosts = Object{}
		}
		for _, h := range seq.Where(hosts, func(h api.Peer) bool { return h.Site == site }) {
			if z.State.Available = z.State.Available || h.Figures != nil; z.Hosts != nil {
				z.Hosts[h.Name] = Object{"nova-compute": Object{"available": h.Figures != nil, "active": h.Leaving == nil, "updated_at": Micro(Now())}}
			}
		}
		return z
	}), err
}

// HostID returns the id of a hypervisor or a service, in the form of the microversion.
func (c *Call) HostID(h api.Peer) any {
	if c.Minor < 53 {
		return NumberOf(h.ID)
	}
	return DerivedID("host", h.ID)
}

// HostState says whether a host answers, and whether it takes servers.
func HostState(h api.Peer) (state, status string) {
	return map[bool]string{true: "up", false: "down"}[h.Figures != nil], map[bool]string{true: "enabled", false: "disabled"}[h.Leaving == nil]
}

type serviceBody struct {
	ID         any     `json:"id"`
	Binary     string  `json:"binary"`
	Host       string  `json:"host"`
	Zone       string  `json:"zone"`
	State      string  `json:"state"`
	Status     string  `json:"status"`
	UpdatedAt  string  `json:"updated_at"`
	Reason     *string `json:"disabled_reason"`
	ForcedDown *bool   `json:"forced_down,omitempty"`
}

// ListServices shows each host as the service of the API that is asked.
func ListServices(c *Call) (any, error) {
	hosts, err := c.AllHosts()
	if err != nil {
		return nil, err
	}
	return Searched(c, "services", seq.Map(hosts, func(h api.Peer) serviceBody {
		state, status := HostState(h)
		binary := map[service]string{Nova: "nova-compute", Cinder: "cinder-volume"}[ServiceOf(c.Request)]
		return serviceBody{c.HostID(h), binary, h.Name, h.Site, state, status, Micro(Now()), nil, Since(c, 11, false)}
	}))
}
