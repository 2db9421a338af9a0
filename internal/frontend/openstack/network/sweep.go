package network

import (
	"errors"
	"slices"
	"time"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// releaseTime is how long a port may name a server that has no record.
const releaseTime = 30 * time.Second

// Tidy releases the ports of servers that are gone, wires all networks, and forgets removed projects.
func Tidy(c *cloud.Call) (err error) {
	for _, p := range PortTable.All(c) {
		if p.Server != "" && !(*portUsers.Of(c)).Recorded(c, p.Server) && cloud.Now().Sub(p.Updated) > releaseTime {
			err = errors.Join(err, releaseIfAlone(c, p))
		}
	}
	return errors.Join(err, wireWhere(c, func(Port) bool { return true }), forgetProjects(c))
}

// releaseIfAlone releases a port unless its server is a VM without a record.
func releaseIfAlone(c *cloud.Call, p Port) error {
	if slices.ContainsFunc(SubnetOf(c, p).Native.Ports, func(other api.Port) bool { return other.Address == p.Address.String() }) {
		return nil
	}
	return Release(c, p)
}

// forgetProjects removes what projects have left behind.
func forgetProjects(c *cloud.Call) error {
	for _, l := range seq.Where(networkTable.All(c), func(n networkRecord) bool { return c.Orphan(n.Head) && n.VNI != 0 }) {
		if _, err := networkTable.Update(c, l, func(n *networkRecord) error { n.Project = ""; return nil }); err != nil {
			return err
		}
	}
	for _, f := range seq.Where(floatingTable.All(c), func(f floatingIP) bool { return c.Orphan(f.Head) }) {
		for _, to := range f.Forwardings {
			if err := unforward(c, f, to); err != nil {
				return err
			}
		}
		if err := pointAt(c, f, ""); err != nil {
			return err
		}
	}
	return errors.Join(networkTable.DropOrphans(c), poolTable.DropOrphans(c), PortTable.DropOrphans(c), groupTable.DropOrphans(c), routerTable.DropOrphans(c),
		floatingTable.DropOrphans(c))
}
