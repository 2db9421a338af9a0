// Package relay accepts TCP connections at this host and relays them to a port of a tenant's
// network, at whichever host that port is. For each client it opens a second connection, inside
// the tenant's network, and copies the bytes between the two. Connections inside the network
// survive a move of the port, so the client notices nothing.
//
// Concurrency: one goroutine accepts clients, and two copy the bytes of each connection. Close
// ends and joins all of them.
package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"

	"scstore"
)

const (
	// MaxConnections is how many connections one relay has. Further clients wait.
	MaxConnections = 1024
	// maxDials is how many of them may be waiting for the port to answer.
	maxDials = 64
	// dialTimeout is how long the port has for that.
	dialTimeout = 30 * time.Second
	// acceptPause is how long accepting pauses after an error, such as too many open files.
	acceptPause = 100 * time.Millisecond
)

// Options are the options of Open.
type Options struct {
	Listen string // host:port
	// Dial connects with the port.
	Dial func(context.Context) (net.Conn, error)
	// Proxy begins each connection with the client's address (PROXY protocol, version 2).
	Proxy bool
	// Clients are the subnets of those who may connect; empty: all. Other connections are closed at once.
	Clients []netip.Prefix
	// Admit, unless it is nil, is asked about each of these clients too, and again by Recheck.
	Admit  func(netip.Addr) bool
	Logger *slog.Logger
}

// Relay is one listening address.
type Relay struct {
	o        Options
	listener net.Listener
	slots    chan struct{} // one token for each connection
	dials    chan struct{} // one token for each that is being dialed
	ctx      context.Context
	cancel   context.CancelFunc
	done     sync.WaitGroup
	rtt      atomic.Int64 // see ClientRTT
	clients  sync.Map     // the net.Conn of each
}

// Open listens and relays until Close. Errors: ErrBusy if the address is in use.
func Open(ctx context.Context, o Options) (*Relay, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", o.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %v: %w", o.Listen, err, scstore.ErrBusy)
	}
	r := &Relay{o: o, listener: l, slots: make(chan struct{}, MaxConnections), dials: make(chan struct{}, maxDials)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.done.Go(r.accept)
	return r, nil
}

// Addr returns the address on which the relay listens.
func (r *Relay) Addr() net.Addr { return r.listener.Addr() }

// ClientRTT returns the round trip between the relay and its latest clients; 0 before the first one.
func (r *Relay) ClientRTT() time.Duration { return time.Duration(r.rtt.Load()) }

// measure takes the round trip of a new connection into the mean. Of two at the same moment one may be lost.
func (r *Relay) measure(client net.Conn) {
	const latest = 16
	if sample := int64(roundTrip(client)); sample > 0 {
		mean := cmp.Or(r.rtt.Load(), sample)
		r.rtt.Store(mean + (sample-mean)/latest)
	}
}

// Close ends all connections.
func (r *Relay) Close() error {
	r.cancel()
	err := r.listener.Close()
	r.done.Wait()
	return err
}

// accept accepts clients until the relay is closed.
func (r *Relay) accept() {
	for {
		select {
		case r.slots <- struct{}{}:
		case <-r.ctx.Done():
			return
		}
		client, err := r.listener.Accept()
		if err == nil {
			r.done.Go(func() {
				defer func() { <-r.slots }()
				r.serve(client)
			})
			continue
		}
		<-r.slots
		select {
		case <-time.After(acceptPause):
		case <-r.ctx.Done():
			return
		}
	}
}

func (r *Relay) admits(client net.Conn) bool {
	from, _ := netip.ParseAddrPort(client.RemoteAddr().String()) // an invalid one is in no subnet
	a := from.Addr().Unmap()
	listed := len(r.o.Clients) == 0 || slices.ContainsFunc(r.o.Clients, func(p netip.Prefix) bool { return p.Contains(a) })
	return listed && (r.o.Admit == nil || r.o.Admit(a))
}

// Recheck ends the connections of clients that Options.Admit refuses now.
func (r *Relay) Recheck() {
	for key := range r.clients.Range {
		if client, ok := key.(net.Conn); ok && !r.admits(client) {
			_ = client.Close() // its goroutines end the other side
		}
	}
}

// serve relays one connection.
func (r *Relay) serve(client net.Conn) {
	r.clients.Store(client, nil)
	defer r.clients.Delete(client)
	if !r.admits(client) {
		_ = client.Close() // nothing was written
		return
	}
	r.measure(client)
	server, err := r.dial()
	if err == nil && r.o.Proxy {
		_, err = proxyproto.HeaderProxyFromAddrs(2, client.RemoteAddr(), client.LocalAddr()).WriteTo(server)
	}
	if err != nil {
		if r.ctx.Err() == nil {
			r.o.Logger.Debug("connection not relayed", "listen", r.o.Listen, "client", client.RemoteAddr().String(), "err", err)
		}
		_ = client.Close() // TCP has no way to report the reason
		if server != nil {
			_ = server.Close()
		}
		return
	}
	Splice(r.ctx, client, server)
}

// Splice copies bytes both ways until both directions or ctx have ended. It closes the connections.
func Splice(ctx context.Context, client, server net.Conn) {
	stop := context.AfterFunc(ctx, func() { _ = errors.Join(client.Close(), server.Close()) })
	defer stop()
	var back sync.WaitGroup
	back.Go(func() { forward(client, server) })
	forward(server, client)
	back.Wait()
	_ = errors.Join(client.Close(), server.Close()) // both directions have ended
}

// dial connects with the port.
func (r *Relay) dial() (net.Conn, error) {
	select {
	case r.dials <- struct{}{}:
	case <-r.ctx.Done():
		return nil, context.Cause(r.ctx)
	}
	defer func() { <-r.dials }()
	ctx, cancel := context.WithTimeout(r.ctx, dialTimeout)
	defer cancel()
	return r.o.Dial(ctx)
}

// forward copies one direction. Its end is passed on, and the other direction continues. An
// error ends both.
func forward(to, from net.Conn) {
	_, err := io.Copy(to, from)
	half, ok := to.(interface{ CloseWrite() error })
	if err != nil || !ok || half.CloseWrite() != nil {
		_ = errors.Join(to.Close(), from.Close())
	}
}
