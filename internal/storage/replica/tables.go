package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/table"
)

// makeTable creates the volume's table if there is none, and enlarges one that is too small.
// Precondition: the base is here, and mu is held.
func (r *Replica) makeTable(size int64, base scstore.VolumeID, baseAt scstore.Position) error {
	if r.table != nil {
		return r.grow(size)
	}
	begun := r.facts.Creating && r.facts.SizeBytes == size && r.facts.Base == base && r.facts.BasePosition == baseAt
	r.facts.SizeBytes, r.facts.Base, r.facts.BasePosition, r.facts.OnePerSite = size, base, baseAt, r.set.sharesSite()
	r.facts.Holds, r.facts.Jump, r.facts.Partial = nil, nil, scstore.Position{}
	if !begun { // otherwise begin has saved these facts
		if err := r.save(); err != nil {
			return err
		}
	}
	t, err := table.Create(r.set.o.Blocks, r.id, size, base, baseAt)
	if errors.Is(err, scstore.ErrExists) { // left by an attempt before a crash
		t, err = table.Find(r.set.o.Blocks, r.id)
	}
	if err == nil {
		err = t.MarkBeginning()
	}
	if err != nil {
		return err
	}
	if err := t.Sync(context.Background()); err != nil {
		return err
	}
	r.table = t
	return nil
}

// grow enlarges the copy here to a size of the volume that was decided. mu is held.
func (r *Replica) grow(size int64) error {
	if r.table == nil || r.table.SizeBytes() >= size {
		return nil
	}
	if err := r.table.Resize(size); err != nil {
		return fmt.Errorf("enlarge the copy of volume %s here: %w", r.id, err)
	}
	return nil
}

// dropTable removes the volume's table. Precondition: it has no complete position, and mu is held.
func (r *Replica) dropTable() error {
	if len(r.table.Backfilled()) > 0 { // these may be the only copies
		return fmt.Errorf("volume %s has snapshots here: %w", r.id, scstore.ErrBusy)
	}
	if err := r.deleteTable(); err != nil {
		return err
	}
	r.facts.Jump, r.facts.Partial, r.facts.Holds = nil, scstore.Position{}, nil
	return r.save()
}

// shows reports whether the table has the data or the map of a position. Precondition: mu is held.
func (r *Replica) shows(at scstore.Position) bool {
	return r.table != nil && (at == scstore.Position{} || r.table.Marked(at))
}

// deleteTable removes the volume's table with its backfill, if there is one. Errors: ErrBusy while a
// clone is here. mu is held.
func (r *Replica) deleteTable() error {
	if r.table == nil {
		return nil
	}
	if err := r.table.Delete(); err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return err
	}
	if j := r.backfill.job; j != nil {
		j.cancel(errStopped)
	}
	r.table, r.facts.Tail, r.flattening.borrows = nil, nil, false
	r.set.space.Freed()
	r.set.stock.Remove(r.id)
	r.devices.TakeRecent()
	if err := r.set.traces.Remove(r.id); err != nil {
		r.set.log.Warn("the trace of a removed volume is left", "volume", r.id, "err", err)
	}
	return nil
}

// has reports whether all blocks of a position are here. mu is held.
func (r *Replica) has(at scstore.Position) bool {
	return r.facts.IsComplete(at) || r.table.InBackfill(at)
}

// marked reports whether the table or its backfill has a mark of a position.
func (r *Replica) marked(at scstore.Position) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Shows(at)
}

// currentTable returns the volume's table. mu is not held. Errors: ErrNotFound.
func (r *Replica) currentTable() (*table.Table, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.table == nil {
		return nil, fmt.Errorf("this host has no data of volume %s: %w", r.id, scstore.ErrNotFound)
	}
	return r.table, nil
}

func (r *Replica) hasTable() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table != nil
}

// lacksNothing reports whether a mark has no remote block. mu is held.
func (r *Replica) lacksNothing(at scstore.Position) bool {
	return r.table.EachLack(at, func([]scstore.Extent) error { return scstore.ErrAbsent }) == nil
}

// holdMarked records that a position is complete, and also each later mark without missing blocks.
// A mark after the head belongs to a running seal and may still change, so it is left out. mu is
// held.
func (r *Replica) holdMarked(first scstore.Position) {
	found := first == scstore.Position{}
	for _, p := range r.table.Marks() {
		found = found || p == first
		if found && p != (scstore.Position{}) && (p == first || p.Compare(r.facts.Head) <= 0 && r.lacksNothing(p)) {
			r.facts.AddComplete(p)
		}
	}
}

// lacksBlocks reports whether blocks of the volume or of its base have not arrived here. mu is held.
func (r *Replica) lacksBlocks() bool {
	return r.facts.Partial != (scstore.Position{}) || !r.baseComplete()
}

// baseComplete reports whether the base of the volume is complete here. mu is held.
func (r *Replica) baseComplete() bool {
	return !r.flattening.borrows && r.set.hasBase(r.facts.Base, r.facts.BasePosition)
}

// hasBase reports whether a base is complete here at a position. It returns true for a volume
// without a base. The caller may hold the mutex of a clone.
func (s *Set) hasBase(id scstore.VolumeID, at scstore.Position) bool {
	if id.IsZero() {
		return true
	}
	base, ok := s.lookup(id)
	if !ok {
		return false
	}
	base.mu.Lock()
	defer base.mu.Unlock()
	if at == (scstore.Position{}) { // of a branch: the volume as it was created
		return base.table.Shows(at) && base.baseComplete()
	}
	return base.has(at)
}

// changed returns the blocks that may differ between two marks, in either order.
func (r *Replica) changed(ctx context.Context, from, to scstore.Position) ([]scstore.Extent, error) {
	t, err := r.currentTable()
	if err != nil {
		return nil, err
	}
	return t.Between(ctx, from, to, t.Blocks())
}

// Diff lists blocks from start on that may differ between two positions of a volume, in at most limit
// extents. The list ends when there are fewer. Errors: ErrNotFound if one of them is not here; ErrAbsent if it
// should be, and can't be fetched.
func (s *Set) Diff(ctx context.Context, id scstore.VolumeID, from, to scstore.Position, start scstore.BlockIndex, limit int) ([]scstore.Extent, error) {
	r, err := s.known(id)
	if err != nil {
		return nil, err
	}
	for _, at := range []scstore.Position{to, from} {
		if err := r.backfill.obtainMap(ctx, at); err != nil {
			return nil, err
		}
	}
	t, err := r.currentTable()
	if err != nil {
		return nil, err
	}
	return t.Next(ctx, from, to, start, limit)
}

// Volumes returns the volumes of which this host has data, by id.
func (s *Set) Volumes() (ids []scstore.VolumeID) {
	for _, r := range s.all() {
		if r.hasTable() {
			ids = append(ids, r.id)
		}
	}
	return ids
}

// Resize enlarges a volume that this host writes, durably. Copies at other hosts grow soon
// afterwards. A volume that has the size already stays as it is, so a call can be repeated. Errors:
// ErrNotFound; ErrInvalid for a smaller size; ErrBusy while the volume is moved; ErrNoSpace.
func (s *Set) Resize(ctx context.Context, id scstore.VolumeID, sizeBytes int64) error {
	r, err := s.known(id)
	if err != nil {
		return err
	}
	s.space.MakeRoomForRecords(ctx)
	if _, err := s.o.Log.Propose(ctx, r.groupID(), meta.Resize{ID: id, SizeBytes: sizeBytes}); err != nil {
		return fmt.Errorf("resize volume %s: %w", id, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.grow(sizeBytes)
}
