package replica

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

// Standby is a volume at the destination of an announced move.
//
// Its Device is the held device of the coming hand-off, opened early: requests wait at its gate until this host owns the
// volume. A client that only reads must not wait that long, and must not read the local copy either, which is a second
// behind. So until its first write it uses a Remote device, which passes each request to the owner.
type Standby struct {
	set   *Set
	held  *device.Handle
	id    meta.HandOffID
	owner meta.DiskID
	over  context.Context
	end   context.CancelFunc
}

// Device returns the held device. It is revoked if the announcement ends without a hand-off.
func (sb *Standby) Device() Device { return sb.held }

// Over returns a context that ends when this host serves the volume, or never will.
func (sb *Standby) Over() context.Context { return sb.over }

// Take begins the hand-off of all volumes of the announcement. It does not wait.
func (sb *Standby) Take() {
	a, _ := handoff.AnnouncementOf(sb.id)
	sb.set.mover.Take(a)
}

// Remote returns a device for reads and flushes. They wait for an owner that does not answer, until ctx ends.
func (sb *Standby) Remote(ctx context.Context) blockdev.Device {
	return sb.held.Forwarding(ctx, sb.over, func(ctx context.Context, q message.Forward) ([]byte, error) {
		return sb.set.o.Net.Request(ctx, sb.owner, quicnet.ClassDemand, quicnet.KindForwardIO, q.AppendTo(nil))
	})
}

// openStandby returns the standby of the volume, or nil unless a move to this host is announced. Replica.mu is held.
func (w *writer) openStandby(v *core.View) *Standby {
	w.reviewStandby(v)
	if !v.Expected() || !v.Current() || !w.r.role().Free() {
		return nil
	}
	if w.standby == nil {
		sb := &Standby{set: w.r.set, held: w.device, id: v.Tenure.Move, owner: v.Tenure.Holder}
		if sb.held == nil { // else the hand-off has begun
			sb.held = w.newDevice(v.Record.SizeBytes)
		}
		sb.over, sb.end = context.WithCancel(sb.held.Revoked())
		w.standby = sb
	}
	return w.standby
}

// reviewStandby ends a standby whose announcement is gone, unless this host is about to serve the volume. Replica.mu is held.
func (w *writer) reviewStandby(v *core.View) {
	if sb := w.standby; sb != nil && sb.held != w.device && sb.id != v.Tenure.Move && !v.Owns() {
		sb.held.Revoke(fmt.Errorf("the move of volume %s to this host was called off: %w", w.r.id, scstore.ErrFenced))
		w.standby = nil
	}
}

// endStandby makes the clients of a standby use the held device for all requests. Replica.mu is held.
func (w *writer) endStandby() {
	if w.standby != nil {
		w.standby.end()
		w.standby = nil
	}
}

// answerForward handles FORWARD at the owner. The gate keeps it from answering once another host may write.
func (sv *server) answerForward(ctx context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParseForward(request)
	if err != nil {
		return nil, err
	}
	r, err := sv.s.known(q.Volume)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	d, serves := r.writer.device, r.writer.acknowledges()
	r.mu.Unlock()
	if !serves || d == nil || q.Offset+q.Length > d.Size() || !sv.served.tryLock() {
		return nil, fmt.Errorf("volume %s is not served here now: %w", q.Volume, scstore.ErrBusy)
	}
	defer sv.served.unlock()
	p := make([]byte, q.Length)
	return p, d.Execute(ctx, q, p)
}
