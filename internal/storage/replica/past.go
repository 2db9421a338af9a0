package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// A snapshot or a restore point can be read at any host, like the present content (newest.go). The log keeps its position
// at the hosts that have a copy, so the reader's host only needs its map.

// pastAccess says how a host gets a snapshot or a restore point that it does not show.
type pastAccess struct {
	sources []meta.DiskID // from which it fetches the map; empty if it fetches none
	arrives bool          // its copy is on the way to the position
}

// openPast opens a snapshot or a restore point at a host without a complete copy of it, and otherwise returns nil. A copy that
// is behind first gets a moment to reach the position by itself. Errors: ErrAbsent, ErrNoSpace; ctx's.
func (vs views) openPast(ctx context.Context, at scstore.Position) (Device, error) {
	r := vs.r
	access := vs.accessTo(at)
	if access.arrives {
		soon, cancel := context.WithTimeout(ctx, newestPatience)
		defer cancel()
		if r.wait(soon, func() (bool, error) { return r.facts.NewestHeld().Compare(at) >= 0, nil }) == nil {
			return nil, nil
		}
	}
	var failures []error
	for i, from := range access.sources {
		if i < len(access.sources)-1 && !r.set.answers(ctx, from) {
			failures = append(failures, fmt.Errorf("host %s: %w", r.set.o.HostName(from), scstore.ErrUnreachable))
			continue
		}
		d, err := vs.openMapped(ctx, at, from, vs.openFixed)
		if err == nil || ctx.Err() != nil || errors.Is(err, scstore.ErrNoSpace) {
			return d, err
		}
		failures = append(failures, fmt.Errorf("host %s: %w", r.set.o.HostName(from), err))
	}
	if len(failures) > 0 {
		return nil, fmt.Errorf("open volume %s at %s: %v: %w", r.id, at, errors.Join(failures...), scstore.ErrAbsent)
	}
	return nil, nil
}

func (vs views) accessTo(at scstore.Position) pastAccess {
	r := vs.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || r.table.Shows(at) || !v.Live || v.Record.Kind != meta.KindVolume || !slices.Contains(v.Kept(), at) {
		return pastAccess{}
	}
	h, keep := r.retain(&v)
	arrives := !keep.OnDemand && h.FollowsOnly() && core.PlacedWhole(&v, &h)
	if !keep.OnDemand && !arrives {
		return pastAccess{}
	}
	sources := v.Sources(at, r.set.rtt)
	if owner := v.Tenure.Holder; len(sources) == 0 && owner != "" && owner != v.Disk { // its report may not have arrived yet
		sources = append(sources, owner)
	}
	return pastAccess{sources: sources, arrives: arrives}
}
