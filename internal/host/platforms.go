package host

import (
	"context"
	"errors"
	"fmt"
	"net"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/compute/libvirt"
	"scstore/internal/frontend/audit"
	"scstore/internal/network"
	"scstore/internal/storage/volumes"
)

// libvirtCalls has the API's calls for libvirt.
type libvirtCalls struct {
	*libvirt.Socket
	*libvirt.Hook
	*libvirt.Offers
}

// openPlatforms opens what serves the guests of other platforms. Precondition: the NBD server is among the parts, so
// that these stop before it.
func (h *Host) openPlatforms() {
	tasks := []func(context.Context){h.Watcher.Watch, h.Binder.Serve}
	if !h.o.withoutCompute {
		tasks = append(tasks, h.openLibvirt()...)
	}
	for _, serve := range tasks {
		ctx, stop := context.WithCancel(h.life)
		h.parts = append(h.parts, part{
			serve: func(context.Context) error { serve(ctx); return nil },
			close: func() error { stop(); return nil },
		})
	}
}

// openLibvirt opens libvirt's socket and hook, and returns their work in the background.
func (h *Host) openLibvirt() []func(context.Context) {
	socket := &libvirt.Socket{
		Dir: h.o.Dir, Guests: h.Guests, Logger: h.log, Serve: h.serveLibvirt,
		Listen: func(path string) (net.Listener, error) {
			return listen(api.Addr{Network: "unix", Address: path}, socketAccess{mode: 0o600, group: -1})
		},
	}
	h.libvirt, h.LibvirtService = socket, libvirtCalls{socket, &libvirt.Hook{
		Disks:  volumes.Platform{Users: h.VolumeUsers, Commands: audit.Record(h, h.audit.Tell)},
		Memory: h.SavedMemory,
		Cards:  network.GuestCards{Networks: h.networks},
		Offers: h.libvirtOffers,
	}, h.libvirtOffers}
	h.libvirtOffers.User = func() int {
		settings, _ := socket.Settings() // they are known also if the socket is not open
		return settings.UID
	}
	socket.Open()
	inspector := &libvirt.Inspector{Socket: socket, NBD: h.o.nbdAddr.Address, Bypasses: h.Bypasses, Logger: h.log}
	return []func(context.Context){inspector.Serve, libvirt.Resumer{Guests: h.Guests, Full: h.replicas.Full, Logger: h.log}.Serve}
}

// serveLibvirt is libvirt.Socket.Serve. The NBD server ends it when the host closes.
func (h *Host) serveLibvirt(ctx context.Context, l net.Listener) {
	h.background(func(context.Context) {
		if err := h.nbd.Serve(ctx, l); err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrClosed) {
			h.log.Error("the disks of libvirt's guests are not served", "err", err)
		}
	})
}

// NBD lists the exports with their URLs.
func (h *Host) NBD(ctx context.Context) (api.NBD, error) {
	n, err := h.Exports.NBD(ctx)
	if h.libvirt != nil {
		settings, _ := h.libvirt.Settings() // doctor reports a socket that is not open
		n.Libvirt = settings.Socket
	}
	return n, err
}

// tellOfMove tells of an announced move that has happened.
func (h *Host) tellOfMove(ctx context.Context, name, from, to string) {
	h.audit.Tell(ctx, api.Event{
		Kind: string(api.KindVolume), Subject: name, Text: fmt.Sprintf("volume %s has followed its writer to %s", name, to), Fields: map[string]string{"from": from, "to": to},
	})
}
