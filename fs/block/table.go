package block

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
)

// Table is one volume's part of the store: a map from blocks to stored content, in
// generations. Each pin and each mark ends a generation. Blocks that a later generation
// overwrites stay readable through the pin. All methods are safe for concurrent use.
type Table struct {
	store   *Store
	no      uint32
	id      scstore.VolumeID
	base    uint32 // guarded by Store.mapMu; changed under logMu too
	baseGen uint32
	based   int // tables with this base; guarded by Store.mapMu

	sizeBytes   atomic.Int64
	gen         atomic.Uint32 // changed under logMu
	frozen      atomic.Bool
	deleted     atomic.Bool
	detached    atomic.Bool // from its base, since the store was opened
	quarantined atomic.Bool
	remote      atomic.Int64 // upper bound of the map's remote blocks, in all generations
	writes      atomic.Uint64
	unflushed   atomic.Int64 // bytes written since its last Sync
	noted       atomic.Bool  // it is in Store.written
	unnoted     atomic.Int32 // callers of Unnoted that have not ended
	streams     streams
	trail       trail // guarded by Store.logMu

	// dead has the generations that rollbacks dropped and that may still be in the map.
	// Guarded by Store.mapMu; changed under logMu too.
	dead genRanges

	pinMu  sync.Mutex
	pins   map[uint32]int         // pinned generation → holders: views, marks, clones
	marks  map[scstore.Tag]uint32 // changed under logMu too
	sorted []mark                 // marks, by generation; nil once they have changed
	clones map[uint32]int         // generation → tables based on it
}

// addTable adds a table. mapMu is held.
func (s *Store) addTable(rt rootTable) {
	t := &Table{
		store: s, no: rt.no, id: rt.id, base: rt.base, baseGen: rt.baseGen, dead: rt.dead,
		pins: map[uint32]int{}, marks: map[scstore.Tag]uint32{}, clones: map[uint32]int{},
	}
	t.remote.Store(rt.remote)
	for _, m := range rt.marks {
		t.setMark(m)
	}
	if base := s.tables[rt.base]; base != nil {
		base.based++
		if rt.baseGen != headGen {
			base.noteClone(rt.baseGen, 1)
		}
	}
	t.sizeBytes.Store(rt.sizeBytes)
	t.gen.Store(rt.gen)
	t.frozen.Store(rt.frozen)
	t.quarantined.Store(rt.quarantined)
	s.tables[t.no], s.byID[t.id] = t, t
	s.nextTable = max(s.nextTable, t.no+1)
}

// ID returns the volume's id.
func (t *Table) ID() scstore.VolumeID { return t.id }

// SizeBytes returns the volume's size in bytes, a multiple of 4096.
func (t *Table) SizeBytes() int64 { return t.sizeBytes.Load() }

// Frozen reports whether the table is permanently read-only.
func (t *Table) Frozen() bool { return t.frozen.Load() }

// dropTable removes a table. logMu and mapMu are held.
func (s *Store) dropTable(t *Table) {
	t.deleted.Store(true)
	s.written.take(t)
	delete(s.tables, t.no)
	delete(s.byID, t.id)
	s.mem.drop(t.no, s.noteDead)
	s.marks -= len(t.marks)
	if base := s.tables[t.base]; base != nil {
		base.based--
		if t.baseGen != headGen {
			base.noteClone(t.baseGen, -1)
		}
	}
}

// Base returns the table whose blocks show wherever this one was never written, or nil.
// BaseView has the right moment of it.
func (t *Table) Base() *Table {
	t.store.mapMu.RLock()
	defer t.store.mapMu.RUnlock()
	return t.store.tables[t.base]
}

// BaseView returns the base as this table sees it: at the mark on which it was created, or
// a frozen table whole. It returns nil if there is no base. The view is valid until this
// table is deleted or flattened; those of Bases stay valid.
func (t *Table) BaseView() *View {
	if base := t.Base(); base != nil {
		return &View{table: base, gen: t.baseGen}
	}
	return nil
}

// admit checks that a record may be written to the table and stamps it with the
// current generation. logMu is held.
func (t *Table) admit(r *record) error {
	switch {
	case t == nil:
		return nil
	case t.deleted.Load():
		return fmt.Errorf("write volume %s: %w", t.id, scstore.ErrNotFound)
	case r.kind == recordDelete:
		return nil
	case t.quarantined.Load() && r.kind != recordUnmark:
		return t.quarantineError()
	case t.frozen.Load() && r.kind != recordMark && r.kind != recordUnmark:
		return fmt.Errorf("write volume %s: %w", t.id, scstore.ErrReadOnly)
	}
	r.gen = t.gen.Load()
	switch {
	case r.kind == recordData:
		t.noteWrite(r.gen)
		return nil
	case r.gen >= maxGen && (r.kind == recordSeal || r.marks != nil && r.kind != recordUnmark):
		return fmt.Errorf("volume %s: no generation after %d: %w", t.id, r.gen, scstore.ErrInvalid)
	case r.marks != nil:
		return t.admitMarks(r)
	}
	return nil
}

func (t *Table) quarantineError() error {
	return scstore.Hint(fmt.Errorf("volume %s: a part of the log that may hold its writes is unreadable: %w", t.id, scstore.ErrCorrupt),
		"restore the volume from another site, an image or a backup; scstore doctor says where the log is damaged")
}

func (t *Table) check(first scstore.BlockIndex, count uint64) error {
	size := uint64(t.SizeBytes()) / scstore.BlockSize
	if count == 0 || uint64(first) >= size || count > size-uint64(first) {
		return fmt.Errorf("volume %s: blocks %d+%d of %d: %w", t.id, first, count, size, scstore.ErrInvalid)
	}
	return nil
}

// WriteBlocks stores whole blocks from first on. Reads see them at once.
//
// Durability: they survive the death of this process after Publish, a power loss
// after Sync.
// Errors: ErrNoSpace (a part may have been written; retry once there is space),
// ErrReadOnly, ErrInvalid, ErrPoisoned, ErrCorrupt for a quarantined volume.
func (t *Table) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	return t.WriteBlocksIf(nil, first, p)
}

// WriteBlocksIf is WriteBlocks for a write that its client may give up. It calls wanted, unless that is nil, after every
// wait and just before each part of the write takes effect, and stops at its error. No other write can come between
// that call and the part. wanted runs under the lock of the log, so it must neither block nor use the store.
func (t *Table) WriteBlocksIf(wanted func() error, first scstore.BlockIndex, p []byte) error {
	n := uint64(len(p)) / scstore.BlockSize
	if len(p)%scstore.BlockSize != 0 {
		return fmt.Errorf("volume %s: write of %d bytes: %w", t.id, len(p), scstore.ErrInvalid)
	}
	if err := t.check(first, n); err != nil {
		return err
	}
	t.store.idle.noteRequest(n)
	t.store.idle.noteWrite(n)
	if t.unflushed.Add(int64(len(p))) > streamBytes {
		t.store.turns.await()
	}
	return t.store.appendIf(wanted, t, record{kind: recordData, table: t.no, first: uint64(first), count: n}, p, reserveDiscards)
}

// Writes counts the attempts to write, zero or discard blocks since the store was opened, except
// those that found no space for any block.
func (t *Table) Writes() uint64 { return t.writes.Load() }

// Freeze makes the table permanently read-only and its content durable, so that the volume
// can be the base of others.
func (t *Table) Freeze() error {
	if !t.frozen.Load() {
		if err := t.store.appendLog(t, record{kind: recordFreeze, table: t.no}, reserveCleaner); err != nil {
			return err
		}
	}
	return t.store.Sync()
}

// Resize changes the size to sizeBytes, which must not be smaller than the current size.
// Durability: durable when it returns.
func (t *Table) Resize(sizeBytes int64) error {
	if sizeBytes < t.SizeBytes() || sizeBytes > scstore.MaxVolumeBytes || sizeBytes%scstore.BlockSize != 0 {
		return fmt.Errorf("resize volume %s to %d bytes: %w", t.id, sizeBytes, scstore.ErrInvalid)
	}
	if err := t.store.appendLog(t, record{kind: recordResize, table: t.no, sizeBytes: sizeBytes}, reserveCleaner); err != nil {
		return err
	}
	return t.store.Sync()
}

// Publish is Store.Publish.
func (t *Table) Publish() error { return t.store.Publish() }

// Sync is Store.Sync. It fails at once if ctx has ended, but does not stop when ctx ends
// later.
func (t *Table) Sync(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("sync volume %s: %w", t.id, err)
	}
	if own := t.unflushed.Swap(0); own > 0 && own <= commitBytes {
		t.store.turns.beginCommit(t.store.undurable.Load() - own)
		defer t.store.turns.endCommit()
	}
	return t.store.Sync()
}

// View is a table as it was at the end of one of its generations. It is valid as long as a
// pin, mark or clone holds that generation.
type View struct {
	table *Table
	gen   uint32
}

// Pin is a View that keeps its blocks until Release. It does not survive a restart.
type Pin struct {
	View
	released atomic.Bool
}

// Pin ends the current generation and returns a view of it. Cost: one record.
// Errors: ErrBusy if MaxPins views are held.
func (t *Table) Pin() (*Pin, error) {
	if t.Frozen() {
		return &Pin{table: t, gen: headGen}, nil
	}
	// Pin the generation before it ends, so that no checkpoint drops its blocks. Concurrent
	// writes end up in this generation or in the next one.
	gen, err := t.hold()
	if err != nil {
		return nil, err
	}
	p := &Pin{table: t, gen: gen}
	if err := t.store.appendLog(t, record{kind: recordSeal, table: t.no}, reserveCleaner); err != nil {
		p.Release()
		return nil, err
	}
	return p, nil
}

// hold pins the current generation. logMu keeps rollbacks out until the pin is in place.
func (t *Table) hold() (uint32, error) {
	t.store.logMu.Lock()
	defer t.store.logMu.Unlock()
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	gen := t.gen.Load()
	if t.pins[gen] == 0 && len(t.pins) >= MaxPins {
		return 0, fmt.Errorf("pin volume %s: %d views are held: %w", t.id, len(t.pins), scstore.ErrBusy)
	}
	t.pins[gen]++
	return gen, nil
}

// Release ends the pin. It may be called more than once.
func (p *Pin) Release() {
	if p.gen == headGen || p.released.Swap(true) {
		return
	}
	p.table.pinMu.Lock()
	defer p.table.pinMu.Unlock()
	p.table.unpin(p.gen)
}

// pinned returns the generations that views, marks and clones hold, ascending.
func (t *Table) pinned() []uint32 {
	t.pinMu.Lock()
	defer t.pinMu.Unlock()
	gens := make([]uint32, 0, len(t.pins))
	for gen := range t.pins {
		gens = append(gens, gen)
	}
	slices.Sort(gens)
	return gens
}

// ReadBlocks reads at the head; see read.
func (t *Table) ReadBlocks(first scstore.BlockIndex, p []byte, gaps []scstore.Piece, now bool) ([]scstore.Piece, bool, error) {
	return t.read(headGen, first, p, gaps, now)
}

// Status describes the extent at the head; see status.
func (t *Table) Status(e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error) {
	return t.status(headGen, e, dst)
}

// SizeBytes returns the table's current size: views do not keep old sizes. Blocks added
// later are absent.
func (v *View) SizeBytes() int64 { return v.table.SizeBytes() }

// ReadBlocks reads the view; see Table.read.
func (v *View) ReadBlocks(first scstore.BlockIndex, b []byte, gaps []scstore.Piece, now bool) ([]scstore.Piece, bool, error) {
	return v.table.read(v.gen, first, b, gaps, now)
}

// Status describes the extent in the view; see Table.status.
func (v *View) Status(e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error) {
	return v.table.status(v.gen, e, dst)
}

// Create creates an empty volume, durably. Where the new volume was never written, its base
// shows, if it has one: a frozen volume, or any volume at one of its marks. Nothing is
// copied. The mark cannot be removed while the new volume exists. Errors: ErrExists,
// ErrNotFound for the base or its mark, ErrInvalid, ErrNoSpace.
func (s *Store) Create(o CreateOptions) (*Table, error) {
	if o.SizeBytes <= 0 || o.SizeBytes > scstore.MaxVolumeBytes || o.SizeBytes%scstore.BlockSize != 0 || o.ID.IsZero() {
		return nil, fmt.Errorf("create volume %s of %d bytes: %w", o.ID, o.SizeBytes, scstore.ErrInvalid)
	}
	if err := s.create(o); err != nil {
		return nil, fmt.Errorf("create volume %s: %w", o.ID, err)
	}
	if err := s.Sync(); err != nil { // without createMu, so that concurrent calls share it
		return nil, err
	}
	return s.Table(o.ID)
}

func (s *Store) create(o CreateOptions) error {
	s.createMu.Lock()
	defer s.createMu.Unlock()
	r := record{kind: recordCreate, id: o.ID, sizeBytes: o.SizeBytes}
	s.mapMu.RLock()
	_, taken := s.byID[o.ID]
	base, tables := s.byID[o.Base], len(s.tables)
	r.table = s.nextTable
	s.mapMu.RUnlock()
	switch {
	case taken:
		return scstore.ErrExists
	case tables >= MaxTables:
		return fmt.Errorf("%d volumes: %w", tables, scstore.ErrNoSpace)
	case !o.Base.IsZero() && base == nil:
		return fmt.Errorf("base %s: %w", o.Base, scstore.ErrNotFound)
	case base != nil && o.BaseMark.IsZero() && !base.Frozen():
		return fmt.Errorf("base %s is still written to: %w", o.Base, scstore.ErrInvalid)
	case base == nil && !o.BaseMark.IsZero():
		return fmt.Errorf("a mark without a base: %w", scstore.ErrInvalid)
	case base != nil:
		r.base, r.baseGen = base.no, headGen
	}
	return s.appendCreate(r, base, o.BaseMark)
}

// appendCreate appends the record. It looks up the base's mark under the same lock, so that
// the mark cannot be removed in between.
func (s *Store) appendCreate(r record, base *Table, at scstore.Tag) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.appendLocked(r, nil, reserveDiscards, func(r *record) error {
		if err := s.throttle(r); err != nil || at.IsZero() {
			return err
		}
		base.pinMu.Lock()
		defer base.pinMu.Unlock()
		gen, ok := base.marks[at]
		if !ok {
			return fmt.Errorf("base %s at %s: %w", base.id, at, scstore.ErrNotFound)
		}
		r.baseGen = gen
		return nil
	})
}

// CreateOptions are the options of Create.
type CreateOptions struct {
	ID        scstore.VolumeID
	SizeBytes int64            // a multiple of 4096, at most MaxVolumeBytes
	Base      scstore.VolumeID // zero: none
	BaseMark  scstore.Tag      // of the base; zero: the base is frozen
}

// Table returns the volume's table. Errors: ErrNotFound.
func (s *Store) Table(id scstore.VolumeID) (*Table, error) {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	if t := s.byID[id]; t != nil {
		return t, nil
	}
	return nil, fmt.Errorf("open volume %s: %w", id, scstore.ErrNotFound)
}

// Delete removes a volume, durably. The cleaner reclaims its space later. Reads and writes
// in progress fail with ErrNotFound. Errors: ErrNotFound, ErrBusy while another volume is
// based on it.
func (s *Store) Delete(id scstore.VolumeID) error {
	if err := s.delete(id); err != nil {
		return err
	}
	return s.Sync()
}

func (s *Store) delete(id scstore.VolumeID) error {
	s.createMu.Lock()
	defer s.createMu.Unlock()
	t, err := s.Table(id)
	if err != nil {
		return err
	}
	s.mapMu.RLock()
	based := t.based
	s.mapMu.RUnlock()
	if based > 0 {
		return fmt.Errorf("delete volume %s: %d volumes are based on it: %w", id, based, scstore.ErrBusy)
	}
	stored := t.storedBytes(max(s.segmentBytes(), min(s.census.entries.Load()/minCensusCost, censusRemovalBlocks)*scstore.BlockSize))
	if err := s.appendLog(t, record{kind: recordDelete, table: t.no}, reserveCleaner); err != nil {
		return err
	}
	s.census.note(uint64(stored / scstore.BlockSize))
	if stored >= censusRemovalBlocks*scstore.BlockSize {
		s.census.wanted.Store(true)
	}
	// A census looks at every volume, so many small ones share it.
	if s.deleted += stored; s.deleted >= s.segmentBytes() || s.cleaner.spaceIsShort() {
		s.deleted = 0
		s.requestSpace()
	}
	return nil
}

// storedBytes counts the data that the table has in the log, at its head and at its marks, and stops
// at limit. It returns limit if they can't be read.
func (t *Table) storedBytes(limit int64) (bytes int64) {
	views := []uint32{headGen}
	t.pinMu.Lock()
	for _, m := range t.sortedMarks() {
		views = append(views, m.gen)
	}
	t.pinMu.Unlock()
	for _, gen := range views {
		if err := t.walk(gen, 0, uint64(t.SizeBytes())/scstore.BlockSize, func(_, count uint64, _ uint32, at loc) bool {
			if at.stored() {
				bytes += int64(count) * scstore.BlockSize
			}
			return bytes < limit
		}); err != nil || bytes >= limit {
			return limit
		}
	}
	return bytes
}

// TableInfo describes a table.
type TableInfo struct {
	ID          scstore.VolumeID
	SizeBytes   int64
	Frozen      bool
	Quarantined bool
	Base        scstore.VolumeID // zero: none
	Marks       int
	Remote      uint64 // upper bound of the remote blocks; see RemoteBlocks
}

// Tables returns the store's volumes, in no order.
func (s *Store) Tables() []TableInfo {
	s.mapMu.RLock()
	defer s.mapMu.RUnlock()
	out := make([]TableInfo, 0, len(s.tables))
	for _, t := range s.tables {
		if t.id == notesID {
			continue
		}
		info := TableInfo{ID: t.id, SizeBytes: t.SizeBytes(), Frozen: t.Frozen(), Quarantined: t.quarantined.Load(), Marks: len(t.Marks()), Remote: t.RemoteBlocks()}
		if base := s.tables[t.base]; base != nil {
			info.Base = base.id
		}
		out = append(out, info)
	}
	return out
}
