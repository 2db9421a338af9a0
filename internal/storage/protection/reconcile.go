package protection

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control"
	"scstore/internal/control/family"
)

// commandHeadStart is how long a volume has to lack its placement before its owner acts, because a command may be about
// to give it the same one, or another one.
const commandHeadStart = 2 * time.Second

// reconciler gives the volumes of this host the placements that their policies ask for, while nobody gives a command.
type reconciler struct {
	*state
	planner *Planner
	hosts   atomic.Pointer[planning] // as of their last change

	lackingSince map[family.Key]time.Time // is used only by the one worker of the task
}

func (r *reconciler) task() family.Task {
	return family.Task{
		Name:       "placements",
		Tag:        meta.TagPlacement,
		Candidates: func() family.Selector { return r.defaults.Tree().Candidates((*meta.State).Promised) },
		Reconcile:  r.reconcile,
		Gone:       func(key family.Key) { delete(r.lackingSince, key) },
	}
}

func (r *reconciler) reconcile(ctx context.Context, f *family.Family) (control.Result, error) {
	hosts := r.hosts.Load()
	if hosts == nil || !hosts.hasMajority { // all families are woken when that changes
		return control.Result{}, nil
	}
	pl := *hosts
	pl.defaults = r.defaults.Tree()
	lacking := r.lacking(&pl, f)
	if len(lacking) == 0 {
		delete(r.lackingSince, f.Key())
		return control.Result{}, nil
	}
	if _, known := r.lackingSince[f.Key()]; !known {
		r.lackingSince[f.Key()] = time.Now()
	}
	if wait := commandHeadStart - time.Since(r.lackingSince[f.Key()]); wait > 0 {
		return control.Result{Again: wait}, nil
	}
	for _, id := range lacking {
		if _, err := r.planner.Inherit(ctx, id, f.Group); err != nil {
			if ctx.Err() == nil {
				r.Logger.Warn("a volume has not got the placement of its folder yet", "volume", id, "err", err)
			}
			return control.Result{}, fmt.Errorf("place %s: %w", f.Name, err)
		}
	}
	delete(r.lackingSince, f.Key())
	return control.Result{}, nil
}

// lacking returns the first volume of each part of a family that this host owns, and that needs another placement.
func (r *reconciler) lacking(pl *planning, f *family.Family) (ids []scstore.VolumeID) {
	var parts []placedFamily
	r.view(f.Group, func(s *meta.State) {
		parts = pl.placedFamilies(s, f.IDs, func(owner meta.HostID) bool { return owner == r.Here })
	})
	for _, part := range parts {
		if _, naming := r.planner.naming.Load(part.Lead()); naming {
			continue
		}
		if ops, err := pl.plan(&part, r.pathOf(part.Lead())); err == nil && len(ops) > 0 { // a forbidden default changes nothing
			ids = append(ids, part.Lead())
		}
	}
	return ids
}
