package peers_test

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"scstore"
	"scstore/internal/cluster/peers"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

// pair returns the networks of two hosts. The second one serves l to the first.
func pair(t *testing.T, l *peers.Listener) (a *quicnet.Net, b quicnet.Peer) {
	t.Helper()
	identity := func(n byte) authority.Identity {
		return authority.Identity{Cluster: scstore.ClusterID{1}, Disk: scstore.StoreID{n}, Host: "host-" + string('0'+n)}
	}
	first, err := authority.Create(filepath.Join(t.TempDir(), "keys"), identity(1), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	admission, err := authority.NewAdmission(t.TempDir(), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	der, err := first.Authority().Issue(admission.Request(), identity(2), time.Now(), authority.DefaultLifetime)
	if err != nil {
		t.Fatal(err)
	}
	second, err := admission.Install(first.Authority(), identity(2), der)
	if err != nil {
		t.Fatal(err)
	}
	address := ""
	var nets []*quicnet.Net
	for _, keys := range []*authority.Keys{first, second} {
		n, err := quicnet.Open(t.Context(), quicnet.Options{
			Keys: keys, Listen: "127.0.0.1:0", Incarnation: 1, Boot: 1,
			Resolve: func(context.Context, scstore.StoreID) ([]string, error) { return []string{address}, nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
		nets = append(nets, n)
	}
	address = nets[1].Addr().String()
	nets[1].Handle(quicnet.KindAPI, l.Handle)
	if err := nets[1].Start(); err != nil {
		t.Fatal(err)
	}
	return nets[0], quicnet.Peer{Disk: identity(2).Disk, Host: identity(2).Host}
}

func TestClient_AHostThatStopsHasDoneNothing(t *testing.T) {
	l := peers.Listen()
	a, b := pair(t, l)
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("{}")) })}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	if err := peers.Client(a, b).Claim(t.Context(), scstore.VolumeID{1}); err != nil {
		t.Error(err)
	}
	if err := server.Close(); err != nil {
		t.Error(err)
	}
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		t.Error(err)
	}
	if err := peers.Client(a, b).Claim(t.Context(), scstore.VolumeID{1}); !errors.Is(err, scstore.ErrBusy) || errors.Is(err, scstore.ErrIndeterminate) {
		t.Errorf("after its end: %v", err)
	}
}
