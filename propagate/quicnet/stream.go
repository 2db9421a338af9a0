package quicnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"scstore"
)

// writeStep is the part of a write to which the bandwidth cap is applied at a time, in
// bytes.
const writeStep = 32 << 10

// HandleFunc serves one stream of a peer. The stream is closed when it returns; ctx
// ends with the stream's connection, when the peer cancels the stream, and when the
// Net is closed.
type HandleFunc func(ctx context.Context, from Peer, s *Stream) error

// Handle registers the function for streams of a kind, before Start. If it returns an
// error, the stream is reset, and the peer's Read returns the error's sentinel.
func (n *Net) Handle(kind Kind, f HandleFunc) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.handlers[kind] = f
}

// Stream is a bidirectional stream of bytes between this host and a peer.
//
// Concurrency: one reader and one writer at a time; Cancel and the deadlines at any time.
type Stream struct {
	link     *link
	s        *quic.Stream
	class    Class
	accepted bool
	gone     atomic.Bool
}

// OpenStream opens a stream to a peer and connects first if necessary. The peer's handler
// may refuse the stream; the first Read returns that error. ctx applies to the opening
// only. The caller must Close or Cancel the stream.
//
// Errors: ErrUnreachable, ErrBusy (nothing was done; retry); ErrInvalid, ErrFenced,
// ErrVersion and those of Options.Allowed, if the peer refuses this host.
func (n *Net) OpenStream(ctx context.Context, disk scstore.StoreID, class Class, kind Kind) (*Stream, error) {
	return n.open(ctx, disk, header{kind: kind, class: class}, nil)
}

// Meet returns the host with a disk, and connects first if necessary. Errors: as OpenStream.
func (n *Net) Meet(ctx context.Context, disk scstore.StoreID) (Peer, error) {
	p, err := n.peer(disk)
	if err != nil {
		return Peer{}, err
	}
	l, err := p.link(ctx, ClassManifest)
	if err != nil {
		return Peer{}, err
	}
	l.leave(false)
	return l.who, nil
}

// open opens a stream and sends first together with its header. It retries if the
// connection was just closed.
func (n *Net) open(ctx context.Context, disk scstore.StoreID, h header, first []byte) (*Stream, error) {
	if !h.class.Valid() {
		return nil, fmt.Errorf("open a stream of %s: %w", h.class, scstore.ErrInvalid)
	}
	p, err := n.peer(disk)
	if err != nil {
		return nil, err
	}
	for range maxTries {
		var l *link
		if l, err = p.link(ctx, h.class); err != nil {
			return nil, err
		}
		var s *Stream
		if s, err = l.open(ctx, h, first); err == nil {
			return s, nil
		}
		if !unhandled(err) {
			break
		}
	}
	return nil, err
}

// open opens a stream on the link, on which it is counted already.
func (l *link) open(ctx context.Context, h header, first []byte) (*Stream, error) {
	raw, err := l.conn.OpenStreamSync(ctx)
	if err != nil {
		if ctx.Err() == nil { // the connection has ended, even if its own context has not yet
			l.peer.lose(l)
		}
		l.leave(false)
		return nil, notSent(fmt.Errorf("open a stream to %s: %w", l.who.Host, translate(err)))
	}
	s := &Stream{link: l, s: raw, class: h.class}
	s.prioritize()
	l.n.metrics.streams[h.class].Inc()
	if len(first) == 0 {
		_, err = raw.Write(h.appendTo(nil))
	} else {
		_, err = s.Write(append(h.appendTo(make([]byte, 0, len(first)+2*headerBytes)), first...))
	}
	if reset := (*quic.StreamError)(nil); h.request && errors.As(err, &reset) && reset.Remote {
		return s, nil // the peer has answered without reading the rest
	}
	if err != nil {
		s.Cancel(scstore.ErrClosed)
		return nil, &sentError{fmt.Errorf("send to %s: %w", l.who.Host, translate(err))}
	}
	return s, nil
}

// sentError is an error after a part of the stream may have been sent.
type sentError struct{ err error }

// Error returns the cause's text.
func (e *sentError) Error() string { return e.err.Error() }

// Unwrap returns the cause.
func (e *sentError) Unwrap() error { return e.err }

// prioritize sets the urgency of this end's data in the library.
func (s *Stream) prioritize() { s.s.SetPriority(classes[s.class].urgency, true) }

// Peer returns the host at the other end, as proved by its certificate.
func (s *Stream) Peer() Peer { return s.link.who }

// PeerRestarted reports whether a later start of the peer has connected since the stream was opened.
func (s *Stream) PeerRestarted() bool {
	p := s.link.peer
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.who.Boot > s.link.who.Boot
}

// Class returns the stream's class.
func (s *Stream) Class() Class { return s.class }

// Read reads data from the peer; io.EOF after the peer's CloseWrite. Errors: the peer's
// sentinel if it cancelled; ErrUnreachable; os.ErrDeadlineExceeded.
func (s *Stream) Read(b []byte) (int, error) {
	got, err := s.s.Read(b)
	s.link.n.metrics.received[s.class].Add(float64(got))
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("read from %s: %w", s.link.who.Host, translate(err))
	}
	return got, err
}

// Write sends b. It waits for the peer's windows and, in the capped classes, for the
// bandwidth cap. Accepted data may still be lost: only an answer confirms it. Errors: as
// Read.
func (s *Stream) Write(b []byte) (int, error) {
	sent := 0
	for sent < len(b) {
		step := b[sent:min(len(b), sent+writeStep)]
		if err := s.pace(len(step)); err != nil {
			return sent, fmt.Errorf("write to %s: %w", s.link.who.Host, translate(err))
		}
		wrote, err := s.s.Write(step)
		sent += wrote
		s.link.n.metrics.sent[s.class].Add(float64(wrote))
		if err != nil {
			return sent, fmt.Errorf("write to %s: %w", s.link.who.Host, translate(err))
		}
	}
	return sent, nil
}

// pace takes n bytes from the link's bandwidth cap. The capped classes wait until that many
// are available. The others take them in advance, which delays the capped ones.
func (s *Stream) pace(n int) error {
	limiter := s.link.peer.limiter
	switch {
	case limiter == nil:
		return nil
	case !classes[s.class].capped:
		limiter.ReserveN(time.Now(), n)
		return nil
	}
	if err := limiter.WaitN(s.s.Context(), n); err != nil {
		return fmt.Errorf("%v: %w", err, scstore.ErrUnreachable)
	}
	return nil
}

// SetDeadline limits current and later reads and writes; zero: no limit.
func (s *Stream) SetDeadline(t time.Time) error { return translate(s.s.SetDeadline(t)) }

// SetReadDeadline limits current and later reads; zero: no limit.
func (s *Stream) SetReadDeadline(t time.Time) error { return translate(s.s.SetReadDeadline(t)) }

// SetWriteDeadline limits current and later writes; zero: no limit.
func (s *Stream) SetWriteDeadline(t time.Time) error { return translate(s.s.SetWriteDeadline(t)) }

// CloseWrite ends the sending direction. Errors: ErrUnreachable after Cancel, also by the peer. A
// peer that has closed the stream needs no more data: it may have answered already.
func (s *Stream) CloseWrite() error {
	err := s.s.Close()
	if by := (*quic.StreamError)(nil); errors.As(context.Cause(s.s.Context()), &by) && by.Remote && by.ErrorCode == 0 {
		return nil
	}
	return translate(err)
}

// Close ends the stream. Written data is still sent, unread data is lost. It may be called
// again, and after Cancel. Errors: ErrUnreachable if the peer or the connection ended it
// first.
func (s *Stream) Close() error {
	if !s.release() {
		return nil
	}
	err := s.CloseWrite()
	s.s.CancelRead(0)
	return err
}

// Refuse records that this host refuses the peer's data with err. It is for handlers that
// send the reason in their own format and return no error.
func (s *Stream) Refuse(err error) { s.link.n.admission.refusedStream(s.link.who, err) }

// Cancel aborts the stream. The peer's reads and writes fail with err's sentinel, those
// waiting at this end with ErrUnreachable.
func (s *Stream) Cancel(err error) {
	cancelStream(s.s, err)
	s.release()
}

// release stops counting the stream. It returns false if that was done before.
func (s *Stream) release() bool {
	if s.gone.Swap(true) {
		return false
	}
	s.link.leave(s.accepted)
	return true
}

// handle serves one stream of the peer.
func (l *link) handle(raw *quic.Stream) {
	s := &Stream{link: l, s: raw, class: ClassRepair, accepted: true}
	if err := l.n.route(s); err != nil {
		l.n.admission.refusedStream(l.who, err)
		l.n.log.Debug("stream failed", "peer", l.who.Host, "err", err)
		s.Cancel(err)
		return
	}
	_ = s.Close() // a peer that has cancelled needs no close
}

// noHeader returns the refusal of a stream that ended or timed out before its header was
// complete.
func noHeader(err error) error {
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return refuseStream(reasonMalformed, fmt.Errorf("no stream header: %w", err))
	case timedOut(err) && !errors.Is(err, scstore.ErrUnreachable): // the stream's timeout, not the connection's
		return refuseStream(reasonTimeout, fmt.Errorf("no stream header within %v: %w", HeaderTimeout, err))
	}
	return err
}

// route reads a stream's header and calls the handler of its kind.
func (n *Net) route(s *Stream) error {
	if err := s.SetDeadline(time.Now().Add(HeaderTimeout)); err != nil {
		return err
	}
	b, err := ReadFrame(s.s, headerBytes)
	if err != nil {
		return noHeader(translate(err))
	}
	h, err := parseHeader(b)
	if err != nil {
		return err
	}
	s.class = h.class
	s.prioritize()
	if h.request {
		return n.answer(s, h.kind)
	}
	n.mu.Lock()
	f := n.handlers[h.kind]
	n.mu.Unlock()
	if f == nil {
		return refuseStream(reasonKind, fmt.Errorf("no streams of kind %s here: %w", h.kind, scstore.ErrNotFound))
	}
	if err := s.SetDeadline(time.Time{}); err != nil {
		return err
	}
	return f(s.s.Context(), s.link.who, s)
}
