package host

import (
	"context"
	"strings"

	"scstore/internal/api"
	"scstore/internal/safeguard"
)

// openSafeguard opens what compares the protection of volumes around every change. It comes after the features that have policies.
func (h *Host) openSafeguard() {
	h.safeguard = &safeguard.Guard{
		Log: h.cluster, Placements: h.protector.Planner, Histories: h.past.Policies, Backups: h.backups.Policies, Limits: h.limiter,
		Tell: h.audit.Tell, Logger: h.log,
	}
	h.safeguard.Trash, _ = h.Undeleting.(safeguard.Trash) // a host without compute has none
}

// Rename renames a volume, an image or a folder, and waits until the placement of the new folder holds.
func (h *Host) Rename(ctx context.Context, kind api.Kind, name, to string) (api.Volume, error) {
	adopt := h.protector.Securer.BeforeRename(strings.Trim(name, "/"))
	v, err := h.Volumes.Rename(ctx, kind, name, to)
	if err != nil {
		return v, err
	}
	unprotected, err := adopt(ctx)
	v.Warnings = append(v.Warnings, unprotected...)
	return v, err
}

// Undelete brings back a volume or a VM, and waits as Rename does.
func (h *Host) Undelete(ctx context.Context, req api.Undelete) (api.Undeleted, error) {
	out, err := h.Undeleting.Undelete(ctx, req)
	for i := 0; i < len(out.Volumes) && err == nil && !req.DryRun; i++ {
		var unprotected []string
		unprotected, err = h.protector.Securer.AfterUndelete(ctx, out.Volumes[i])
		out.Warnings = append(out.Warnings, unprotected...)
	}
	return out, err
}
