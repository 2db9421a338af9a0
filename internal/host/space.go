package host

import (
	"context"

	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// Space is that of api.Spacing.
func (h *Host) Space(ctx context.Context, q api.SpaceQuery) (api.Space, error) {
	return h.Meter.Space(ctx, q)
}

// Remove is that of api.Catalog. The host that was asked first adds to a dry run what it would free, so the owner may
// run an earlier release.
func (h *Host) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	out, err := h.Remover.Remove(ctx, kind, name, o)
	if _, passedOn := caller.Host(ctx); err == nil && o.DryRun && !passedOn && out.Volume.Kind != api.KindFolder {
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
	h.past.Sweeper.GiveUpUnpromised(ctx)
	h.Releaser.ReleaseAll(ctx)
	return h.condition.GC(ctx, progress)
}

// freeBytes is that of scheduler.Options.
func (h *Host) freeBytes() (free, reclaimable int64) {
	st := h.blocks.Stats()
	return int64(st.FreeBytes), st.ReusableBytes
}
