package libvirt

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
)

const setupHint = "run scstore libvirt setup, as root"

// Doctor finds what keeps the guests of libvirt from their disks.
type Doctor struct {
	Socket *Socket
	NBD    string // the host's ordinary socket
}

func finding(severity api.Severity, hint, format string, args ...any) api.Finding {
	return api.Finding{Severity: severity, Subject: "libvirt", Message: fmt.Sprintf(format, args...), Hint: hint}
}

// Findings returns none for a host that libvirt does not use.
func (d Doctor) Findings(ctx context.Context) (list []api.Finding) {
	settings, err := d.Socket.Settings()
	running, root := domains(d.Socket.Guests), ""
	if len(running) > 0 {
		root = running[0].Root()
	}
	switch {
	case err != nil:
		list = append(list, finding(api.SeverityError, setupHint, "the socket for libvirt's guests is not open: %v", err))
	case settings.Socket != "":
		list = checkSetup(root, settings)
	case len(running) > 0:
		list = append(list, finding(api.SeverityWarning, setupHint, "%s uses this host, and cannot migrate without scstore's hook", running[0]))
	}
	displaced := processes(d.Socket.Guests.Find(func(u guests.Use) bool { return u.Displaced && u.Writes() }))
	for _, p := range running {
		if slices.Contains(displaced, p) {
			list = append(list, finding(api.SeverityError, "unless the domain is migrating, stop it on this host: virsh destroy "+shell.Operand(p.Domain),
				"%s cannot continue, because one of its disks was taken over by another host, rolled back or removed", p))
		} else {
			list = append(list, d.checkDomain(ctx, p, []string{settings.Socket, d.NBD})...)
		}
	}
	return list
}

// checkSetup examines what scstore libvirt setup has left below a root folder.
func checkSetup(root string, settings api.Libvirt) (list []api.Finding) {
	if !executable(root + hookPath) {
		list = append(list, finding(api.SeverityError, setupHint, "the hook %s is missing, so disks do not follow their guests", hookPath))
	}
	if _, err := os.Stat(settings.Socket); err != nil {
		list = append(list, finding(api.SeverityError, setupHint, "the socket for libvirt's guests is gone: %v", err))
	}
	if uid, err := QEMUUser(root, ""); err == nil && uid != 0 && uid != settings.UID {
		list = append(list, finding(api.SeverityWarning, setupHint, "QEMU runs as user %d, and %s belongs to user %d", uid, settings.Socket, settings.UID))
	}
	if folder := ClosedFolder(settings); folder != "" {
		list = append(list, finding(api.SeverityWarning, "chmod o+x "+shell.Operand(folder), "QEMU's user may lack the permission to traverse %s, which it needs to reach the socket", folder))
	}
	return append(list, checkAppArmor(root, settings.Socket)...)
}

// ClosedFolder returns a folder above the socket that its user can pass only by a group, or "".
func ClosedFolder(settings api.Libvirt) string {
	for folder := filepath.Dir(settings.Socket); settings.UID != 0 && len(folder) > 1; folder = filepath.Dir(folder) {
		var st syscall.Stat_t
		if syscall.Stat(folder, &st) == nil && st.Mode&0o001 == 0 && int(st.Uid) != settings.UID {
			return folder
		}
	}
	return ""
}

// checkDomain reports whether a running domain waits for a disk, writes past one, or would not survive a restart of
// this host.
func (d Doctor) checkDomain(ctx context.Context, p guests.Process, sockets []string) (list []api.Finding) {
	domain, err := dumpXML(ctx, p)
	if err != nil {
		return []api.Finding{finding(api.SeverityWarning, "install libvirt-clients, and run the scstore host as root", "%s could not be resumed after a restart of scstore: %v", p, err)}
	}
	if failed, _ := virsh(ctx, p, "domblkerror", p.UUID); strings.Contains(failed, "no space") { // it is busy during a migration
		remedy := "free some space; if the guest does not continue by itself then, run virsh resume " + shell.Operand(p.Domain)
		list = append(list, finding(api.SeverityError, remedy, "%s is paused, because there was no space for a write", p))
	}
	overlays := domain.overlays(sockets, p.UUID)
	for _, u := range d.Socket.Guests.Find(func(u guests.Use) bool { return u.Process == p && u.Writes() }) {
		if note := overlays[u.Export]; note != nil {
			list = append(list, finding(api.SeverityWarning, note.Remedy(), "%s writes disk %s to %q, which scstore does not protect", p, note.Disk, note.Overlay))
		}
	}
	for _, k := range domain.disksAt(sockets) {
		if !k.waits() {
			list = append(list, finding(api.SeverityWarning, "add error_policy='stop' rerror_policy='stop' to the disk's <driver> with virsh edit; the change takes effect when the domain next starts",
				"disk %s of %s would get I/O errors during a restart of scstore", k.Target.Device, p))
		}
	}
	return list
}
