package history

import (
	"context"
	"fmt"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/storage/history/rules"
)

// maxLocking limits the families that get a copy of their locked policy at the same time.
const maxLocking = 32

// locker copies locked policies into the records of the volumes that this host owns (I2).
type locker struct{ *state }

// lockChange is another copy of a locked policy for one volume.
type lockChange struct {
	op    meta.SetMemo
	event *api.Event // if the volume is leaving a policy that stays as it is
}

func (l locker) task() control.Task[family.Key] {
	return control.Task[family.Key]{Name: "history locks", Reconcile: l.reconcile, Workers: maxLocking, NeedsCurrentState: true}
}

func (l locker) reconcile(ctx context.Context, key family.Key) (control.Result, error) {
	f, ok := l.ownedFamily(key)
	if !ok {
		return control.Result{}, nil
	}
	for _, change := range l.changes(l.policies.Tree(), &f) {
		if err := l.propose(ctx, f.Group, change.op); err != nil {
			return control.Result{}, fmt.Errorf("record the locked policy of %s: %w", f.Name, err)
		}
		if change.event != nil {
			l.Tell(ctx, *change.event)
		}
	}
	return control.Result{}, nil
}

// changes returns those that the volumes of a family need.
func (l locker) changes(t Tree, f *family.Family) (list []lockChange) {
	earlier, later := l.now()
	final, present := resolve(t, f, rules.Setting.Final), resolve(t, f, func(s rules.Setting) rules.Policy { return s.Policy })
	for i, was := range l.locksOf(f) {
		next := was.At(earlier.UnixMilli()).Change(final, later.UnixMilli())
		if next.Policy.LockMs == 0 {
			next = rules.Setting{}
		}
		if next == was {
			continue
		}
		c := lockChange{op: meta.SetMemo{ID: f.IDs[i], Memo: meta.MemoLock, Text: next.Encode()}}
		if next.NextAtMs != 0 && final == present {
			at := time.UnixMilli(next.NextAtMs).UTC().Format(time.RFC3339)
			text := fmt.Sprintf("volume %s is leaving a locked history policy, which holds for it until %s", f.Paths[i], at)
			fields := map[string]string{"effective_at": at}
			c.event = &api.Event{Kind: string(api.KindVolume), Subject: f.Paths[i], Text: text, Fields: fields}
		}
		list = append(list, c)
	}
	return list
}
