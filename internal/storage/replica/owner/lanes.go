package owner

import (
	"context"
	"fmt"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
	"scstore/propagate"
	"scstore/propagate/codec"
	"scstore/propagate/quicnet"
)

const (
	// lanesPerHost limits the streams of the network to one other host, however many volumes it copies. The volumes of a lane share the
	// copy's syncs, and wait for each other's large writes.
	lanesPerHost = 16
	// laneTimeout ends a lane on which nothing has been answered for so long, also if nothing was asked.
	laneTimeout = 10 * time.Second
	// compressFrom is the round trip from which data are compressed. Within a room that takes longer than to send them.
	compressFrom = 2 * time.Millisecond
)

var errLaneSilent = fmt.Errorf("no answer within %s: %w", laneTimeout, scstore.ErrUnreachable)

// lanes has the open lanes of a host. The zero value has none.
type lanes struct {
	mu   sync.Mutex // It guards the lanes' lists too, and is a leaf.
	open map[laneKey]*lane
}

type laneKey struct {
	to     meta.DiskID
	number byte
}

// lane carries the streams of some volumes to one host, in the order in which their messages were made.
type lane struct {
	host *Host
	key  laneKey
	wake chan struct{} // It has an element if the queue may have one.

	queue    []parcel // These are not sent yet. Their data belong to the journals, which limit them.
	sent     []receipt
	activeAt time.Duration
}

// parcel is a message and its sender.
type parcel struct {
	runner *Runner
	message.Append
}

// receipt says who gets the answer to a message.
type receipt struct {
	runner  *Runner
	session protocol.Session
}

// send queues a message, and opens its lane if necessary. It does not wait.
func (h *Host) send(r *Runner, a protocol.Append) {
	key := laneKey{a.Disk, r.id[0] % lanesPerHost}
	h.lanes.mu.Lock()
	defer h.lanes.mu.Unlock()
	l := h.lanes.open[key]
	if l == nil {
		l = &lane{host: h, key: key, wake: make(chan struct{}, 1), activeAt: h.Now()}
		if !h.Spawn(l.run) {
			return // The host is closing, which ends its flushes.
		}
		if h.lanes.open == nil {
			h.lanes.open = map[laneKey]*lane{}
		}
		h.lanes.open[key] = l
	}
	if len(l.queue)+len(l.sent) == 0 {
		l.activeAt = h.Now()
	}
	for m, more := (message.Append{Volume: r.id, Append: a}), true; more; {
		var first message.Append
		first, m, more = m.Cut()
		l.queue = append(l.queue, parcel{r, first})
	}
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// run serves the lane until it fails or is idle. Then it tells the machines of the messages that have no answer.
func (l *lane) run(ctx context.Context) {
	ctx, end := context.WithCancelCause(ctx)
	var tasks sync.WaitGroup
	tasks.Go(func() { end(l.watch(ctx)) })
	if stream, err := l.host.Sender.Net.OpenStream(ctx, l.key.to, quicnet.ClassSync, quicnet.KindAppend); err != nil {
		end(err)
	} else {
		tasks.Go(func() { end(l.write(ctx, stream)) })
		tasks.Go(func() { end(l.read(stream)) })
		<-ctx.Done()
		abort(stream)
	}
	tasks.Wait()

	lost := l.close()
	if len(lost) > 0 {
		l.host.Logger.Debug("the stream to a copy was interrupted", "host", l.key.to, "err", context.Cause(ctx))
	}
	for _, to := range lost {
		to.runner.Step(protocol.Appended{Disk: l.key.to, Session: to.session, Err: protocol.ErrLost})
	}
}

// abort ends a stream, even while a write waits for the other host.
func abort(stream propagate.Stream) {
	if s, ok := stream.(interface{ Cancel(error) }); ok {
		s.Cancel(scstore.ErrClosed)
	}
	_ = stream.Close() // Nothing that is still on its way counts.
}

// close removes the lane, and returns the receipts of its unanswered messages.
func (l *lane) close() (lost []receipt) {
	all := &l.host.lanes
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.open, l.key)
	for _, p := range l.queue {
		l.sent = append(l.sent, receipt{p.runner, p.Session})
	}
	return l.sent
}

// watch returns when nothing has been answered for laneTimeout.
func (l *lane) watch(ctx context.Context) error {
	for {
		l.host.lanes.mu.Lock()
		left := l.activeAt + laneTimeout - l.host.Now()
		l.host.lanes.mu.Unlock()
		if left <= 0 {
			return errLaneSilent
		}
		select {
		case <-time.After(left):
		case <-ctx.Done():
			return nil
		}
	}
}

// write sends the queued messages. Small ones share a write, and so a packet.
func (l *lane) write(ctx context.Context, stream propagate.Stream) error {
	var buffer []byte
	var parcels []parcel
	var encoder *codec.Encoder
	for {
		if parcels = l.take(parcels[:0]); len(parcels) == 0 {
			select {
			case <-l.wake:
				continue
			case <-ctx.Done():
				return nil
			}
		}
		if l.host.Peers.RoundTrip(l.key.to) < compressFrom {
			encoder = nil
		} else if encoder == nil {
			encoder = new(codec.Encoder)
		}
		buffer = buffer[:0]
		for _, p := range parcels {
			buffer = p.AppendTo(buffer, encoder)
		}
		clear(parcels)
		l.host.Sender.Sent(len(buffer))
		if _, err := stream.Write(buffer); err != nil {
			return err
		}
	}
}

// take appends the next messages of the queue to a list, and counts them as sent.
func (l *lane) take(parcels []parcel) []parcel {
	l.host.lanes.mu.Lock()
	defer l.host.lanes.mu.Unlock()
	n, bytes := 0, protocol.Offset(0)
	for ; n < len(l.queue) && bytes < message.MaxAppendBytes; n++ {
		p := &l.queue[n]
		for i := range p.Changes {
			bytes += p.Changes[i].Bytes()
		}
		l.sent = append(l.sent, receipt{p.runner, p.Session})
	}
	parcels = append(parcels, l.queue[:n]...)
	clear(l.queue[:n])
	l.queue = l.queue[n:]
	return parcels
}

// read passes each answer to the machine that has sent the oldest unanswered message.
func (l *lane) read(stream propagate.Stream) error {
	frames := message.NewFrames(stream)
	for {
		frame, err := frames.Next()
		if err != nil {
			return err
		}
		answer, err := message.ParseAppended(frame)
		if err != nil {
			return err
		}
		to, ok := l.answered()
		if !ok {
			return fmt.Errorf("an answer to no message: %w", scstore.ErrCorrupt)
		}
		if answer.Err != nil {
			l.host.Logger.Debug("a copy does not follow the stream", "volume", to.runner.id, "host", l.key.to, "err", answer.Err)
		}
		to.runner.Step(protocol.AnswerAppend(answer).Event(l.key.to, to.session))
	}
}

func (l *lane) answered() (to receipt, ok bool) {
	l.host.lanes.mu.Lock()
	defer l.host.lanes.mu.Unlock()
	if len(l.sent) == 0 {
		return to, false
	}
	to, l.sent, l.activeAt = l.sent[0], l.sent[1:], l.host.Now()
	return to, true
}
