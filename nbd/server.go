package nbd

import (
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/fs/blockdev"
)

// The server's defaults and limits.
const (
	DefaultMaxConnections   = 1024             // connections with an open export
	DefaultMaxHandshakes    = 1024             // connections in their handshake
	DefaultHandshakeTimeout = 30 * time.Second // from accept to the transmission phase
	DefaultSendTimeout      = 2 * time.Minute  // for a client to read 1 MiB of replies
	DefaultCloseTimeout     = 10 * time.Second // for requests in progress when the server stops
	DefaultMaxReplyBytes    = 512 << 20        // buffers for large replies to all clients

	MaxWorkers        = 16       // goroutines of one connection that may wait for a device
	MaxFlushWaiters   = 1024     // waiting FLUSH and FUA requests of one connection
	MaxHandedOffBytes = 64 << 20 // payload that the workers of one connection are using
	MaxCacheBytes     = 32 << 20 // bytes that one CACHE request reads ahead

	acceptRetryMin = 5 * time.Millisecond
	acceptRetryMax = time.Second
)

// ErrCutOff says that a server has ended with requests unanswered, which their clients have to repeat. It wraps ErrBusy.
var ErrCutOff = fmt.Errorf("connections were cut off: %w", scstore.ErrBusy)

// ExportInfo describes one export.
type ExportInfo struct {
	Name        string
	Description string // one line for users; may be empty
}

// Export is an open export. Close is called once, after the last use of Device.
type Export struct {
	Device      blockdev.Device
	Name        string // the canonical name
	Description string
	MultiConn   bool // a flush on one connection covers writes acknowledged on any
	// Revoked ends this connection, as a stop of the server would: requests that were read
	// are finished, and those that fail afterwards stay unanswered. Revoked ends before the
	// device starts failing for that reason. nil: never.
	Revoked context.Context
	// Since names older snapshots with which clients can compare the device, in the metadata
	// context qemu:dirty-bitmap:NAME. Changed describes a range as Device.Status does, with
	// RangeData for what may have changed since one of them.
	Since   []string
	Changed func(ctx context.Context, since string, off, length int64, dst []scstore.Range) ([]scstore.Range, error)
	// Hold is called for each snapshot that a connection will compare with. It keeps the snapshot
	// until Close, or returns why that is impossible. nil: nothing removes them.
	Hold  func(since string) error
	Gate  *blockdev.Gate // shared by the connections of a volume; nil: always open
	Close func() error

	// BeforeFlush, if not nil, makes durable what a flush of this connection has to cover besides the device.
	BeforeFlush func(ctx context.Context) error

	Throttle *blockdev.Throttle // delays the requests of connections, but not the calls of a File; nil: never

	Standby *Standby // nil: Device is used from the start
	// Attach, if not nil, is called when a connection begins to use the export, and not for a query of the handshake.
	// detach is called after Close. left says that the client has ended the connection, and wrote that it sent a change.
	Attach func() (detach func(left, wrote bool))
}

// contexts returns the metadata contexts of the export.
func (e *Export) contexts() []string {
	list := []string{contextAllocation}
	for _, name := range e.Since {
		list = append(list, contextBitmap+name)
	}
	return list
}

// Exports provides the exports of a server. Both methods are called concurrently.
type Exports interface {
	// List returns the exports that clients may see.
	List(ctx context.Context) ([]ExportInfo, error)
	// Open opens an export; "" is the default export, if there is one. Errors: ErrNotFound,
	// and any reason why it cannot be opened.
	Open(ctx context.Context, name string) (Export, error)
}

// Options configure a server. Zero values mean the defaults above.
type Options struct {
	Exports          Exports // required
	Logger           *slog.Logger
	Registerer       prometheus.Registerer // one for each server
	MaxConnections   int                   // further clients wait in the backlog
	MaxHandshakes    int                   // when there are more, the oldest is closed
	HandshakeTimeout time.Duration
	SendTimeout      time.Duration
	CloseTimeout     time.Duration
	MaxReplyBytes    int64 // at least MaxPayload; at the limit, clients that do not read are disconnected
}

func (o Options) withDefaults() Options {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.MaxConnections <= 0 {
		o.MaxConnections = DefaultMaxConnections
	}
	if o.HandshakeTimeout <= 0 {
		o.HandshakeTimeout = DefaultHandshakeTimeout
	}
	if o.CloseTimeout <= 0 {
		o.CloseTimeout = DefaultCloseTimeout
	}
	if o.MaxHandshakes <= 0 {
		o.MaxHandshakes = DefaultMaxHandshakes
	}
	if o.MaxReplyBytes <= 0 {
		o.MaxReplyBytes = DefaultMaxReplyBytes
	}
	o.MaxReplyBytes = max(o.MaxReplyBytes, MaxPayload)
	if o.SendTimeout <= 0 {
		o.SendTimeout = DefaultSendTimeout
	}
	return o
}

// Server serves exports on any number of listeners.
type Server struct {
	o        Options
	metrics  *metrics
	slots    chan struct{} // one token for each connection with an open export
	memory   *memory
	backlogs atomic.Int64 // bytes; see backlog

	ctx    context.Context // ends when Close is called
	cancel context.CancelCauseFunc
	serves sync.WaitGroup

	mu         sync.Mutex // guards what follows, and serves.Add against serves.Wait
	closed     bool
	handshakes *list.List // of *conn, the oldest first

	// Limits for log lines that others can cause: anybody who connects, clients that open
	// exports, failing devices.
	strangers, clients, devices *throttle

	insistents insistents
}

// NewServer creates a server; Serve starts it.
// Precondition: o.Exports is set.
func NewServer(o Options) *Server {
	o = o.withDefaults()
	s := &Server{o: o, metrics: newMetrics(o.Registerer), slots: make(chan struct{}, o.MaxConnections), handshakes: list.New(),
		strangers: newThrottle(), clients: newThrottle(), devices: newThrottle(), insistents: insistents{clients: map[insistent]*rejections{}}}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.memory = &memory{cut: s.cutDeaf, used: s.metrics.replyBytes, left: o.MaxReplyBytes, held: map[*socket]int64{}}
	s.metrics.limitReplies.Set(float64(o.MaxReplyBytes))
	s.metrics.limitConns.Set(float64(o.MaxConnections))
	s.metrics.limitInFlight.Set(MaxHandedOffBytes)
	return s
}

// Serve accepts connections from l, until ctx ends or Close is called, and closes l. It
// then finishes the requests that were read, answers no more errors, and closes the
// connections. It returns nil if all of that ended within Options.CloseTimeout. Errors:
// ErrClosed after Close; those of the listener; ErrBusy if connections outlived the timeout
// (their sockets are closed), as ErrCutOff if their devices have then returned.
//
// Concurrency: one call per listener, any number of listeners.
func (s *Server) Serve(ctx context.Context, l net.Listener) error { return s.ServeTLS(ctx, l, nil) }

// ServeTLS is Serve for clients that must upgrade their connections to TLS (STARTTLS) before
// anything else. It does not require a certificate of them: Exports decides, by TLSOf.
func (s *Server) ServeTLS(ctx context.Context, l net.Listener, config *tls.Config) error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return errors.Join(fmt.Errorf("serve nbd on %s: %w", l.Addr(), scstore.ErrClosed), l.Close())
	}
	s.serves.Add(1)
	s.mu.Unlock()
	defer s.serves.Done()

	// soft ends accepting and reading, hard ends everything still in progress.
	soft, cancelSoft := context.WithCancelCause(ctx)
	defer cancelSoft(nil)
	defer context.AfterFunc(s.ctx, func() { cancelSoft(scstore.ErrClosed) })()
	hard, cancelHard := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancelHard(nil)
	defer context.AfterFunc(soft, func() { _ = l.Close() })() // the accept loop reports relevant errors

	var conns sync.WaitGroup
	err := s.accept(soft, hard, l, config, &conns)
	cancelSoft(err)
	return errors.Join(err, s.join(&conns, cancelHard))
}

// accept runs until the listener or soft ends.
func (s *Server) accept(soft, hard context.Context, l net.Listener, config *tls.Config, conns *sync.WaitGroup) error {
	retry := acceptRetryMin
	for {
		if !s.awaitSlot(soft) {
			return nil
		}
		nc, err := l.Accept()
		switch {
		case soft.Err() != nil:
			if err == nil {
				_ = nc.Close()
			}
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("serve nbd on %s: %w", l.Addr(), err)
		case err != nil:
			// Out of descriptors or memory: retry, others may free some.
			s.strangers.log(s.o.Logger, slog.LevelWarn, "nbd accept", err, "dur", retry)
			select {
			case <-soft.Done():
			case <-time.After(retry):
			}
			retry = min(2*retry, acceptRetryMax)
			continue
		}
		retry = acceptRetryMin
		c := newConn(s, nc, config, hard, s.o.Logger.With("peer", peerOf(nc)))
		negotiated := s.negotiating(c) // called here, so that the order of connections is kept
		conns.Go(func() {
			s.metrics.connections.Inc()
			defer s.metrics.connections.Dec()
			s.serveConn(soft, c, negotiated)
		})
	}
}

// awaitSlot waits until another export can be used. Until then clients wait in the
// listener's backlog. It returns false once soft ends.
func (s *Server) awaitSlot(soft context.Context) bool {
	select {
	case s.slots <- struct{}{}:
	default:
		s.metrics.full.Inc()
		s.strangers.log(s.o.Logger, slog.LevelWarn, "nbd clients wait: too many connections", nil, "connections", s.o.MaxConnections)
		select {
		case s.slots <- struct{}{}:
		case <-soft.Done():
			return false
		}
	}
	<-s.slots // the handshake takes its own later
	return true
}

// negotiating counts a connection as being in its handshake until negotiated is called. If
// there are too many, it closes the oldest one, so that idle connections cannot keep others
// out.
func (s *Server) negotiating(c *conn) (negotiated func()) {
	s.mu.Lock()
	var oldest *conn
	if s.handshakes.Len() >= s.o.MaxHandshakes {
		oldest, _ = s.handshakes.Remove(s.handshakes.Front()).(*conn)
	}
	e := s.handshakes.PushBack(c)
	s.mu.Unlock()
	if oldest != nil {
		oldest.end()
		_ = oldest.sock.Close()
		s.metrics.refused.Inc()
		s.strangers.log(oldest.log, slog.LevelWarn, "nbd handshake ended: too many others began", nil, "connections", s.o.MaxHandshakes)
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.handshakes.Remove(e) // no effect if it was removed
	}
}

// join waits for the connections of one Serve for up to CloseTimeout. Then it closes their
// sockets and waits as long again.
func (s *Server) join(conns *sync.WaitGroup, cancelHard context.CancelCauseFunc) error {
	done := make(chan struct{})
	go func() {
		conns.Wait()
		close(done)
	}()
	timer := time.NewTimer(s.o.CloseTimeout)
	defer timer.Stop()
	select {
	case <-done:
		return nil
	case <-timer.C:
	}
	cancelHard(scstore.ErrClosed)
	timer.Reset(s.o.CloseTimeout)
	select {
	case <-done:
		return fmt.Errorf("close nbd after %s: %w", s.o.CloseTimeout, ErrCutOff)
	case <-timer.C:
		return fmt.Errorf("close nbd: devices still busy after %s: %w", 2*s.o.CloseTimeout, scstore.ErrBusy)
	}
}

// Close ends every Serve and waits for them, for at most slightly more than twice
// CloseTimeout. It is idempotent.
func (s *Server) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel(scstore.ErrClosed)
	s.serves.Wait() // bounded, because each Serve is
	return nil
}

// serveConn runs one connection from accept to close.
func (s *Server) serveConn(soft context.Context, c *conn, negotiated func()) {
	defer c.sock.finish()
	defer context.AfterFunc(c.ctx, func() { _ = c.sock.Close() })()
	defer context.AfterFunc(soft, c.end)()

	ok, err := c.handshake()
	negotiated()
	log := c.log
	if err != nil || !ok {
		s.logEnd(log, "nbd handshake ended", err)
		return
	}
	s.clients.log(log, slog.LevelInfo, "nbd export opened", nil, "volume", c.export.Name, "bytes", c.size, "read_only", c.readOnly)
	err = c.transmit()
	s.logEnd(log.With("volume", c.export.Name), "nbd connection ended", err)
}

// logEnd logs why a connection ended; a normal disconnect is logged at debug level.
func (s *Server) logEnd(log *slog.Logger, message string, err error) {
	if err == nil || isDisconnect(err) {
		log.Debug(message, "err", err) //nolint:sloglint // a constant of its callers
		return
	}
	s.strangers.log(log, slog.LevelWarn, message, err)
}
