package vms

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"testing"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

// fakeHost is a host whose moves end only when the client does. It describes the VM with the
// states in turn, and then with the last one.
func fakeHost(t *testing.T, interrupt func(), states ...api.VM) *api.Client {
	t.Helper()
	path := filepath.Join(t.TempDir(), "api.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	asked := atomic.Int64{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/vms/web1/migrate", func(_ http.ResponseWriter, r *http.Request) {
		interrupt()
		<-r.Context().Done()
	})
	mux.HandleFunc("GET /v1/vms/web1", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(states[min(int(asked.Add(1)), len(states))-1]) // the client reports it
	})
	server := &http.Server{Handler: mux} //nolint:gosec // it serves one test
	go func() { _ = server.Serve(l) }()  // ends with Close
	t.Cleanup(func() { _ = server.Close() })
	c := api.NewClient(api.Addr{Network: "unix", Address: path})
	t.Cleanup(c.Close)
	return c
}

// Ctrl-C does not always stop a move. The command says what has happened.
func TestMoveVM_SaysWhereAMachineIsAfterAnInterruption(t *testing.T) {
	moving := api.VM{State: api.VMMoving, Host: "a/a1"}
	for host, moved := range map[string]bool{"b/b1": true, "a/a1": false} {
		ctx, cancel := context.WithCancelCause(t.Context())
		c := fakeHost(t, func() { cancel(cli.ErrInterrupted) }, moving, moving, api.VM{State: api.VMRunning, Host: host})
		m, err := moveVM(ctx, c, "web1", api.Migrate{To: "b"}, nil)
		if moved && (err != nil || m.To != host) {
			t.Errorf("the VM is at %s: got %+v, %v", host, m, err)
		}
		if !moved && !errors.Is(err, cli.ErrInterrupted) {
			t.Errorf("the VM has stayed: got %+v, %v; want it interrupted", m, err)
		}
	}
}
