package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/compute/libvirt"
	"scstore/nbd"
	"scstore/vmm/qemu"
)

// shutdownGrace is how long guests may take to shut down with their host. The service's unit allows more.
const shutdownGrace = 3 * time.Minute

// grantKey has the qemu.Grant in the context of a guest's NBD connections.
type grantKey struct{}

// serveGuest serves NBD to the process of one VM.
func (h *Host) serveGuest(ctx context.Context, l net.Listener, grant qemu.Grant) {
	select {
	case <-h.serving:
		if err := h.nbd.Serve(context.WithValue(ctx, grantKey{}, grant), l); err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrClosed) {
			h.log.Warn("the disks of a virtual machine are not served", "err", err)
		}
	case <-ctx.Done():
	}
}

// guestExports leaves the connections of a guest only what it was granted.
type guestExports struct{ nbd.Exports }

func (e guestExports) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	if ctx.Value(grantKey{}) != nil {
		return nil, nil
	}
	return e.Exports.List(ctx)
}

func (e guestExports) Open(ctx context.Context, name string) (nbd.Export, error) {
	grant, isGuest := ctx.Value(grantKey{}).(qemu.Grant)
	if !isGuest {
		return e.Exports.Open(ctx, name)
	}
	ended, ok := grant(name)
	if !ok {
		return nbd.Export{}, fmt.Errorf("export %q is not a disk of this VM: %w", name, scstore.ErrNotFound)
	}
	x, err := e.Exports.Open(ctx, name)
	if err != nil {
		return x, err
	}
	// Revoked must end before the device fails, so it stays a child of the volume's own.
	revoked, revoke := context.WithCancel(cmp.Or(x.Revoked, context.Background()))
	stop, closeExport := context.AfterFunc(ended, revoke), x.Close
	x.BeforeFlush = qemu.BeforeFlush(ctx)
	x.Revoked, x.Since, x.Close = revoked, nil, func() error {
		stop()
		revoke()
		return closeExport()
	}
	return x, nil
}

// guestDisk is an export that the hypervisor itself uses.
type guestDisk struct {
	nbd.File
	close func() error
}

func (d guestDisk) Close() error { return d.close() }

// openGuestDisk is qemu.Options.OpenDisk.
func (h *Host) openGuestDisk(ctx context.Context, export string) (qemu.Disk, error) {
	x, err := h.Exports.Open(ctx, export)
	return guestDisk{x.File(ctx), x.Close}, err
}

// offers is that of placement.Placer.
func (h *Host) offers(ctx context.Context, host meta.HostID) (api.Offers, error) {
	switch {
	case host == h.disk() && h.machines == nil:
		return api.Offers{}, nil
	case host == h.disk():
		return h.Offers(ctx)
	}
	there, err := h.Client(ctx, host)
	if err != nil {
		return api.Offers{}, err
	}
	return there.Offers(ctx)
}

// guestFindings reports what keeps guests from running, or from their networks and files.
func (h *Host) guestFindings(ctx context.Context) []api.Finding {
	if h.machines == nil {
		return slices.Concat(h.FirewallFindings(), h.MountFindings())
	}
	ofLibvirt := libvirt.Doctor{Socket: h.libvirt, NBD: h.o.nbdAddr.Address}.Findings(ctx)
	return slices.Concat(h.Findings(ctx), h.FirewallFindings(), ofLibvirt, h.PriceFindings(), h.MountFindings())
}

// shutDownGuests shuts the guests down if the machine is shutting down. When only scstore stops, they run on.
func (h *Host) shutDownGuests() {
	if os.Getenv("INVOCATION_ID") == "" { // systemd has not started it
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeGrace)
	defer cancel()
	state, err := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // it fails unless all is well
	if len(state) == 0 {
		h.log.Warn("systemd does not say whether the machine shuts down, so no guest is shut down", "err", err)
	}
	if strings.TrimSpace(string(state)) == "stopping" {
		h.log.Info("the machine shuts down, and so do its guests")
		h.ShutDown(context.Background(), shutdownGrace)
	}
}
