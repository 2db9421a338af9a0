package block

import (
	"context"
	"fmt"

	"scstore"
)

// sweep is a merge of all runs that have a range of addresses. It takes as many checkpoints as
// its size needs. Afterwards these runs have nothing that was unnecessary when it began, so the
// dead generations of that moment are forgotten. A crash meanwhile leaves them dead.
type sweep struct {
	rest  addressRange
	begun bool
	dead  map[uint32]genRanges // by table, when it began
}

// mergeAll merges the runs of a range, which consists of whole tables.
// Errors: those of Checkpoint, ErrCorrupt, ctx's.
func (s *Store) mergeAll(ctx context.Context, within addressRange) error {
	for w := (sweep{rest: within}); !w.rest.empty(); {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.checkpointWith(chores{sweep: &w}); err != nil {
			return err
		}
	}
	return nil
}

// advance continues a sweep. Entries that checkpoints add after its first one are not dead, nor
// flagged although the head shows them, so it need not come back to a partition.
// Errors: ErrNoSpace if not even one merge has room.
func (d *draft) advance(w sweep) error {
	s := d.store
	before := d.merged
	for !w.rest.empty() && d.merged-before <= 4*s.planner.runEntries {
		i := d.layout.find(w.rest.from)
		step, to := d.layout.rebase(i, i+1), d.layout.addresses(i, i+1).to
		if !w.begun {
			step, to = d.layout.spread(), w.rest.from
			w.dead = s.capture.deadWithin(w.rest)
		}
		if len(step.inputs) > 0 {
			if pages := d.pagesFor(step); pages > d.mergeRoom() {
				if d.merged > before {
					break // this checkpoint frees what the merges so far have replaced
				}
				return s.pool.lack(fmt.Errorf("merge the map: %w", scstore.ErrNoSpace), s.segmentsFor(pages)+reserveDiscards)
			}
			if err := d.merge(step); err != nil {
				return err
			}
		}
		w.begun, w.rest.from = true, to
	}
	if d.sweep = w; w.rest.empty() && d.swept == nil {
		d.swept = w.dead
	}
	return nil
}

// deadWithin returns the dead generations of the tables within a range.
func (c *capture) deadWithin(within addressRange) map[uint32]genRanges {
	dead := map[uint32]genRanges{}
	for i := range c.tables {
		if t := &c.tables[i]; len(t.dead) > 0 && blocksOf(t.no, 0, maxBlock).overlaps(within) {
			dead[t.no] = t.dead
		}
	}
	return dead
}
