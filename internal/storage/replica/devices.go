package replica

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// This file connects package device with the replicas.

// Device is an open volume, for a front end.
type Device = device.Device

// A table does not know whether it shows its volume: before its map has arrived, all of it reads as a hole. Only the
// replica knows. So other packages get content from a Device, and of a table only its Layout.

// Layout says what a table stores. It has no way to read blocks.
type Layout interface {
	SizeBytes() int64
	table.Map
}

// Layout returns that of a volume at this host. Errors: ErrNotFound.
func (s *Set) Layout(id scstore.VolumeID) (Layout, error) { return s.o.Blocks.Table(id) }

// newDeviceHost returns what the devices need from this host.
func (s *Set) newDeviceHost() *device.Host {
	return &device.Host{
		Fetcher: s.fetcher, Space: s.space, Traces: traceStore{s}, Logger: s.log, Now: s.now, Spawn: s.spawn, Stopping: s.fetchWaits,
		Refusals: &rate.Sometimes{Interval: time.Minute}, FlushLines: device.NewFlushLines(),
	}
}

// chain implements device.Blocks: it is a volume with its bases.
type chain struct{ r *Replica }

func (c chain) FetchMissing(m *volume.MissingError, shown scstore.Position, fetch func(transfer.Target) error) error {
	return c.r.fetchMissing(m, shown, fetch)
}

func (c chain) Incomplete(shown scstore.Position) []transfer.Target {
	return c.r.incompleteChain(shown)
}

func (c chain) Elsewhere(shown scstore.Position) transfer.Target {
	return transfer.Target{Volume: c.r.id, At: shown, Tally: &c.r.traffic.tally, Sources: c.r.sourcesOf(shown)}
}

func (c chain) Repair(ctx context.Context, shown scstore.Position, failure error) error {
	return c.r.repaired(ctx, shown, failure, quicnet.ClassDemand)
}

func (c chain) Chain() (ids []scstore.VolumeID) {
	for n := range maxChain {
		next, _, err := c.r.level(n, scstore.Position{})
		if err != nil {
			break
		}
		ids = append(ids, next.id)
	}
	return ids
}

// EpochBegan implements device.Tenure.
func (w *writer) EpochBegan() {
	w.r.markActive()
	w.r.set.written.add(w.r)
}

// HandingOver implements device.Tenure.
func (w *writer) HandingOver() bool {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	return w.r.source != nil
}

// Await implements device.Tenure.
func (w *writer) Await(ctx context.Context, condition func() (bool, error)) error {
	return w.r.wait(ctx, condition)
}

// Pin implements device.Tenure.
func (w *writer) Pin(h *device.Handle) (*volume.Volume, func(), error) {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.device != h || w.volume == nil {
		return nil, nil, fmt.Errorf("volume %s is written at another host now: %w", r.id, scstore.ErrBusy)
	}
	return r.table.OpenPinned()
}
