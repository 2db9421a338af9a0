package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
)

// checkArrival refuses a migrating or restored domain a volume with other content than it has left. The name may be
// that of another cluster's volume, or the domain may have read a position that the owner has left behind. shown is the
// position that the domain would get, and zero for the owner's present content. Errors: ErrDenied.
func (e *Exports) checkArrival(ctx context.Context, p place, export string, shown scstore.Position, announced bool) error {
	guest, known := e.useOf(ctx, p)
	switch awaited, withDisks := guest.Arrival(); {
	case known || withDisks:
		return nil
	case !awaited:
		return e.memory.confirm(ctx, guest.Process, export, p)
	case p.readOnly():
		return e.checkNotReplaced(ctx, p, export, guest.UUID)
	}
	q := question{of: p, onlyNBD: true}
	if announced {
		q.hosts = []meta.HostID{p.Holder}
	}
	found, here := e.users.find(ctx, q), e.hostName(e.Here)
	isSource := func(u api.VolumeUser) bool {
		sameDomain := u.Kind == api.UserDomain && cmp.Or(u.UUID, guest.UUID) == guest.UUID // release 0.4 gives no UUID
		return sameDomain && u.Host != here && u.Snapshot == "" && (u.Writes || e.showsSame(ctx, p, u.Position, shown))
	}
	if announced && len(found.unknown) > 0 || slices.ContainsFunc(found.users, isSource) { // the owner may be restarting
		return nil
	}
	return fmt.Errorf("at no other host of this cluster does the domain have volume %q as it is now, so it is not the disk of the migrating guest: %w", p.Name, scstore.ErrDenied)
}

// checkNotReplaced is checkArrival for an image or a snapshot. Its source need not know of the use, if that has begun
// under release 0.4. Errors: ErrDenied.
func (e *Exports) checkNotReplaced(ctx context.Context, p place, export, uuid string) error {
	for _, u := range e.users.find(ctx, question{export: export, onlyNBD: true}).users {
		if u.UUID == uuid && (u.State == users.Lost || u.Volume != p.key().id) {
			return fmt.Errorf("%q was replaced, so it is not the disk of the migrating guest: %w", export, scstore.ErrDenied)
		}
	}
	return nil
}

// showsSame reports whether a reader's position is known to have the content that a new connection here gets.
func (e *Exports) showsSame(ctx context.Context, p place, read *scstore.Position, shown scstore.Position) bool {
	if read == nil {
		return false
	}
	if p.Holder == e.Here {
		shown, _ = replica.Advancer{Set: e.Replicas}.Present(ctx, p.ID) // the comparison fails for the zero position
	}
	same, _ := replica.SameContent(ctx, e.Replicas, p.ID, *read, shown) // what cannot be compared is not known
	return same
}
