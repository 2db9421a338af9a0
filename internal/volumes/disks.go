package volumes

import (
	"context"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// Disks is what virtual machines need of volumes.
type Disks struct {
	*state
	records *records
	names   *Names
	sizes   *sizes
	uses    *uses
	creator *Creator
	remover *Remover
	*Exports
	groups *Groups
}

// Find is that of machine.Volumes.
func (d *Disks) Find(ctx context.Context, name string) (meta.Record, meta.GroupID, error) {
	p, err := d.names.findVolume(ctx, name)
	return p.Record, p.group, err
}

// Create is that of machine.Volumes.
func (d *Disks) Create(ctx context.Context, req api.CreateVolume, g meta.GroupID) (api.Volume, error) {
	return d.creator.createVolume(ctx, req, g)
}

// Remove is that of machine.Volumes.
func (d *Disks) Remove(ctx context.Context, name string, dryRun bool) error {
	o := api.RemoveOptions{Force: true, DryRun: dryRun}
	if !dryRun {
		_, err := d.remover.Remove(ctx, api.KindVolume, name, o)
		return err
	}
	p, err := d.names.find(ctx, api.KindVolume, name)
	if err == nil {
		_, err = d.remover.remove(ctx, p, o)
	}
	return err
}

// Gather is that of machine.Volumes.
func (d *Disks) Gather(ctx context.Context, names []string) (meta.GroupID, error) {
	var volumes []place
	for _, name := range names {
		p, err := d.names.findVolume(ctx, name)
		if err != nil {
			return 0, err
		}
		volumes = append(volumes, p)
	}
	return d.groups.gather(ctx, volumes)
}

// DataBytes is that of machine.Disks.
func (d *Disks) DataBytes(id scstore.VolumeID) int64 {
	if bytes := d.sizes.dataBytes(id, time.Now().Add(walkBudget)); bytes != nil {
		return *bytes
	}
	return 0
}

// Full is that of machine.Disks.
func (d *Disks) Full() bool { return d.Blocks.Stats().Full }

// Writers is that of machine.Disks.
func (d *Disks) Writers(id scstore.VolumeID) []string {
	return append(d.uses.clients(id), d.Mount.Writers(id, d.records.pathOf)...)
}
