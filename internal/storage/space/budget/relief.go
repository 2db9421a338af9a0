package budget

import (
	"context"
	"errors"
	"slices"
	"time"

	"scstore"
	"scstore/internal/storage/space/plan"
)

const (
	// removalTimeout limits the wait until the host has deleted what was given up. A reader may keep it longer.
	removalTimeout = 3 * time.Second
	// maxStages limits how often one need is planned again, while guests use up what was freed.
	maxStages = 6
)

// relief frees space for one need.
type relief struct {
	*Budget
	cause string // as for Holder.GiveUp
	// need returns what is still needed on a disk; its Bytes are not positive once that is nothing.
	need func(plan.Disk) plan.Need
	// answers says that work is admitted or refused by the plan, so it has to be exact even if nothing can go.
	answers bool

	skipped   map[plan.Key]bool   // holdings that were tried, or are known not to go
	holders   map[plan.Key]Holder // of the last plan
	failed    []plan.Key
	destroyed bool          // irreplaceable data have gone
	counting  time.Duration // the time that the plans have taken
}

func (b *Budget) newRelief(cause string, need func(plan.Disk) plan.Need) *relief {
	return &relief{Budget: b, cause: cause, need: need, skipped: map[plan.Key]bool{}}
}

// inventory returns the holdings that may go for a need, and counts the volumes that they refer to.
func (r *relief) inventory(ctx context.Context, need plan.Need) (stored plan.Inventory) {
	r.holders = map[plan.Key]Holder{}
	allowed := func(list []plan.Holding) []plan.Holding {
		return slices.DeleteFunc(list, func(h plan.Holding) bool { return !need.Allows(h) || r.skipped[h.Key] })
	}
	add := func(holder Holder, list []plan.Holding) {
		for _, h := range allowed(list) {
			stored.Holdings = append(stored.Holdings, h)
			r.holders[h.Key] = holder
		}
	}
	for _, holder := range r.o.Holders {
		add(holder, holder.Holdings(need.Purpose))
	}
	for _, id := range volumesOf(append(allowed(r.o.Store.Holdings(need.Purpose)), stored.Holdings...)) {
		one := r.o.Store.Count(ctx, id, need.Purpose)
		stored.Tables = append(stored.Tables, one.Tables...)
		add(r.o.Store, one.Holdings)
	}
	return stored
}

// volumesOf returns the volumes that some holdings refer to, in their order.
func volumesOf(holdings []plan.Holding) (ids []scstore.VolumeID) {
	listed := map[scstore.VolumeID]bool{}
	for _, h := range holdings {
		for _, ref := range slices.Concat(h.Keeps, h.Deletes) {
			if !listed[ref.Volume] {
				listed[ref.Volume] = true
				ids = append(ids, ref.Volume)
			}
		}
	}
	return ids
}

// decide returns the plan for what is still needed. The free space is counted last, so that nothing goes for a shortage
// that has ended meanwhile.
func (r *relief) decide(ctx context.Context) plan.Plan {
	began := time.Now()
	defer func() { r.counting += time.Since(began) }()
	need := r.need(r.gauge.measure())
	if need.Bytes <= 0 {
		return plan.Plan{}
	}
	stored := r.inventory(ctx, need)
	if len(stored.Holdings) == 0 && !r.answers {
		return plan.Plan{}
	}
	disk, err := r.recount(ctx)
	if err != nil && ctx.Err() == nil { // a store that is too full to count still has to be freed
		r.o.Logger.Warn("the free space is only estimated", "err", err)
	}
	need = r.need(disk)
	if need.Bytes <= 0 {
		return plan.Plan{}
	}
	p := plan.Decide(need, stored)
	r.o.Logger.Debug("a plan for space", "for", r.cause, "bytes", need.Bytes, "holdings", len(stored.Holdings), "supply_bytes", p.SupplyBytes, "steps", len(p.Steps))
	return p
}

// carryOut carries a plan out in stages (I1), and returns the plan for what is left. The caller holds the turn.
func (r *relief) carryOut(ctx context.Context, p plan.Plan) plan.Plan {
	for stage := 0; stage < maxStages && len(p.Steps) > 0 && ctx.Err() == nil; stage++ {
		steps := slices.DeleteFunc(slices.Clone(p.Steps), func(s plan.Step) bool { return s.Kind.Irreplaceable() })
		if len(steps) == 0 {
			steps = p.Steps
		}
		for _, holder := range append([]Holder{r.o.Store}, r.o.Holders...) {
			own := slices.DeleteFunc(slices.Clone(steps), func(s plan.Step) bool { return r.holders[s.Key] != holder })
			if len(own) > 0 {
				r.giveUp(ctx, holder, own)
			}
		}
		p = r.decide(ctx)
	}
	return p
}

// giveUp has a holder carry out its steps, and waits for their effect.
func (r *relief) giveUp(ctx context.Context, holder Holder, steps []plan.Step) {
	err := holder.GiveUp(ctx, steps, r.cause)
	if err == nil {
		r.destroyed = r.destroyed || steps[0].Kind.Irreplaceable()
		err = r.awaitRemovals(ctx, steps)
	}
	if err != nil && ctx.Err() == nil {
		r.o.Logger.Warn("space could not be freed", "for", r.cause, "err", err)
	}
	for _, s := range steps {
		r.skipped[s.Key] = s.Kind != plan.Cache || err != nil // a spare copy becomes a cache first
		if err != nil {
			r.failed = append(r.failed, s.Key)
		}
	}
}

func (r *relief) awaitRemovals(ctx context.Context, steps []plan.Step) error {
	ctx, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	var errs []error
	for _, s := range steps {
		volumes := slices.DeleteFunc(slices.Clone(s.Deletes), func(ref plan.Ref) bool { return ref.At != scstore.Position{} })
		for _, ref := range append(volumes, s.Ends...) {
			errs = append(errs, r.o.Store.AwaitRemoval(ctx, ref))
		}
	}
	return errors.Join(errs...)
}

// run plans, and carries the plan out.
func (r *relief) run(ctx context.Context) {
	if r.turn.Acquire(ctx, 1) != nil {
		return
	}
	defer r.turn.Release(1)
	r.carryOut(ctx, r.decide(ctx))
}
