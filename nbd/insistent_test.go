package nbd_test

import (
	"context"
	"errors"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore/fs/blockdev"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

// A client that rejects a read-only export again and again, as QEMU does after its volume has moved, gets
// an error in the end. Those that read it do not.
func TestServer_RefusesAClientThatRejectsAReadOnlyExport(t *testing.T) {
	e := serve(t, map[string]blockdev.Device{"disk": nbdtest.NewMemDevice(mib, true, nbdtest.Hooks{}), "other": nbdtest.NewMemDevice(mib, true, nbdtest.Hooks{})}, nbd.Options{})
	for range 30 {
		c := e.dial(t, "other", nbd.DialOptions{})
		if err := errors.Join(c.ReadAt(t.Context(), make([]byte, 512), 0), c.Close()); err != nil {
			t.Fatal(err)
		}
	}
	for until := time.Now().Add(time.Minute); ; {
		c, err := nbd.Dial(t.Context(), e.url("disk"), nbd.DialOptions{})
		if err != nil {
			break
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		if time.Now().After(until) {
			t.Fatal("it may connect for ever")
		}
	}
	e.dial(t, "other", nbd.DialOptions{})
}

// handedOver is a disk that another host owns after move.
type handedOver struct {
	mu      sync.Mutex
	device  blockdev.Device
	revoked context.Context
	end     context.CancelFunc
}

func (h *handedOver) List(context.Context) ([]nbd.ExportInfo, error) { return nil, nil }

func (h *handedOver) Open(_ context.Context, name string) (nbd.Export, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return nbd.Export{Device: h.device, Name: name, Revoked: h.revoked, Close: func() error { return nil }}, nil
}

func (h *handedOver) move() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.device, h.revoked = nbdtest.NewMemDevice(mib, true, nbdtest.Hooks{}), nil
	h.end()
}

// QEMU writes while its volume moves to another host: its request fails after the reconnect-delay.
func TestServer_QEMUGivesUpAVolumeThatMoved(t *testing.T) {
	h := &handedOver{device: nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{})}
	h.revoked, h.end = context.WithCancel(t.Context())
	server := nbd.NewServer(nbd.Options{Exports: h})
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(context.Background(), l) }()
	defer func() {
		if err := errors.Join(server.Close(), <-served); err != nil {
			t.Error(err)
		}
	}()
	written := h.device
	go func() {
		for first := make([]byte, 1); first[0] == 0; time.Sleep(time.Millisecond) {
			if _, err := written.ReadAt(first, 0, nil); err != nil {
				return
			}
		}
		h.move()
	}()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "qemu-io", "-c", "write -P 7 0 4k", "-c", "sleep 500", "-c", "write -P 8 0 4k",
		"--image-opts", "driver=nbd,server.type=unix,server.path="+path+",export=disk,reconnect-delay=1")
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil || !strings.Contains(string(out), "write failed") {
		t.Errorf("qemu-io: %v, %v: %s", err, ctx.Err(), out)
	}
}
