package qemu

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"testing"

	"scstore/internal/base/confine"
	"scstore/vmm"
)

// Nothing more happens after QEMU has got a card if scstore is killed then. An error stands for that here.
func TestConnecting_APortReachesItsCardAfterAKill(t *testing.T) {
	h := New(Options{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler), ServeDisks: func(context.Context, net.Listener, Grant) {}})
	defer h.Close()
	m, port, killed := h.machine(id), filepath.Join(t.TempDir(), "p.sock"), errors.New("killed")
	m.dir = confine.Folder(t.TempDir())
	err := h.connecting(m, []vmm.Net{{Socket: port}}, func() error {
		card, err := m.listen("p.sock")
		if err != nil {
			return err
		}
		t.Cleanup(func() { _ = card.Close() })
		return killed
	})
	if !errors.Is(err, killed) {
		t.Fatal(err)
	}
	conn, err := new(net.Dialer).DialContext(t.Context(), "unix", port)
	if err != nil {
		t.Fatalf("the port does not reach the card: %v", err)
	}
	_ = conn.Close()
}
