package network

import (
	"errors"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Connect creates the cluster's port at a disk, with its rules and its floating IP.
func Connect(c *cloud.Call, p Port, server, disk string) error {
	n := SubnetOf(c, p).Native
	if n.Name == "" {
		return cloud.Bad("The port has no address, because its network had no subnet.")
	}
	attach := func(name string) error {
		if slices.ContainsFunc(n.Ports, func(other api.Port) bool { return other.Name == name && other.Address != p.Address.String() }) {
			return scstore.ErrExists
		}
		_, err := c.Service.AttachPort(c.Elevated(scstore.RoleOperator), n.Name, name, api.AttachPort{Disk: disk, Address: p.Address.String()})
		return err
	}
	name := cloud.Slug(server, "server")
	err := attach(name)
	if errors.Is(err, scstore.ErrExists) {
		err = attach(name + "-" + p.ID[:8])
	}
	if err == nil {
		err = wire(c, p.Network)
	}
	if f, found := seq.Find(floatingTable.All(c), func(f floatingIP) bool { return f.Port == p.ID }); found && err == nil {
		err = pointAt(c, f, p.ID)
	}
	return err
}

// Disconnect removes the cluster's port, if there is one, and what leads to it.
func Disconnect(c *cloud.Call, p Port, remove func(network string) error) error {
	if p.Native == nil {
		return nil
	}
	n, ctx := SubnetOf(c, p).Native, c.Elevated(scstore.RoleOperator)
	addresses, err := c.AllAddresses()
	if a, found := seq.Find(addresses, func(a api.Address) bool { return a.Network == n.Name && a.Port == p.Native.Name }); found {
		_, err = c.Service.AttachAddress(ctx, a.Address, api.PortName{})
	}
	for _, f := range floatingTable.All(c) {
		for _, to := range seq.Where(f.Forwardings, func(to forwarding) bool { return to.Port == p.ID }) {
			if err == nil {
				err = unforward(c, f, to)
			}
		}
	}
	if err == nil {
		err = cloud.Gone(remove(n.Name))
	}
	return err
}

// Release ends the use of a port by its server.
func Release(c *cloud.Call, p Port) (err error) {
	if p.Made {
		err = dropPort(c, p)
	} else {
		_, err = PortTable.Update(c, p, func(p *Port) error { p.Server = ""; return nil })
	}
	if err := cloud.Gone(err); err != nil {
		return err
	}
	return wire(c, p.Network)
}
