package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/move"
	"scstore/internal/storage/replica/table"
)

// arriving implements move.Arriving: another host hands the volume over to this one.
type arriving struct{ r *Replica }

var _ move.Arriving = arriving{}

// keptJumpBlocks is how much a running jump must have fetched to be worth the round trips for the map of its target.
const keptJumpBlocks = 64 << 20 / scstore.BlockSize

// Nearest prefers the position that has arrived here last, because a guest waits, and preparing from there needs no other host.
func (a arriving) Nearest(g meta.GroupID) scstore.Position {
	r := a.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, _ := r.set.view(g, r.id) // the log only fails when the host ends
	h := r.here()
	shown := h.LastMap(&v)
	if j := r.head.holder; j != nil && v.InHistory(j.to) && (shown == scstore.Position{} || j.got().Blocks > keptJumpBlocks) {
		return j.to
	}
	return cmp.Or(shown, v.Record.Head)
}

// Join reserves the volume for the hand-off. From here on no jump changes it.
func (a arriving) Join(t *move.Target, g meta.GroupID, v message.PreparedVolume) error {
	r := a.r
	here := r.set.o.HostName(r.set.o.Disk)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch role := r.role(); {
	case role == core.Doubtful:
		return r.doubt
	case role == core.Target, role == core.Source, role == core.InDoubt:
		return fmt.Errorf("volume %s: another move is under way: %w", r.id, scstore.ErrBusy)
	case role == core.Owner, role == core.Fenced:
		return fmt.Errorf("volume %s is written under fence %d at host %s, which has not handed it over yet: %w", r.id, r.facts.Fence, here, scstore.ErrBusy)
	case role == core.Branching:
		return fmt.Errorf("volume %s: host %s first makes a branch of what it wrote before: %w", r.id, here, scstore.ErrBusy)
	case v.Fence < r.facts.Floor:
		return fmt.Errorf("volume %s: fence %d: %w", r.id, v.Fence, scstore.ErrFenced)
	}
	r.target, r.landed = t, false
	r.setGroup(g)
	r.facts.SizeBytes = max(r.facts.SizeBytes, v.SizeBytes)
	return nil
}

// mirrorPatience is how long the target of a hand-off waits for its copy of mode sync, before it fetches a map instead.
const mirrorPatience = 5 * time.Second

// FetchMap fetches nothing for a copy of mode sync that reaches the position by itself. A map would only interrupt the
// jump for which the source's flushes wait. RELEASE continues the newest position that the copy has by then.
func (a arriving) FetchMap(ctx context.Context, at scstore.Position, from meta.DiskID) (scstore.Position, error) {
	if a.mirrorsUpTo(ctx, at) {
		return at, nil
	}
	defer a.r.scheduleReview()
	return a.r.follower.fetchMap(ctx, at, from)
}

// mirrorsUpTo reports whether this host follows the source during the hand-off, and has a position or a later one. It
// waits for that, unless the guest of an announced hand-off is waiting itself.
func (a arriving) mirrorsUpTo(ctx context.Context, at scstore.Position) (reached bool) {
	r := a.r
	ctx, cancel := context.WithTimeout(ctx, mirrorPatience)
	defer cancel()
	r.scheduleReview()
	err := r.wait(ctx, func() (bool, error) {
		v, err := r.view()
		h := r.here()
		if err != nil || !core.MirrorsSource(&v, &h) || len(h.Holds) == 0 {
			return true, err
		}
		newest := h.Newest(&v)
		reached = newest != scstore.Position{} && newest.Compare(at) >= 0
		return reached || r.target.Announced(), nil
	})
	return reached && err == nil
}

func (a arriving) Synchronous() bool { return a.r.synchronous() }

// synchronous reports whether the flushes of the volume wait for copies.
func (r *Replica) synchronous() bool {
	v, err := r.view()
	return err == nil && v.Placement.Waits()
}

func (a arriving) Hold(sizeBytes int64, from meta.DiskID) error {
	r := a.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.grow(sizeBytes); err != nil { // its resize may not have been reviewed yet
		return err
	}
	if size := r.size(); size != sizeBytes {
		return fmt.Errorf("volume %s has %d bytes here and %d at host %s: %w", r.id, size, sizeBytes, r.set.o.HostName(from), scstore.ErrBusy)
	}
	r.writer.hold()
	return nil
}

// Land marks the blocks that RELEASE lists as remote.
func (a arriving) Land(v message.ReleaseVolume, at scstore.Position) error {
	r := a.r
	r.mu.Lock()
	defer r.mu.Unlock()
	final := v.Final.Position
	if r.landed = true; r.head.holder != nil && r.head.holder.copies {
		r.head.interrupt()
	}
	switch {
	case v.From.Compare(at) < 0:
		return fmt.Errorf("it follows %s, and %s is here: %w", v.From, at, scstore.ErrInvalid)
	case r.table == nil || r.facts.Fence != 0 || r.head.holder != nil:
		return fmt.Errorf("the table changed meanwhile: %w", scstore.ErrBusy)
	case r.table.Marked(final), final == scstore.Position{}:
		return nil
	}
	at, err := a.landingPlace(v.From, final)
	if err != nil {
		return err
	}
	r.facts.Jump = &core.JumpFacts{From: at, To: final, Map: true} // after a crash, the next start discards incomplete changes
	if err := r.save(); err != nil {
		return err
	}
	if err := r.table.MarkRemote(v.Changed, table.Tag(final)); err != nil {
		return err
	}
	if err := r.table.Sync(context.Background()); err != nil {
		return err
	}
	r.facts.Jump, r.facts.Partial = nil, final
	return r.save()
}

// landingPlace returns the position that the table's head shows, and to which the changes between two positions are added.
// A copy of mode sync may have passed the first one. Then RELEASE lists more changes than are missing. Replica.mu is held.
func (a arriving) landingPlace(from, final scstore.Position) (scstore.Position, error) {
	r := a.r
	newest := r.facts.NewestHeld()
	between := newest != scstore.Position{} && newest.Compare(from) >= 0 && newest.Compare(final) < 0
	switch {
	case between && r.head.shows(newest):
		return newest, nil
	case r.head.shows(from):
		return from, nil
	case between: // a jump was under way
		return newest, r.head.rollBack(newest)
	}
	return from, fmt.Errorf("the block index of %s is not at the head any more: %w", from, scstore.ErrNotFound)
}

// Own begins to serve the volume. If its map is not here, it is fetched first.
func (a arriving) Own() error {
	r := a.r
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	r.target = nil
	switch {
	case err != nil, !r.writer.mayOwn(&v):
		r.writer.unhold(fmt.Errorf("volume %s went on to another host: %w", r.id, scstore.ErrFenced))
	case r.shows(v.Start):
		err = r.writer.adopt(v.Tenure.Fence, v.Start)
	default:
		r.writer.learnMap(v.Tenure.Fence, v.Start)
	}
	return err
}

// LetGo returns the table to the newest position that is complete here. If there is none, the table
// was created for this hand-off, and is removed.
func (a arriving) LetGo(t *move.Target, from meta.DiskID) error {
	r := a.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.target != t {
		return nil
	}
	r.target = nil
	r.writer.unhold(fmt.Errorf("volume %s stays at host %s: %w", r.id, r.set.o.HostName(from), scstore.ErrFenced))
	return r.follower.takeBack()
}

// takeBack makes the table's head show the newest complete position, or for a lazy copy the last
// map. Precondition: Replica.mu is held.
func (f *follower) takeBack() error {
	r := f.r
	if r.role() != core.Copy || r.head.holder != nil {
		return nil
	}
	at, h := scstore.Position{}, r.here()
	if v, err := r.view(); err == nil && core.PlacedLazily(&v, &h) { // without a view, the map is dropped and fetched again
		at = h.LastMap(&v)
	}
	if at != (scstore.Position{}) {
		err := r.head.settle(at)
		if err == nil && !r.facts.IsComplete(at) {
			r.facts.Partial = at
			err = r.save()
		}
		return err
	}
	for _, at := range slices.Backward(r.table.Marks()) {
		if r.facts.IsComplete(at) {
			return r.head.settle(at)
		}
	}
	return r.dropTable()
}

func (a arriving) Leave(t *move.Target) {
	a.r.mu.Lock()
	defer a.r.mu.Unlock()
	if a.r.target == t {
		a.r.target = nil
		a.r.writer.unhold(fmt.Errorf("the hand-off of volume %s has ended: %w", a.r.id, scstore.ErrFenced))
	}
}
