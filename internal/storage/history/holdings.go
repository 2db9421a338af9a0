package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

// spaceTimeout limits each wait for the log while somebody waits for space.
const spaceTimeout = 3 * time.Second

// stores reports whether this host has data of a volume.
func (st *state) stores(id scstore.VolumeID) bool {
	_, err := st.Blocks.Table(id)
	return err == nil
}

// Holders returns what the trash and the histories can give up for space.
func (p *Parts) Holders() []budget.Holder {
	return []budget.Holder{trashHolder{p.Sweeper}, pointHolder{p.Sweeper}}
}

// pointHolder describes the restore points that this host stores, and drops them at all hosts.
type pointHolder struct{ *Sweeper }

// heldPoint is a restore point that may be given up.
type heldPoint struct {
	plan.Holding
	family *family.Family
	order  int64 // within its kind
}

// Holdings is that of budget.Holder.
func (ph pointHolder) Holdings(purpose plan.Purpose) (list []plan.Holding) {
	if !purpose.MayTake(plan.UndoPoint) {
		return nil
	}
	for _, p := range ph.points() {
		list = append(list, p.Holding)
	}
	return list
}

func (ph pointHolder) points() (list []heldPoint) {
	for _, f := range ph.families.With(withPast) {
		if slices.ContainsFunc(f.IDs, ph.stores) {
			list = append(list, ph.withPositions(&f, ph.pointsOf(&f))...)
		}
	}
	slices.SortStableFunc(list, func(a, b heldPoint) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.order, b.order)) })
	return list
}

// pointsOf returns the points of a family that may go. Without a lock, a history only gets shorter, and has no gaps.
func (ph pointHolder) pointsOf(f *family.Family) (list []heldPoint) {
	here := func(s *meta.State, id scstore.VolumeID, p meta.RestorePoint) bool {
		return slices.Contains(s.CompleteHolders(id, p.Position), ph.Here)
	}
	usual := ph.kindOf(f)
	add := func(kind plan.Kind, atMs, order int64) {
		p := heldPoint{plan.Holding{Kind: kind, Volume: f.Lead(), AtMs: atMs}, f, order}
		if n := len(list); n > 0 && usual != plan.LockedPoint {
			p.After = []plan.Key{list[n-1].Key}
			p.order = max(order, list[n-1].order) // the clock may have gone back
		}
		list = append(list, p)
	}
	for _, c := range rules.GiveWay(ph.recorder.costsOf(f, here), usual == plan.LockedPoint) {
		switch {
		case usual != plan.LockedPoint:
			add(usual, c.AtMs, c.AtMs)
		case c.InFlood():
			add(plan.FloodPoint, c.AtMs, -c.Weight)
		default:
			add(plan.LockedPoint, c.AtMs, -c.Weight)
		}
	}
	var newest meta.RestorePoint
	stored := false
	ph.view(f.Group, func(s *meta.State) {
		newest = s.Past().Newest(f.Lead())
		stored = here(s, f.Lead(), newest)
	})
	switch spared := ph.recorder.spared(f); {
	case !stored || slices.Contains(spared, newest.AtMs) || ph.upToDate(f):
	case usual == plan.UndoPoint:
		add(usual, newest.AtMs, newest.AtMs)
	default:
		add(plan.NewestPoint, newest.AtMs, newest.AtMs)
	}
	return list
}

func (ph pointHolder) kindOf(f *family.Family) plan.Kind {
	var removal meta.Removal
	ph.view(f.Group, func(s *meta.State) { removal, _ = s.Past().Removal(f.Lead()) })
	switch p := ph.policyOf(ph.policies.Tree(), f); {
	case p.LockMs > 0, DecodeLabel(removal.Details).LockedUntilMs > 0:
		return plan.LockedPoint
	case p.KeepMs > 0, removal.Kept, ph.formerOf(f).Policy.KeepMs > 0:
		return plan.RestorePoint
	}
	return plan.UndoPoint
}

// withPositions adds to some points of a family the positions that they keep. It leaves out a position that another
// point has too, as a disk does that was not written in between.
func (ph pointHolder) withPositions(f *family.Family, list []heldPoint) []heldPoint {
	byTime := map[int64]*heldPoint{}
	for i := range list {
		byTime[list[i].AtMs] = &list[i]
	}
	ph.view(f.Group, func(s *meta.State) {
		for _, id := range f.IDs {
			points, stays := s.Past().Points(id), map[scstore.Position]bool{}
			if drill, has := s.Past().DrillPoint(id); has {
				stays[drill.Position] = true
			}
			for _, p := range points {
				stays[p.Position] = stays[p.Position] || byTime[p.AtMs] == nil
			}
			for _, p := range points {
				if held := byTime[p.AtMs]; !stays[p.Position] {
					held.Keeps = append(held.Keeps, plan.Ref{Volume: id, At: p.Position})
				}
			}
		}
	})
	return list
}

// GiveUp is that of budget.Holder. It first catches up with the log, and spares a point that has got a policy or a lock.
func (ph pointHolder) GiveUp(ctx context.Context, steps []plan.Step, cause string) error {
	if err := control.CatchUp(retry.Begin(ctx, spaceTimeout, nil), ph.Log); err != nil {
		return err
	}
	planned := map[plan.Key]plan.Kind{}
	for _, step := range steps {
		planned[plan.Key{Volume: step.Volume, AtMs: step.AtMs}] = step.Kind
	}
	times := map[*family.Family][]int64{}
	for _, p := range ph.points() {
		if p.Kind <= planned[plan.Key{Volume: p.Volume, AtMs: p.AtMs}] {
			times[p.family] = append(times[p.family], p.AtMs)
		}
	}
	for f, list := range times {
		if err := ph.cut(ctx, f, list, "this host needs the space for "+cause); err != nil {
			return fmt.Errorf("drop restore points of %q: %w", f.Name, err)
		}
		ph.Tell(ctx, ph.lossEvent(f, list, cause))
	}
	return nil
}

func (ph pointHolder) lossEvent(f *family.Family, times []int64, cause string) api.Event {
	show := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
	oldest, newest := show(slices.Min(times)), show(slices.Max(times))
	lost := "its restore point of " + oldest
	if len(times) > 1 {
		lost = fmt.Sprintf("%d restore points from %s to %s", len(times), oldest, newest)
	}
	e := api.Event{Kind: string(api.KindVolume), Subject: cmp.Or(f.Name, f.Lead().String())}
	if f.IsVM() {
		e.Kind = api.EventVM
	}
	e.Text = fmt.Sprintf("%s %s has lost %s, to free space at host %s for %s", e.Kind, e.Subject, lost, ph.Log.HostName(ph.Here), cause)
	e.Fields = map[string]string{"points": strconv.Itoa(len(times)), "oldest": oldest, "newest": newest, "for": cause}
	return e
}
