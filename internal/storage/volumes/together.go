package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/replica"
)

// CreateSnapshots is that of api.Announcing.
func (sn *Snapshots) CreateSnapshots(ctx context.Context, req api.CreateSnapshots, progress func(done, total int64)) (api.List, error) {
	if err := checkCount(req.Names); err != nil {
		return api.List{}, err
	}
	var volumes, snaps []string
	for _, name := range req.Names {
		volume, snap, err := sn.split(name)
		if err != nil {
			return api.List{}, err
		}
		volumes, snaps = append(volumes, volume), append(snaps, snap)
	}
	return atOwner(ctx, sn.owners, req.Names[0], func(owner peers.Host) (api.List, error) {
		return withCurrentRelease(owner, func(c *api.Client) (api.List, error) { return c.CreateSnapshots(ctx, req, progress) })
	}, func(ctx context.Context) (out api.List, err error) {
		if err := sn.snapshotAll(ctx, volumes, snaps, orSilent(progress)); err != nil {
			return out, fmt.Errorf("snapshots %s: %w", shell.Some(req.Names), err)
		}
		for i, name := range req.Names {
			if err := sn.secure(ctx, volumes[i]); err != nil {
				return out, fmt.Errorf("snapshot %q: %w", name, err)
			}
			v, err := sn.catalog.Get(ctx, api.KindVolume, name)
			if err != nil {
				return out, err
			}
			out.Volumes = append(out.Volumes, v)
		}
		return out, nil
	})
}

// snapshotAll creates snapshots of volumes that this host owns. After an error it removes those that it has created.
func (sn *Snapshots) snapshotAll(ctx context.Context, volumes, snaps []string, progress func(done, total int64)) error {
	ctx, places, err := sn.owners.ownAll(ctx, volumes)
	if err != nil {
		return err
	}
	names := map[scstore.VolumeID]string{}
	for i, p := range places {
		if err := sn.prepare(ctx, p.entry, snaps[i]); err != nil {
			return err
		}
		names[p.ID] = snaps[i]
	}
	named, err := replica.SnapshotTogether(ctx, sn.Replicas, names, progress)
	for _, p := range places {
		if err == nil || !slices.Contains(named, p.ID) {
			continue
		}
		if _, failed := sn.propose(retry.Anew(ctx), p.group, meta.DeleteSnapshot{ID: p.ID, Name: names[p.ID]}); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s@%s may remain: %w", p.Name, names[p.ID], failed))
		}
	}
	return err
}
