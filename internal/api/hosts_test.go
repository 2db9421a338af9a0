package api_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// fromHost is a connection that another host has opened.
type fromHost struct{ net.Conn }

func (fromHost) Host() scstore.StoreID { return scstore.StoreID{7} }

// hostListener gives out connections as if other hosts had opened them.
type hostListener struct{ net.Listener }

func (l hostListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return fromHost{c}, nil
}

// serveHosts serves a service to other hosts, and returns the client of one.
func serveHosts(t *testing.T, service api.Service) *api.Client {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := api.NewServer(api.Options{Service: service})
	served := make(chan error, 1)
	go func() { served <- server.Serve(hostListener{l}) }()
	t.Cleanup(func() {
		if err := errors.Join(server.Close(context.Background()), <-served); err != nil {
			t.Error(err)
		}
	})
	return api.NewHostClient("ams1", func(ctx context.Context) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", l.Addr().String())
	})
}

func TestHosts_AskForWhatSomebodyAskedThem(t *testing.T) {
	m := newMemory()
	c := serveHosts(t, m)
	var ends []string
	c.LogEnds = func(s string) { ends = append(ends, s) }
	ctx := caller.With(context.Background(), "alice")
	if err := c.Claim(ctx, scstore.VolumeID{1}); err != nil {
		t.Fatal(err)
	}
	if want := (scstore.VolumeID{1}).String() + " by " + (scstore.StoreID{7}).String() + " for alice"; m.claimed != want {
		t.Errorf("got %q, want %q", m.claimed, want)
	}
	for first, want := range map[byte]bool{1: true, 2: false} {
		if got, err := c.Publish(ctx, scstore.VolumeID{first}); err != nil || got.Content != want {
			t.Errorf("file %d: got %+v, %v", first, got, err)
		}
	}
	if _, err := c.Get(ctx, api.KindVolume, "missing"); !errors.Is(err, scstore.ErrNotFound) || !api.Answered(err) {
		t.Errorf("got %v", err)
	}
	if _, err := c.CreateSnapshot(ctx, "v@s", nil); err != nil { // answers in lines
		t.Error(err)
	}
	if want := slices.Repeat([]string{"1:20 2:5"}, 5); !slices.Equal(ends, want) {
		t.Errorf("got %q, want %q", ends, want)
	}
}

func TestHosts_HaveOnlyTheirRoutes(t *testing.T) {
	c := serveHosts(t, newMemory())
	if _, err := c.NewToken(context.Background(), api.NewToken{Site: "ams"}); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a host makes a token: %v", err)
	}
	user, _ := serve(t, newMemory())
	if err := user.Claim(context.Background(), scstore.VolumeID{1}); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("a user claims a file: %v", err)
	}
}

func TestHostClient_TellsWhetherAnythingWasDone(t *testing.T) {
	ctx := context.Background()
	gone := api.NewHostClient("ams1", func(context.Context) (net.Conn, error) { return nil, scstore.ErrRemoved })
	if err := gone.Claim(ctx, scstore.VolumeID{1}); err != scstore.ErrRemoved {
		t.Errorf("it was not asked: %v", err)
	}
	for _, begun := range []string{"", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{"} {
		broken := api.NewHostClient("ams1", func(context.Context) (net.Conn, error) {
			here, there := net.Pipe()
			go func() {
				_, _ = there.Read(make([]byte, 4096)) // the request
				_, _ = there.Write([]byte(begun))
				_ = there.Close()
			}()
			return here, nil
		})
		if err := broken.Claim(ctx, scstore.VolumeID{1}); !errors.Is(err, scstore.ErrIndeterminate) || api.Answered(err) || strings.Contains(err.Error(), "scstore serve") {
			t.Errorf("it ended after %q: %v", begun, err)
		}
	}
}
