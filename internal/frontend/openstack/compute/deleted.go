package compute

import (
	"cmp"
	"errors"
	"slices"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// deletedTable has what clients know of the servers whose VMs may be in the trash. An undeleted VM is that server again.
var deletedTable = &cloud.Table[server]{Kind: "Deleted instance", Quiet: true}

// rememberDeleted comes before the record of a server is removed.
func rememberDeleted(c *cloud.Call, s *server) error {
	if s.VM == "" || s.Revision == 0 { // it has had no VM, or its id follows from that of the VM
		return nil
	}
	kept := server{Head: s.Head, User: s.User, Machine: s.Machine, VM: s.VM, Zone: s.Zone, Flavor: s.Flavor, KeyName: s.KeyName}
	kept.Revision = 0
	_, err := deletedTable.Update(c, kept, func(r *server) error {
		*r = kept
		return nil
	})
	return err
}

// asBefore returns what stands for the record of an undeleted VM. In another project it has only its id.
func asBefore(now, deleted server) server {
	if now.ID = deleted.ID; now.Project != deleted.Project {
		return now
	}
	if now.Machine == deleted.Machine {
		now.Name = deleted.Name
	}
	now.Description, now.Metadata, now.Created = cmp.Or(deleted.Description, now.Description), deleted.Metadata, deleted.Created
	now.User, now.Zone, now.Flavor, now.KeyName = deleted.User, deleted.Zone, deleted.Flavor, deleted.KeyName
	return now
}

// forgetDeleted removes the records of the VMs that are neither in the trash nor back. A VM is in both for a moment while it is
// undeleted, so the trash is listed first.
func forgetDeleted(c *cloud.Call) error {
	deleted := deletedTable.All(c)
	if len(deleted) == 0 {
		return nil
	}
	trash, err := c.Service.ListRemoved(c.Ctx)
	if err != nil {
		return err
	}
	vms, err := c.Service.VMs(c.Ctx)
	if err != nil {
		return err
	}
	known := seq.Map(trash, func(r api.Removed) string { return r.ID })
	known = append(known, seq.Map(vms, func(vm api.VM) string { return vm.ID })...)
	slices.Sort(known)
	for _, s := range deleted {
		if _, found := slices.BinarySearch(known, s.VM); !found {
			err = errors.Join(err, deletedTable.Remove(c, s.ID))
		}
	}
	return err
}
