// Package peers lets a host use the API of another one: HTTP on a stream of the connection that the
// hosts of a cluster have anyway. So a host asks another one as a user does, and a new call of the
// API is known to both. The server's end is a net.Listener for package api, which serves these
// requests an allowlist of its routes. Hosts is the asking end; it also speaks the calls of release
// 0.1 (older.go).
package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"scstore"
	"scstore/internal/api"
	"scstore/propagate/quicnet"
)

// Net is the part of quicnet.Net that this package uses.
type Net interface {
	OpenStream(ctx context.Context, disk scstore.StoreID, class quicnet.Class, kind quicnet.Kind) (*quicnet.Stream, error)
}

// Client returns a client for the API of a host. Precondition: its wire version is at least
// quicnet.WireAPI.
func Client(n Net, host quicnet.Peer) *api.Client {
	return api.NewHostClient(host.Host, func(ctx context.Context) (net.Conn, error) {
		s, err := n.OpenStream(ctx, host.Disk, quicnet.ClassManifest, quicnet.KindAPI)
		if err != nil {
			return nil, err
		}
		return conn{s}, nil
	})
}

// conn is a stream as a net.Conn.
type conn struct{ *quicnet.Stream }

// Read reads as Stream.Read does, with the error for a deadline that package http expects.
func (c conn) Read(p []byte) (int, error) {
	n, err := c.Stream.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = os.ErrDeadlineExceeded
	}
	return n, refused(err)
}

// Write writes as Stream.Write does.
func (c conn) Write(p []byte) (int, error) {
	n, err := c.Stream.Write(p)
	return n, refused(err)
}

// refused makes the refusal of a stream ErrBusy: its Listener is closed, and nothing was done.
func refused(err error) error {
	if quicnet.Refused(err) {
		return fmt.Errorf("%v: %w", err, scstore.ErrBusy)
	}
	return err
}

// LocalAddr returns the kind of the address only: a stream has none.
func (conn) LocalAddr() net.Addr { return addr("") }

// RemoteAddr returns the name of the host at the other end.
func (c conn) RemoteAddr() net.Addr { return addr(c.Peer().Host) }

// addr is the name of a host as an address.
type addr string

// Network returns "host".
func (addr) Network() string { return "host" }

// String returns the host's name.
func (a addr) String() string { return string(a) }

// Listener accepts the streams of other hosts as connections. Its Handle is the handler of
// quicnet.KindAPI. Safe for concurrent use.
type Listener struct {
	waiting chan *served
	closed  chan struct{}
	once    sync.Once
}

// Listen returns a listener.
func Listen() *Listener {
	return &Listener{waiting: make(chan *served), closed: make(chan struct{})}
}

// served is a connection that another host has opened.
type served struct {
	conn
	ended chan struct{}
	once  sync.Once
}

// Host returns the host at the other end.
func (s *served) Host() scstore.StoreID { return s.Peer().Disk }

// Close ends the connection.
func (s *served) Close() error {
	defer s.once.Do(func() { close(s.ended) })
	return s.conn.Close()
}

// Handle returns when the connection was closed. Errors: ErrClosed, if it was not accepted.
func (l *Listener) Handle(ctx context.Context, _ quicnet.Peer, s *quicnet.Stream) error {
	c := &served{conn: conn{s}, ended: make(chan struct{})}
	select {
	case l.waiting <- c:
		<-c.ended
		return nil
	case <-l.closed:
		return scstore.ErrClosed
	case <-ctx.Done():
		return scstore.ErrClosed
	}
}

// Accept returns the next connection. Errors: net.ErrClosed.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.waiting:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close ends the listener. Idempotent.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns the address of this end.
func (*Listener) Addr() net.Addr { return addr("") }
