package nbd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"scstore"
	"scstore/fs/blockdev"
)

const (
	readBufferBytes = 256 << 10 // requests, and payload that is written directly from this buffer
	outBufferBytes  = 256 << 10 // replies, and payload that is read directly into this buffer
	maxInPlace      = 128 << 10 // larger payload does not use these buffers
	minLargeRead    = 128 << 10 // from this size on, the alignment of a reply saves more than sharing a system call does
	alignment       = 64        // of addresses to which the kernel copies at full speed
	socketBuffer    = 1 << 20   // requested from the kernel for unix sockets, which it does not tune itself

	// MaxWriteChunk is the largest write passed to Device.WriteAt, in bytes. A longer WRITE
	// is applied in chunks that end at block boundaries.
	MaxWriteChunk = 1 << 20
)

// Normal ends of a connection.
var (
	errDisconnect = errors.New("disconnect requested")
	// errEnding ends a connection whose export is no longer served here.
	errEnding = errors.New("the export is no longer served here")
)

// isDisconnect reports whether err only means that one side has disconnected.
func isDisconnect(err error) bool {
	return errors.Is(err, errDisconnect) || errors.Is(err, errEnding) || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrClosedPipe) ||
		errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, os.ErrClosed)
}

// hasLeft reports whether the error that ends a connection means that the client has closed it.
func hasLeft(err error) bool {
	return errors.Is(err, errDisconnect) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// conn is one connection. Its loop owns all fields except those marked shared.
type conn struct {
	s     *Server
	sock  *socket         // shared
	tls   *tls.Config     // the client must use TLS; nil: it cannot
	ctx   context.Context // shared: ends when the connection must be cut off
	log   *slog.Logger
	until time.Time // end of the handshake's time limit

	in []byte // read buffer; in[r:w] is received and not yet consumed
	r  int
	w  int

	// Negotiated; constant in the transmission phase, then shared.
	noZeroes   bool
	framing    framing
	contexts   []string // that the client selected
	contextsOf string   // the export for which it did
	export     Export
	open       bool        // export must be closed, and a slot returned
	inside     bool        // export.Gate counts the loop as inside
	keep       func() bool // stops watching export.Revoked; may be nil
	dev        blockdev.Device
	size       int64
	readOnly   bool
	who        insistent // if the export is read-only
	used       bool      // there was a request
	wrote      bool      // there was a valid one that changes the device
	standby    *standby  // nil unless dev is that of export.Standby

	out      []byte          // replies not yet sent
	acks     []ack           // replies in out that depend on the next publish
	dirty    bool            // something was written since the last publish
	holes    []scstore.Range // scratch
	jobs     chan job        // to the workers
	flushes  *flushes        // nil before the first
	lockstep lockstep
	presence *presence
	workers  int
	wg       sync.WaitGroup
	held     atomic.Int64 // shared: payload bytes in use by workers

	endOnce sync.Once
	ending  chan struct{} // shared: closed when the connection has to end
}

// ack is a reply in the output buffer that is valid only if the next publish succeeds.
type ack struct {
	at  int // offset in out
	req request
}

// newConn prepares a connection; it allocates nothing but memory.
func newConn(s *Server, nc net.Conn, config *tls.Config, hard context.Context, log *slog.Logger) *conn { //nolint:revive // hard is not the call's context but the one that ends the connection
	c := &conn{
		s: s, tls: config, ctx: hard, until: time.Now().Add(s.o.HandshakeTimeout), log: log,
		in: make([]byte, readBufferBytes), ending: make(chan struct{}),
	}
	switch socket := nc.(type) {
	case *net.UnixConn:
		_ = socket.SetWriteBuffer(socketBuffer) // best effort: a smaller buffer works too
		nc = newLocalConn(socket, c.answered)
	case *net.TCPConn:
		nc = &backlog{TCPConn: socket, total: &s.backlogs}
	}
	_ = nc.SetDeadline(c.until)
	c.presence = newPresence(nc)
	c.sock = &socket{Conn: nc, sent: s.metrics.replyWrites, timeout: s.o.SendTimeout}
	return c
}

// answered reports whether the workers and the flusher have answered all of their requests.
func (c *conn) answered() bool {
	return c.held.Load() == 0 && (c.flushes == nil || len(c.flushes.slots) == 0)
}

// newOut returns an empty output buffer. The data of its first READ reply are aligned: for others
// the kernel, or the device, copies once more.
func (c *conn) newOut() []byte {
	skip := -c.readHeaderBytes() & (alignment - 1)
	return make([]byte, skip+outBufferBytes)[skip : skip : skip+outBufferBytes]
}

// end makes the connection end soon. Nothing more is read from the socket. Requests that
// were read are executed and answered, unless they fail: clients retry a request when its
// connection ends, but not when it gets an error, so they get none.
func (c *conn) end() {
	c.endOnce.Do(func() {
		close(c.ending)
		c.sock.end()
	})
}

// ends reports whether an error of the device ends the connection instead of failing the
// request. The request then stays unanswered.
func (c *conn) ends(err error) bool {
	gone := errnoOf(err) == ESHUTDOWN || c.export.Revoked != nil && c.export.Revoked.Err() != nil
	if gone {
		c.end()
	}
	return gone || c.isEnding()
}

// isEnding reports whether end was called.
func (c *conn) isEnding() bool {
	select {
	case <-c.ending:
		return true
	default:
		return false
	}
}

// need makes n bytes available at in[r:], valid until the next need. Before it waits for
// the socket, it sends the output buffer.
// Precondition: n <= len(in) - alignment.
func (c *conn) need(n int) error {
	if c.w-c.r >= n {
		return nil
	}
	if err := c.flushOut(); err != nil {
		return err
	}
	rest := c.in[c.r:c.w]
	c.w = (len(rest) + alignment - 1) &^ (alignment - 1)
	c.r = c.w - len(rest)
	copy(c.in[c.r:], rest)
	for c.w-c.r < n {
		k, err := c.presence.read(c.sock, c.in[c.w:], 1)
		c.w += k
		if err != nil && c.w-c.r < n {
			if errors.Is(err, io.EOF) && c.w > c.r {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// transmit is the transmission phase. It returns when the connection has ended, no request
// is in progress, and the export is closed.
func (c *conn) transmit() (err error) {
	c.out = append(c.newOut(), c.out...)
	c.presence.since, c.presence.waited = time.Since(epoch), false // opening the export has delayed no request
	if b, ok := c.sock.Conn.(*backlog); ok && !c.readOnly {
		b.start()
		defer b.stop()
	}
	detach := func(bool, bool) {}
	if c.export.Attach != nil {
		detach = c.export.Attach()
	}
	if c.export.Standby != nil {
		c.enterStandby()
	}
	defer func() {
		ended := c.isEnding()
		if c.standby != nil {
			defer c.standby.stop()
			if !errors.Is(err, errDisconnect) { // nobody waits for the reads, and their owner may never answer
				c.standby.stop()
			}
		}
		err = errors.Join(err, c.flushOut())
		c.joinWorkers()
		c.closeExport()
		detach(!ended && (hasLeft(err) || hasLeft(c.sock.err)), c.wrote) // nobody sends any more
	}()
	for {
		n := c.framing.requestBytes()
		if err := c.need(n); err != nil {
			return err
		}
		req, err := c.framing.parseRequest(c.in[c.r:c.w])
		if err != nil {
			return fmt.Errorf("read request: %w", err)
		}
		c.r += n
		if err := c.handle(req); err != nil {
			return err
		}
	}
}

// joinWorkers waits until all requests that the loop has passed on are answered.
func (c *conn) joinWorkers() {
	if c.jobs != nil {
		close(c.jobs)
	}
	c.wg.Wait()
	c.jobs, c.workers = nil, 0
}

// closeExport closes the export and returns the connection's slot, once.
func (c *conn) closeExport() {
	if !c.open {
		return
	}
	c.open = false
	if c.keep != nil {
		c.keep()
		c.keep = nil
	}
	c.release(c.export)
	<-c.s.slots
	if c.readOnly {
		c.s.insistents.left(c.who, c.used, time.Now())
	}
}

// release closes an export.
func (c *conn) release(e Export) {
	if e.Close == nil {
		return
	}
	if err := e.Close(); err != nil {
		c.s.devices.log(c.log, slog.LevelError, "nbd export close", err, "volume", e.Name)
	}
}

// allowedFlags lists the flags that each command accepts. All accept FUA.
var allowedFlags = [commandCount]CommandFlags{
	CmdRead:        CmdFlagFUA | CmdFlagDF,
	CmdWrite:       CmdFlagFUA | cmdFlagPayload,
	CmdDisconnect:  ^CommandFlags(0),
	CmdFlush:       CmdFlagFUA,
	CmdTrim:        CmdFlagFUA,
	CmdCache:       CmdFlagFUA,
	CmdWriteZeroes: CmdFlagFUA | CmdFlagNoHole | CmdFlagFastZero,
	CmdBlockStatus: CmdFlagFUA | CmdFlagReqOne,
}

// handle executes one request or passes it on. An error ends the connection.
func (c *conn) handle(req request) error {
	c.lockstep.received.Add(1)
	if req.cmd < commandCount {
		c.s.metrics.requests[req.cmd].Inc()
	}
	if req.cmd == CmdDisconnect {
		return errDisconnect
	}
	payload, err := c.payload(req)
	if err != nil {
		return err
	}
	if req.cmd == CmdBlockStatus && payload == filterBytes {
		if req, payload, err = c.filter(req); err != nil {
			return err
		}
	}
	if e, message := c.check(req); e != 0 {
		if err := c.skip(payload); err != nil {
			return err
		}
		return c.fail(req, e, message)
	}
	c.wrote = c.wrote || req.changes()
	if c.standby != nil {
		if err := c.leaveStandby(); err != nil {
			return err
		}
	}
	if c.export.Throttle.Limited() {
		if err := c.awaitLimit(req); err != nil {
			return err
		}
	}
	if req.changes() { // for a device that does not ask by itself
		if err := c.presence.check(false); err != nil {
			return err
		}
	}
	switch req.cmd {
	case CmdRead:
		return c.read(req)
	case CmdWrite:
		return c.write(req)
	case CmdFlush:
		if err := c.admit(0); err != nil {
			return err
		}
		return c.flush(req)
	case CmdTrim, CmdWriteZeroes:
		return c.change(req)
	case CmdCache, CmdBlockStatus:
		return c.handOff(job{req: req})
	default: // not a request, or an unknown one
	}
	return c.fail(req, EINVAL, "unknown command")
}

// payload returns how many bytes follow the head of a request. An error ends the connection.
// The data of a WRITE follow in any case: QEMU (10.0) does not set its payload flag.
func (c *conn) payload(req request) (int, error) {
	switch {
	case req.cmd != CmdWrite && (c.framing != framingExtended || req.flags&cmdFlagPayload == 0):
		return 0, nil
	case req.length > MaxPayload:
		return 0, fmt.Errorf("%s with %d bytes, at most %d: %w", req.cmd, req.length, MaxPayload, errProtocol)
	}
	return int(req.length), nil
}

// filter reads the payload of a BLOCK_STATUS: the length of the range, and the one context
// that was selected. It leaves any other payload, and the flag that check then refuses.
func (c *conn) filter(req request) (_ request, payload int, err error) {
	if err := c.need(filterBytes); err != nil {
		return req, 0, fmt.Errorf("read payload: %w", err)
	}
	length, context, err := parseFilter(c.in[c.r : c.r+filterBytes])
	if err != nil || context != firstContext || len(c.contexts) != 1 {
		return req, filterBytes, err
	}
	c.r += filterBytes
	req.length = length
	req.flags &^= cmdFlagPayload
	return req, 0, nil
}

// admit first makes room for a reply of n bytes, or for an error, and then enters the gate.
// This order matters: nothing is sent inside the gate (invariant I7).
func (c *conn) admit(n int) error {
	if err := c.room(max(n, failureBytes)); err != nil {
		return err
	}
	return c.enterGate()
}

// changes reports whether a request changes the device.
func (r request) changes() bool {
	return r.cmd == CmdWrite || r.cmd == CmdWriteZeroes || r.cmd == CmdTrim
}

// check returns why a request cannot be executed.
func (c *conn) check(req request) (e Errno, message string) {
	c.used = true
	if req.cmd >= commandCount {
		return EINVAL, "unknown command"
	}
	allowed := allowedFlags[req.cmd]
	switch c.framing {
	case framingSimple:
		allowed &^= CmdFlagDF | cmdFlagPayload
	case framingStructured:
		allowed &^= cmdFlagPayload
	case framingExtended:
	}
	switch {
	case req.cmd == CmdBlockStatus && c.framing == framingExtended && req.flags&cmdFlagPayload != 0:
		return EINVAL, "the payload does not name the negotiated metadata context"
	case req.flags&^allowed != 0:
		return EINVAL, "flag not allowed for this command"
	case req.cmd == CmdFlush:
		return 0, "" // offset and length are reserved
	case req.changes() && c.readOnly:
		return EPERM, "export is read-only"
	case req.offset > uint64(c.size) || req.length > uint64(c.size)-req.offset:
		if req.cmd == CmdWrite || req.cmd == CmdWriteZeroes {
			return ENOSPC, "beyond the end of the export"
		}
		return EINVAL, "beyond the end of the export"
	case req.cmd == CmdRead && req.length > MaxPayload:
		return EINVAL, "longer than the maximum block size"
	case req.cmd == CmdBlockStatus && len(c.contexts) == 0:
		return EINVAL, "no metadata context was negotiated"
	case req.cmd == CmdBlockStatus && req.length == 0:
		return EINVAL, "empty range"
	}
	return c.checkStandby(req)
}

// failureBytes is the longest error reply.
const failureBytes = extendedBytes + 6 + MaxErrorMessage

// fail queues an error reply.
func (c *conn) fail(req request, e Errno, message string) error {
	c.s.metrics.failed(e)
	if err := c.room(failureBytes); err != nil {
		return err
	}
	c.out = c.framing.appendError(c.out, req, e, message)
	return nil
}

// refused answers a request that the device did not execute, or ends the connection.
func (c *conn) refused(req request, err error) error {
	if c.presence.gone {
		return errHungUp
	}
	if c.ends(err) {
		return fmt.Errorf("%s: %w: %w", req.cmd, errEnding, err)
	}
	return c.fail(req, errnoOf(err), err.Error())
}

// room frees n bytes in the output buffer.
// Precondition: n <= outBufferBytes.
func (c *conn) room(n int) error {
	if cap(c.out)-len(c.out) >= n {
		return nil
	}
	return c.flushOut()
}

// flushOut publishes all writes since the last publish (invariant I1), leaves the gate and
// sends the output buffer.
func (c *conn) flushOut() error {
	err := c.publish()
	c.leaveGate()
	if err != nil || len(c.out) == 0 {
		return err
	}
	err = c.sock.send(c.out)
	if c.out = c.out[:0]; c.open && cap(c.out) != outBufferBytes { // failAcks had replaced it
		c.out = c.newOut()
	}
	return err
}

// publish makes earlier writes survive the process, for the replies that depend on it. If
// it fails, these replies become errors. An error that ends the connection is returned, and
// they are dropped.
func (c *conn) publish() error {
	if !c.dirty {
		return nil
	}
	c.dirty = false
	c.s.metrics.publishes.Inc()
	err := c.dev.Publish()
	if err != nil {
		if c.ends(err) {
			c.out, c.acks = c.out[:0], c.acks[:0]
			return fmt.Errorf("publish: %w: %w", errEnding, err)
		}
		c.s.devices.log(c.log, slog.LevelError, "nbd publish", err, "volume", c.export.Name)
		c.failAcks(errnoOf(err), err.Error())
	}
	c.acks = c.acks[:0]
	return nil
}

// failAcks replaces the replies that depend on a publish with errors.
func (c *conn) failAcks(e Errno, message string) {
	var b []byte
	from := 0
	for _, a := range c.acks {
		b = append(b, c.out[from:a.at]...)
		b = c.framing.appendError(b, a.req, e, message)
		from = a.at + c.framing.doneBytes()
		c.s.metrics.failed(e)
	}
	c.out = append(b, c.out[from:]...)
}

// applied finishes a request that wrote, trimmed or zeroed, or failed to.
// Precondition: admit.
func (c *conn) applied(req request, err error) error {
	if err != nil {
		return c.refused(req, err)
	}
	if req.flags&CmdFlagFUA != 0 {
		return c.flush(req)
	}
	c.dirty = true
	c.acks = append(c.acks, ack{at: len(c.out), req: req})
	c.out = c.framing.appendDone(c.out, req)
	return nil
}

// skip consumes n bytes of payload.
func (c *conn) skip(n int) error {
	for n > 0 {
		if err := c.need(1); err != nil {
			return err
		}
		k := min(n, c.w-c.r)
		c.r += k
		n -= k
	}
	return nil
}
