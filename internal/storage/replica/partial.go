package replica

import (
	"context"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// partial fetches the map of a volume at a position, from another host. It stops a running jump. To
// keep the blocks that the jump has staged, it maps the jump's target first. It returns the
// position of the newest mark: usually at, but the jump's target if the other host can't list the
// changes between the two. Calls for one volume run one after the other. mu is not held.
func (r *Replica) partial(ctx context.Context, at scstore.Position, from meta.DiskID) (scstore.Position, error) {
	if err := r.lockMapping(ctx); err != nil {
		return scstore.Position{}, err
	}
	defer r.unlockMapping()
	got, err := r.makePartial(ctx, at, from, 0)
	if err != nil {
		return got, fmt.Errorf("map of volume %s at %s: %w", r.id, at, err)
	}
	return got, nil
}

// lockMapping waits for the token of mapping. Two concurrent calls would take the table's head from
// each other for ever.
func (r *Replica) lockMapping(ctx context.Context) error {
	select {
	case <-r.mapping:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("map of volume %s: %w", r.id, context.Cause(ctx))
	}
}

func (r *Replica) unlockMapping() { r.mapping <- struct{}{} }

// asBase fetches the map of a position on which a clone here is based, unless the mark exists. The
// table's head may show another position afterwards.
func (r *Replica) asBase(ctx context.Context, at scstore.Position, from meta.DiskID, depth int) error {
	if err := r.lockMapping(ctx); err != nil {
		return err
	}
	defer r.unlockMapping()
	if r.marked(at) {
		return nil
	}
	got, err := r.makePartial(ctx, at, from, depth)
	if err == nil && got != at {
		err = scstore.ErrAbsent
	}
	if err != nil {
		return fmt.Errorf("base %s at %s: %w", r.id, at, err)
	}
	return nil
}

// marked reports whether the table or its backfill has a mark of a position.
func (r *Replica) marked(at scstore.Position) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Shows(at)
}

// mapKeep is how long a new map stays although nothing needs it yet. The clone or the hand-off for
// which it was fetched follows a little later.
const mapKeep = 2 * time.Minute

// maxChain limits the length of a chain of bases.
const maxChain = 64

// makePartial is partial, without the token. Precondition: the caller has the token of mapping.
func (r *Replica) makePartial(ctx context.Context, at scstore.Position, from meta.DiskID, depth int) (scstore.Position, error) {
	v, err := r.record()
	if err != nil {
		return scstore.Position{}, err
	}
	if depth > maxChain {
		return scstore.Position{}, fmt.Errorf("more than %d bases: %w", maxChain, scstore.ErrInvalid)
	}
	if rec := v.Record; !rec.Base.IsZero() && !r.hasTable() {
		if err := r.set.fetchBase(ctx, r.groupID(), rec.Base, rec.BasePosition, from, depth+1); err != nil {
			return scstore.Position{}, err
		}
	}
	j, ctx, way, err := r.beginMap(ctx, at, &v)
	if err != nil || j == nil {
		return at, err
	}
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.endJump(j)
	}()
	m := mapping{r, j, from}
	for i := 1; i < len(way); i++ {
		if err := m.advance(ctx, way[i-1], way[i]); err != nil {
			if i > 1 && ctx.Err() == nil {
				return way[i-1], nil
			}
			return scstore.Position{}, err
		}
	}
	return at, nil
}

// record returns the view of a volume that exists. Errors: ErrNotFound.
func (r *Replica) record() (core.View, error) {
	if r.groupID() == 0 {
		g, err := r.set.groupOf(r.id)
		if err != nil {
			return core.View{}, err
		}
		r.set.join(r.id, g)
	}
	v, err := r.view()
	if err == nil && !v.Live {
		err = fmt.Errorf("volume %s: %w", r.id, scstore.ErrNotFound)
	}
	return v, err
}

func (r *Replica) hasTable() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table != nil
}

// beginMap prepares the table for a map. It returns a list of positions: the head shows the first
// one, and the others have to be mapped in this order. If the map is here already, it returns no
// jump.
func (r *Replica) beginMap(ctx context.Context, at scstore.Position, v *core.View) (*jump, context.Context, []scstore.Position, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.doubt != nil {
		return nil, ctx, nil, r.doubt
	}
	r.stopJump()
	if !r.follow {
		r.keep = r.set.now() + mapKeep
	}
	if r.facts.Fence != 0 {
		return nil, ctx, nil, fmt.Errorf("volume %s is written here: %w", r.id, scstore.ErrBusy)
	}
	if r.table != nil && r.table.Marked(at) && at != (scstore.Position{}) {
		if r.headAt(at) {
			return nil, ctx, nil, nil
		}
		return nil, ctx, nil, r.settle(at) // later epochs are written above it
	}
	if err := r.makeTable(v.Record.SizeBytes, v.Record.Base, v.Record.BasePosition); err != nil {
		return nil, ctx, nil, err
	}
	if at == (scstore.Position{}) {
		return nil, ctx, nil, nil
	}
	h := r.here()
	way := []scstore.Position{h.NewestMap(v)}
	if staged := r.facts.Jump; staged != nil && staged.To != (scstore.Position{}) && !staged.Map && v.InHistory(staged.To) {
		way = []scstore.Position{staged.From}
		if staged.To != at {
			way = append(way, staged.To)
		}
	} else if err := r.settle(way[0]); err != nil {
		return nil, ctx, nil, err
	}
	way = append(way, at)
	j, ctx := r.beginJump(ctx, way[0], at)
	return j, ctx, way, nil
}

// mapping creates maps of a volume from the manifests of one host.
type mapping struct {
	r      *Replica
	jump   *jump
	source meta.DiskID
}

// advance turns the head from a map of one position into a map of another. It marks the changed
// blocks as remote, except for staged blocks and MiBs of zeros.
func (m mapping) advance(ctx context.Context, from, to scstore.Position) error {
	r := m.r
	var newer []scstore.Extent // that were read here
	r.mu.Lock()
	t, staged := r.table, r.facts.Jump
	if r.jump != m.jump {
		r.mu.Unlock()
		return errStopped
	}
	if staged != nil && (staged.From != from || staged.To != to) { // left by a crash in this function
		if err := r.settle(from); err != nil {
			r.mu.Unlock()
			return err
		}
		staged = nil
	}
	r.facts.Jump = &core.JumpFacts{From: from, To: to, Map: true}
	err := r.save()
	r.mu.Unlock()
	if err != nil {
		return err
	}
	for rest := t.Blocks(); rest.Count > 0; {
		delta, err := propagate.NewJump(propagate.JumpOptions{Volume: r.id, From: r.changesSince(from), To: to, Window: rest, Root: root})
		if err != nil {
			return err
		}
		if err := r.set.peer(m.source, quicnet.ClassManifest).Manifest(ctx, delta); err != nil {
			return err
		}
		again, err := r.readBefore(t, from, delta.Changed())
		if err == nil {
			err = m.window(ctx, t, from, delta, staged != nil)
		}
		if err != nil {
			return err
		}
		newer = append(newer, again...)
		rest = scstore.Extent{First: delta.Window().End(), Count: uint64(rest.End() - delta.Window().End())}
	}
	return m.arrive(to, newer)
}

// window enters the changes of one manifest, which covers a part of the volume, in the map.
func (m mapping) window(ctx context.Context, t *table.Table, from scstore.Position, delta *propagate.Jump, staged bool) error {
	zeros := delta.Zeros(volume.HoleSpanDigest())
	m.r.tally.Add(propagate.Savings{Holes: scstore.CountBlocks(zeros) * scstore.BlockSize})
	list := propagate.Subtract(delta.Changed(), zeros)
	if staged {
		here, err := t.Staged(ctx, from, delta.Window())
		if err != nil {
			return err
		}
		list = propagate.Subtract(list, here)
	}
	return m.jump.do(func() error {
		for _, e := range zeros {
			if err := t.ZeroBlocks(e, false); err != nil {
				return err
			}
		}
		return t.MarkRemote(list, scstore.Tag{})
	})
}

// arrive marks the head as the map of a position. newer lists blocks that were read here and have
// changed since the previous map.
func (m mapping) arrive(to scstore.Position, newer []scstore.Extent) error {
	r := m.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.jump != m.jump {
		return errStopped
	}
	if err := r.table.Mark(to); err != nil {
		return err
	}
	if err := r.table.DropRestored(); err != nil {
		return err
	}
	if err := r.table.Sync(context.Background()); err != nil {
		return err
	}
	r.facts.Jump, r.facts.Partial = nil, to
	if err := r.save(); err != nil {
		return err
	}
	r.addNewer(newer)
	r.ring()
	r.set.wakeUp()
	return nil
}
