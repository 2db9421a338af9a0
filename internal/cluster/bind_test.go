package cluster

import (
	"errors"
	"net"
	"strings"
	"testing"

	"scstore"
)

// TestExplainListen_SaysWhatTheKernelSaid listens on addresses that fail, each for its own reason.
func TestExplainListen_SaysWhatTheKernelSaid(t *testing.T) {
	taken, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	for address, want := range map[string]struct {
		kind error
		hint string
	}{
		taken.LocalAddr().String(): {scstore.ErrBusy, "stop the process"},
		"192.0.2.1:7400":           {scstore.ErrInvalid, "--advertise"},
		"127.0.0.1:70000":          {scstore.ErrInvalid, "check the host name and the port"},
		"no-such-host.invalid:1":   {scstore.ErrInvalid, "check the host name and the port"},
	} {
		_, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", address)
		got := ExplainListen("--listen", address, err)
		hint := new(scstore.HintError)
		if !errors.Is(got, want.kind) || !errors.As(got, &hint) || !strings.Contains(hint.Hint, want.hint) || !strings.Contains(got.Error(), address) {
			t.Errorf("%s: %v, with the hint %q", address, got, hint.Hint)
		}
	}
	if err := ExplainListen("--listen", ":1", nil); err != nil {
		t.Errorf("no error became %v", err)
	}
	if err := ExplainListen("--listen", ":1", net.ErrClosed); !errors.Is(err, net.ErrClosed) || errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("another error became %v", err)
	}
}
