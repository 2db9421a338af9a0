package volumes

import (
	"context"
	"sync/atomic"

	"scstore"
	"scstore/fs/blockdev"
)

// touch sets the modification time of a volume whose content a command has replaced.
func (st *state) touch(id scstore.VolumeID) {
	st.Tree.Touch(id)
	st.Tree.HastenTouch(id)
}

// besideMount is the device of an NBD connection. The mount has to show the time of its changes, and may have
// the former bytes in its page cache. Changes are reported once for each batch of requests, before the replies.
type besideMount struct {
	blockdev.Device
	changed    func()
	unreported atomic.Bool
}

// WriteAt writes.
func (d *besideMount) WriteAt(p []byte, off int64) error {
	defer d.unreported.Store(true)
	return d.Device.WriteAt(p, off)
}

// Zero writes zeros.
func (d *besideMount) Zero(off, length int64, keep bool) error {
	defer d.unreported.Store(true)
	return d.Device.Zero(off, length, keep)
}

// Discard frees a range.
func (d *besideMount) Discard(off, length int64) error {
	defer d.unreported.Store(true)
	return d.Device.Discard(off, length)
}

// Publish also reports the changes.
func (d *besideMount) Publish() error {
	d.report()
	return d.Device.Publish()
}

// Flush includes Publish.
func (d *besideMount) Flush(ctx context.Context) error {
	d.report()
	return d.Device.Flush(ctx)
}

func (d *besideMount) report() {
	if d.unreported.Swap(false) {
		d.changed()
	}
}
