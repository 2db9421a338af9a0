package quicnet

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
	"golang.org/x/time/rate"

	"scstore"
)

// Everything that is refused is counted. For each reason, the first logBurst lines are
// logged at once, so that a person who tries something sees why it fails. Then one line is
// logged every logEvery, with the number of those left out. So noise cannot fill a disk.
const (
	logEvery = 10 * time.Second
	logBurst = 4
)

// seldom limits the rate of log lines and counts those left out.
type seldom struct {
	limit *rate.Limiter

	mu   sync.Mutex // guards left
	left int        // lines left out since the last one
}

func newSeldom() *seldom { return &seldom{limit: rate.NewLimiter(rate.Every(logEvery), logBurst)} }

// do calls f with the number of calls left out before, or leaves this one out.
func (s *seldom) do(f func(leftOut int)) {
	s.mu.Lock()
	if !s.limit.Allow() {
		s.left++
		s.mu.Unlock()
		return
	}
	left := s.left
	s.left = 0
	s.mu.Unlock()
	f(left)
}

// tally is the counter and the log of one reason.
type tally struct {
	count prometheus.Counter
	log   *seldom
}

// admission counts and logs what was refused.
type admission struct {
	log     *slog.Logger
	conns   map[reason]tally
	dialed  map[reason]*seldom // log limits for connections that this host dialed, because it redials again and again
	streams map[reason]tally
	away    tally // connections that the peer refused
	strays  tally // packets
	notices *seldom
}

func newAdmission(log *slog.Logger, m *metrics) *admission {
	d := &admission{
		log: log, conns: map[reason]tally{}, dialed: map[reason]*seldom{}, streams: map[reason]tally{},
		away: tally{m.turnedAway, newSeldom()}, strays: tally{m.strays, newSeldom()}, notices: newSeldom(),
	}
	for _, r := range reasons {
		d.conns[r], d.dialed[r] = tally{m.refused.WithLabelValues(string(r)), newSeldom()}, newSeldom()
	}
	for _, r := range streamReasons {
		d.streams[r] = tally{m.streamsRefused.WithLabelValues(string(r)), newSeldom()}
	}
	return d
}

// refused records the refusal of a connection that a peer dialed.
func (d *admission) refused(addr net.Addr, err error) {
	r := reasonMalformed
	if known := (*refusal)(nil); errors.As(err, &known) {
		r = known.reason
	} else if timedOut(err) {
		r = reasonTimeout
	}
	d.conns[r].count.Inc()
	d.peerRefused(d.conns[r].log, r, addr, err)
}

// refusedDialed records that this host refused the host that answered its dial.
func (d *admission) refusedDialed(addr net.Addr, why *refusal, err error) {
	d.conns[why.reason].count.Inc()
	d.peerRefused(d.dialed[why.reason], why.reason, addr, err)
}

func (d *admission) peerRefused(log *seldom, r reason, addr net.Addr, err error) {
	log.do(func(leftOut int) {
		attrs := []any{"peer", addr.String(), "reason", string(r), "err", err}
		if known := (*refusal)(nil); errors.As(err, &known) && known.host != "" {
			attrs = append(attrs, "host", known.host)
		}
		if r == reasonTimeout { // as after either host was frozen; a peer that stays unreachable is reported by whoever dials it
			d.log.Info("peer refused", more(attrs, leftOut)...)
			return
		}
		d.log.Warn("peer refused", more(attrs, leftOut)...)
	})
}

// turnedAway records that a peer refused this host's connection.
func (d *admission) turnedAway(addr net.Addr, err error) {
	d.away.count.Inc()
	d.away.log.do(func(leftOut int) {
		d.log.Warn("this host is refused", more([]any{"peer", addr.String(), "err", err}, leftOut)...)
	})
}

// refusedStream records a stream that failed with err, if the reason is something that the
// peer sent.
func (d *admission) refusedStream(from Peer, err error) {
	r, ok := streamReason(err)
	if !ok {
		return
	}
	d.streams[r].count.Inc()
	d.streams[r].log.do(func(leftOut int) {
		d.log.Warn("stream refused", more([]any{"peer", from.Host, "addr", from.Addr, "reason", string(r), "err", err}, leftOut)...)
	})
}

// streamReason returns why a stream was refused, or false if it failed for a reason other
// than the peer's data.
func streamReason(err error) (reason, bool) {
	var known *refusal
	var reset *quic.StreamError
	var closed *quic.ApplicationError
	switch {
	case errors.As(err, &known): // this includes a refusal by another host that the handler asked
		return known.reason, known.stream
	case errors.As(err, &reset), errors.As(err, &closed): // the peer cancelled it
		return "", false
	case errors.Is(err, scstore.ErrVersion):
		return reasonVersion, true
	case errors.Is(err, scstore.ErrInvalid):
		return reasonMalformed, true
	case errors.Is(err, scstore.ErrCorrupt):
		return reasonCorrupt, true
	}
	return "", false
}

// stray records a packet that belongs to no connection and starts none. from is nil if
// unknown.
func (d *admission) stray(from net.Addr, why string) {
	d.strays.count.Inc()
	d.strays.log.do(func(leftOut int) {
		attrs := []any{"reason", why}
		if from != nil {
			attrs = append(attrs, "from", from.String())
		}
		d.log.Info("stray packet dropped", more(attrs, leftOut)...)
	})
}

// more adds the number of lines left out.
func more(attrs []any, leftOut int) []any {
	if leftOut > 0 {
		attrs = append(attrs, "more", leftOut)
	}
	return attrs
}

// timedOut reports whether err is a timeout.
func timedOut(err error) bool {
	var timeout net.Error
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()
}

// strays reports packets that the QUIC library drops before they reach a connection. It is
// the transport's tracer, which has no other relevant events.
type strays struct{ d *admission }

var _ qlogwriter.Recorder = strays{}

// RecordEvent counts a dropped packet.
func (s strays) RecordEvent(event qlogwriter.Event) {
	if dropped, ok := event.(qlog.PacketDropped); ok {
		s.d.stray(nil, string(dropped.Trigger))
	}
}

// Close does nothing.
func (strays) Close() error { return nil }

// readStrays reads packets that are not QUIC until the Net is closed. Without a reader the
// library drops them silently.
func (n *Net) readStrays() {
	b := make([]byte, 1)
	for {
		_, from, err := n.transport.ReadNonQUICPacket(n.ctx, b)
		if err != nil {
			return
		}
		n.admission.stray(from, "not QUIC")
	}
}
