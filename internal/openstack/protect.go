package openstack

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/asker"
)

// protecting is a service that removes no locked server and no protected image.
type protecting struct {
	api.Service
	log     Log
	servers *table[server]
	images  *table[image]
}

// Protect returns the service for the other APIs. This one checks its locks itself, and lets an admin pass them.
func Protect(s api.Service, log Log) api.Service {
	all := newRecords(log)
	return protecting{s, log, all.servers, all.images}
}

// applies reports whether a request gets as far as a protection. One that another host passes on has got past it there.
func applies(ctx context.Context, name string) bool {
	_, passedOn := asker.Host(ctx)
	return !passedOn && asker.Need(ctx, scstore.RoleOperator, name) == nil
}

func (p protecting) RemoveVM(ctx context.Context, name string, o api.RemoveOptions) (api.VMRemoval, error) {
	if s, found := serverOf(p.log, p.servers, name); found && s.Locked && applies(ctx, name) {
		return api.VMRemoval{}, scstore.Hint(fmt.Errorf("virtual machine %q is locked: %w", name, scstore.ErrDenied), "unlock it first: openstack server unlock %s", s.ID)
	}
	return p.Service.RemoveVM(ctx, name, o)
}

func (p protecting) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	if protected := where(p.images.all(), func(i image) bool { return i.Protected }); len(protected) > 0 && applies(ctx, name) {
		v, _ := p.Get(ctx, kind, name) // the removal reports the error
		if i := slices.IndexFunc(protected, func(i image) bool { return i.Volume == idOf(v.ID) }); i >= 0 {
			return api.Removal{}, scstore.Hint(fmt.Errorf("image %q is protected: %w", name, scstore.ErrDenied), "end that first: openstack image set --unprotected %s", protected[i].ID)
		}
	}
	return p.Service.Remove(ctx, kind, name, o)
}

// serverOf returns the record of a VM.
func serverOf(log Log, servers *table[server], vm string) (server, bool) {
	var name meta.VMName
	_ = log.View(meta.GroupNamespace, func(s *meta.State) { name, _ = s.VMName(vm) }) // the log only fails when the host ends
	id := name.ID.String()
	return find(servers.all(), func(s server) bool { return s.VM == id })
}

// AdminLocks returns a function that reports whether a role in the cluster has locked a VM. Such a lock stops all changes
// in every API.
func AdminLocks(log Log) func(vm string) bool {
	servers := newRecords(log).servers
	return func(vm string) bool {
		s, _ := serverOf(log, servers, vm)
		return s.LockedBy >= scstore.RankClusterOperator
	}
}
