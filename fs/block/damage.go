package block

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// DamageKind says which kind of stored data failed to verify.
type DamageKind string

// The kinds of damage.
const (
	DamageData   DamageKind = "data"           // a block of a volume; reads of it fail with ErrCorrupt
	DamageTable  DamageKind = "checksum table" // checksum table; the group's header confirmed the block
	DamageHeader DamageKind = "group header"
	DamageMap    DamageKind = "map page" // reads of the blocks it maps fail with ErrCorrupt
	DamageRoot   DamageKind = "checkpoint page"
	DamageLog    DamageKind = "log" // durable records are lost; volumes that may have had writes among them are not served
)

// MaxDamage bounds how many findings are kept.
const MaxDamage = 10000

// Damage is one place that failed to verify.
type Damage struct {
	Kind    DamageKind
	Segment uint64
	Slot    int
	Volume  scstore.VolumeID // if known
	Block   uint64           // of Volume
	Healed  bool             // nothing was lost: there was a second copy
	Err     error
}

// report records damage, once for each place.
func (s *Store) report(d Damage) {
	s.damageMu.Lock()
	defer s.damageMu.Unlock()
	for _, old := range s.damage {
		if old.Segment == d.Segment && old.Slot == d.Slot && old.Kind == d.Kind {
			return
		}
	}
	s.metrics.damage.WithLabelValues(string(d.Kind)).Inc()
	if len(s.damage) < MaxDamage {
		s.damage = append(s.damage, d)
	}
	s.logger.Error("stored bytes failed to verify", "kind", d.Kind, "segment", segmentName(d.Segment), "slot", d.Slot,
		"volume", d.Volume, "block", d.Block, "healed", d.Healed, "err", d.Err)
}

// Damage returns the damage found since the store was opened.
func (s *Store) Damage() []Damage {
	s.damageMu.Lock()
	defer s.damageMu.Unlock()
	return append([]Damage(nil), s.damage...)
}

// Recovery returns what opening the store found.
func (s *Store) Recovery() RecoveryReport { return s.recovery }

// Report is the result of Verify.
type Report struct {
	Blocks  uint64 // checked
	Corrupt uint64 // of them, unreadable
}

func (r *Report) add(o Report) { r.Blocks, r.Corrupt = r.Blocks+o.Blocks, r.Corrupt+o.Corrupt }

// verifyBlocks is how many blocks are read at a time.
const verifyBlocks = 1024

// Verify reads and checks every block of every volume, at its head and at its marks. Damage
// lists the failures afterwards. progress is called regularly with the bytes done and the
// total. Verify continues after corruption, and leaves out volumes that are deleted meanwhile; it
// stops at other errors or when ctx ends.
func (s *Store) Verify(ctx context.Context, progress func(done, total int64)) (Report, error) {
	var rep Report
	tables := s.Tables()
	var done, total int64
	for _, info := range tables {
		total += info.SizeBytes
	}
	for _, info := range tables {
		t, err := s.Table(info.ID)
		if errors.Is(err, scstore.ErrNotFound) {
			continue
		}
		if err != nil {
			return rep, err
		}
		one, err := t.Verify(ctx, Checking{Progress: func(bytes int64) { done += bytes; progress(done, total) }})
		if rep.add(one); err != nil && !errors.Is(err, scstore.ErrNotFound) {
			return rep, err
		}
	}
	return rep, s.verifyNotes(ctx, &rep)
}

// Checking has the functions that Table.Verify calls, from one goroutine. Only Progress is required.
type Checking struct {
	Progress func(bytes int64)       // of the head, holes included
	Pace     func(bytes int64) error // before they are read; an error ends it
	// Damaged gets each block that fails its checksum, with the mark that shows it; zero for the head. Such blocks
	// are not counted as corrupt then.
	Damaged func(d Damage, at scstore.Tag)
}

// check is a Verify of one table.
type check struct {
	Checking
	Report
	at  scstore.Tag
	buf []byte
}

func newCheck(how Checking) *check {
	return &check{Checking: how, buf: make([]byte, verifyBlocks*scstore.BlockSize)}
}

// Verify reads the table's blocks, including those that only marks show. It skips holes.
func (t *Table) Verify(ctx context.Context, how Checking) (Report, error) {
	whole := scstore.Extent{Count: uint64(t.SizeBytes()) / scstore.BlockSize}
	if t.quarantined.Load() {
		return Report{Corrupt: whole.Count}, nil
	}
	c, head := newCheck(how), &View{table: t, gen: headGen}
	if err := head.verifyPieces(ctx, whole, c); err != nil {
		return c.Report, err
	}
	c.Progress = func(int64) {}
	// Blocks that a mark shares with the next one are read with the next one.
	tags := append(t.Marks(), scstore.Tag{})
	for i, tag := range tags[:len(tags)-1] {
		err := t.verifyMark(ctx, tag, tags[i+1], c)
		if errors.Is(err, scstore.ErrNotFound) { // one of the two was removed
			err = t.verifyMark(ctx, tag, scstore.Tag{}, c)
		}
		if err != nil && !errors.Is(err, scstore.ErrNotFound) {
			return c.Report, err
		}
	}
	return c.Report, nil
}

// verifyMark reads the blocks that differ between a mark and the next one, or the head.
// Errors: ErrNotFound if one of the marks is removed meanwhile.
func (t *Table) verifyMark(ctx context.Context, tag, next scstore.Tag, c *check) error {
	c.at = tag
	pin, err := t.At(tag)
	if err != nil {
		return err
	}
	defer pin.Release()
	for start := scstore.BlockIndex(0); ; {
		extents, err := t.Changed(ctx, tag, next, start, verifyBlocks)
		if errors.Is(err, scstore.ErrCorrupt) {
			return nil // the map is unreadable there, and the pass over the head has counted that
		}
		if err != nil {
			return err
		}
		for _, e := range extents {
			if err := pin.verifyPieces(ctx, e, c); err != nil {
				return err
			}
		}
		if len(extents) < verifyBlocks {
			return nil
		}
		start = extents[len(extents)-1].End()
	}
}

// verifyPieces reads the data of an extent and reports each part. Where the map
// is unreadable, it treats resolveBlocks blocks as data.
func (v *View) verifyPieces(ctx context.Context, e scstore.Extent, c *check) error {
	var pieces []scstore.Piece
	for e.Count > 0 {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("verify volume %s: %w", v.table.id, err)
		}
		var err error
		if pieces, err = v.Status(e, pieces[:0]); errors.Is(err, scstore.ErrCorrupt) {
			part := scstore.Extent{First: e.First, Count: min(e.Count, resolveBlocks)}
			if pieces, err = v.Status(part, pieces[:0]); errors.Is(err, scstore.ErrCorrupt) {
				pieces, err = append(pieces[:0], scstore.Piece{Extent: part, State: scstore.PieceData}), nil
			}
		}
		if err != nil {
			return err
		}
		for _, piece := range pieces {
			if piece.State != scstore.PieceData {
				c.Progress(int64(piece.Count) * scstore.BlockSize)
			} else if err := v.verifyExtent(ctx, piece.Extent, c); err != nil {
				return err
			}
		}
		end := pieces[len(pieces)-1].End()
		e = scstore.Extent{First: end, Count: uint64(e.End() - end)}
	}
	return nil
}

// verifyExtent reads an extent. If that fails, it reads each block separately.
func (v *View) verifyExtent(ctx context.Context, e scstore.Extent, c *check) error {
	for e.Count > 0 {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("verify volume %s: %w", v.table.id, err)
		}
		n := min(e.Count, verifyBlocks)
		if c.Pace != nil {
			if err := c.Pace(int64(n) * scstore.BlockSize); err != nil {
				return err
			}
		}
		_, _, err := v.ReadBlocks(e.First, c.buf[:n*scstore.BlockSize], nil, false)
		for i := uint64(0); errors.Is(err, scstore.ErrCorrupt) && i < n; i++ {
			_, _, one := v.ReadBlocks(e.First+scstore.BlockIndex(i), c.buf[:scstore.BlockSize], nil, false)
			switch damaged, ok := errors.AsType[*DamagedError](one); {
			case ok && c.Damaged != nil:
				c.Damaged(damaged.Damage, c.at)
			case errors.Is(one, scstore.ErrCorrupt):
				c.Corrupt++
			case one != nil:
				return one
			}
		}
		if err != nil && !errors.Is(err, scstore.ErrCorrupt) {
			return err
		}
		c.Blocks += n
		c.Progress(int64(n) * scstore.BlockSize)
		e.First, e.Count = e.First+scstore.BlockIndex(n), e.Count-n
	}
	return nil
}

// Unreadable returns the damaged blocks of a volume, ascending, by the marks that show them; the zero tag is the head.
// A block that was written again since is damaged only at older marks. It reads each known block at each mark.
func (s *Store) Unreadable(id scstore.VolumeID) map[scstore.Tag][]uint64 {
	var blocks []uint64
	for _, d := range s.Damage() {
		if d.Volume == id && !d.Healed {
			blocks = append(blocks, d.Block)
		}
	}
	t, err := s.Table(id)
	if err != nil || len(blocks) == 0 {
		return nil
	}
	blocks = slices.Compact(slices.Sorted(slices.Values(blocks)))
	found, p := map[scstore.Tag][]uint64{}, make([]byte, scstore.BlockSize)
	try := func(tag scstore.Tag, v *View) {
		for _, b := range blocks {
			if _, _, err := v.ReadBlocks(scstore.BlockIndex(b), p, nil, false); errors.Is(err, scstore.ErrCorrupt) {
				found[tag] = append(found[tag], b)
			}
		}
	}
	try(scstore.Tag{}, &View{table: t, gen: headGen})
	for _, tag := range t.Marks() {
		if pin, err := t.At(tag); err == nil { // else it was removed meanwhile
			try(tag, &pin.View)
			pin.Release()
		}
	}
	return found
}
