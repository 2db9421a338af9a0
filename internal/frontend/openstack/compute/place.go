package compute

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// placeNamed returns a zone and a host as a place of scstore: SITE, SITE/HOST, or empty if both are empty.
func placeNamed(c *cloud.Call, zone, host string) (string, error) {
	hosts, err := c.AllHosts()
	switch {
	case err != nil:
		return "", err
	case zone != "" && !slices.Contains(cloud.Zones(hosts), zone):
		return "", cloud.Bad("The requested availability zone is not available. The zones are %s.", strings.Join(cloud.Zones(hosts), ", "))
	case host == "":
		return zone, nil
	}
	h, err := c.HostNamed(host)
	return cmp.Or(zone, h.Site) + "/" + host, err
}

// vmName returns the name of its VM. Until it has one, its id stands in: shown names may repeat.
func (s *instance) vmName() string {
	if s.vm != nil {
		return s.vm.Name
	}
	return s.Project + "/" + s.ID
}

// bestHost asks the service for the host of a server, as SITE/HOST. It adds to req what only this API knows: the
// server's group, and the servers that are being built.
func bestHost(c *cloud.Call, s *instance, req api.PlaceVM) (string, error) {
	f, err := currentFleet(c)
	if err != nil {
		return "", err
	}
	group, grouped := serverGroupTable.Lookup(c, s.Family)
	var members []string
	for _, other := range seq.Where(f.list, func(other *instance) bool { return other.ID != s.ID }) {
		if grouped && other.Family == group.ID {
			members = append(members, other.vmName())
		}
		if other.Task == spawning || other.vm == nil && other.Task == rebuilding {
			req.Pending = append(req.Pending, api.PendingVM{Name: other.vmName(), Host: other.Place, MemoryBytes: other.Flavor.MemoryMiB * cloud.MiB})
		}
	}
	if len(members) >= MaxServerGroup {
		return "", cloud.Fail(http.StatusForbidden, "Quota exceeded, too many servers in group.")
	}
	req.Name, req.CPUs, req.MemoryBytes, req.Near, req.Soft = s.vmName(), s.Flavor.CPUs, s.Flavor.MemoryMiB*cloud.MiB, members, group.soft()
	if group.apart() {
		req.Near, req.Apart = nil, members
	}
	places, err := c.Service.PlaceVM(c.Ctx, req)
	if slices.ContainsFunc(noHost, func(kind error) bool { return errors.Is(err, kind) }) {
		return "", cloud.Bad("No valid host was found: %s.", cloud.FaultOf(err).Message)
	} else if err != nil {
		return "", err
	}
	return places.Hosts[0], nil
}

// noHost has the errors with which PlaceVM rejects all hosts.
var noHost = []error{scstore.ErrInvalid, scstore.ErrNoSpace, scstore.ErrUnreachable, scstore.ErrNotFound}
