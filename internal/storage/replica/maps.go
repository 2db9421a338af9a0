package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// fetchMap fetches the map of a volume at a position, from another host. It stops a running jump. To
// keep the blocks that the jump has staged, it maps the jump's target first. It returns the
// position of the newest mark: usually at, but the jump's target if the other host can't list the
// changes between the two. Calls for one volume run one after the other. Replica.mu is not held.
func (f *follower) fetchMap(ctx context.Context, at scstore.Position, from meta.DiskID) (scstore.Position, error) {
	got, err := f.tryMap(ctx, at, from)
	if errors.Is(err, scstore.ErrNoSpace) {
		f.r.set.space.MakeRoomForMap(ctx, f.r.id)
		got, err = f.tryMap(ctx, at, from)
	}
	if errors.Is(err, scstore.ErrNoSpace) {
		host := f.r.set.o.HostName(f.r.set.o.Disk)
		err = scstore.Hint(err, "free space on host %s, for example with scstore trash rm, or use another host", host)
	}
	return got, err
}

// tryMap is fetchMap, but frees no space.
func (f *follower) tryMap(ctx context.Context, at scstore.Position, from meta.DiskID) (scstore.Position, error) {
	if err := f.mapping.lock(ctx); err != nil {
		return scstore.Position{}, err
	}
	defer f.mapping.unlock()
	f.r.mu.Lock()
	reserved := f.r.target != nil && !slices.Contains(f.r.target.Named(f.r.id), at)
	f.r.mu.Unlock()
	if reserved { // RELEASE continues the prepared map; with another one, the guest would pause for a further round trip
		return scstore.Position{}, fmt.Errorf("volume %s is being handed over to this host: %w", f.r.id, scstore.ErrBusy)
	}
	got, err := f.makeMap(ctx, at, from, 0)
	if err != nil {
		return got, fmt.Errorf("block index of volume %s at %s: %w", f.r.id, at, err)
	}
	return got, nil
}

// advanceMap fetches the map of a copy's next position. That is a lazy copy, or one with missing blocks that no host
// has any more at its present position.
func (f *follower) advanceMap(ctx context.Context, p jumpPlan) {
	r := f.r
	var err error
	for _, disk := range p.Holders {
		if _, err = f.tryMap(ctx, p.To, disk); err == nil || ctx.Err() != nil {
			break
		}
		err = fmt.Errorf("host %s: %w", r.set.o.HostName(disk), err)
	}
	if errors.Is(err, scstore.ErrNoSpace) {
		r.set.space.RestoreHeadroom()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		f.succeeded(0)
	} else if ctx.Err() == nil {
		r.tell(protocol.FetchFailed{})
		r.logFailure(r.copy.Failures(), err, "a copy does not know the next position yet", "to", p.To.String())
	}
}

// asBase fetches the map of a position on which a clone here is based, unless the mark exists. The
// table's head may show another position afterwards.
func (f *follower) asBase(ctx context.Context, at scstore.Position, from meta.DiskID, depth int) error {
	if err := f.mapping.lock(ctx); err != nil {
		return err
	}
	defer f.mapping.unlock()
	if f.r.marked(at) {
		return nil
	}
	got, err := f.makeMap(ctx, at, from, depth)
	if err == nil && got != at {
		err = scstore.ErrAbsent
	}
	if err != nil {
		return fmt.Errorf("base %s at %s: %w", f.r.id, at, err)
	}
	return nil
}

// maxChain limits the length of a chain of bases.
const maxChain = 64

// makeMap is tryMap, without the token. Precondition: the caller has the token of mapping.
func (f *follower) makeMap(ctx context.Context, at scstore.Position, from meta.DiskID, depth int) (scstore.Position, error) {
	r := f.r
	v, err := r.record()
	if err != nil {
		return scstore.Position{}, err
	}
	if depth > maxChain {
		return scstore.Position{}, fmt.Errorf("more than %d bases: %w", maxChain, scstore.ErrInvalid)
	}
	if rec := v.Record; !rec.Base.IsZero() && !r.hasTable() {
		if err := f.awaitMoveOfBase(ctx, &rec); err != nil {
			return scstore.Position{}, err
		}
		if err := r.set.fetchBase(ctx, r.groupID(), rec.Base, rec.BasePosition, from, depth+1); err != nil {
			return scstore.Position{}, err
		}
	}
	j, ctx, way, err := f.beginMap(ctx, at, &v)
	if lacksToReturn(err) && r.marked(at) {
		if err = f.fetchToReturn(ctx, at); err == nil {
			j, ctx, way, err = f.beginMap(ctx, at, &v)
		}
	}
	if err != nil || j == nil {
		return at, err
	}
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.head.release(j)
	}()
	m := mapping{r, j, r.set.sources(&v, from)[0]}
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

// beginMap prepares the table for a map. It returns a list of positions: the head shows the first
// one, and the others have to be mapped in this order. If the map is here already, it returns no
// jump.
func (f *follower) beginMap(ctx context.Context, at scstore.Position, v *core.View) (*jump, context.Context, []scstore.Position, error) {
	r := f.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.doubt != nil {
		return nil, ctx, nil, r.doubt
	}
	r.head.interrupt()
	if !r.copy.Retention().Follows {
		r.copy.KeepForNow(r.set.now())
	}
	if r.facts.Fence != 0 {
		return nil, ctx, nil, fmt.Errorf("volume %s is written here: %w", r.id, scstore.ErrBusy)
	}
	if r.table != nil && r.table.Marked(at) && at != (scstore.Position{}) {
		if r.head.shows(at) {
			return nil, ctx, nil, nil
		}
		return nil, ctx, nil, r.head.settle(at) // later epochs are written above it
	}
	if err := r.makeTable(v.Record.SizeBytes, v.Record.Base, v.Record.BasePosition); err != nil {
		return nil, ctx, nil, err
	}
	if at == (scstore.Position{}) {
		return nil, ctx, nil, nil
	}
	h := r.here()
	way := []scstore.Position{h.LastMap(v)}
	if staged := r.facts.Jump; staged != nil && staged.To != (scstore.Position{}) && !staged.Map && v.InHistory(staged.To) {
		way = []scstore.Position{staged.From}
		if staged.To != at {
			way = append(way, staged.To)
		}
	} else if err := r.head.settle(way[0]); err != nil {
		return nil, ctx, nil, err
	}
	way = append(way, at)
	j, ctx := r.head.take(ctx, way[0], at)
	return j, ctx, way, nil
}

// mapping creates maps of a volume from the manifests of one host.
type mapping struct {
	r      *Replica
	jump   *jump
	source transfer.Source
}

// advance turns the head from a map of one position into a map of another. It marks the changed
// blocks as remote, except for staged blocks and MiBs of zeros.
func (m mapping) advance(ctx context.Context, from, to scstore.Position) error {
	r := m.r
	var newer []scstore.Extent // that were read here
	r.mu.Lock()
	t, staged := r.table, r.facts.Jump
	if r.head.holder != m.jump {
		r.mu.Unlock()
		return errStopped
	}
	if staged != nil && (staged.From != from || staged.To != to) { // left by a crash in this function
		if err := r.head.settle(from); err != nil {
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
	same := r.sameBlocksAs(m.source, from)
	changes := propagate.JumpOptions{Volume: r.id, From: r.flattening.changesSince(from), To: to, Window: t.Blocks()}
	if err := transfer.Manifests(ctx, m.source, quicnet.ClassManifest, changes, func(delta *propagate.Jump) error {
		again, err := r.follower.cache.readBefore(t, from, delta.Changed())
		if newer = append(newer, again...); err != nil {
			return err
		}
		return m.window(ctx, t, from, delta, same.in(ctx, delta), staged != nil)
	}); err != nil {
		return err
	}
	return m.arrive(to, newer)
}

// window enters the changes of one manifest, which covers a part of the volume, in the map. same lists blocks
// that have not changed after all.
func (m mapping) window(ctx context.Context, t *table.Table, from scstore.Position, delta *propagate.Jump, same []scstore.Extent, staged bool) error {
	zeros := delta.Zeros(volume.HoleSpanDigest())
	m.r.traffic.tally.Add(propagate.Savings{Holes: scstore.CountBlocks(zeros) * scstore.BlockSize})
	list := propagate.Subtract(propagate.Subtract(delta.Changed(), zeros), same)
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
	if r.head.holder != m.jump {
		return errStopped
	}
	if err := r.head.markStaged(to); err != nil {
		return err
	}
	r.facts.Jump, r.facts.Partial = nil, to
	if err := r.save(); err != nil {
		return err
	}
	r.follower.cache.addNewer(newer)
	r.notifyWaiters()
	r.set.reviewer.wakeUp()
	return nil
}

// fetchBase fetches at least the map of a clone's base, unless it is here. It first asks the host
// named by first, if any, then the hosts with a complete copy of the base: a host that has the
// clone may have only a map of the base itself.
func (s *Set) fetchBase(ctx context.Context, g meta.GroupID, id scstore.VolumeID, at scstore.Position, first meta.DiskID, depth int) error {
	base := s.join(id, g)
	if base.writes() { // its head belongs to the guest, so there is no place for a map
		if err := base.backfill.obtainMap(ctx, at); err != nil {
			return err
		}
	}
	if base.marked(at) {
		return nil
	}
	v, err := s.view(g, id)
	if err == nil && len(v.Sources(at, s.rtt)) == 0 { // this host may not have applied the position yet
		if err = s.o.Log.Read(ctx, g, func(*meta.State) {}); err == nil {
			v, err = s.view(g, id)
		}
	}
	if err != nil {
		return err
	}
	from := v.Sources(at, s.rtt)
	if first != "" {
		from = append([]meta.DiskID{first}, slices.DeleteFunc(from, func(d meta.DiskID) bool { return d == first })...)
	}
	err = fmt.Errorf("base %s at %s: %w", id, at, scstore.ErrUnreachable)
	for _, disk := range from {
		if err = base.follower.asBase(ctx, at, disk, depth); err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}

// fetchImage fetches the map of an image of which this host has no copy. Reads then fetch their blocks.
// It does nothing for other volumes. Errors: ErrAbsent if no host gives it; ctx's.
func (s *Set) fetchImage(ctx context.Context, id scstore.VolumeID, at scstore.Position) error {
	if r, ok := s.lookup(id); s.o.Witness || ok && r.marked(at) {
		return nil
	}
	g, _ := s.groupOf(id) // without a group there is no view
	if v, err := s.view(g, id); err != nil || !v.Live || v.Record.Kind != meta.KindImage || v.Record.Head != at {
		return nil //nolint:nilerr // the caller says what is missing
	}
	err := s.fetchBase(ctx, g, id, at, "", 0)
	if err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrNoSpace) {
		err = fmt.Errorf("no host could supply the image: %v: %w", err, scstore.ErrAbsent)
	}
	return err
}
