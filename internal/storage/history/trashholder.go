package history

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/control"
	"scstore/internal/storage/space/plan"
)

// trashHolder describes the removed volumes that no policy promises, and purges them at all hosts.
type trashHolder struct{ *Sweeper }

func (t trashed) key() plan.Key { return plan.Key{Kind: plan.Trash, Volume: t.id, AtMs: t.AtMs} }

// expendable returns the trash that may go, by volume and in the order of the removals. A volume that still has a name
// is being removed or brought back (I3).
func (th trashHolder) expendable() (map[scstore.VolumeID]trashed, []trashed) {
	list, byID := th.trash(), map[scstore.VolumeID]trashed{}
	th.view(meta.GroupNamespace, func(s *meta.State) {
		list = slices.DeleteFunc(list, func(t trashed) bool {
			_, named := s.Path(t.id)
			return named || !t.expendable || t.isOpen(s)
		})
	})
	for _, t := range list {
		byID[t.id] = t
	}
	return byID, list
}

// Holdings is that of budget.Holder. A base comes after its clones, even if other hosts store these.
func (th trashHolder) Holdings(purpose plan.Purpose) (list []plan.Holding) {
	if !purpose.MayTake(plan.Trash) {
		return nil
	}
	byID, ordered := th.expendable()
	listed := map[scstore.VolumeID]bool{}
	var add func(t trashed)
	add = func(t trashed) {
		if listed[t.id] {
			return
		}
		listed[t.id] = true
		h := plan.Holding{Key: t.key(), Deletes: []plan.Ref{{Volume: t.id}}}
		for _, id := range th.clonesOf(t) {
			clone, mayGo := byID[id]
			if !mayGo {
				return
			}
			add(clone)
			h.After = append(h.After, clone.key())
		}
		list = append(list, h)
	}
	for _, t := range ordered {
		if th.stores(t.id) {
			add(t)
		}
	}
	return list
}

// clonesOf returns the clones of a removed volume that are not purged yet.
func (th trashHolder) clonesOf(t trashed) (ids []scstore.VolumeID) {
	th.view(t.group, func(s *meta.State) {
		for _, ref := range s.Refs(t.id) {
			if clone, _ := s.Get(ref.Clone); clone.Life != meta.Tombstone && clone.Kind != meta.KindBranch {
				ids = append(ids, ref.Clone)
			}
		}
	})
	return ids
}

// GiveUp is that of budget.Holder. It first catches up with the log, and stops at a volume that was brought back.
func (th trashHolder) GiveUp(ctx context.Context, steps []plan.Step, cause string) error {
	if err := control.CatchUp(retry.Begin(ctx, spaceTimeout, nil), th.Log); err != nil {
		return err
	}
	byID, _ := th.expendable()
	var errs []error
	for _, step := range steps {
		t := byID[step.Volume]
		if t.key() != step.Key {
			return fmt.Errorf("volume %s has left the trash meanwhile: %w", step.Volume, scstore.ErrBusy)
		}
		if err := th.awaitClones(ctx, t); err != nil {
			errs = append(errs, fmt.Errorf("a host still has a purged clone of volume %s: %w", t.id, err))
			continue
		}
		t.hasClones = false
		if err := th.purge(ctx, t, "this host needs the space for "+cause); err != nil {
			return fmt.Errorf("purge volume %s: %w", t.id, err)
		}
		th.tell(ctx, t, cause)
	}
	return errors.Join(errs...)
}

// awaitClones waits until all hosts have deleted the purged clones of a volume. Until then the log keeps their base.
func (th trashHolder) awaitClones(ctx context.Context, t trashed) error {
	if !t.hasClones {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, spaceTimeout)
	defer cancel()
	entries, err := th.Watch(t.group)
	if err != nil {
		return err
	}
	defer entries.Close()
	for err == nil {
		th.view(t.group, func(s *meta.State) { t.hasClones = s.Past().HasClones(t.id) })
		if !t.hasClones {
			break
		}
		_, err = entries.Next(ctx)
	}
	return err
}

func (th trashHolder) tell(ctx context.Context, t trashed, cause string) {
	if t.UntilMs == 0 { // it was purged before, and has stayed only for its clones
		return
	}
	label := DecodeLabel(t.Details)
	if label.Name == "" || !th.SameProject(label) { // a later project of the same name must not hear of it
		label.Name = t.id.String()
	}
	th.Tell(ctx, api.Event{
		Kind: string(api.KindVolume), Subject: label.Name, Fields: map[string]string{"id": t.id.String(), "for": cause},
		Text: fmt.Sprintf("removed volume %s has left the trash early, to free space at host %s for %s", label.Name, th.Log.HostName(th.Here), cause),
	})
}
