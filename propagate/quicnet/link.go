package quicnet

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"scstore"
)

// link is an established connection. Its peer's mu guards the fields below conn.
type link struct {
	n      *Net
	peer   *peer
	who    Peer
	conn   *quic.Conn
	slot   int  // 0: control; 1 to MaxBulk: in the pool; slotDatagrams
	dialed bool // by this host

	// Of the connection for datagrams:
	handlers     map[Kind]DatagramFunc
	sealing      *sealing     // nil: QUIC carries them
	datagramRoom atomic.Int32 // see room

	active    int       // open streams, in both directions
	idleSince time.Time // when active became 0
	retired   bool      // another link has its slot: no new streams are opened on it
	closing   bool      // closed, or about to be: no streams are served
	seen      traffic   // at the last check of the pool
	delivery  delivery
}

// enter counts a stream of the peer before it is served. Errors: ErrClosed if the link is
// about to be closed, ErrBusy if the peer has too many streams.
func (l *link) enter() error {
	l.peer.mu.Lock()
	defer l.peer.mu.Unlock()
	if l.closing {
		return errClosed()
	}
	if l.peer.accepted >= MaxStreamsPerPeer {
		return fmt.Errorf("more than %d streams of %s: %w", MaxStreamsPerPeer, l.who.Host, scstore.ErrBusy)
	}
	l.enterLocked(true)
	return nil
}

func (l *link) enterLocked(accepted bool) {
	l.active++
	if accepted {
		l.peer.accepted++
	}
}

// leave reverses enter.
func (l *link) leave(accepted bool) {
	l.peer.mu.Lock()
	defer l.peer.mu.Unlock()
	l.active--
	if accepted {
		l.peer.accepted--
	}
	if l.active == 0 {
		l.idleSince = time.Now()
	}
}

// close closes the connection; its streams fail.
func (l *link) close(c code, text string) {
	l.peer.mu.Lock()
	l.closing = true
	l.peer.mu.Unlock()
	_ = l.conn.CloseWithError(quic.ApplicationErrorCode(c), text) // no effect if it is closed already
}

func (l *link) inPool() bool { return l.slot > 0 && l.slot <= MaxBulk }

// outlivesLocked reports whether the link has to stay open although the peer has dialed a successor. A peer that
// distrusts its pool dials again and goes on with its streams. Closing the link would end them, and would tell the
// peer to repeat requests that are being served.
func (l *link) outlivesLocked(successor *link) bool {
	return l.inPool() && l.active > 0 && l.who.Boot == successor.who.Boot
}

// idleLocked reports whether the link should be closed because it has no streams. The
// dialing end decides; the other end only closes links that were retired long ago.
func (l *link) idleLocked(now time.Time) bool {
	if l.active > 0 || l.closing {
		return false
	}
	idle := now.Sub(l.idleSince)
	switch {
	case l.retired && l.dialed:
		return idle >= sweepPeriod
	case l.retired, l.inPool() && l.dialed:
		return idle >= BulkIdle
	}
	return false
}

// serve accepts the peer's streams until the connection ends.
func (l *link) serve() {
	ctx := l.conn.Context()
	for {
		s, err := l.conn.AcceptStream(ctx)
		if err != nil {
			if _, reset := errors.AsType[*quic.StatelessResetError](err); reset {
				l.peer.distrustPool(l.who.Boot)
			}
			l.peer.remove(l, translate(err))
			return
		}
		if err := l.enter(); errors.Is(err, scstore.ErrClosed) {
			continue // the close that follows tells the peer that the stream was not processed
		} else if err != nil {
			cancelStream(s, err)
			l.n.admission.refusedStream(l.who, refuseStream(reasonLimit, err))
			continue
		}
		if !l.n.spawn(func() { l.handle(s) }) {
			cancelStream(s, scstore.ErrClosed)
			l.leave(true)
		}
	}
}

// cancelStream cancels both directions of a stream and tells the peer.
func cancelStream(s *quic.Stream, err error) {
	c := quic.StreamErrorCode(codeOf(err))
	s.CancelRead(c)
	s.CancelWrite(c)
}

// denied reports whether the peer closed the connection because it refuses this host.
func denied(err error) bool {
	return errors.Is(err, scstore.ErrFenced) || errors.Is(err, scstore.ErrInvalid) || errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrVersion)
}
