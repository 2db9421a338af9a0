package nbd_test

import (
	"context"
	"net"
	"slices"
	"testing"
	"time"

	"scstore/fs/blockdev"
)

// limited returns a throttle that lets a request without data pass, and one block only after an hour.
func limited() *blockdev.Throttle {
	t := &blockdev.Throttle{}
	t.Set([]*blockdev.Bucket{blockdev.NewBucket(0, 1, time.Second)})
	return t
}

// holdWrite sends a trim and a write together, so the connection is inside the gate when the write has to wait. It
// returns with the reply to the trim.
func holdWrite(r *raw) {
	r.begin(false, false)
	r.send(slices.Concat(requestBytes(0, tTrim, 1, 0, mib), requestBytes(0, tWrite, 2, 0, 4096), make([]byte, 4096)))
	r.read(16)
}

func wantWritten(t *testing.T, r *raw, d *observed) {
	t.Helper()
	if reply := r.read(16); r.err != nil || be.Uint32(reply[4:]) != 0 || be.Uint64(reply[8:]) != 2 || d.writes.Load() != 1 {
		t.Errorf("reply %x (%v) after %d writes, want the write to succeed", reply, r.err, d.writes.Load())
	}
}

func TestLimit_ARequestWaitsOutsideTheGate(t *testing.T) {
	e, gate, d := gated(t)
	e.exports.throttle = limited()
	run(t, func() (net.Conn, error) { return net.Dial("unix", e.socket) }, func(r *raw) {
		holdWrite(r)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := gate.Pause(ctx); err != nil || r.err != nil || d.writes.Load() != 0 {
			t.Fatalf("pause: %v; connection: %v; %d writes", err, r.err, d.writes.Load())
		}
		gate.Resume()
		e.exports.throttle.Set(nil)
		wantWritten(t, r, d)
	})
}

func TestLimit_AStopFinishesTheRequestThatWaits(t *testing.T) {
	e, _, d := gated(t)
	e.exports.throttle = limited()
	run(t, func() (net.Conn, error) { return net.Dial("unix", e.socket) }, func(r *raw) {
		holdWrite(r)
		e.stop(t)
		wantWritten(t, r, d)
	})
}
