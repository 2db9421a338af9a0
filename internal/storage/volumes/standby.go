package volumes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
	"scstore/nbd"
)

// This file has what exports do for the guests of other platforms, which scstore knows only as NBD clients.

// standby returns the standby of an export, if a move to this host is announced and the client may write.
func (e *Exports) standby(ctx context.Context, p place, name string) (sb *replica.Standby) {
	if !e.expects(p) || !e.mayWrite(ctx, p, name) {
		return nil
	}
	retry.Until(ctx, currentTimeout, func() bool { // after a start, this host first has to know that its state is current
		sb = e.announcements().Standby(p.ID, p.group)
		return sb != nil || !e.expects(p)
	})
	return sb
}

// expects reports whether a move of a volume to this host is announced.
func (e *Exports) expects(p place) bool {
	if p.readOnly() || p.Phase != meta.PhaseMoving {
		return false
	}
	a, ok := e.announcements().Of(p.ID)
	return ok && a.To == e.Here
}

// admitGuest refuses a QEMU that would damage a volume, or itself. It counts as a writer already, so that two
// of them see each other. Errors: ErrBusy, ErrReadOnly.
func (e *Exports) admitGuest(ctx context.Context, p place, readOnly, announced bool) error {
	if p.readOnly() {
		return nil
	}
	strict := announced || guests.IsManaged(ctx)
	u, known := e.useOf(ctx, p)
	switch {
	case known && (readOnly || strict && u.Displaced): // a read-only export would make its disk read-only for good, or make QEMU abort
		return fmt.Errorf("the volume cannot be written here now: %w", scstore.ErrReadOnly)
	case !strict || known || readOnly || u.Domain == "":
		return nil
	case announced && !u.Incoming:
		// The hook cannot tell a live migration from a start that follows virsh migrate --offline.
		if err := e.users.checkNoWriter(ctx, p.Holder, p, nil); err != nil {
			return err
		}
	}
	// The hook sees neither a disk that is added to a running domain, nor a start that has not opened its disks yet.
	return e.users.checkNoWriter(ctx, e.Here, p, func(other api.VolumeUser) bool {
		return other.Name == u.String() || other.State == users.Starting && other.Guest == u.Domain
	})
}

// keptForDomain reports whether a libvirt domain writes a volume, and the client of ctx is no domain. admitGuest refuses
// a second domain.
func (e *Exports) keptForDomain(ctx context.Context, p place) bool {
	for _, u := range e.uses.guests.Find(func(u guests.Use) bool { return u.Volume == p.ID && u.Writes() && u.Domain != "" }) {
		if !u.Displaced && u.Alive() {
			client, _ := guestOf(ctx)
			return client.Domain == ""
		}
	}
	return false
}

// useOf returns the use of a volume by the client of ctx, if that is a QEMU that has had it open before. Otherwise only the
// process is set, and only for a QEMU.
func (e *Exports) useOf(ctx context.Context, p place) (u guests.Use, known bool) {
	guest, ok := guestOf(ctx)
	if !ok {
		return u, false
	}
	if list := e.uses.guests.Find(func(u guests.Use) bool { return u.Process == guest && u.Volume == p.key().id && u.Fixed == p.fixed() }); len(list) > 0 {
		return list[0], true
	}
	return guests.Use{Process: guest}, false
}

func guestOf(ctx context.Context) (guests.Process, bool) {
	_, pid := nbd.ClientOf(ctx)
	return guests.Identify(pid)
}

// attach returns nbd.Export.Attach for a writable export.
func (e *Exports) attach(ctx context.Context, p place, name string, u *use) func() func(left, wrote bool) {
	return func() func(left, wrote bool) {
		since, detach := time.Now(), func(bool, bool) {}
		guest, isGuest := guestOf(ctx)
		if isGuest {
			detach = e.uses.guests.Attach(guests.Use{Process: guest, Volume: p.ID, Export: guests.ExportSum(name), Fence: p.Fence, Managed: guests.IsManaged(ctx)})
			e.users.local.starts.end(p.ID, guest.Domain)
			e.memory.opened(guest, name)
		}
		if p.Phase == meta.PhaseMoving {
			e.watcher.wakeUp()
		}
		return func(left, wrote bool) {
			if detach(left, errors.Is(context.Cause(u.revoked), replica.ErrFollowed)); left {
				e.watcher.leaves(departure{p.ID, since, wrote || isGuest})
			}
		}
	}
}

// attachReader returns nbd.Export.Attach for a guest that reads an export and cannot write it.
func (e *Exports) attachReader(ctx context.Context, p place, name string, content guests.Fixed) func() func(left, wrote bool) {
	return func() func(left, wrote bool) {
		guest, _ := guestOf(ctx) // if it has ended meanwhile, so does its connection
		e.memory.opened(guest, name)
		detach := e.uses.guests.Attach(guests.Use{Process: guest, Volume: p.key().id, Fixed: content, Export: guests.ExportSum(name), Managed: guests.IsManaged(ctx)})
		return func(left, _ bool) { detach(left, false) }
	}
}

// fixed identifies the content of a place that is read-only, and is zero for a volume.
func (p place) fixed() guests.Fixed {
	if !p.readOnly() {
		return guests.Fixed{}
	}
	_, at := p.baseOf()
	return p.fixedAt(at)
}

// fixedAt identifies what a reader of a place sees. The zero position stands for a volume as its owner writes it.
func (p place) fixedAt(at scstore.Position) guests.Fixed {
	return guests.Fixed{Snapshot: guests.ExportSum(p.key().snap), Position: guests.ExportSum(at.String())}
}

// openStandby opens a volume at the destination of its announced move.
func (e *Exports) openStandby(ctx context.Context, p place, sb *replica.Standby, client api.VolumeUser) (*use, *nbd.Standby, error) {
	u, err := e.uses.join(p, client)
	if err != nil {
		return nil, nil, err
	}
	u.bind(ctx, p, sb.Device())
	ctx, cancel := context.WithTimeout(ctx, currentTimeout)
	defer cancel()
	remote, err := fileSize(sb.Remote(ctx))
	if err != nil {
		return nil, nil, errors.Join(err, u.release())
	}
	u.device = sized{u.device, remote.Size()}
	guest, _ := guestOf(ctx)
	copies := false // it stays set, because QEMU writes the metadata of qcow2 when the migration has failed
	refusal := func() error {
		if !copies {
			_, copies = guest.Arrival()
		}
		if copies { // the write would take the volume from the guest, which still runs at the source
			return fmt.Errorf("virsh migrate --copy-storage-all would copy volume %q onto itself: leave that option out: %w", p.Name, scstore.ErrDenied)
		}
		return nil
	}
	return u, &nbd.Standby{Open: sb.Remote, Take: sb.Take, Refusal: refusal, Over: sb.Over()}, nil
}
