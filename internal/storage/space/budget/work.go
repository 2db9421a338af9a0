package budget

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"scstore"
	"scstore/internal/storage/space/plan"
)

// Request asks for the space of a command or a copy.
type Request struct {
	Purpose plan.Purpose
	Cause   string // as for Holder.GiveUp
	Sizes   Sizes
	// MoreBytes is how much the work may need later, at most. Nothing is given up unless that would fit too.
	MoreBytes int64
	// Unattended marks a request that no person waits for, and that is repeated until it fits. It may be refused
	// without a count if counts take long.
	Unattended bool
	DryRun     bool // answer as for the real request, but reserve nothing and give nothing up
}

// ShortError refuses a Request. It is an ErrNoSpace.
type ShortError struct{ NeedsBytes, MissingBytes int64 }

// Error has both figures.
func (e *ShortError) Error() string {
	mib := func(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }
	return fmt.Sprintf("it needs %d MiB, and lacks %d MiB for them: %v", mib(e.NeedsBytes), mib(e.MissingBytes), scstore.ErrNoSpace)
}

// Unwrap returns ErrNoSpace.
func (*ShortError) Unwrap() error { return scstore.ErrNoSpace }

// Work is a command or a copy that stores data. Budget.Stored uses its reservation up.
type Work struct{ b *Budget }

// Reserve admits work whose size is known. The caller calls End. Errors: those of Work.Reserve.
func (b *Budget) Reserve(ctx context.Context, q Request) (*Work, error) {
	w := &Work{b}
	if err := w.Reserve(ctx, q); err != nil {
		w.End()
		return nil, err
	}
	return w, nil
}

// Begin begins work on a volume whose size is not known yet. The caller calls End.
func (b *Budget) Begin(id scstore.VolumeID) *Work {
	w := &Work{b}
	b.reservations.enter(w, Sizes{id: 0}, 0, false)
	return w
}

// Part returns a part of admitted work, which keeps its space until its own End.
func (w *Work) Part(sizes Sizes) *Work {
	part := &Work{w.b}
	w.b.reservations.enter(part, sizes, math.MaxInt64, true)
	return part
}

// End returns the rest of the reservation. Work that has failed deletes its blocks first. w may be nil.
func (w *Work) End() {
	if w != nil {
		w.b.reservations.remove(w)
	}
}

// Done is End for a copy that has followed the writes of a guest. The host then restores its headroom.
func (w *Work) Done() {
	w.End()
	w.b.watch.wakeUp()
}

// DoneAsCommand is End for other work of unknown size that has succeeded.
func (w *Work) DoneAsCommand() {
	w.Expect(nil)
	w.b.tolerateScarcity()
	w.Done()
}

// tolerateScarcity records what the work so far leaves free, if that is scarce (I4).
func (b *Budget) tolerateScarcity() {
	if disk := b.gauge.measure().Without(b.ReservedBytes()); disk.Without(disk.GuestReserve()).Scarce() {
		b.leftByWork.Store(max(disk.FreeBytes, 0))
	}
}

// Expect reserves what the work knows so far that it will store, if that is free. It gives nothing up.
func (w *Work) Expect(sizes Sizes) {
	w.b.reservations.enter(w, sizes, w.b.gauge.recent().ForWork(), false)
}

// Reserve reserves the space of a request, instead of what the work has reserved before. It gives up what has to go for
// that. Errors: a *ShortError; ctx's cause.
func (w *Work) Reserve(ctx context.Context, q Request) error {
	err := w.reserve(ctx, q)
	if err == nil && (q.Purpose == plan.ForCommand || q.Purpose == plan.ForAttempt) && !q.DryRun {
		w.b.tolerateScarcity()
	}
	return err
}

func (w *Work) reserve(ctx context.Context, q Request) error {
	b := w.b
	shortage := b.needOf(q, b.gauge.measure())
	switch {
	case q.DryRun && shortage.Bytes <= 0, !q.DryRun && b.reservations.enter(w, q.Sizes, b.gauge.recent().ForWork(), q.MoreBytes == 0):
		return nil
	case q.Unattended && !b.refusals.allows():
		return &ShortError{q.Sizes.Bytes(), max(shortage.LeastBytes, 1)}
	case !q.Unattended: // nobody repeats it after a refusal
		b.o.Store.AwaitHoldings(ctx)
	}
	if b.turn.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer b.turn.Release(1)
	r := b.newRelief(q.Cause, func(disk plan.Disk) plan.Need { return b.needOf(q, disk) })
	r.answers = true
	p := r.decide(ctx)
	if p.MissingBytes == 0 && !q.DryRun {
		b.reservations.enter(w, q.Sizes, math.MaxInt64, false) // first, so that no other work takes what is freed
		p = r.carryOut(ctx, p)
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case p.MissingBytes > 0 && !r.destroyed: // after that only guests can have taken the space, as they may at any time (I3)
		b.refusals.spent(r.counting)
		return &ShortError{q.Sizes.Bytes() + q.MoreBytes, p.MissingBytes}
	case !q.DryRun:
		b.reservations.enter(w, q.Sizes, math.MaxInt64, q.MoreBytes == 0)
	}
	return nil
}

// needOf returns what a request lacks on a disk.
func (b *Budget) needOf(q Request, disk plan.Disk) plan.Need {
	if q.Sizes.Bytes() == 0 {
		return plan.Need{}
	}
	lacks := withOverhead(q.Sizes.Bytes()) + b.reservations.reservedBeside(q.Sizes) - disk.ForWork()
	return plan.Need{Purpose: q.Purpose, Bytes: lacks, LeastBytes: lacks + withOverhead(q.MoreBytes), Uses: slices.Collect(maps.Keys(q.Sizes))}
}

// MakeRoomForRecords comes before a command that stores only a few records. What the store gives up may stay in its files, so the
// log cannot count on it. If the log lacks space, the command therefore gets only what can be fetched again (I5).
func (b *Budget) MakeRoomForRecords(ctx context.Context) {
	if b.gauge.measure().ForWork() > 0 {
		return
	}
	purpose := plan.ForCommand
	if b.o.CheckLog != nil && b.o.CheckLog() != nil {
		purpose = plan.ForAttempt
	}
	b.makeRoomFor(ctx, purpose, "a new volume or snapshot")
}

// MakeRoomForMap frees space for the map of a volume, after the store has refused it.
func (b *Budget) MakeRoomForMap(ctx context.Context, id scstore.VolumeID) {
	b.makeRoomFor(ctx, plan.ForAttempt, "a volume of another host", id)
}

func (b *Budget) makeRoomFor(ctx context.Context, purpose plan.Purpose, cause string, uses ...scstore.VolumeID) {
	b.o.Store.AwaitHoldings(ctx)
	b.newRelief(cause, func(disk plan.Disk) plan.Need {
		need := disk.Scarcity()
		need.Purpose, need.Uses = purpose, uses
		return need
	}).run(ctx)
}

// Collect gives up all that scstore gc may.
func (b *Budget) Collect(ctx context.Context) {
	b.o.Store.AwaitHoldings(ctx)
	b.newRelief("scstore gc", everything(plan.ForCollection)).run(ctx)
}

// everything returns a need without end.
func everything(purpose plan.Purpose) func(plan.Disk) plan.Need {
	return func(plan.Disk) plan.Need { return plan.Need{Purpose: purpose, Bytes: math.MaxInt64} }
}

// scarcity returns the need of a scarce disk. Tentative work may end between a measurement and the call, so the most
// that it was seen to have stored counts (I2).
func (b *Budget) scarcity() func(plan.Disk) plan.Need {
	tentative := b.reservations.tentative()
	return func(disk plan.Disk) plan.Need {
		tentative = max(tentative, b.reservations.tentative())
		left := b.leftByWork.Load()
		if disk.Without(b.ReservedBytes()).Headroom().Bytes == 0 || disk.FreeBytes+tentative < left/2 {
			b.leftByWork.CompareAndSwap(left, 0)
		} else if left > 0 {
			return plan.Need{}
		}
		return disk.Without(-tentative).Scarcity()
	}
}
