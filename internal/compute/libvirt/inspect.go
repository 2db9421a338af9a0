package libvirt

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/storage/guests"
)

const (
	// inspectInterval is the time between two looks at the status files of the running domains.
	inspectInterval = 500 * time.Millisecond
	// inspectAgain follows an inspection that has failed, or that of a domain whose status file cannot be seen.
	inspectAgain = 10 * time.Second
)

// Bypasses are the notes about domains that write past their volumes.
type Bypasses interface {
	// List returns the notes that this host has written.
	List() map[scstore.VolumeID]guests.Bypass
	// Set replaces the note of a volume, or removes it for nil.
	Set(ctx context.Context, id scstore.VolumeID, note *guests.Bypass) error
}

// Inspector reads the XML of each running domain whenever that has changed, because libvirt calls no hook then. It marks
// the run, and notes the volumes over which a snapshot has put a file.
type Inspector struct {
	Socket   *Socket
	NBD      string // the host's ordinary socket
	Bypasses Bypasses
	Logger   *slog.Logger

	mu   sync.Mutex
	last map[guests.Process]*inspection
}

// inspection is the latest one of a domain. Inspector.mu guards it.
type inspection struct {
	running bool
	status  time.Time // of the status file before it began
	again   time.Time // when the next one is due in any case; zero: never
}

// Serve runs until ctx ends. A domain whose daemon is slow delays no other.
func (in *Inspector) Serve(ctx context.Context) {
	var inspections errgroup.Group
	inspections.SetLimit(maxResumes)
	for swept := time.Now(); ctx.Err() == nil; {
		running, pause := domains(in.Socket.Guests), idleInterval
		if len(running) > 0 {
			pause = inspectInterval
		}
		in.startDue(ctx, running, &inspections)
		if time.Since(swept) > inspectAgain {
			swept = time.Now()
			inspections.TryGo(func() error { in.sweep(ctx); return nil })
		}
		select {
		case <-ctx.Done():
		case <-in.Socket.Guests.Arrived():
		case <-time.After(pause):
		}
	}
	_ = inspections.Wait() // each has logged its error
}

func (in *Inspector) startDue(ctx context.Context, running []guests.Process, inspections *errgroup.Group) {
	in.mu.Lock()
	defer in.mu.Unlock()
	before := in.last
	in.last = map[guests.Process]*inspection{}
	for _, p := range running {
		last := cmp.Or(before[p], &inspection{again: time.Now().Add(-inspectAgain)})
		in.last[p] = last
		var status time.Time
		if info, err := os.Stat(p.StatusPath()); err == nil {
			status = info.ModTime()
		}
		if last.running || status.Equal(last.status) && (last.again.IsZero() || time.Now().Before(last.again)) {
			continue
		}
		last.running = inspections.TryGo(func() error {
			result := inspection{status: status}
			if err := in.inspect(ctx, p); err != nil || status.IsZero() {
				in.Logger.Debug("a domain will be inspected again", "domain", p.Domain, "err", err) // doctor reports it
				result.again = time.Now().Add(inspectAgain)
			}
			in.mu.Lock()
			defer in.mu.Unlock()
			*last = result
			return nil
		})
	}
}

func (in *Inspector) sockets() []string {
	settings, _ := in.Socket.Settings() // doctor reports a socket that is not open
	return []string{settings.Socket, in.NBD}
}

func dumpXML(ctx context.Context, p guests.Process) (Domain, error) {
	text, err := virsh(ctx, p, "dumpxml", p.UUID)
	if err != nil {
		return Domain{}, err
	}
	return ParseDomain([]byte(text))
}

// inspect brings the mark and the notes of a running domain up to date.
func (in *Inspector) inspect(ctx context.Context, p guests.Process) error {
	d, err := dumpXML(ctx, p)
	if err != nil {
		return err
	}
	overlays := d.overlays(in.sockets(), p.UUID)
	for _, u := range in.Socket.Guests.Find(func(u guests.Use) bool { return u.Process == p && u.Writes() && !u.Displaced }) {
		err = errors.Join(err, in.Bypasses.Set(ctx, u.Volume, overlays[u.Export]))
	}
	return errors.Join(err, mark(ctx, p, d))
}

// overlays returns a note for each export past which the domain writes, by its guests.ExportSum. The writes to a
// transient disk are meant to be lost.
func (d Domain) overlays(sockets []string, uuid string) map[uint64]*guests.Bypass {
	notes := map[uint64]*guests.Bypass{}
	for _, k := range d.Disks {
		if k.isAt(sockets) || k.ReadOnly != nil || k.Transient != nil {
			continue
		}
		for _, export := range k.exportsBeneath(sockets) {
			notes[guests.ExportSum(export)] = &guests.Bypass{Domain: d.Name, UUID: uuid, Disk: k.Target.Device, Overlay: k.name()}
		}
	}
	return notes
}

// sweep removes the notes that no longer hold, of volumes that their domains do not have open. A domain that is shut off
// still has its writes in the overlay, so its note stays until libvirt says that it has given up that file or the volume.
func (in *Inspector) sweep(ctx context.Context) {
	for id, note := range in.Bypasses.List() {
		if len(in.Socket.Guests.Find(func(u guests.Use) bool { return u.Volume == id && u.UUID == note.UUID })) > 0 {
			continue
		}
		d, err := dumpXML(ctx, guests.Process{PID: os.Getpid(), UUID: note.UUID})
		undefined := err != nil && strings.Contains(err.Error(), "failed to get domain")
		if undefined || err == nil && (!d.hasLayer(note.Overlay) || d.ID != "" && len(d.overlays(in.sockets(), "")) == 0) {
			_ = in.Bypasses.Set(ctx, id, nil) // the next sweep repeats it
		}
	}
}
