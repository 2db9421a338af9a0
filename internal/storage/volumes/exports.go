package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/users"
	"scstore/nbd"
)

// Exports are the exports of the NBD server: volumes for writing, images and snapshots for
// reading. While a virtual machine uses a volume, only that VM can write it.
type Exports struct {
	*state
	records *records
	names   *Names
	uses    *uses
	users   *Users
	watcher *Watcher
	memory  *SavedMemory
}

// List returns all names.
func (e *Exports) List(context.Context) ([]nbd.ExportInfo, error) {
	var list []nbd.ExportInfo
	places, err := e.records.places()
	if err != nil {
		return nil, fmt.Errorf("list exports: %w", err)
	}
	for _, p := range places {
		list = append(list, nbd.ExportInfo{Name: p.name(), Description: string(p.kind())})
	}
	return list, nil
}

// Open opens an export for one connection. All connections of an export share one open
// volume (I2), so that a flush on one covers the acknowledged writes of all.
func (e *Exports) Open(ctx context.Context, name string) (nbd.Export, error) {
	p, err := e.find(ctx, e.NameOf(ctx, api.RecordVolume, name))
	if err != nil {
		return nbd.Export{}, fmt.Errorf("open export: %w", err)
	}
	if strings.HasPrefix(name, byID) {
		if guests.IsManaged(ctx) {
			return nbd.Export{}, fmt.Errorf("export %q is for the VMs that scstore runs: %w", name, scstore.ErrNotFound)
		}
		if x, arrives := e.Machines.Arriving(p.Record, p.group); arrives {
			return x, nil
		}
	} else if lost, err := e.lostUse(ctx, p, name); err != nil {
		return nbd.Export{}, err
	} else if lost != nil {
		return e.lostExport(p, *lost), nil
	}
	client := e.client(ctx, p, name)
	u, standby, err := e.open(ctx, p, name, client)
	if err != nil {
		return nbd.Export{}, fmt.Errorf("open export %q: %w", name, err)
	}
	device, err := e.deviceFor(ctx, p, name, u, standby != nil)
	if err != nil {
		return nbd.Export{}, errors.Join(fmt.Errorf("open export %q: %w", name, err), u.release())
	}
	content := cmp.Or(p.fixed(), p.fixedAt(u.at))
	if lost := e.outdatedReader(ctx, p, name, content); lost != nil {
		return e.lostExport(p, *lost), u.release()
	}
	var attach func() func(left, wrote bool)
	if !device.ReadOnly() {
		device = &besideMount{Device: device, changed: func() { e.Mount.Touched(p.ID, e.Tree.Touch(p.ID)) }}
	}
	if !device.ReadOnly() && !strings.HasPrefix(name, byID) {
		attach = e.attach(ctx, p, name, u)
	} else if device.ReadOnly() && users.IsGuest(client) {
		attach = e.attachReader(ctx, p, name, content)
	}
	older := &comparison{all: e.uses, p: p, client: client}
	older.ended, older.end = context.WithCancel(u.revoked)
	throttle, done := e.Throttles.Open(p.ID)
	return nbd.Export{
		Device: device, Name: p.name(), Description: string(p.kind()), Since: p.older(),
		Changed: func(ctx context.Context, since string, off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
			return e.changed(ctx, p, since, off, length, dst)
		},
		Hold: older.hold,
		// If another host owns the volume, a connection sees one position, and the next
		// connection a later one.
		MultiConn: p.readOnly() || !u.device.ReadOnly(),
		Revoked:   older.ended, Gate: u.gate, Throttle: throttle, Standby: standby, Attach: attach,
		Close: func() error {
			done()
			e.Tree.HastenTouch(p.ID)
			return errors.Join(older.release(), u.release())
		},
	}, nil
}

// open begins the use of an export.
func (e *Exports) open(ctx context.Context, p place, name string, client api.VolumeUser) (*use, *nbd.Standby, error) {
	if sb := e.standby(ctx, p, name); sb != nil {
		return e.openStandby(ctx, p, sb, client)
	}
	u, err := e.uses.open(ctx, p, client)
	return u, nil, err
}

// deviceFor returns the device of a use as its client sees it, and records that client.
func (e *Exports) deviceFor(ctx context.Context, p place, name string, u *use, announced bool) (blockdev.Device, error) {
	if !strings.HasPrefix(name, byID) {
		readOnly := e.shown(ctx, p, name, u.device).ReadOnly()
		u.writes(!readOnly) // then shown once more: either its VM sees this writer, or this writer sees the VM
		if err := e.admitGuest(ctx, p, readOnly, announced); err != nil {
			return nil, err
		}
		if err := e.checkArrival(ctx, p, name, u.at, announced); err != nil {
			return nil, err
		}
	}
	if announced {
		return u.device, nil
	}
	return fileSize(e.shown(ctx, p, name, u.device))
}

// byID begins the export's name of a volume that is named by its id.
const byID = api.ExportByID

// find returns the place of an export. The disks of a virtual machine are exported by id, so
// that it finds them again whatever they are called then.
func (e *Exports) find(ctx context.Context, name string) (place, error) {
	text, ok := strings.CutPrefix(name, byID)
	if !ok {
		return e.names.find(ctx, "", name)
	}
	var id scstore.VolumeID
	if err := id.UnmarshalText([]byte(text)); err != nil {
		return place{}, err
	}
	return e.records.byID(id)
}

// sized is a device of which only the beginning is shown.
type sized struct {
	blockdev.Device
	size int64
}

// Size returns the bytes that are shown.
func (s sized) Size() int64 { return s.size }

// fileSize returns a device with the length that the file on it has now, in whole blocks. A
// disk stays as it is.
func fileSize(d blockdev.Device) (blockdev.Device, error) {
	t, isFile, err := file.ReadTrailer(d)
	if err != nil || !isFile {
		return d, err
	}
	return sized{d, wholeBlocks(t.Length)}, nil
}

// shown returns a volume as the clients of an export see it: while a VM or a libvirt domain uses it,
// only that guest can write it. An account needs the role operator for that.
func (e *Exports) shown(ctx context.Context, p place, export string, d blockdev.Device) blockdev.Device {
	if strings.HasPrefix(export, byID) || e.mayWrite(ctx, p, export) {
		return d
	}
	return readOnly{d}
}

func (e *Exports) mayWrite(ctx context.Context, p place, export string) bool {
	vm, ok := e.Machines.MachineOf(p.ID, p.group)
	return (!ok || !e.Machines.UsesDisks(&vm)) && caller.Need(ctx, scstore.RoleOperator, export) == nil && !e.keptForDomain(ctx, p)
}

// readOnly is a device that can only be read.
type readOnly struct{ blockdev.Device }

// ReadOnly returns true.
func (readOnly) ReadOnly() bool { return true }

// NBD lists the exports with their URLs.
func (e *Exports) NBD(context.Context) (api.NBD, error) {
	out := api.NBD{Address: e.NBDAddr.String(), AddressTLS: e.NBDTLS, Exports: []api.NBDExport{}}
	places, err := e.records.places()
	if err != nil {
		return out, fmt.Errorf("list exports: %w", err)
	}
	used, err := e.Machines.DisksInUse()
	if err != nil {
		return out, fmt.Errorf("list exports: %w", err)
	}
	for _, p := range places {
		addr := nbd.Address{Network: e.NBDAddr.Network, Addr: e.NBDAddr.Address, Export: p.name()}
		secure := ""
		if e.NBDTLS != "" {
			secure = nbd.Address{Network: "tls", Addr: e.NBDTLS, Export: p.name()}.String()
		}
		out.Exports = append(out.Exports, api.NBDExport{
			Name: p.name(), ID: p.id(), URLTLS: secure, Kind: p.kind(), SizeBytes: p.sizeBytes(), ReadOnly: p.readOnly() || e.ownedElsewhere(p) && !e.expects(p) || used[p.ID],
			URL: addr.String(), Connections: e.uses.connections(p.key()),
		})
	}
	return out, nil
}

// client describes the client for which an export is opened.
func (e *Exports) client(ctx context.Context, p place, export string) (u api.VolumeUser) {
	address, pid := nbd.ClientOf(ctx)
	switch guest, isGuest := guestOf(ctx); {
	case strings.HasPrefix(export, byID) && (p.readOnly() || len(e.Machines.MachinesUsing(p.Record, p.group)) > 0):
		u = api.VolumeUser{Kind: api.UserVM}
	case isGuest:
		u = guestUser(guest)
	case pid != 0:
		u = api.VolumeUser{Kind: api.UserNBD, Name: shell.Process(pid)}
	default:
		u = api.VolumeUser{Kind: api.UserNBD, Name: strings.TrimSpace("NBD client " + address)}
	}
	u.Connections = 1
	return u
}

// comparison has the older snapshots with which a connection compares its own.
type comparison struct {
	all    *uses
	p      place
	client api.VolumeUser
	ended  context.Context // of the connection
	end    context.CancelFunc
	uses   []*use
}

// hold makes the connection a user of an older snapshot, so that it is not removed meanwhile. A
// forced removal ends the connection. Errors: ErrNotFound.
func (c *comparison) hold(since string) error {
	older := place{entry: c.p.entry, snap: c.p.snapshot(since)}
	if older.snap == nil {
		return fmt.Errorf("snapshot %q of %q: %w", since, c.p.Name, scstore.ErrNotFound)
	}
	u, err := c.all.join(older, c.client)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(u.revoked, c.end)
	u.end = func() { stop() }
	c.uses = append(c.uses, u)
	return nil
}

// release ends the uses.
func (c *comparison) release() (err error) {
	c.end()
	for _, u := range c.uses {
		err = errors.Join(err, u.release())
	}
	return err
}

// changed appends ranges from off on: RangeData for what may differ between the snapshot p and an
// older one. A long answer may end early.
func (e *Exports) changed(ctx context.Context, p place, since string, off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	s := p.snapshot(since)
	if s == nil {
		return dst, fmt.Errorf("snapshot %q of %q: %w", since, p.Name, scstore.ErrNotFound)
	}
	extents, err := e.Replicas.Diff(ctx, p.ID, s.Position, p.snap.Position, scstore.BlockIndex(off/scstore.BlockSize), api.MaxDiffRanges)
	if err != nil {
		return dst, err
	}
	end := off + length
	upTo := func(at int64, state scstore.RangeState) {
		if at = min(at, end); at > off {
			dst = append(dst, scstore.Range{Offset: off, Length: at - off, State: state})
			off = at
		}
	}
	for _, e := range extents {
		upTo(int64(e.First)*scstore.BlockSize, scstore.RangeHole)
		upTo(int64(e.End())*scstore.BlockSize, scstore.RangeData)
	}
	if len(extents) < api.MaxDiffRanges {
		upTo(end, scstore.RangeHole)
	}
	return dst, nil
}
