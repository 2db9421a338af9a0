package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/storage/replica/facts"
	"scstore/internal/storage/replica/table"
)

// load reads the facts, and opens the volumes that this host owns. A volume that can't be opened is
// put in doubt, and the others are served.
func (s *Set) load(ctx context.Context) error {
	all, err := s.facts.Recall(ctx)
	if err != nil {
		return err
	}
	for id, got := range all {
		if err := ctx.Err(); err != nil {
			return err
		}
		r, f := s.replica(id), got.Facts
		contradicted := r.contradictedAtStart(f)
		r.mu.Lock()
		r.facts, r.refused, r.earlier = f, f.Floor, f.Recoveries < s.o.Recoveries
		r.setGroup(f.Group)
		err := got.Doubt
		if err == nil {
			err = contradicted
		}
		if err == nil {
			err = r.load()
		}
		if err == nil && got.Rewrite {
			err = r.save()
		}
		if err != nil {
			r.inDoubt(err)
		} else if f.Creating {
			s.creator.unfinished = append(s.creator.unfinished, r)
		}
		r.was = r.role()
		r.mu.Unlock()
	}
	return nil
}

// load makes the facts match the table. After a crash one of them may be a step ahead. mu is held.
func (r *Replica) load() error {
	t, err := table.Find(r.set.o.Blocks, r.id)
	switch {
	case errors.Is(err, scstore.ErrNotFound):
		r.facts.Holds, r.facts.Jump, r.facts.Tail, r.facts.Partial = nil, nil, nil, scstore.Position{}
		if r.facts.Fence != 0 {
			return scstore.Hint(fmt.Errorf("volume %s is written here, and its data are gone: %w", r.id, scstore.ErrCorrupt), facts.HintDoubt)
		}
		return nil
	case err != nil:
		return err
	}
	r.table = t
	r.set.stock.Add(r.id)
	if r.facts.Head == (scstore.Position{}) && r.facts.Fence == 0 && !r.facts.Creating { // a crash may have followed right after its creation
		if err := t.MarkBeginning(); err != nil { // the next start repeats it
			r.set.log.Warn("an empty table can't be used", "volume", r.id, "err", err)
		}
	}
	r.facts.Holds = slices.DeleteFunc(r.facts.Holds, func(at scstore.Position) bool { return !t.Marked(at) })
	if at := r.facts.Partial; at != (scstore.Position{}) && !t.Marked(at) {
		r.facts.Partial = scstore.Position{}
	}
	if j := r.facts.Jump; j != nil && j.To != (scstore.Position{}) && t.Marked(j.To) {
		if j.Map { // the mark is the last step of each
			r.facts.Partial = j.To
		} else {
			r.facts.AddComplete(j.To)
		}
		r.facts.Jump = nil
	}
	if tail := r.facts.Tail; tail == nil || !tail.Written {
		if err := t.DropTail(); err != nil { // the facts have ended it just before a crash
			return err
		}
	}
	if r.facts.Fence != 0 && r.facts.Jump != nil { // an interrupted rollback
		if err := r.writer.undoRollBack(); err != nil {
			return err
		}
	}
	if r.facts.Fence != 0 && r.facts.Draining == nil {
		v, tap, dirty, err := r.writer.openVolume()
		if err != nil {
			return err
		}
		r.writer.serve(v, tap, dirty)
	}
	return nil
}
