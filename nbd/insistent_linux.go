package nbd

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"scstore"
)

// A client that writes wants its export back after a lost connection. If another host owns the volume by
// then, the export is read-only here. QEMU rejects that, forgets since when it waits, and connects again at
// once, for ever. Only a refusal lets it wait, and give up after its reconnect-delay. So a client that opens
// read-only exports again and again, without a single request, is refused until it stays away.
const (
	maxRejections    = 10
	rejectionSpan    = 100 * time.Millisecond // at most, between two of them; QEMU needs a tenth of it
	refusalSpan      = 10 * time.Minute
	maxInsistents    = 1024 // clients that are remembered
	messageElsewhere = "it is written at another host now, and read-only here"
)

// insistents are clients that have rejected a read-only export.
type insistents struct {
	mu      sync.Mutex
	clients map[insistent]*rejections
}

// insistent is a client: the process at the other end of a unix socket, or the host at that of TCP.
type insistent struct{ client, export string }

type rejections struct {
	count int
	last  time.Time // of a rejection, or a refusal
}

// clientOf names the client of a connection; "" if that is unknown.
func clientOf(conn net.Conn) string {
	if pid := processOf(conn); pid != 0 {
		return fmt.Sprint(pid)
	}
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String()) // a pipe of a test has none
	return host
}

// peerOf names the other end of a connection in the log. A client of a unix socket has no address.
func peerOf(conn net.Conn) string {
	if pid := processOf(conn); pid != 0 {
		return fmt.Sprintf("pid:%d", pid)
	}
	return conn.RemoteAddr().String()
}

// processOf returns the id of the process at the other end of a unix socket, else 0.
func processOf(conn net.Conn) int {
	if other := credentialsOf(conn); other != nil {
		return int(other.Pid)
	}
	return 0
}

// credentialsOf returns those of the process at the other end of a unix socket, else nil.
func credentialsOf(conn net.Conn) (other *syscall.Ucred) {
	local, ok := conn.(*localConn)
	if !ok {
		return nil
	}
	_ = local.Control(func(fd uintptr) { // fails only if the connection is closed
		if found, err := syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED); err == nil {
			other = found
		}
	})
	return other
}

// clientKey marks the context of Exports.
type clientKey struct{}

// TLSOf returns the TLS state of the client that lists or opens exports, or nil without TLS.
// ctx is as for ClientOf.
func TLSOf(ctx context.Context) *tls.ConnectionState {
	sock, ok := ctx.Value(clientKey{}).(*socket)
	if !ok || sock.secure == nil {
		return nil
	}
	state := sock.secure.ConnectionState()
	return &state
}

// ClientOf returns who opens an export: the address of the client, and its process if that is on this machine.
// ctx is that of Exports.Open; another one has no client.
func ClientOf(ctx context.Context) (address string, pid int) {
	sock, ok := ctx.Value(clientKey{}).(*socket)
	if !ok {
		return "", 0
	}
	return sock.RemoteAddr().String(), processOf(sock.Conn)
}

// UserOf returns the user id of the client that lists or opens exports, and false unless it has come through a unix socket.
// ctx is as for ClientOf.
func UserOf(ctx context.Context) (uid int, known bool) {
	if sock, ok := ctx.Value(clientKey{}).(*socket); ok {
		if other := credentialsOf(sock.Conn); other != nil {
			return int(other.Uid), true
		}
	}
	return 0, false
}

// left records that a client has closed a connection to a read-only export. used says that there was a
// request.
func (i *insistents) left(who insistent, used bool, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if who.client == "" || used {
		delete(i.clients, who)
		return
	}
	r := i.clients[who]
	if r == nil || now.Sub(r.last) > rejectionSpan {
		if len(i.clients) >= maxInsistents {
			clear(i.clients) // those that still insist are here again in a moment
		}
		r = &rejections{}
		i.clients[who] = r
	}
	r.count, r.last = r.count+1, now
}

// check returns an error if a client has to be refused. Errors: ErrReadOnly.
func (i *insistents) check(who insistent, now time.Time) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	r := i.clients[who]
	if r == nil || r.count < maxRejections {
		return nil
	}
	if now.Sub(r.last) > refusalSpan {
		delete(i.clients, who)
		return nil
	}
	r.last = now
	return fmt.Errorf("%s: %w", messageElsewhere, scstore.ErrReadOnly)
}
