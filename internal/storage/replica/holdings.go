package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

const (
	// followPatience is how long a copy at another host may take to move on, before it loses the position from which it
	// would continue.
	followPatience = 3 * time.Second
	// stepPatience limits the wait until the log and the review have carried a step out.
	stepPatience = 3 * time.Second
	// parallelSteps is the number of steps that are carried out at a time.
	parallelSteps = 64
)

// holder describes what the replicas can give up for space, and carries these steps out.
type holder struct{ s *Set }

var _ budget.Holder = holder{}

// Holdings is that of budget.Holder. The caches that were read longest ago come first.
func (hd holder) Holdings(purpose plan.Purpose) (list []plan.Holding) {
	all, readAt := hd.s.all(), map[*Replica]time.Duration{}
	for _, r := range all {
		readAt[r] = r.devices.MapReadAt()
	}
	slices.SortStableFunc(all, func(a, b *Replica) int { return cmp.Compare(readAt[a], readAt[b]) })
	for _, r := range all {
		r.mu.Lock()
		v, err := r.view()
		if err == nil {
			own, _ := hd.describe(r, &v, purpose)
			list = append(list, own...)
		}
		r.mu.Unlock()
	}
	return list
}

// describe returns the holdings of a replica, and what keeps each of its positions. Replica.mu is held.
func (holder) describe(r *Replica, v *core.View, purpose plan.Purpose) ([]plan.Holding, core.Keepers) {
	if r.table == nil || r.doubt != nil || !v.Known {
		return nil, nil
	}
	unused := r.readers.Count()+len(r.facts.Left) == 0 && !r.table.HasClones()
	switch {
	case !v.Live && unused:
		return []plan.Holding{{Kind: plan.Unneeded, Volume: r.id, Deletes: []plan.Ref{{Volume: r.id}}}}, nil
	case !v.Live, v.Followed() && purpose == plan.ForTidiness: // the latter is sealed by time
		return nil, nil
	}
	h, now := r.retain(v)
	return core.Holdings(v, &h, core.Prospects{
		Seals:    r.writer.mayAdvance(v) && (!v.Followed() || purpose == plan.ForWrite),
		Unused:   unused && !r.copy.KeptForNow(r.set.now()) && !r.follower.filling,
		Evicting: len(now.Evict) > 0 && !r.follower.cache.empty.Load() && !r.follower.cache.relied() && !r.table.HasBranch(),
	})
}

// GiveUp is that of budget.Holder.
func (hd holder) GiveUp(ctx context.Context, steps []plan.Step, _ string) error {
	defer hd.s.o.Blocks.Reclaim()
	var all errgroup.Group
	all.SetLimit(parallelSteps)
	for _, step := range steps {
		if r, ok := hd.s.lookup(step.Volume); ok {
			all.Go(func() error {
				if err := hd.carryOut(ctx, r, step); err != nil {
					return fmt.Errorf("volume %s: %w", r.id, err)
				}
				return nil
			})
		}
	}
	return all.Wait()
}

func (hd holder) carryOut(ctx context.Context, r *Replica, step plan.Step) error {
	switch step.Kind { //nolint:exhaustive // replicas have no other holdings
	case plan.Cache:
		return r.follower.cache.shrink(ctx, step.Bytes)
	case plan.Unneeded:
		if err := r.writer.advancePast(ctx, step.Keeps); err != nil {
			return err
		}
	case plan.Lagging:
		if hd.awaitEffect(ctx, r, step, followPatience) == nil {
			return nil
		}
		r.pressure.lagging.Store(int64(hd.s.now() + budget.WritePatience))
		r.pressure.spare.Store(int64(hd.s.now() + budget.WritePatience)) // for when its host turns out to be absent
	case plan.Spare:
		r.pressure.spare.Store(int64(hd.s.now() + budget.WritePatience))
	}
	return hd.awaitEffect(ctx, r, step, stepPatience)
}

// awaitEffect waits until the holding of a step keeps none of its positions any more.
func (holder) awaitEffect(ctx context.Context, r *Replica, step plan.Step, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r.scheduleReview()
	return r.wait(ctx, func() (bool, error) {
		v, err := r.view()
		if err != nil || !v.Live || r.table == nil {
			return true, err
		}
		h, now := r.retain(&v)
		keepers := now.Keepers(&v, &h)
		kept := func(ref plan.Ref) bool {
			return r.table.Shows(ref.At) && slices.Contains(keepers[ref.At], step.Kind) && !now.OnlyAnchors(ref.At)
		}
		complete := func(ref plan.Ref) bool { return r.facts.IsComplete(ref.At) }
		return !slices.ContainsFunc(step.Keeps, kept) && !slices.ContainsFunc(step.Deletes, complete), nil
	})
}

// pressure has the times of Set.now until which the reviews of a replica give positions up.
type pressure struct{ spare, lagging atomic.Int64 }

func (p *pressure) at(now time.Duration) core.Pressure {
	return core.Pressure{Spare: int64(now) < p.spare.Load(), Lagging: int64(now) < p.lagging.Load()}
}
