package raftnet

import (
	"context"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"scstore"
	"scstore/propagate/quicnet"
)

const (
	// beatDelay is how long heartbeats for a host wait for those of other groups.
	beatDelay = 5 * time.Millisecond
	// maxBeats bounds the heartbeats queued for one host. Beyond it they are dropped, as on
	// a network; later ones have the same content.
	maxBeats = 1024
)

// beat reports whether a message is only a heartbeat, or a reply to one. Those for pending
// reads carry a hint and do not count.
func beat(m raftpb.Message) bool {
	return (m.Type == raftpb.Heartbeat || m.Type == raftpb.HeartbeatResp) && m.Hint == 0 && m.HintHigh == 0
}

// beats sends the heartbeats of all groups to one host, on a stream of their own. The
// library sends those of a tick one by one, on several connections, and each alone would
// cost a packet and its acknowledgement. On their own stream they also never wait behind
// log entries.
type beats struct {
	*sender
	target string
	uses   int // connections that use it; guarded by transport.mu

	mu      sync.Mutex
	waiting raftpb.MessageBatch
	timer   *time.Timer // nil: nothing is queued
	err     error       // why no more can be sent
}

// beatsTo returns the sender of heartbeats to a host and counts one more connection that
// uses it. Errors: as quicnet.Net.OpenStream.
func (t *transport) beatsTo(ctx context.Context, target string) (*beats, error) {
	if b := t.useBeats(target, nil); b != nil {
		return b, nil
	}
	s, err := t.open(ctx, target, quicnet.ClassRaft, quicnet.KindRaftMessages)
	if err != nil {
		return nil, err
	}
	opened := &beats{sender: s, target: target}
	b := t.useBeats(target, opened)
	if b != opened {
		opened.close() // another connection was faster
	}
	return b, nil
}

// useBeats returns the working sender of heartbeats to a host, else the newly opened one,
// and counts one more connection that uses it. It returns nil if there is neither.
func (t *transport) useBeats(target string, opened *beats) *beats {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.beats[target]
	if b == nil || b.failed() != nil || b.s.PeerRestarted() {
		if b = opened; b == nil {
			return nil
		}
		t.beats[target] = b
	}
	b.uses++
	return b
}

// release reverses beatsTo.
func (b *beats) release() {
	b.t.mu.Lock()
	b.uses--
	unused := b.uses == 0
	if unused && b.t.beats[b.target] == b {
		delete(b.t.beats, b.target)
	}
	b.t.mu.Unlock()
	if unused {
		b.close()
	}
}

// close ends the stream. Queued heartbeats, and those in flight, are lost.
func (b *beats) close() {
	b.mu.Lock()
	b.waiting.Requests = nil
	b.mu.Unlock()
	b.stop()
	b.s.Cancel(scstore.ErrClosed)
}

// failed returns why no more heartbeats can be sent, or nil.
func (b *beats) failed() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

// add queues the heartbeats of a batch; they are sent after beatDelay. Errors: that of an
// earlier send.
func (b *beats) add(batch raftpb.MessageBatch) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil {
		return b.err
	}
	waiting := b.waiting.Requests
	for _, m := range batch.Requests {
		if beat(m) && len(waiting) < maxBeats {
			waiting = append(waiting, m)
		}
	}
	b.waiting = batch // its head
	b.waiting.Requests = waiting
	if b.timer == nil {
		b.timer = time.AfterFunc(b.t.f.beatDelay, b.flush)
	}
	return nil
}

// flush sends the queue. It never runs twice at once.
func (b *beats) flush() {
	b.mu.Lock()
	batch := b.waiting
	b.waiting.Requests = nil
	b.mu.Unlock()
	var err error
	if len(batch.Requests) > 0 {
		err = b.send(batch)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
	b.timer = nil
	if err == nil && len(b.waiting.Requests) > 0 {
		b.timer = time.AfterFunc(b.t.f.beatDelay, b.flush)
	}
}
