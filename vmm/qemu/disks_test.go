package qemu

import (
	"context"
	"log/slog"
	"net"
	"os"
	"testing"

	"scstore/consensus/meta"
	"scstore/vmm"
)

// Descriptions of a VM look at its process at any time.
func TestDisks_ALookDuringAStartOrAKillMakesNoSocket(t *testing.T) {
	h := New(Options{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler), ServeDisks: func(context.Context, net.Listener, Grant) {}})
	defer h.Close()
	m := h.machine(meta.VMID{1})
	if err := os.Mkdir(string(m.dir), 0o700); err != nil {
		t.Fatal(err)
	}
	served := func(found bool) bool {
		err := h.serveDisks(m, found)
		if err != nil {
			t.Fatal(err)
		}
		_, err = os.Stat(m.dir.Path(disksName))
		return err == nil
	}
	if !served(true) {
		t.Error("a process of an earlier run gets no disks")
	}
	if err := m.prepare(&vmm.Spec{}, vmm.Accel{}); err != nil || served(true) || !served(false) {
		t.Errorf("the socket must come from the start, which has shared the folder by then: %v", err)
	}
}
