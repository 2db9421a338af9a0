package owner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// pushTimeout ends a push without an answer.
const pushTimeout = 10 * time.Second

// Changes reads the positions of the volume that this host writes.
type Changes interface {
	// Pack returns the blocks that differ between two positions. Errors: ErrAbsent if they do not fit into a push.
	Pack(ctx context.Context, from, to scstore.Position) ([]message.Run, error)
	// Marked reports whether a position is here.
	Marked(at scstore.Position) bool
}

// Net is the network between hosts. Package quicnet documents the errors.
type Net interface {
	Request(ctx context.Context, to meta.DiskID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error)
	OpenStream(ctx context.Context, to meta.DiskID, class quicnet.Class, kind quicnet.Kind) (propagate.Stream, error)
	Version(to meta.DiskID) uint16
}

// Sender is how pushes reach other hosts.
type Sender struct {
	Net Net
	// Probe returns nil if a host answers a question about a volume.
	Probe func(ctx context.Context, to meta.DiskID, id scstore.VolumeID) error
	// Sent counts the bytes of pushes.
	Sent func(bytes int)
}

// PushFrom says where the pushes of a tenure get their blocks. The host calls it before it tells the machine of that tenure.
func (r *Runner) PushFrom(changes Changes) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changes = changes
}

// startPush sends a push in the background, and passes its result to the machine. mu is held.
func (r *Runner) startPush(a protocol.Push) {
	changes := r.changes
	started := r.host.SpawnPush(func(ctx context.Context) {
		has, err := r.send(ctx, changes, a)
		r.Step(protocol.PushEnded{Push: a, Has: has, Err: err})
		if errors.Is(err, scstore.ErrAbsent) {
			r.sendTooLarge(ctx, a)
		} else if err != nil || has.Compare(a.From) <= 0 {
			r.host.Logger.Debug("a push was not taken", "volume", r.id, "host", a.Disk, "has", has.String(), "err", err)
		}
	})
	if !started {
		r.step(protocol.PushSkipped{Push: a})
	}
}

// send pushes, and returns the position that the other host has afterwards.
func (r *Runner) send(ctx context.Context, changes Changes, a protocol.Push) (has scstore.Position, err error) {
	sender := r.host.Sender
	if a.Probe {
		return a.To, sender.Probe(ctx, a.Disk, r.id)
	}
	ctx, cancel := context.WithTimeout(ctx, pushTimeout)
	defer cancel()
	push := message.Push{Volume: r.id, Fence: a.Fence, SizeBytes: a.SizeBytes, From: a.From, To: a.To}
	push.Runs, err = changes.Pack(ctx, a.From, a.To)
	if err != nil {
		return has, err
	}
	request := push.AppendTo(nil)
	sender.Sent(len(request))
	reply, err := sender.Net.Request(ctx, a.Disk, quicnet.ClassSync, quicnet.KindPush, request)
	if err != nil {
		return has, err
	}
	answer, err := message.ParsePushed(reply)
	if err != nil {
		return has, err
	}
	if !changes.Marked(answer.Has) {
		return answer.Has, fmt.Errorf("the copy is at a position that this host does not have: %w", scstore.ErrNotFound)
	}
	return answer.Has, nil
}

// sendTooLarge tells a copy that it has to fetch what a push could not carry. If the message is lost, the copy begins after
// protocol.PushPause.
func (r *Runner) sendTooLarge(ctx context.Context, a protocol.Push) {
	net := r.host.Sender.Net
	if a.Probe || net.Version(a.Disk) < quicnet.WireMoves {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, protocol.PushPause)
	defer cancel()
	push := message.Push{Volume: r.id, Fence: a.Fence, SizeBytes: a.SizeBytes, From: a.From, To: a.From}
	_, _ = net.Request(ctx, a.Disk, quicnet.ClassSync, quicnet.KindPush, push.AppendTo(nil))
}
