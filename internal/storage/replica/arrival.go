package replica

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

// arrival has the space that is reserved for the missing blocks of a volume that is moved or restored to this host.
// Replica.mu guards it.
type arrival struct {
	work  *budget.Work
	until time.Duration // by Set.now; until then it stays although the log knows of no move yet
}

// admitMove reserves the space for volumes whose maps are here. Errors: those of budget.Work.Reserve.
func (s *Set) admitMove(ctx context.Context, ids []scstore.VolumeID, grace time.Duration) error {
	all, each := budget.Sizes{}, map[*Replica]budget.Sizes{}
	for _, id := range ids {
		r := s.replica(id)
		each[r] = r.missingSizes()
		maps.Copy(all, each[r])
	}
	request := budget.Request{Purpose: plan.ForCommand, Cause: "a move to it", Sizes: all}
	work, err := s.space.Reserve(ctx, request)
	if short, ok := errors.AsType[*budget.ShortError](err); ok {
		giveUpOutdated(ctx, slices.Collect(maps.Keys(each)), short.MissingBytes)
		work, err = s.space.Reserve(ctx, request)
	}
	if err != nil {
		return err
	}
	defer work.End()
	for r, sizes := range each {
		r.expect(work.Part(sizes), grace)
	}
	return nil
}

// expect keeps a reservation until the volume has arrived, or is not coming. mu is not held.
func (r *Replica) expect(work *budget.Work, grace time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.arrival.end()
	r.arrival = arrival{work, r.set.now() + grace}
	r.markActive()
}

func (a *arrival) end() {
	a.work.End()
	*a = arrival{}
}

// Full reports whether the store takes no writes, even after it has given up what it can for them.
func (s *Set) Full() bool {
	if !s.o.Blocks.Stats().Full {
		return false
	}
	inventory{holder{s}}.AwaitHoldings(s.ctx)
	return s.space.Room(s.ctx) == 0
}
