package host

import (
	"context"

	"scstore"
	"scstore/internal/frontend/openstack/compute"
)

// locks finds the locks of VMs for the guard.
type locks struct {
	compute.Restrictions
	h *Host
}

// Refresh is that of guard.Locks.
func (l locks) Refresh(ctx context.Context, name string) { l.h.Names.Refresh(ctx, name) }

// MachineWith is that of guard.Locks.
func (l locks) MachineWith(volume string) string { return l.h.Names.MachineWith(volume) }

// MachineAt is that of guard.Locks.
func (l locks) MachineAt(network, port string) string {
	id := l.h.DiskOf(network, port)
	if id == (scstore.VolumeID{}) {
		return ""
	}
	name, _ := l.h.Names.NameHere(id.String())
	return l.MachineWith(name)
}
