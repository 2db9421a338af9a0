package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/annex"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control"
)

// orderKey, with the id of a new volume, is the entry of the annex with the order of a restore that has not created everything yet.
const orderKey = "backup/order/"

// orderPoll is the time between two looks at the orders while there are any.
const orderPoll = 5 * time.Second

// order is what a host needs to finish a restore after a crash. It is stored as JSON, so the names of its fields there must
// not change.
type order struct {
	Host    meta.HostID                           `json:"host"`
	Target  string                                `json:"target"`
	Backup  archive.Backup                        `json:"backup"`
	Name    string                                `json:"name"`
	VM      bool                                  `json:"vm,omitempty"`
	Volumes map[scstore.VolumeID]scstore.VolumeID `json:"volumes"` // as in restoration
	Account string                                `json:"account,omitempty"`
	Rights  *caller.Rights                        `json:"rights,omitempty"` // nil unless an account has asked
}

// orders finishes the restores that a crash of this host has interrupted.
type orders struct {
	*state
	running sync.Map // has the keys of the orders that a command is carrying out
}

// place records the order of a restore. The caller calls done when it has created everything, or removed it again.
func (od *orders) place(ctx context.Context, r *restoration) (done func(context.Context), _ error) {
	o := order{Host: od.Here, Target: r.place.Name, Backup: r.manifest.Backup, Name: r.out.Name, VM: r.machine != nil, Volumes: r.ids}
	if caller.IsAccount(ctx) {
		o.Account, o.Rights = caller.Of(ctx), new(caller.RightsOf(ctx))
	}
	key := orderKey + r.ids[r.manifest.Disks[0].ID].String()
	od.running.Store(key, true)
	if err := putEntry(ctx, od.state, key, 0, &o); err != nil {
		od.running.Delete(key)
		return nil, err
	}
	return func(ctx context.Context) {
		_ = putEntry[order](ctx, od.state, key, od.entryVersion(key), nil) // otherwise the task does it
		od.running.Delete(key)
	}, nil
}

func (od *orders) task() control.Runnable {
	return control.NewQueue(control.Task[control.Single]{
		Name: "interrupted restores", Keys: control.SingleKey, NeedsCurrentState: true, Reconcile: od.reconcile,
		Concerns: func(_ meta.GroupID, op meta.Op) control.Concern[control.Single] {
			put, isPut := op.(annex.Put)
			return control.Concern[control.Single]{All: isPut && strings.HasPrefix(put.Key, orderKey)}
		},
	})
}

func (od *orders) reconcile(ctx context.Context, _ control.Single) (result control.Result, failure error) {
	var entries []annex.Entry
	od.view(meta.GroupNamespace, func(s *meta.State) { entries = s.Annex().Unordered(orderKey) })
	for _, e := range entries {
		result.Again = orderPoll
		if _, runs := od.running.Load(e.Key); runs {
			continue
		}
		o, version := entry[order](od.state, e.Key) // its command may just have ended
		if version == 0 || !od.fallsToThisHost(&o) {
			continue
		}
		err := od.finish(target.Urgent(retry.Ensure(ctx)), &o)
		if err == nil {
			err = putEntry[order](ctx, od.state, e.Key, version, nil)
		}
		failure = errors.Join(failure, err)
	}
	return result, failure
}

func (od *orders) fallsToThisHost(o *order) bool {
	hasLeft := !slices.ContainsFunc(od.storingHosts(), func(h cluster.HostStatus) bool { return h.Disk == o.Host })
	return o.Host == od.Here || hasLeft && od.settingsFamily().Owner == od.Here
}

// finish creates what an order still lacks if all its volumes have their names. Otherwise it removes those that nobody has
// written, so that the command can be repeated. It returns nil when there is no point in another attempt.
func (od *orders) finish(ctx context.Context, o *order) error {
	r := &restoration{state: od.state, ids: o.Volumes, out: api.Restored{Name: o.Name}}
	g, named, untouched := od.volumesOf(o)
	if len(named) < len(o.Volumes) {
		r.undo(ctx, untouched)
		return nil
	}
	if o.Rights != nil {
		ctx = caller.As(ctx, o.Account, *o.Rights)
	}
	err := r.reread(ctx, o)
	if err == nil && o.VM && !od.hasNamedVM(g, r.ids[r.manifest.Disks[0].ID]) {
		err = r.createVM(ctx, g)
	}
	text := fmt.Sprintf("the restore of %s was interrupted, and has been completed", o.Name)
	switch {
	case err == nil:
		r.completeVolumes(ctx, g)
	case errors.Is(err, scstore.ErrExists), errors.Is(err, scstore.ErrCorrupt), errors.Is(err, scstore.ErrNotFound):
		text = fmt.Sprintf("the restore of %s was interrupted, and has only created its volumes: %v", o.Name, err)
	default:
		return fmt.Errorf("complete the restore of %s: %w", o.Name, err)
	}
	od.Tell(ctx, api.Event{Kind: api.EventBackup, Subject: o.Name, Text: strings.Join(append([]string{text}, r.out.Warnings...), "; ")})
	return nil
}

// volumesOf returns the group of the volumes of an order, the names that they have got, and those of the unwritten ones.
func (od *orders) volumesOf(o *order) (g meta.GroupID, named, untouched []string) {
	for id := range maps.Values(o.Volumes) {
		var path string
		od.view(meta.GroupNamespace, func(s *meta.State) {
			inode, _ := s.Inode(id)
			path, _ = s.Path(id)
			g = max(g, inode.Group)
		})
		if path == "" {
			continue
		}
		var record meta.Record
		od.view(g, func(s *meta.State) { record, _ = s.Get(id) })
		if named = append(named, path); record.Head == meta.Restored && !od.Disks.Unsealed(id, meta.Restored) {
			untouched = append(untouched, path)
		}
	}
	return g, named, untouched
}

func (od *orders) hasNamedVM(g meta.GroupID, disk scstore.VolumeID) (has bool) {
	var vm meta.PlacedVM
	od.view(g, func(s *meta.State) { vm, has = s.VMOf(disk) })
	od.view(meta.GroupNamespace, func(s *meta.State) {
		name, _ := s.VMName(vm.Name)
		has = has && name.ID == vm.ID
	})
	return has
}

// reread reads the backup of an order again.
func (r *restoration) reread(ctx context.Context, o *order) (err error) {
	if r.place, err = r.targets.named(o.Target); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	if r.manifest, err = r.place.Manifest(ctx, o.Backup); err != nil {
		return r.place.failed(err)
	}
	r.manifest.Disks = slices.DeleteFunc(r.manifest.Disks, func(d archive.Disk) bool { return o.Volumes[d.ID].IsZero() })
	r.out.OtherCluster = r.manifest.Cluster != r.clusterID()
	return r.readDefinition(o.VM)
}
