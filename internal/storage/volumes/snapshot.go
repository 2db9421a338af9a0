package volumes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/history"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
)

// Snapshots creates and compares snapshots, and returns volumes to them.
type Snapshots struct {
	*state
	names   *Names
	owners  *Owners
	locator *locator
	sizes   *sizes
	uses    *uses
	users   *Users
	catalog *Catalog
}

// CreateSnapshot seals the open epoch of a volume and names its position VOL@SNAP.
func (sn *Snapshots) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error) {
	vol, snap, err := sn.split(name)
	if err != nil {
		return api.Volume{}, err
	}
	return atOwner(ctx, sn.owners, name, func(owner peers.Host) (api.Volume, error) {
		return owner.CreateSnapshot(ctx, name, progress)
	}, func(ctx context.Context) (api.Volume, error) {
		err := sn.snapshot(ctx, name, vol, snap, progress)
		if err == nil {
			err = sn.secure(ctx, vol)
		}
		if err != nil {
			return api.Volume{}, fmt.Errorf("snapshot %q: %w", name, err)
		}
		return sn.catalog.Get(ctx, api.KindVolume, name)
	})
}

// split returns the parts of VOLUME@SNAPSHOT. Errors: ErrInvalid.
func (sn *Snapshots) split(name string) (volume, snap string, err error) {
	volume, snap, ok := sn.names.cut(name)
	if !ok || snap == "" {
		err = scstore.Hint(fmt.Errorf("snapshot %q: %w", name, scstore.ErrInvalid), "write VOLUME@SNAPSHOT, like web1@before-update")
	}
	return volume, snap, err
}

// secure waits until a command has reached the copy of a volume with mode sync.
func (sn *Snapshots) secure(ctx context.Context, vol string) error {
	e, err := sn.names.lookup(api.KindVolume, vol)
	if err != nil {
		return err
	}
	return notSecured(sn.Protection.Securer.Secure(ctx, e.ID, e.group))
}

// snapshot creates a snapshot of a volume that this host owns.
func (sn *Snapshots) snapshot(ctx context.Context, name, vol, snap string, progress func(done, total int64)) error {
	ctx, err := sn.names.Ready(ctx, name)
	if err != nil {
		return err
	}
	e, err := sn.names.lookup(api.KindVolume, vol)
	if err != nil {
		return err
	}
	if err := sn.prepare(ctx, e, snap); err != nil {
		return err
	}
	if _, err := sn.Replicas.Snapshot(ctx, e.ID, snap, progress); err != nil {
		return sn.untilComplete(e, err)
	}
	sn.Logger.Info("snapshot created", "volume", vol, "snapshot", snap)
	return nil
}

// prepare checks that this host can give a volume a snapshot of this name.
func (sn *Snapshots) prepare(ctx context.Context, e entry, snap string) error {
	op := meta.Snapshot{ID: e.ID, Name: snap, Position: scstore.Position{Epoch: 1}, CreatedAtMs: wallclock.Now().UnixMilli()}
	if err := (meta.Command{Op: op}).Validate(); err != nil { // before the work, not after it
		return err
	}
	switch hidden, _ := sn.names.records.past(e, snap); {
	case hidden.point:
		return scstore.Hint(scstore.ErrExists, "a restore point has this name")
	case isKept(meta.Snap{Name: snap}):
		return scstore.Hint(scstore.ErrInvalid, "names that begin with %s are reserved for copies", replica.CopyPrefix)
	case e.snapshot(snap) != nil:
		return scstore.Hint(scstore.ErrExists, "choose another name, or remove the existing snapshot first: scstore volume rm %s", shell.Operand(e.Name+"@"+snap))
	}
	if err := sn.owners.mustStay(place{entry: e}); err != nil {
		return err
	}
	return sn.Machines.ForgetPart(ctx, meta.VMSnapshotDisk{Volume: e.ID, Position: e.Head}, snap)
}

// untilComplete adds to an error that a volume is busy how long that lasts, if the reason is that
// this host still fetches the volume's data.
func (sn *Snapshots) untilComplete(e entry, err error) error {
	if !errors.Is(err, scstore.ErrBusy) {
		return err
	}
	own, failed := sn.locator.own(e)
	if failed != nil || own.missing == 0 || own.source == "" {
		return err
	}
	left := ""
	if own.eta > 0 {
		left = fmt.Sprintf(", for about %s", own.eta.Round(time.Second))
	}
	return scstore.Hint(err, "try again when this host has all data of the volume: %d MiB are still being fetched from host %s%s", own.missing>>20, own.source, left)
}

// Rollback returns a volume to a snapshot or a restore point. It first keeps the present content as a restore point.
// Later snapshots stay.
func (sn *Snapshots) Rollback(ctx context.Context, name string, o api.RemoveOptions, progress func(done, total int64)) (api.Rollback, error) {
	if o.Purge {
		return api.Rollback{}, fmt.Errorf("roll back to %q: only a removal can purge: %w", name, scstore.ErrInvalid)
	}
	return atOwner(ctx, sn.owners, name, func(owner peers.Host) (api.Rollback, error) {
		return owner.Rollback(ctx, name, o, progress)
	}, func(ctx context.Context) (out api.Rollback, err error) {
		if ctx, err = sn.names.Ready(ctx, name); err == nil {
			out, err = sn.rollback(ctx, name, o, true, progress)
		}
		if err != nil {
			err = fmt.Errorf("roll back to %q: %w", name, err)
		}
		return out, err
	})
}

// rollbackTarget finds the snapshot to which a volume of this host is to return.
func (sn *Snapshots) rollbackTarget(ctx context.Context, name string) (place, error) {
	p, err := sn.names.find(ctx, api.KindVolume, name)
	if err != nil {
		return p, err
	}
	if p.snap == nil {
		return p, scstore.Hint(fmt.Errorf("it is not a snapshot: %w", scstore.ErrInvalid), "list the snapshots with scstore volume info %s", shell.Operand(name))
	}
	return p, sn.owners.mustStay(p)
}

// rollback returns a volume that this host owns to a snapshot. Without alone, the caller has kept the present content
// of its VM, and has reserved the space.
func (sn *Snapshots) rollback(ctx context.Context, name string, o api.RemoveOptions, alone bool, progress func(done, total int64)) (api.Rollback, error) {
	p, err := sn.rollbackTarget(ctx, name)
	if err != nil {
		return api.Rollback{}, err
	}
	whole := place{entry: p.entry}
	in := at(sn.Here, whole, users.Rollback)
	in.force = o.Force
	prepare := func(ctx context.Context) error {
		if _, err := sn.users.check(ctx, in); err != nil { // nobody should wait for a refusal
			return err
		}
		return replica.PrepareRollback(ctx, sn.Replicas, p.ID, p.snap.Position, progress)
	}
	var pause *history.Pause
	if alone && !o.DryRun {
		if pause, err = sn.History.Recorder.Pause(ctx, p.ID, p.group, p.snap.Name, prepare); err != nil {
			return api.Rollback{}, err
		}
		defer pause.End()
	} else if err := prepare(ctx); err != nil {
		return api.Rollback{}, err
	}
	interrupted, err := sn.users.check(ctx, in) // others may have come while the data arrived
	if err != nil {
		return api.Rollback{}, err
	}
	out := api.Rollback{Snapshot: p.name(), DryRun: o.DryRun, ClosedConns: users.Connections(interrupted.users), Interrupted: api.NameUsers(interrupted.users)}
	if out.LostBytes, err = sn.Replicas.WrittenSince(ctx, p.ID, p.snap.Position); err != nil {
		return out, err
	}
	if alone {
		space, err := replica.ReserveRollback(ctx, sn.Replicas, map[scstore.VolumeID]scstore.Position{p.ID: p.snap.Position}, o.DryRun)
		if err != nil {
			return out, err
		}
		defer space.End()
	}
	if o.DryRun {
		return out, nil
	}
	s := sn.uses.slot(whole.key())
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := sn.users.evict(ctx, in, s); err != nil {
		return out, err
	}
	if alone {
		if out.Undo, err = pause.KeepPresent(ctx, meta.PointUndo); err != nil {
			return out, err
		}
	}
	if err := sn.Replicas.RollBack(ctx, p.ID, p.snap.Position, progress); err != nil {
		return out, err
	}
	sn.sizes.wentBack(ctx, p)
	sn.touch(p.ID) // the time in a file's content knows nothing of writes over NBD
	sn.Logger.Info("volume rolled back", "volume", p.Name, "volume_id", p.ID, "snapshot", p.snap.Name, "bytes", out.LostBytes)
	return out, notSecured(sn.Protection.Securer.Secure(ctx, p.ID, p.group))
}

// Diff lists the ranges from offset on that may differ between two snapshots of a volume.
func (sn *Snapshots) Diff(ctx context.Context, name, since string, offset int64) (api.Diff, error) {
	out, err := sn.diff(ctx, name, since, offset)
	if err != nil {
		return api.Diff{}, fmt.Errorf("compare %q with %q: %w", name, since, err)
	}
	return out, nil
}

func (sn *Snapshots) diff(ctx context.Context, name, since string, offset int64) (out api.Diff, err error) {
	from, err := sn.names.find(ctx, api.KindVolume, since)
	if err != nil {
		return out, err
	}
	to, err := sn.names.find(ctx, api.KindVolume, name)
	if err != nil {
		return out, err
	}
	if from.snap == nil || to.snap == nil || from.ID != to.ID || offset < 0 {
		return out, scstore.Hint(fmt.Errorf("they are not two snapshots of one volume: %w", scstore.ErrInvalid), "create a snapshot first: scstore volume snapshot %s", shell.Operand(to.Name+"@NAME"))
	}
	extents, err := sn.Replicas.Diff(ctx, to.ID, from.snap.Position, to.snap.Position, scstore.BlockIndex(offset/scstore.BlockSize), api.MaxDiffRanges)
	if errors.Is(err, scstore.ErrNotFound) {
		err = scstore.Hint(fmt.Errorf("this host does not have both snapshots: %w", scstore.ErrAbsent), "run the command on a host that has them: see scstore volume info %s", shell.Operand(to.Name))
	}
	if err != nil {
		return out, err
	}
	end := max(from.capacity(), to.capacity())
	if end == file.Capacity {
		end = file.MaxBytes // without the trailer
	}
	out.Ranges = []api.Range{}
	for _, e := range extents {
		first := int64(e.First) * scstore.BlockSize
		if length := min(int64(e.Count)*scstore.BlockSize, end-first); length > 0 {
			out.Ranges = append(out.Ranges, api.Range{OffsetBytes: first, LengthBytes: length})
		}
	}
	if len(extents) == api.MaxDiffRanges {
		out.NextBytes = int64(extents[len(extents)-1].End()) * scstore.BlockSize
	}
	return out, nil
}
