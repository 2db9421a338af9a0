package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
)

const (
	// pollPeriod is the polling interval for conditions without a notification.
	pollPeriod = 50 * time.Millisecond
	// leaderTimeout is how long a description waits for the latest decisions. It is longer than an election.
	leaderTimeout = 5 * time.Second
)

// record is the record of a VM, with its group.
type record struct {
	meta.PlacedVM
	group   meta.GroupID
	current bool // the state was at least as new as all on which this host acted before it started
}

// records are the records of the VMs.
type records struct{ Options }

// all returns the VMs of all groups, as this host knows them.
func (r records) all() ([]record, error) { return r.collect((*meta.State).VMs) }

// active is all without the VMs that should be stopped, and are.
func (r records) active() ([]record, error) { return r.collect((*meta.State).ActiveVMs) }

func (r records) collect(of func(*meta.State) []meta.PlacedVM) (list []record, err error) {
	for _, g := range cluster.VolumeGroupIDs() {
		err = errors.Join(err, r.Log.View(g, func(s *meta.State) {
			for _, vm := range of(s) {
				list = append(list, record{PlacedVM: vm, group: g})
			}
		}))
	}
	return list, err
}

// anyHere reports whether this host owns the disks of some VM.
func (r records) anyHere() (here bool, err error) {
	for _, g := range cluster.VolumeGroupIDs() {
		err = errors.Join(err, r.Log.View(g, func(s *meta.State) { here = here || s.HasVMAt(r.Self.Disk) }))
	}
	return here, err
}

// view reads the state of a group: as this host knows it, or up to date.
type view func(g meta.GroupID, f func(*meta.State)) error

// find returns the record of a VM, if there is one.
func (r records) find(id meta.VMID, view view) (vm record, known bool, err error) {
	for _, g := range cluster.VolumeGroupIDs() {
		if err := view(g, func(s *meta.State) {
			vm.PlacedVM, known = s.VM(id)
			vm.current = r.Self.IsCurrent(s)
		}); err != nil || known {
			vm.group = g
			return vm, known, err
		}
	}
	return vm, false, nil
}

// named returns the VM with a name. Errors: ErrNotFound; if the name is known, the group
// of its record is set.
func (r records) named(name string) (vm record, err error) {
	var n meta.VMName
	named, known := false, false
	err = r.Log.View(meta.GroupNamespace, func(s *meta.State) { n, named = s.VMName(name) })
	if err == nil && named {
		vm.group = n.Group
		err = r.Log.View(n.Group, func(s *meta.State) { vm.PlacedVM, known = s.VM(n.ID) })
	}
	if err == nil && !known {
		err = scstore.Hint(fmt.Errorf("virtual machine %q: %w", name, scstore.ErrNotFound), "list the VMs with scstore vm ls")
	}
	return vm, err
}

// latest is named after this host has applied all earlier decisions about the VM.
func (r records) latest(ctx context.Context, name string) (record, error) {
	if err := r.Log.Read(ctx, meta.GroupNamespace, func(*meta.State) {}); err != nil {
		return record{}, err
	}
	vm, err := r.named(name)
	if vm.group == 0 {
		return vm, err
	}
	if err := r.Log.Read(ctx, vm.group, func(*meta.State) {}); err != nil { // also for a record that is not here yet
		return record{}, err
	}
	return r.named(name)
}

// newest is named after this host has applied the decisions about the VM so far, if a
// leader answers soon. Others may have created or moved it a moment ago.
func (r records) newest(ctx context.Context, name string) (record, error) {
	if _, passedOn := caller.Host(ctx); !passedOn { // else the other host has done it
		soon, cancel := context.WithTimeout(ctx, leaderTimeout)
		defer cancel()
		if vm, err := r.latest(soon, name); err == nil {
			return vm, nil
		}
	}
	return r.named(name)
}

// hosts returns the hosts of the cluster, removed ones included.
func (r records) hosts() (hosts cluster.Hosts) {
	_ = r.Log.View(meta.GroupNamespace, func(s *meta.State) { hosts = cluster.HostsOf(s) }) // without them, ids are shown
	return hosts
}

// rulesOf returns the rules of the VM with a name, which need not exist.
func (r records) rulesOf(name string) (rules schedules.Rules) {
	_ = r.Log.View(meta.GroupNamespace, func(s *meta.State) { rules = s.Schedules().Rules(name) }) // the log only fails when the host ends
	return rules
}

// pathOf returns the name of a volume; empty if it has none.
func (r records) pathOf(id scstore.VolumeID) (name string) {
	if !id.IsZero() {
		_ = r.Log.View(meta.GroupNamespace, func(s *meta.State) { name, _ = s.Path(id) }) // the log only fails when the host ends
	}
	return name
}

// nameOf returns the name of a volume, or its id.
func (r records) nameOf(id scstore.VolumeID) string { return cmp.Or(r.pathOf(id), id.String()) }

// propose proposes an operation. It waits for a leader up to the limit of the user's command.
func (r records) propose(ctx context.Context, g meta.GroupID, op meta.Op) error {
	_, err := r.Log.Propose(retry.Ensure(ctx), g, op)
	return err
}

// want records what a VM should do, and returns the number of its latest run.
func (r records) want(ctx context.Context, vm *record, wanted meta.RunState) (run uint64, err error) {
	set, err := r.Log.Propose(retry.Ensure(ctx), vm.group, meta.SetVM{ID: vm.ID, Wanted: wanted})
	return set.Number, err
}

// await waits until a VM's record, as this host has applied it, is as wanted: at least for the limit.
func (r records) await(ctx context.Context, id meta.VMID, limit time.Duration, what string, wanted func(record) (bool, error)) error {
	return retry.Follow(ctx, retry.For{What: what, Err: scstore.ErrBusy}, limit, pollPeriod, func() (_ struct{}, done bool, err error) {
		vm, known, err := r.find(id, r.Log.View)
		if err == nil && !known {
			err = fmt.Errorf("it was removed meanwhile: %w", scstore.ErrNotFound)
		}
		if err == nil {
			done, err = wanted(vm)
		}
		return struct{}{}, done, err
	})
}
