package protection

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/problem"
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
	parts := pl.placedFamilies(f.Group, func(*meta.State) []scstore.VolumeID { return f.IDs })
	result := control.Result{Problems: r.unreplaced(&pl, parts)}
	lacking := r.lacking(&pl, parts)
	if len(lacking) == 0 {
		delete(r.lackingSince, f.Key())
		return result, nil
	}
	if _, known := r.lackingSince[f.Key()]; !known {
		r.lackingSince[f.Key()] = time.Now()
	}
	if result.Again = commandHeadStart - time.Since(r.lackingSince[f.Key()]); result.Again > 0 {
		return result, nil
	}
	result.Again = 0
	// Without the setting of a replacement, its leaving sites would look like ones that nobody wants.
	if err := r.Log.Read(retry.Begin(ctx, control.ProposeTimeout, nil), meta.GroupNamespace, func(*meta.State) {}); err != nil {
		return result, fmt.Errorf("place %s: %w", f.Name, err)
	}
	for _, id := range lacking {
		if _, err := r.planner.Inherit(ctx, id, f.Group); err != nil {
			return result, fmt.Errorf("place %s: %w", f.Name, err)
		}
	}
	delete(r.lackingSince, f.Key())
	return result, nil
}

// unreplaced reports the replacements that wait for a site which cannot take its copy.
func (r *reconciler) unreplaced(pl *planning, parts []placedFamily) (list []problem.Problem) {
	for _, part := range parts {
		waiting := part.now[0].replacement
		stuck := slices.DeleteFunc(slices.Clone(waiting.Awaited), func(name meta.SiteID) bool {
			return slices.ContainsFunc(pl.sites, func(s site) bool { return s.name == name && s.answers })
		})
		if len(stuck) > 0 {
			values := problem.Values{"awaited": listSites(stuck), "leaving": listSites(waiting.Leaving)}
			list = append(list, problem.AnnouncedIf(part.Owner == r.Here, problem.CopyNotReplaced.Of(r.pathOf(part.Lead()), values))...)
		}
	}
	return list
}

// lacking returns the first volume of each part of a family that this host owns, and that needs another placement.
func (r *reconciler) lacking(pl *planning, parts []placedFamily) (ids []scstore.VolumeID) {
	for _, part := range parts {
		if _, naming := r.planner.naming.Load(part.Lead()); naming || part.Owner != r.Here {
			continue
		}
		if ops, err := pl.plan(&part, r.pathOf(part.Lead())); err == nil && len(ops) > 0 { // a forbidden default changes nothing
			ids = append(ids, part.Lead())
		}
	}
	return ids
}
