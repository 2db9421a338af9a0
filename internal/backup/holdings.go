package backup

import (
	"context"

	"scstore/internal/api"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

// positionHolder describes the positions that backups keep, and gives them up for space (I2). Without them the next backup sends
// everything, but nothing is lost.
type positionHolder struct{ *state }

// Holder returns what the backups of this host can give up for space.
func (p *Parts) Holder() budget.Holder { return positionHolder{p.Follower.state} }

func holdingKey(s *subject) plan.Key {
	return plan.Key{Kind: plan.BackupBase, Volume: s.IDs[0], Target: s.target}
}

// Holdings is that of budget.Holder.
func (hd positionHolder) Holdings(purpose plan.Purpose) (list []plan.Holding) {
	if !purpose.MayTake(plan.BackupBase) {
		return nil
	}
	for _, s := range hd.subjectsOf(hd.families.With(withMarks)...) {
		var kept []plan.Ref
		for _, id := range s.IDs {
			for _, at := range hd.markOf(&s, id).Positions {
				kept = append(kept, plan.Ref{Volume: id, At: at})
			}
		}
		if len(kept) > 0 {
			list = append(list, plan.Holding{Key: holdingKey(&s), Keeps: kept})
		}
	}
	return list
}

// GiveUp is that of budget.Holder. A running backup ends when it sees that its positions are gone.
func (hd positionHolder) GiveUp(ctx context.Context, steps []plan.Step, cause string) error {
	planned := map[plan.Key]bool{}
	for _, step := range steps {
		planned[step.Key] = true
	}
	for _, s := range hd.subjectsOf(hd.families.With(withMarks)...) {
		if !planned[holdingKey(&s)] {
			continue
		}
		if err := hd.dropRecord(ctx, &s, true); err != nil {
			return err
		}
		if s.InUse() {
			hd.Logger.Info("the position of the last backup was given up, so the next backup sends everything", "volume", s.Name, "volume_id", s.IDs[0],
				"target", s.target, "reason", "this host needs the space for "+cause)
			hd.Tell(ctx, api.Event{
				Kind: api.EventBackup, Subject: s.Name,
				Text: s.sentence("the next one sends everything, because host " + hd.Log.HostName(hd.Here) + " has needed space for " + cause),
			})
		}
	}
	return nil
}
