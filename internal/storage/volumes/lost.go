package volumes

import (
	"context"
	"fmt"

	"scstore"
	"scstore/internal/storage/guests"
	"scstore/nbd"
)

// lostUse returns the use of a client whose memory no longer matches what the export p shows, or nil. Errors: ErrBusy if
// its volume is intact under another name.
func (e *Exports) lostUse(ctx context.Context, p place, name string) (*guests.Use, error) {
	u, known := e.useOf(ctx, p)
	switch {
	case known && !u.Writes(): // it is the same content, even if it was in the trash meanwhile
		return nil, nil
	case known && u.Displaced && (u.Taken() || u.Managed || u.Migrated || u.Device != "" || e.expects(p)):
		return &u, nil
	case known && u.Displaced && e.announcements().Changed(p.ID, u.Fence): // any other QEMU may wait for its volume to return
		return &u, nil
	case known || u.PID == 0:
		return nil, nil
	}
	former := e.uses.guests.Find(func(o guests.Use) bool {
		return o.Process == u.Process && o.Export == guests.ExportSum(name) && (o.Connections == 0 || o.Displaced)
	})
	switch {
	case len(former) == 0:
		return nil, nil
	case !former[0].Writes() && !p.readOnly() && former[0].Volume == p.ID: // outdatedReader decides
		return nil, nil
	case former[0].Displaced || !former[0].Writes():
		return &former[0], nil
	}
	return nil, fmt.Errorf("%s has had another volume under this name, and waits until volume %s has it again: %w", u.Process, former[0].Volume, scstore.ErrBusy)
}

// outdatedReader returns the use of a guest that has read other content of a volume than it would get now. A host that
// is not the owner shows each new connection the newest position, which does not fit what the guest has in its caches.
func (e *Exports) outdatedReader(ctx context.Context, p place, name string, content guests.Fixed) *guests.Use {
	guest, ok := guestOf(ctx)
	if !ok || p.readOnly() {
		return nil
	}
	export := guests.ExportSum(name)
	outdated := func(u guests.Use) bool {
		return u.Process == guest && u.Export == export && !u.Writes() && (u.Displaced || u.Fixed != content)
	}
	e.uses.guests.Displace(outdated)
	if list := e.uses.guests.Find(outdated); len(list) > 0 {
		return &list[0]
	}
	return nil
}

// lostExport returns the export for such a client. Every request fails. A refused connection would not do: QEMU flushes
// before it quits, and would wait for its whole reconnect delay.
func (e *Exports) lostExport(p place, u guests.Use) nbd.Export {
	u.Connections = 0
	return nbd.Export{
		Device: lostDisk{p.sizeBytes()}, Name: p.name(), Close: func() error { return nil },
		Attach: func() func(left, wrote bool) {
			detach := e.uses.guests.Attach(u)
			return func(left, _ bool) { detach(left, false) }
		},
	}
}

var errLost = fmt.Errorf("the volume has changed without this guest, which must be started anew: %w", scstore.ErrDenied)

// lostDisk is a blockdev.Device that looks writable, and fails every request.
type lostDisk struct{ size int64 }

func (d lostDisk) Size() int64                 { return d.size }
func (lostDisk) ReadOnly() bool                { return false }
func (lostDisk) WriteAt([]byte, int64) error   { return errLost }
func (lostDisk) Zero(_, _ int64, _ bool) error { return errLost }
func (lostDisk) Discard(_, _ int64) error      { return errLost }
func (lostDisk) Publish() error                { return errLost }
func (lostDisk) Flush(context.Context) error   { return errLost }

func (lostDisk) ReadAt(_ []byte, _ int64, holes []scstore.Range) ([]scstore.Range, error) {
	return holes, errLost
}

func (lostDisk) ReadNowAt(_ []byte, _ int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	return holes, false, errLost
}

func (lostDisk) Status(_, _ int64, dst []scstore.Range) ([]scstore.Range, error) { return dst, errLost }
