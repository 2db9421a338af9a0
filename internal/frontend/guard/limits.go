package guard

import (
	"context"
	"fmt"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// SetLimit is refused for the disk of a locked VM.
func (g Guard) SetLimit(ctx context.Context, req api.SetLimit) (api.Limit, error) {
	if err := g.needVolume(ctx, req.Volume); err != nil {
		return api.Limit{}, err
	}
	return g.Calls.SetLimit(ctx, req)
}

// staysLimited returns an error if a new name would take a volume or a folder out of a folder that a higher role than
// the caller's has limited. Errors: ErrDenied.
func (b behind) staysLimited(ctx context.Context, name, to string) error {
	rights := caller.RightsOf(ctx)
	rank := rights.Rank(rights.In(caller.ProjectOf(name)))
	if rank == scstore.RankClusterAdmin {
		return nil
	}
	b.locks.Refresh(ctx, "") // the limit may have been set at another host a moment ago
	limits, err := b.s.Limits(ctx)
	for _, l := range limits {
		if l.SetBy > rank && l.Encloses(name) && !l.Encloses(to) {
			return scstore.Hint(fmt.Errorf("%q would leave folder %q, whose limit was set by a higher role: %w", name, l.Folder, scstore.ErrDenied), "choose a name in that folder, or ask an admin")
		}
	}
	return err
}

// limiting removes the hidden parts of limits.
func (s redactor) limiting(v any) (known bool) {
	switch v := v.(type) {
	case *[]api.Limit:
		keep(s, v, func(l api.Limit) bool { return l.Folder == "/" || s.Sees(l.Name()) })
	case *api.Limit:
		keep(s, &v.Disks, s.Sees)
	default:
		return false
	}
	return true
}
