package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/retry"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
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
	combiner  *combiner
	snapshots *Snapshots
}

// Find is that of lifecycle.Volumes.
func (d *Disks) Find(ctx context.Context, name string) (meta.Record, meta.GroupID, error) {
	p, err := d.names.findVolume(ctx, name)
	return p.Record, p.group, err
}

// Image is that of lifecycle.Volumes.
func (d *Disks) Image(ctx context.Context, name string) (scstore.VolumeID, error) {
	p, err := d.names.find(ctx, api.KindImage, name)
	return p.ID, err
}

// Create is that of lifecycle.Volumes.
func (d *Disks) Create(ctx context.Context, req api.CreateVolume, g meta.GroupID) (api.Volume, error) {
	if err := d.creator.createVolume(ctx, req, g, false); err != nil {
		return api.Volume{}, err
	}
	return d.creator.catalog.Get(ctx, api.KindVolume, req.Name)
}

// Remove is that of lifecycle.Volumes.
func (d *Disks) Remove(ctx context.Context, name string, with api.RemoveOptions, former rules.Policy) (api.Removal, error) {
	o := removing{RemoveOptions: with, former: former, withVM: true}
	if !o.DryRun {
		return d.remover.removeAtOwner(ctx, api.KindVolume, name, o)
	}
	p, err := d.names.find(ctx, api.KindVolume, name)
	if err != nil {
		return api.Removal{}, err
	}
	return d.remover.remove(ctx, p, o)
}

// Discard is that of lifecycle.Volumes.
func (d *Disks) Discard(ctx context.Context, name string) error {
	_, err := d.remover.removeAtOwner(ctx, api.KindVolume, name, removing{Force: true, Purge: true, unused: true})
	return err
}

// CorrectLength gives a file the length that its content has after a takeover.
func (d *Disks) CorrectLength(ctx context.Context, id scstore.VolumeID) {
	if p, err := d.records.byID(id); err == nil {
		d.sizes.wentBack(retry.Ensure(ctx), p)
	}
}

// Grow is that of lifecycle.Volumes.
func (d *Disks) Grow(ctx context.Context, name string, sizeBytes int64) error {
	p, err := d.names.findVolume(ctx, name)
	if err != nil {
		return err
	}
	return d.grow(ctx, p, sizeBytes)
}

// Gather is that of lifecycle.Volumes.
func (d *Disks) Gather(ctx context.Context, names []string) (g meta.GroupID, notes []string, err error) {
	volumes, err := d.findAll(ctx, names)
	if err != nil {
		return 0, nil, err
	}
	return d.combiner.gather(ctx, volumes)
}

// Join is that of lifecycle.Volumes.
func (d *Disks) Join(ctx context.Context, names []string, g meta.GroupID) (notes []string, err error) {
	volumes, err := d.findAll(ctx, names)
	if err != nil {
		return nil, err
	}
	return d.combiner.bring(ctx, volumes, g)
}

// PlanJoin is that of lifecycle.Volumes.
func (d *Disks) PlanJoin(ctx context.Context, names []string, g meta.GroupID) (notes []string, err error) {
	volumes, err := d.findAll(ctx, names)
	if err != nil {
		return nil, err
	}
	return d.combiner.plan(ctx, volumes, g)
}

func (d *Disks) findAll(ctx context.Context, names []string) (volumes []place, err error) {
	for _, name := range names {
		p, err := d.names.findVolume(ctx, name)
		if err != nil {
			return nil, err
		}
		volumes = append(volumes, p)
	}
	return volumes, nil
}

// PlaceCD is that of lifecycle.Volumes.
func (d *Disks) PlaceCD(ctx context.Context, image scstore.VolumeID, of meta.Placement) error {
	return d.placeCD(ctx, image, of)
}

// KeepPlacements is that of lifecycle.Volumes.
func (d *Disks) KeepPlacements(ctx context.Context, ids []scstore.VolumeID, g meta.GroupID) error {
	return d.Protection.Planner.Pin(ctx, ids, g)
}

// Protect is that of lifecycle.Volumes.
func (d *Disks) Protect(ctx context.Context, id scstore.VolumeID, g meta.GroupID, placed ...scstore.VolumeID) error {
	return notSecured(d.inherit(ctx, id, g, placed...))
}

// KeepCopies is that of lifecycle.Volumes.
func (d *Disks) KeepCopies(ctx context.Context, ids []scstore.VolumeID, g meta.GroupID) {
	for _, id := range ids {
		d.Protection.Planner.KeepFormer(ctx, id, g, d.Here)
	}
}

// IfLost is that of lifecycle.Volumes.
func (d *Disks) IfLost(ctx context.Context, id scstore.VolumeID, g meta.GroupID) *api.IfLost {
	return d.Protection.Verdicts.Outlook().Of(ctx, id, g, true).IfLost
}

// Snapshot is that of lifecycle.Snapshots.
func (d *Disks) Snapshot(ctx context.Context, volume, snapshot string) error {
	return d.snapshots.snapshot(ctx, volume+"@"+snapshot, volume, snapshot, nil)
}

// PrepareRollback is that of lifecycle.Snapshots.
func (d *Disks) PrepareRollback(ctx context.Context, name string) error {
	var progress func(done, total int64)
	if j := job.Of(ctx); j != nil {
		progress = j.Progress
	}
	p, err := d.snapshots.rollbackTarget(ctx, name)
	if err == nil {
		err = replica.PrepareRollback(ctx, d.snapshots.Replicas, p.ID, p.snap.Position, progress)
	}
	if err != nil {
		return fmt.Errorf("roll back to %q: %w", name, err)
	}
	return nil
}

// ReserveRollback is that of lifecycle.Snapshots.
func (d *Disks) ReserveRollback(ctx context.Context, names []string, dryRun bool) (release func(), err error) {
	to := map[scstore.VolumeID]scstore.Position{}
	for _, name := range names {
		p, err := d.snapshots.rollbackTarget(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("roll back to %q: %w", name, err)
		}
		to[p.ID] = p.snap.Position
	}
	space, err := replica.ReserveRollback(ctx, d.Replicas, to, dryRun)
	return space.End, err
}

// Rollback is that of lifecycle.Snapshots.
func (d *Disks) Rollback(ctx context.Context, name string, dryRun bool) (api.Rollback, error) {
	out, err := d.snapshots.rollback(ctx, name, api.RemoveOptions{DryRun: dryRun}, false, nil)
	if err != nil {
		err = fmt.Errorf("roll back to %q: %w", name, err)
	}
	return out, err
}

// DataBytes is that of lifecycle.Disks.
func (d *Disks) DataBytes(id scstore.VolumeID) (int64, bool) {
	if bytes := d.sizes.dataBytes(id, time.Now().Add(walkBudget)); bytes != nil {
		return *bytes, true
	}
	return 0, false
}

// Unpublished is that of protection.Volumes.
func (d *Disks) Unpublished(hosts []meta.HostID) map[scstore.VolumeID]meta.HostID {
	makers := map[scstore.VolumeID]meta.HostID{}
	for _, id := range d.Tree.Unpublished(func(scstore.VolumeID) bool { return true }) {
		if i := slices.IndexFunc(hosts, func(h meta.HostID) bool { return madeBy(id, h) }); i >= 0 {
			makers[id] = hosts[i]
		}
	}
	return makers
}

// Waited is that of lifecycle.Disks.
func (d *Disks) Waited(id scstore.VolumeID) time.Duration { return d.Replicas.Waited(id) }

// Full is that of lifecycle.Disks.
func (d *Disks) Full() bool { return d.Replicas.Full() }

// CheckUsers is that of lifecycle.Disks.
func (d *Disks) CheckUsers(ctx context.Context, change users.Change, ids []scstore.VolumeID, also ...meta.HostID) (interrupted []api.VolumeUser, err error) {
	for _, id := range ids {
		p, err := d.records.byID(id)
		if err != nil {
			return nil, err
		}
		p.Name = d.records.nameOf(id)
		in := at(cmp.Or(p.Holder, d.Here), p, change)
		in.hosts, in.ignores = append(in.hosts, also...), isOwnVM
		a, err := d.users.check(ctx, in)
		if err != nil {
			return nil, fmt.Errorf("its disk %q: %w", p.Name, err)
		}
		interrupted = append(interrupted, a.users...)
	}
	return interrupted, nil
}

// DegradedDespiteNever reports whether flushes skip a site after a takeover by this host, although the placement says never.
func (d *Disks) DegradedDespiteNever(id scstore.VolumeID, g meta.GroupID) (yes bool) {
	_ = d.Log.View(g, func(s *meta.State) { yes = degradedDespiteNever(s, id, d.Site) }) // the log only fails when the host ends
	return yes
}

// Takeover is that of lifecycle.Volumes.
func (d *Disks) Takeover(id scstore.VolumeID, g meta.GroupID) (t *api.Takeover) {
	hosts, _ := d.hostsByDisk() // the log only fails when the host ends
	_ = d.Log.View(g, func(s *meta.State) { t = takeoverOf(s, id, hosts) })
	return t
}
