package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

// Standby is a volume at the destination of an announced move.
//
// Its Device is the held device of the coming hand-off, opened early: requests wait at its gate until this host owns the
// volume. A client that only reads must not wait that long, and must not read the local copy either, which is a second
// behind. So until its first write it uses a Remote device, which passes each request to the owner.
type Standby struct {
	held   *device
	revoke context.CancelCauseFunc
	id     meta.HandOffID
	owner  meta.DiskID
	over   context.Context
	end    context.CancelFunc
}

// Device returns the held device. It is revoked if the announcement ends without a hand-off.
func (sb *Standby) Device() Device { return sb.held }

// Over returns a context that ends when this host serves the volume, or never will.
func (sb *Standby) Over() context.Context { return sb.over }

// Take begins the hand-off of all volumes of the announcement. It does not wait.
func (sb *Standby) Take() {
	a, _ := handoff.AnnouncementOf(sb.id)
	sb.held.r.set.mover.Take(a)
}

// Remote returns a device for reads and flushes. They wait for an owner that does not answer, until ctx ends.
func (sb *Standby) Remote(ctx context.Context) blockdev.Device { return remote{sb.held, sb, ctx} }

// openStandby returns the standby of the volume, or nil unless a move to this host is announced. Replica.mu is held.
func (w *writer) openStandby(v *core.View) *Standby {
	w.reviewStandby(v)
	if !v.Expected() || !v.Current() || !w.r.role().Free() {
		return nil
	}
	if w.standby == nil {
		sb := &Standby{held: w.device, revoke: w.revoke, id: v.Tenure.Move, owner: v.Tenure.Holder}
		if sb.held == nil { // else the hand-off has begun
			sb.held, sb.revoke = w.newDevice(v.Record.SizeBytes)
		}
		sb.over, sb.end = context.WithCancel(sb.held.revoked)
		w.standby = sb
	}
	return w.standby
}

// reviewStandby ends a standby whose announcement is gone, unless this host is about to serve the volume. Replica.mu is held.
func (w *writer) reviewStandby(v *core.View) {
	if sb := w.standby; sb != nil && sb.held != w.device && sb.id != v.Tenure.Move && !v.Owns() {
		sb.revoke(fmt.Errorf("the move of volume %s to this host was called off: %w", w.r.id, scstore.ErrFenced))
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

// remote reads at the owner. Its front end gives it no writes.
type remote struct {
	*device
	standby *Standby
	ctx     context.Context // of the client's connection
}

// ReadNowAt reports that every read has to wait.
func (remote) ReadNowAt(_ []byte, _ int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	return holes, false, nil
}

// ReadAt reads what the owner has acknowledged.
func (d remote) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	for part := range slices.Chunk(p, message.MaxForwardBytes) {
		if err := d.forward(message.Forward{Volume: d.r.id, Offset: off, Length: int64(len(part))}, part); err != nil {
			return holes, err
		}
		off += int64(len(part))
	}
	return holes, nil
}

// Flush makes the writes durable that the owner has acknowledged.
func (d remote) Flush(context.Context) error {
	return d.forward(message.Forward{Volume: d.r.id, Flush: true}, nil)
}

// Status reports the range as data, which is never wrong.
func (remote) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	return append(dst, scstore.Range{Offset: off, Length: length, State: scstore.RangeData}), nil
}

// forward executes a request at the owner, or here once this host has become the owner.
func (d remote) forward(q message.Forward, p []byte) error {
	ctx, cancel := context.WithCancel(d.ctx)
	defer cancel()
	defer context.AfterFunc(d.standby.over, cancel)()
	for ctx.Err() == nil {
		b, err := d.r.set.o.Net.Request(ctx, d.standby.owner, quicnet.ClassDemand, quicnet.KindForwardIO, q.AppendTo(nil))
		switch {
		case err == nil && len(b) != len(p):
			return fmt.Errorf("read %d bytes of volume %s at its owner: got %d: %w", len(p), q.Volume, len(b), scstore.ErrCorrupt)
		case err == nil:
			copy(p, b)
			return nil
		case errors.Is(err, scstore.ErrCorrupt), errors.Is(err, scstore.ErrAbsent), errors.Is(err, scstore.ErrPoisoned), errors.Is(err, scstore.ErrNoSpace):
			return err // a client at the owner would get the same
		}
		pause(ctx, fetchPause)
	}
	return d.execute(d.ctx, q, p)
}

// execute reads or flushes like a front end, inside the gate. Errors: ErrFenced if the device or ctx ends first.
func (d *device) execute(ctx context.Context, q message.Forward, p []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.revoked, cancel)()
	if !d.gate.Enter(ctx.Done()) {
		return fmt.Errorf("volume %s is not served here: %w", q.Volume, scstore.ErrFenced)
	}
	defer d.gate.Leave(1)
	if q.Flush {
		return d.Flush(ctx)
	}
	_, err := d.ReadAt(p, q.Offset, nil)
	return err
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
	return p, d.execute(ctx, q, p)
}
