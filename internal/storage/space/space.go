// Package space says why a host stores the data of a volume, and what the removal of a snapshot would free. It only
// computes: the store counts the blocks, and the replicated state names the reasons to keep a position.
//
// Invariants:
//
//	I1 Each stored byte counts once: as live, else for snapshots, else for the history, else as held.
//	I2 A byte counts for the removal of a snapshot only if no other snapshot and no clone shows it.
package space

import (
	"scstore"
	"scstore/fs/block"
)

// Keepers are the reasons for which a host keeps positions of a volume.
type Keepers struct {
	Snapshots map[scstore.Position][]string // the names of those that people can remove
	Bases     map[scstore.Position]bool     // clones or branches are based on them
	Points    map[scstore.Position]bool     // restore points have them
	Needed    map[scstore.Position]bool     // copies or readers need them for now
	// Yields is a position that is given up when a snapshot is removed: the newest one, at the volume's owner.
	Yields scstore.Position
	// Anchor is the position on which the backfill is based, and Anchored are the positions in that. What keeps these
	// keeps the anchor too.
	Anchor   scstore.Position
	Anchored []scstore.Position
}

// Tally is the stored data of a volume at one host.
type Tally struct {
	LiveBytes     int64 // the volume shows them now
	SnapshotBytes int64 // only snapshots or the bases of clones show them
	HistoryBytes  int64 // restore points show them, and none of the above
	HeldBytes     int64 // only copies or readers need them
	Frees         map[string]Freed
}

// Freed is what the removal of one snapshot frees.
type Freed struct {
	Bytes      int64
	LaterBytes int64 // more, once copies and readers do not need them
}

// before counts the keepers of all earlier moments, so that those of a run of moments are a difference.
type before struct{ snapshots, bases, points, needs int }

// Add adds the data of a table. live says whether its head is the volume's content; that of a backfill is not.
func (t *Tally) Add(h block.Holdings, k Keepers, live bool) {
	names, sums := k.sum(h.Moments)
	for _, part := range h.Parts {
		from, to := sums[part.From], sums[part.To]
		snapshots, bases := to.snapshots-from.snapshots, to.bases-from.bases
		switch {
		case part.Head && live:
			t.LiveBytes += part.Bytes
		case snapshots+bases == 0 && to.points > from.points:
			t.HistoryBytes += part.Bytes
		case snapshots+bases == 0:
			t.HeldBytes += part.Bytes
		default:
			t.SnapshotBytes += part.Bytes
			if snapshots == 1 && bases == 0 {
				t.free(names[from.snapshots], part.Bytes, to.needs > from.needs)
			}
		}
	}
}

func (t *Tally) free(snapshot string, bytes int64, later bool) {
	if t.Frees == nil {
		t.Frees = map[string]Freed{}
	}
	f := t.Frees[snapshot]
	if later {
		f.LaterBytes += bytes
	} else {
		f.Bytes += bytes
	}
	t.Frees[snapshot] = f
}

// sum returns the snapshots in the order of their moments, and the keepers before each moment and after the last.
func (k Keepers) sum(moments []block.Generation) (names []string, sums []before) {
	sums = make([]before, len(moments)+1)
	for i, m := range moments {
		next := sums[i]
		next.bases += m.Clones
		next.needs += m.Readers
		for _, tag := range m.Tags {
			if tag.Kind != scstore.TagSealed { // the mark of an unfinished import, or of a transfer
				next.needs++
				continue
			}
			at := tag.Position()
			positions, named := []scstore.Position{at}, len(names)
			if len(k.Anchored) > 0 && at == k.Anchor && m.Clones > 0 {
				positions = append(positions, k.Anchored...)
				next.bases-- // the backfill is no clone that stays
			}
			for _, each := range positions {
				names = append(names, k.Snapshots[each]...)
				k.count(&next, each)
			}
			if len(names) == named && at != k.Yields {
				next.needs++
			}
		}
		next.snapshots = len(names)
		sums[i+1] = next
	}
	return names, sums
}

// count adds the keepers of a position other than its snapshots.
func (k Keepers) count(sum *before, at scstore.Position) {
	if k.Bases[at] {
		sum.bases++
	}
	if k.Points[at] {
		sum.points++
	}
	if k.Needed[at] || k.Points[at] {
		sum.needs++
	}
}
