package host

import (
	"context"
	"time"

	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/cluster"
	"scstore/internal/control/health"
)

// Space is that of api.Spacing.
func (h *Host) Space(ctx context.Context, q api.SpaceQuery) (api.Space, error) {
	out, err := h.Meter.Space(ctx, q)
	for _, host := range out.Hosts {
		if d := host.Disk; d != nil && host.Host == h.cluster.Host() && h.lacksInodes() {
			d.NoInodes, d.AvailableBytes, d.RoomBytes = true, min(d.AvailableBytes, d.ReclaimableBytes), new(int64)
		}
	}
	return out, err
}

func (h *Host) lacksInodes() bool {
	free := health.FreeInodes(h.o.Dir)
	return free != nil && *free < cluster.ReserveInodes
}

// Remove is that of api.Catalog. The host that was asked first adds to a dry run what it would free, so the owner may
// run an earlier release.
func (h *Host) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	out, err := h.Remover.Remove(ctx, kind, name, o)
	if _, passedOn := caller.Host(ctx); err == nil && o.DryRun && !passedOn && out.Volume.Kind != api.KindFolder && !out.EmptyFile {
		out.Frees, err = h.Meter.Frees(ctx, out.Volume.Name)
	}
	return out, err
}

// RemoveVM is that of api.VMService. It adds to a dry run as Remove does.
func (h *Host) RemoveVM(ctx context.Context, name string, o api.RemoveOptions) (api.VMRemoval, error) {
	out, err := h.machines.RemoveVM(ctx, name, o)
	if _, passedOn := caller.Host(ctx); err == nil && o.DryRun && !passedOn {
		out.Frees, err = h.Meter.Frees(ctx, out.Removed...)
	}
	return out, err
}

// GC is that of api.Health.
func (h *Host) GC(ctx context.Context, progress func(done, total int64)) (api.GC, error) {
	h.replicas.Budget().Collect(ctx)
	return h.condition.GC(ctx, progress)
}

// freeBytes is that of scheduler.Options.
func (h *Host) freeBytes() (free, reclaimable int64) {
	st := h.blocks.Stats()
	return int64(st.FreeBytes), st.ReusableBytes
}

const (
	// roomPatience limits how long the figures of this host wait for a count of its space. A takeover waits for them.
	roomPatience = 150 * time.Millisecond
	// All that the host could give up is not worth counting if it stores less than this part of its free space.
	negligibleShare = 10
)

// room estimates the most data that a move to this host may bring.
func (h *Host) room(ctx context.Context) *int64 {
	if free := h.replicas.Budget().Unreserved().ForWork(); h.blocks.Stats().LiveBytes < free/negligibleShare {
		return &free
	}
	ctx, cancel := context.WithTimeout(ctx, roomPatience)
	defer cancel()
	return new(h.replicas.Budget().Room(ctx))
}

// CopyOnWriteWarning returns a warning if a folder is on a file system on which a host cannot reserve space.
func CopyOnWriteWarning(dir string) []api.Finding { return health.CheckFileSystem(dir) }
