package host

import (
	"context"

	"scstore/internal/storage/limits"
)

// openLimits opens the limits for the requests of guests.
func (h *Host) openLimits() {
	h.enforcer = limits.NewEnforcer(h.cluster, h.names.FolderOfDraft, h.registry)
	h.Limiting = &limits.Service{
		Log: h.cluster, Enforcer: h.enforcer, MakeFolder: h.makeFolder,
		Ready: func(ctx context.Context, name string) (context.Context, error) { return h.Names.Ready(ctx, name) },
	}
}
