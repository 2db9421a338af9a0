package device

import (
	"sync/atomic"

	"scstore/fs/blockdev"
	"scstore/fs/volume"
)

// clientDevice is a device as one client changes it.
//
// A change can wait for a limit, the gate, a missing block, a seal, the cleaner or space, and its client can give up
// during any of these. So the client's presence is not checked after each kind of wait, but at the one point after all
// of them: where the store puts the changes of all clients in order.
type clientDevice struct {
	*Handle
	wanted func() error
}

// For implements Device.
func (h *Handle) For(client blockdev.Presence) blockdev.Device {
	var previous atomic.Uint64 // the number of this client's last step
	previous.Store(h.changes.Load())
	return clientDevice{h, func() error {
		step := h.changes.Add(1)
		overtaken := previous.Swap(step) != step-1
		return client(overtaken)
	}}
}

func (c clientDevice) WriteAt(p []byte, off int64) error { return c.writeIf(c.wanted, p, off) }

func (c clientDevice) Zero(off, length int64, keep bool) error {
	return c.counted(length, func(v *volume.Volume) error { return v.If(c.wanted).Zero(off, length, keep) })
}

func (c clientDevice) Discard(off, length int64) error {
	return c.counted(length, func(v *volume.Volume) error { return v.If(c.wanted).Discard(off, length) })
}
