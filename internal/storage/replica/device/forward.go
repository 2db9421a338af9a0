package device

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/internal/storage/replica/message"
)

// AskOwner sends a request to the volume's owner, and returns the bytes that it has read.
type AskOwner func(ctx context.Context, q message.Forward) ([]byte, error)

// Forwarding returns a device for the reads and flushes of one connection, while a move to this host is announced. They go to the owner
// until over ends, and to this device afterwards. They wait for an owner that does not answer.
func (h *Handle) Forwarding(connection, over context.Context, ask AskOwner) blockdev.Device {
	return remote{h, connection, over, ask}
}

// remote reads at the owner. Its front end gives it no writes.
type remote struct {
	*Handle
	connection context.Context
	over       context.Context
	ask        AskOwner
}

// ReadNowAt reports that every read has to wait.
func (remote) ReadNowAt(_ []byte, _ int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	return holes, false, nil
}

// ReadAt reads what the owner has acknowledged.
func (d remote) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	for part := range slices.Chunk(p, message.MaxForwardBytes) {
		if err := d.forward(message.Forward{Volume: d.of.id, Offset: off, Length: int64(len(part))}, part); err != nil {
			return holes, err
		}
		off += int64(len(part))
	}
	return holes, nil
}

// Flush makes the writes durable that the owner has acknowledged.
func (d remote) Flush(context.Context) error {
	return d.forward(message.Forward{Volume: d.of.id, Flush: true}, nil)
}

// Status reports the range as data, which is never wrong.
func (remote) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	return append(dst, scstore.Range{Offset: off, Length: length, State: scstore.RangeData}), nil
}

// forward executes a request at the owner, or here once this host has become the owner.
func (d remote) forward(q message.Forward, p []byte) error {
	ctx, cancel := context.WithCancel(d.connection)
	defer cancel()
	defer context.AfterFunc(d.over, cancel)()
	for ctx.Err() == nil {
		b, err := d.ask(ctx, q)
		switch {
		case err == nil && len(b) != len(p):
			return fmt.Errorf("read %d bytes of volume %s at its owner: got %d: %w", len(p), q.Volume, len(b), scstore.ErrCorrupt)
		case err == nil:
			copy(p, b)
			return nil
		case errors.Is(err, scstore.ErrCorrupt), errors.Is(err, scstore.ErrAbsent),
			errors.Is(err, scstore.ErrPoisoned), errors.Is(err, scstore.ErrNoSpace):
			return err // A client at the owner would get the same error.
		}
		pause(ctx, fetchPause)
	}
	return d.Execute(d.connection, q, p)
}

// Execute reads or flushes like a front end, inside the gate. Errors: ErrFenced if the device or ctx ends first.
func (h *Handle) Execute(ctx context.Context, q message.Forward, p []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.revoked, cancel)()
	if !h.gate.Enter(ctx.Done()) {
		return fmt.Errorf("volume %s is not served here: %w", q.Volume, scstore.ErrFenced)
	}
	defer h.gate.Leave(1)
	if q.Flush {
		return h.Flush(ctx)
	}
	_, err := h.ReadAt(p, q.Offset, nil)
	return err
}
