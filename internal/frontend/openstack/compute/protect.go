package compute

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/seq"
)

// protecting is a service that removes no locked server and no protected image.
type protecting struct {
	api.Service
	c *cloud.Call
}

// Protect returns the service for the other APIs. This one checks its locks itself, and lets an admin pass them.
func Protect(s api.Service, log cluster.Log) api.Service { return protecting{s, cloud.Reader(log)} }

// applies reports whether a request gets as far as a protection. One that another host passes on has got past it there.
func applies(ctx context.Context, name string) bool {
	_, passedOn := caller.Host(ctx)
	return !passedOn && caller.Need(ctx, scstore.RoleOperator, name) == nil
}

func (p protecting) RemoveVM(ctx context.Context, name string, o api.RemoveOptions) (api.VMRemoval, error) {
	if s, found := serverOf(p.c, name); found && s.Locked && applies(ctx, name) {
		return api.VMRemoval{}, scstore.Hint(fmt.Errorf("virtual machine %q is locked: %w", name, scstore.ErrDenied), "unlock it first: openstack server unlock %s", shell.Quote(s.ID))
	}
	return p.Service.RemoveVM(ctx, name, o)
}

func (p protecting) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	if slices.ContainsFunc(image.Table.All(p.c), func(i image.Image) bool { return i.Protected }) && applies(ctx, name) {
		if v, err := p.Get(ctx, kind, name); err == nil { // else the removal reports the error
			if err := (Restrictions{p.c}).CheckUnprotected(v.ID, name); err != nil {
				return api.Removal{}, err
			}
		}
	}
	return p.Service.Remove(ctx, kind, name, o)
}

// serverOf returns the record of a VM.
func serverOf(c *cloud.Call, vm string) (server, bool) {
	var name meta.VMName
	c.Namespace(func(s *meta.State) { name, _ = s.VMName(vm) })
	id := name.ID.String()
	return seq.Find(serverTable.All(c), func(s server) bool { return s.VM == id })
}

// Restrictions tells the other front ends of the locks of servers and the protection of images.
type Restrictions struct{ c *cloud.Call }

// NewRestrictions returns the restrictions that a log has.
func NewRestrictions(log cluster.Log) Restrictions { return Restrictions{cloud.Reader(log)} }

// LockedBy returns the rank of who has locked a VM; RankUnknown if nobody has, or if an earlier release has.
func (r Restrictions) LockedBy(vm string) scstore.Rank {
	s, _ := serverOf(r.c, vm)
	return s.LockedBy
}

// AnyLocked reports whether LockedBy returns a rank for some VM.
func (r Restrictions) AnyLocked() bool {
	return slices.ContainsFunc(serverTable.All(r.c), func(s server) bool { return s.LockedBy != scstore.RankUnknown })
}

// CheckUnprotected returns an error for a protected image. name is for the message. Errors: ErrDenied.
func (r Restrictions) CheckUnprotected(id scstore.VolumeID, name string) error {
	volume := cloud.IDOf(id)
	if i, found := seq.Find(image.Table.All(r.c), func(i image.Image) bool { return i.Protected && i.Volume == volume }); found {
		return scstore.Hint(fmt.Errorf("image %q is protected: %w", name, scstore.ErrDenied), "remove the protection first: openstack image set --unprotected %s", shell.Quote(i.ID))
	}
	return nil
}
