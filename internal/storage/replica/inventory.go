package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

// Budget returns the space of this host.
func (s *Set) Budget() *budget.Budget { return s.space }

// inventory counts the stored data for the budget.
type inventory struct{ holder }

var _ budget.Store = inventory{}

// Measure is that of budget.Store.
func (in inventory) Measure() plan.Disk {
	store := in.s.o.Blocks
	return plan.Disk{FreeBytes: store.Room(), TotalBytes: int64(store.Stats().TotalBytes)}
}

// Recount is that of budget.Store.
func (in inventory) Recount(ctx context.Context) error { return in.s.o.Blocks.Recount(ctx) }

// Count is that of budget.Store. It reads the keepers after the maps, so that it knows those of every counted mark.
func (in inventory) Count(ctx context.Context, id scstore.VolumeID, purpose plan.Purpose) (stored plan.Inventory) {
	r, ok := in.s.lookup(id)
	if !ok {
		return stored
	}
	t, err := r.currentTable()
	if err != nil {
		return stored
	}
	var older block.Holdings
	own, _ := t.Holdings(ctx) // after an error it is empty
	if backfill, err := in.s.o.Blocks.Table(table.BackfillID(id)); err == nil {
		older, _ = backfill.Holdings(ctx) // so is this one
		own = t.WithoutBackfill(ctx, own)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil {
		return stored
	}
	holdings, keepers := in.describe(r, &v, purpose)
	return plan.Inventory{Holdings: holdings, Tables: []plan.Table{tableOf(id, own, keepers, true), tableOf(id, older, keepers, false)}}
}

// tableOf converts the count of a table. live says whether its head is the volume's content.
func tableOf(id scstore.VolumeID, counted block.Holdings, keepers core.Keepers, live bool) plan.Table {
	t := plan.Table{Volume: id}
	starts := make([]int, len(counted.Moments)+1) // a generation with several marks becomes as many versions
	for i, m := range counted.Moments {
		for _, tag := range m.Tags {
			kinds := keepers[tag.Position()]
			if tag.Kind != scstore.TagSealed || len(kinds) == 0 {
				kinds = []plan.Kind{plan.Promised}
			}
			t.Versions = append(t.Versions, plan.Version{At: tag.Position(), Keepers: kinds})
		}
		if m.Clones > 0 || len(m.Tags) == 0 {
			t.Versions = append(t.Versions, plan.Version{Keepers: []plan.Kind{plan.Promised}})
		}
		starts[i+1] = len(t.Versions)
	}
	for _, p := range counted.Parts {
		t.Parts = append(t.Parts, plan.Part{From: starts[p.From], To: starts[p.To], Live: p.Head && live, Bytes: p.Bytes})
	}
	return t
}

// AwaitHoldings implements budget.Store. A host deletes no data until the log has applied its first report (I6).
func (in inventory) AwaitHoldings(ctx context.Context) {
	behind := func(g meta.GroupID) bool {
		current := false
		err := in.s.o.Log.View(g, func(st *meta.State) { current = in.s.self().IsCurrent(st) })
		return err == nil && !current
	}
	retry.Until(ctx, stepPatience, func() bool { return !slices.ContainsFunc(in.s.o.Groups, behind) })
}

// AwaitRemoval is that of budget.Store.
func (in inventory) AwaitRemoval(ctx context.Context, ref plan.Ref) error {
	r, ok := in.s.lookup(ref.Volume)
	if !ok {
		return nil
	}
	defer in.s.o.Blocks.Reclaim()
	r.scheduleReview()
	anchors := false
	err := r.wait(ctx, func() (bool, error) {
		if ref.At == (scstore.Position{}) {
			return r.table == nil, nil
		}
		anchors = r.copy.Retention().OnlyAnchors(ref.At)
		return (anchors || !r.table.Shows(ref.At)) && !isExported(in.s, ref.Volume, ref.At), nil
	})
	if err != nil || !anchors {
		return err
	}
	// Release 0.3 cannot open a store that has evicted blocks which only older positions show.
	if _, err := in.s.o.Raise(ctx, r.groupID(), meta.LevelPromises); err != nil {
		return err
	}
	return r.backfill.trimAnchor(in.s.ctx, ref.At)
}

// explainShortage adds the host and a hint to the refusal of a command about a volume of this host.
func (s *Set) explainShortage(err error) error {
	if !errors.Is(err, scstore.ErrNoSpace) {
		return err
	}
	return scstore.Hint(fmt.Errorf("host %s: %w", s.o.HostName(s.o.Disk), err), "free space on that host, or move the volume to another one")
}
