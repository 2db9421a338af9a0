package block

import (
	"fmt"
	"slices"

	"scstore"
)

// DamagedError says that a stored block does not match its checksum. It is an ErrCorrupt.
type DamagedError struct{ Damage }

// Error names the block and its place.
func (e *DamagedError) Error() string {
	return fmt.Sprintf("read volume %s, block %d (segment %x, slot %d): checksum: %v", e.Volume, e.Block, e.Segment, e.Slot, scstore.ErrCorrupt)
}

// Unwrap returns ErrCorrupt.
func (*DamagedError) Unwrap() error { return scstore.ErrCorrupt }

// Mend writes a block over a damaged one of kind DamageData, if it matches the checksum that was stored for that.
// So the caller may offer any version of the block, and every view that shows this version is repaired. ok is also
// set if the slot is intact, or not in use any more.
//
// Durability: the block is on stable storage when it returns. A crash meanwhile leaves it damaged.
// Errors: ErrPoisoned; those of the disk.
func (s *Store) Mend(d Damage, p []byte) (ok bool, err error) {
	s.ckptMu.Lock() // no segment is recycled meanwhile
	defer s.ckptMu.Unlock()
	if g := s.segment(d.Segment); g != nil && !s.intact(g, d.Slot) {
		if len(p) != scstore.BlockSize || !s.matches(g, d.Slot, g.seed.sum(p, d.Slot)) {
			return false, nil
		}
		if _, err := g.file.WriteAt(p, int64(d.Slot)*scstore.BlockSize); err != nil {
			return false, fmt.Errorf("mend block %d of volume %s: %w", d.Block, d.Volume, err)
		}
		if err := g.file.Datasync(); err != nil { // the error may concern other writes, and is only reported once
			s.logMu.Lock()
			defer s.logMu.Unlock()
			return false, s.poisonLocked(err)
		}
		s.metrics.mended.Inc()
		g.damaged.Store(false) // the cleaner finds other damage again
	}
	s.damageMu.Lock()
	defer s.damageMu.Unlock()
	s.damage = slices.DeleteFunc(s.damage, func(o Damage) bool { return o.Kind == DamageData && o.Segment == d.Segment && o.Slot == d.Slot })
	return true, nil
}

func (s *Store) intact(g *segment, slot int) bool {
	p := make([]byte, scstore.BlockSize)
	return readFull(g.file, p, int64(slot)*scstore.BlockSize) == nil && s.matches(g, slot, g.seed.sum(p, slot))
}

// matches reports whether a checksum is that of a slot, by its table or by its group's header.
func (s *Store) matches(g *segment, slot int, sum uint32) bool {
	if sums, _, err := g.sumPage(s.cache, slot, false); err == nil && sums.sum(slot) == sum {
		return true
	}
	want, err := g.headerSum(s.id, slot)
	return err == nil && want == sum
}
