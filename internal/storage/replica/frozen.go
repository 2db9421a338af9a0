package replica

import (
	"context"
	"fmt"

	"scstore"
	"scstore/internal/storage/replica/table"
)

// A table does not know whether it shows its volume: before its map has arrived, all of it reads as a hole. Only the
// replica knows. So other packages get content from a Device, and of a table only its Layout.

// Layout says what a table stores. It has no way to read blocks.
type Layout interface {
	SizeBytes() int64
	table.Map
}

// Layout returns that of a volume at this host. Errors: ErrNotFound.
func (s *Set) Layout(id scstore.VolumeID) (Layout, error) { return s.o.Blocks.Table(id) }

// Freeze pins the head of an owner's table. Missing blocks are fetched as for the head, into the entries that both show.
func (d *device) Freeze(ctx context.Context) (Device, error) {
	r := d.r
	late := scstore.Hint(fmt.Errorf("volume %s is not served here yet: %w", r.id, scstore.ErrAbsent), "see scstore volume info, and try again")
	ctx, cancel := context.WithTimeoutCause(ctx, fetchPatience, late)
	defer cancel()
	defer context.AfterFunc(d.revoked, cancel)()
	if d.gate.Enter(ctx.Done()) {
		defer d.gate.Leave(1)
	} else if d.revoked.Err() == nil {
		return nil, context.Cause(ctx)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.writer.device != d || r.writer.volume == nil {
		return nil, fmt.Errorf("volume %s is written at another host now: %w", r.id, scstore.ErrBusy)
	}
	v, unpin, err := r.table.OpenPinned()
	if err != nil {
		return nil, err
	}
	view := &device{r: r, size: v.Size(), revoked: d.revoked, unpin: unpin}
	view.bind(v)
	return view, nil
}
