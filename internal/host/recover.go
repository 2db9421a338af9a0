package host

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/volumes"
)

// Recover makes the host in o.Dir, which must not be in use, the only member of a new incarnation of its cluster.
// With dryRun it only describes that. Errors: ErrNotFound, ErrBusy; those of cluster.ReadRemains.
func Recover(ctx context.Context, o Options, dryRun bool) (report api.Recovery, err error) {
	if o, err = o.withDefaults(); err != nil {
		return report, err
	}
	h := newHost(o)
	defer func() { err = errors.Join(err, h.Close()) }()
	if err := h.openFolder(false); err != nil {
		return report, err
	}
	remains, err := cluster.ReadRemains(ctx, o.Dir, h.folder.ID)
	if err != nil {
		return report, fmt.Errorf("read what the host knows: %w", err)
	}
	if report = describeRemains(remains, h.disk()); dryRun {
		report.DryRun = true
		return report, nil
	}
	if err := volumes.MatchNames(remains.States, wallclock.Now().UnixNano()); err != nil {
		return report, fmt.Errorf("match the names with the volumes: %w", err)
	}
	if err := remains.Recover(ctx); err != nil {
		return report, scstore.Hint(fmt.Errorf("recover: %w", err), "repeat the command: the host cannot start until the recovery is complete")
	}
	return report, nil
}

func describeRemains(r *cluster.Remains, here meta.HostID) api.Recovery {
	names := r.States[meta.GroupNamespace]
	hosts := cluster.HostsOf(names)
	out := api.Recovery{Host: hosts.Place(here), Incarnation: r.Incarnation + 1, Admits: r.Admits, Others: []string{}, Volumes: []api.RecoveredVolume{}}
	for disk, h := range hosts {
		if disk != here && h.State != meta.HostRemoved {
			out.Others = append(out.Others, hosts.Place(disk))
		}
	}
	slices.Sort(out.Others)
	var stored volumes.Stored
	for _, g := range append([]meta.GroupID{meta.GroupNamespace}, cluster.VolumeGroupIDs()...) {
		stored.Add(g, r.States[g])
		out.Decisions += r.States[g].Applied()
	}
	for _, v := range stored.List() {
		row := api.RecoveredVolume{Name: v.Name, Head: v.Head, Copies: map[string]scstore.Position{}}
		if v.Holder != "" {
			row.Owner = hosts.Place(v.Holder)
		}
		for _, s := range r.States {
			for _, c := range s.Replicas(v.ID) {
				if c.Disk != v.Holder && c.Complete != (scstore.Position{}) {
					row.Copies[hosts.Place(c.Disk)] = c.Complete
				}
			}
		}
		out.Volumes = append(out.Volumes, row)
	}
	return out
}

// rescue gives the data of volumes that a recovery has forgotten new names.
func (h *Host) rescue(ctx context.Context) {
	if h.cluster.Incarnation() == 1 {
		return
	}
	for _, id := range h.replicas.Forgotten(ctx) {
		name := fmt.Sprintf("forgotten-%s-%.8s", h.cluster.Host(), id)
		if err := h.replicas.Rescue(id, func(from replica.Device) error { return h.copyTo(retry.Begin(ctx, 0, nil), name, from) }); err != nil {
			h.log.Error("the data of a volume that the recovery has forgotten stay without a name until the next start", "volume", id, "err", err)
			continue
		}
		h.audit.Tell(ctx, api.Event{Kind: string(api.KindVolume), Subject: name, Text: fmt.Sprintf("volume %s has the data of %s, which the recovery has forgotten", name, id)})
	}
}

// rescueBytes are copied at a time.
const rescueBytes = 1 << 20

// copyTo copies a device to a volume, which it creates unless an interrupted call has.
func (h *Host) copyTo(ctx context.Context, name string, from replica.Device) error {
	if _, err := h.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: from.Size()}); err != nil && !errors.Is(err, scstore.ErrExists) {
		return err
	}
	to, err := h.Disks.Open(ctx, name)
	if err != nil {
		return err
	}
	buf := make([]byte, rescueBytes)
	for at := int64(0); at < from.Size() && err == nil; {
		var parts []scstore.Range
		if parts, err = from.Status(at, from.Size()-at, nil); err != nil {
			break
		}
		n := parts[0].Length
		if parts[0].State != scstore.RangeHole {
			n = min(n, rescueBytes)
			if _, err = from.ReadAt(buf[:n], at, nil); err == nil {
				_, err = to.File(ctx).WriteAt(buf[:n], at)
			}
		}
		at, err = at+n, errors.Join(err, context.Cause(ctx))
	}
	return errors.Join(err, to.File(ctx).Sync(), to.Close())
}
