package volumes

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The state counts its records as they change, so a question about all of them needs no
// walk. Check compares the counts with one.

// Count returns the number of live records of a kind. A record that is on its way between two
// groups counts in the one that it leaves.
func (s *State) Count(k Kind) int { return s.kinds[k] }

// Unsettled returns the volumes that have no owner, or whose owner lacks some of their data, by id.
func (s *State) Unsettled() []scstore.VolumeID {
	var list []scstore.VolumeID
	for _, id := range subject.SortedBy(s.noted, subject.CompareBytes[scstore.VolumeID]) {
		if s.records[id].unsettled() {
			list = append(list, id)
		}
	}
	return list
}

func (v *volume) unsettled() bool {
	p := v.phase()
	return p == PhaseRevoked || p == PhaseTethered
}

// Live returns the live volumes and images, counted like those of Count.
func (s *State) Live() subject.Tally { return s.live }

// census returns a record's part of the counts.
func (v *volume) census() counted {
	c := counted{base: v.Base}
	if v.Life == Tombstone {
		return c
	}
	if !v.past.empty() {
		length := subject.Codec{Mode: subject.Counting}
		v.past.wire(&length)
		c.withPast, c.pastBytes = v.ID, length.Count
	}
	if !v.inTrash() {
		c.writer = v.Holder
	}
	if v.Life == Live && !v.passage.Arriving && !v.inTrash() {
		c.kind = v.Kind
		if v.Kind != KindBranch {
			c.live = v.ID
		}
		if v.placement.Copies() {
			c.promised = v.ID
		}
		c.undecided = v.Kind == KindVolume && v.placement.Mode == 0 && v.terms.Copies == 0
	}
	if v.unsettled() || v.degraded() || len(v.pins) > 0 || v.passage != (passage{}) {
		c.noted = v.ID
	}
	return c
}

// tally adds a record's part to the counts, or removes it if n is -1.
func (s *State) tally(c counted, n int) {
	s.bytes += n * c.bytes
	s.pastBytes += n * c.pastBytes
	add(s.withPast, c.withPast, n)
	add(s.writers, c.writer, n)
	add(s.based, c.base, n)
	add(s.kinds, c.kind, n)
	add(s.noted, c.noted, n)
	add(s.promised, c.promised, n)
	if c.undecided {
		s.undecided += n
	}
	if !c.live.IsZero() {
		s.live.Change(c.live, n)
	}
}
