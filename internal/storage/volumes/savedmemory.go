package volumes

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/replica"
)

// SavedMemory binds the memory that libvirt saves to the content of the guest's disks. A guest that continued on other
// content would write its old caches over it.
//
// When a run of a domain ends, the positions of its disks are recorded twice: in a file, because a cluster that is
// shutting down has no quorum, and with each volume in the log, because the memory may be restored at another host.
type SavedMemory struct {
	*state
	names  *Names
	guests *guests.Registry

	restoring sync.Map // by restoredDisk: a func(context.Context, place) error that repeats its check
}

// restoredDisk is an export that the QEMU of a restored domain has yet to open.
type restoredDisk struct{ domain, export string }

// runOf returns what identifies the run of a domain, and the memory that was saved from it.
func runOf(e api.LibvirtEvent) uint64 {
	return guests.ExportSum(cmp.Or(e.Run, e.Domain+"/"+e.ManagedSave))
}

func (m *SavedMemory) file(domain string) stopsFile {
	return stopsFile(filepath.Join(m.Dir, stopsName, strconv.FormatUint(guests.ExportSum(domain), 16)))
}

// Stopped is that of libvirt.Memory.
func (m *SavedMemory) Stopped(ctx context.Context, e api.LibvirtEvent) error {
	file, ended := m.file(e.Domain), stop{Run: runOf(e)}
	earlier, had := file.read(), m.guests.EndRun(e.Domain)
	if _, known := earlier.of(ended.Run); e.Unsaved || known && e.Run == "" && e.ManagedSave != "" { // an earlier run has saved that file
		return nil
	}
	var volumes []stoppedDisk
	for index, name := range slices.Concat(e.Volumes, e.Reads) {
		p, err := m.names.findHere(ctx, "", name)
		if id, known := had[guests.ExportSum(name)]; known && id != p.key().id { // it was renamed or taken away meanwhile
			p, err = m.names.records.byID(id)
		}
		if err != nil || !p.readOnly() && p.Phase == meta.PhaseMoving { // it migrates, or its memory fits no content
			continue
		}
		if d, err := m.present(ctx, p); err == nil {
			d.Index = index
			ended.Disks = append(ended.Disks, d)
			if !p.readOnly() && p.Holder == m.Here {
				volumes = append(volumes, d)
			}
		}
	}
	err := file.write(earlier.with(ended))
	for _, d := range volumes {
		list := parseStops(m.note(d.ID, meta.TagSavedMemory)).with(stop{ended.Run, []stoppedDisk{d}})
		if failed := m.setNote(ctx, d.ID, meta.TagSavedMemory, list.text(meta.MaxSettingBytes)); failed != nil {
			m.Logger.Info("only this host can restore the memory of a domain, if it was saved", "domain", e.Domain, "err", failed)
			return err
		}
	}
	return err
}

// present returns the position of the content that a place has now.
func (m *SavedMemory) present(ctx context.Context, p place) (d stoppedDisk, err error) {
	if p.readOnly() {
		d.ID, d.At = p.baseOf()
		return d, nil
	}
	d.ID = p.ID
	d.At, err = replica.Advancer{Set: m.Replicas}.Present(ctx, p.ID)
	return d, err
}

// Restore is that of libvirt.Memory.
func (m *SavedMemory) Restore(ctx context.Context, e api.LibvirtEvent) error {
	file := m.file(e.Domain)
	earlier := file.read()
	for index, name := range slices.Concat(e.Volumes, e.Reads) {
		ctx, err := m.names.Ready(ctx, name)
		if err != nil {
			return err
		}
		p, err := m.names.find(ctx, "", name)
		if err != nil {
			return err
		}
		check := func(ctx context.Context, p place) error { return m.check(ctx, e, index, p, earlier) }
		if err := check(ctx, p); err != nil {
			return scstore.Hint(fmt.Errorf("%s %q %w", p.kind(), name, err),
				"the old memory would damage the disks: discard it, and boot the guest with virsh start %s --force-boot", shell.Operand(e.Domain))
		}
		m.restoring.Store(restoredDisk{e.Domain, name}, check)
	}
	if ended, known := earlier.of(runOf(e)); known {
		_ = file.write(earlier.with(ended)) // memory that is restored again and again stays among the newest
	}
	return nil
}

// confirm repeats the check of Restore when QEMU opens a disk, because others can change it until then.
func (m *SavedMemory) confirm(ctx context.Context, guest guests.Process, export string, p place) error {
	check, pending := m.restoring.Load(restoredDisk{guest.Domain, export})
	if !pending || !guest.Incoming {
		return nil
	}
	if err := check.(func(context.Context, place) error)(ctx, p); err != nil {
		return fmt.Errorf("%s %q %w", p.kind(), export, err)
	}
	return nil
}

// opened records that a guest has a disk, and so needs no further confirmation.
func (m *SavedMemory) opened(guest guests.Process, export string) {
	m.restoring.Delete(restoredDisk{guest.Domain, export})
}

// check returns why the saved memory of a domain may not fit one of its disks, as the rest of a sentence. here has the
// stops of the domain at this host.
func (m *SavedMemory) check(ctx context.Context, e api.LibvirtEvent, index int, p place, here stops) error {
	if !p.readOnly() && p.Holder != m.Here {
		return fmt.Errorf("is at host %s, and may have changed since this guest's memory was saved (if not, move it here first): %w", m.hostName(p.Holder), scstore.ErrBusy)
	}
	inLog := parseStops(m.note(p.ID, meta.TagSavedMemory))
	ended, known := here.of(runOf(e))
	if !known && !p.readOnly() {
		ended, known = inLog.of(runOf(e))
	}
	switch {
	case !known && p.readOnly(): // only the host that has saved the memory knows its images
		return nil
	case !known && e.Run == "" && len(here)+len(inLog) == 0: // release 0.4 has saved it, and no guest has run since
		return nil
	case !known:
		return fmt.Errorf("is not known to be as it was when this guest's memory was saved: %w", scstore.ErrBusy)
	}
	now, err := m.present(ctx, p)
	if err != nil {
		return fmt.Errorf("cannot be compared with this guest's saved memory now: %w", err)
	}
	for _, then := range ended.Disks {
		if then.ID != now.ID || then.Index != index {
			continue
		}
		if same, _ := replica.SameContent(ctx, m.Replicas, now.ID, then.At, now.At); same { // a position that is gone has been overwritten
			return nil
		}
	}
	return fmt.Errorf("has changed since this guest's memory was saved: %w", scstore.ErrBusy)
}
