package api

import (
	"context"
	"net"
	"net/http"
	"time"
)

// dialTimeout limits how long a client waits for a connection, and then for TLS.
const dialTimeout = 5 * time.Second

// newTransport returns a transport to addr. lost, if not nil, is called when a connection
// ends, from any goroutine and possibly more than once.
func newTransport(addr Addr, lost func()) *http.Transport {
	dialer := net.Dialer{Timeout: dialTimeout}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, addr.Network, addr.Address)
		widen(conn)
		if err != nil || lost == nil {
			return conn, err
		}
		return &watchedConn{Conn: conn, lost: lost}, nil
	}
	return &http.Transport{
		DialContext: dial,
		DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return addr.secure(ctx, conn)
		},
		DisableCompression: true,
		WriteBufferSize:    128 << 10,
		ReadBufferSize:     128 << 10,
		MaxIdleConns:       4,
	}
}

// widen lets a unix socket take a whole frame. The kernel does not tune its buffer, so each end would wake the other five times for one.
func widen(conn net.Conn) {
	if socket, ok := conn.(*net.UnixConn); ok {
		_ = socket.SetWriteBuffer(MaxFrameData) // a smaller buffer works too
	}
}

// watchedConn reports when the peer has closed the connection. The transport notices that
// too, but then waits for the request's body, which may depend on user input.
type watchedConn struct {
	net.Conn
	lost func()
}

// Read reads and reports the end of the connection.
func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		c.lost()
	}
	return n, err
}
