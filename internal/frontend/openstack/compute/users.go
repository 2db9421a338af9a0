package compute

import (
	"cmp"
	"slices"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/volume"
)

// PortOwners tells the network API about servers.
type PortOwners struct{}

// ByMachine returns a function that finds the server of a VM.
func (PortOwners) ByMachine(c *cloud.Call) func(*api.VM) cloud.Head {
	recordOf := serversByMachine(c)
	return func(vm *api.VM) cloud.Head { return recordOf(vm).Head }
}

// Recorded reports whether a server has a record.
func (PortOwners) Recorded(c *cloud.Call, id string) bool {
	_, found := serverTable.Lookup(c, id)
	return found
}

// Unplug takes a port from its server.
func (PortOwners) Unplug(c *cloud.Call, p network.Port) error { return unplug(c, p) }

// UsesOfDisks tells the volume API about servers.
func UsesOfDisks(c *cloud.Call) (map[string]*volume.DiskUse, error) {
	f, err := currentFleet(c)
	uses := map[string]*volume.DiskUse{}
	for _, s := range slices.Concat(f.list, f.dropped) {
		root := s.Image != "" && s.Place != ""
		if root {
			uses[s.Boot] = &volume.DiskUse{Server: s.ID, Project: s.Project, Part: true}
		}
		for _, d := range cmp.Or(s.vm, &api.VM{}).Disks {
			id := cloud.IDOf(d.ID)
			uses[id] = &volume.DiskUse{Server: s.ID, Project: s.Project, Part: d.Made || root && id == s.Boot}
		}
		for _, a := range s.volumes() {
			uses[a.Volume].Attached, uses[a.Volume].Device = true, a.Device
		}
	}
	return uses, err
}
