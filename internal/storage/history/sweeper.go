package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/storage/history/rules"
)

// MaxTrash limits the removed volumes of one group of the log that no policy promises. Beyond it the oldest are purged.
// Temporary files have the same limit of their own.
const MaxTrash = 1024

const (
	sweepInterval = 2 * time.Second
	// settleTime is how long something may look like a remainder while a command is still working on it.
	settleTime = 2 * time.Minute
	// maxSkew is how far this host's clock may be ahead of another host's before it lets nothing expire.
	maxSkew = time.Minute
)

// Sweeper ends what is kept only for a time, or only while there is space.
type Sweeper struct {
	*state
	recorder *Recorder
}

// trashed is a record in the trash.
type trashed struct {
	meta.Removal
	id                    scstore.VolumeID
	group                 meta.GroupID
	expendable, hasClones bool
	temporary             bool
}

// trash returns the content of the trash: first what cannot be brought back anyway, then temporary files, and each
// in the order of the removals.
func (sw *Sweeper) trash() (list []trashed) {
	for _, g := range cluster.VolumeGroupIDs() {
		sw.view(g, func(s *meta.State) {
			for _, id := range withPast(s) {
				if removal, is := s.Past().Removal(id); is {
					list = append(list, trashed{removal, id, g, s.Past().Expendable(id), s.Past().HasClones(id), false})
				}
			}
		})
	}
	for i, t := range list {
		list[i].temporary = !t.Kept && DecodeLabel(t.Details).Temporary
	}
	slices.SortFunc(list, func(a, b trashed) int { return cmp.Or(cmp.Compare(a.worth(), b.worth()), cmp.Compare(a.AtMs, b.AtMs)) })
	return list
}

func (t trashed) worth() int {
	switch {
	case t.UntilMs == 0:
		return 0
	case t.temporary:
		return 1
	}
	return 2
}

// isOpen reports whether a program may still use a file that it has removed. The inode lasts as long.
func (t trashed) isOpen(names *meta.State) bool {
	_, exists := names.Inode(t.id)
	return exists && DecodeLabel(t.Details).InMount
}

// Purge ends a removal for good. A volume that is still the base of others stays for them, and cannot be brought back.
// Errors: ErrBusy if it has a name (I3); ErrNoMajority.
func (sw *Sweeper) Purge(ctx context.Context, id scstore.VolumeID, g meta.GroupID) error {
	t := trashed{id: id, group: g}
	sw.view(g, func(s *meta.State) {
		t.Removal, _ = s.Past().Removal(id)
		t.hasClones = s.Past().HasClones(id)
	})
	return sw.purge(ctx, t, "a user has asked for it")
}

var errStillOpen = scstore.Hint(fmt.Errorf("a program may still have the removed file open: %w", scstore.ErrBusy),
	"try again a minute after it has been closed")

func (sw *Sweeper) purge(ctx context.Context, t trashed, reason string) error {
	if named, err := sw.named(ctx, t.id); err != nil {
		return err
	} else if named || t.AtMs == 0 {
		return fmt.Errorf("another command is removing it or bringing it back: %w", scstore.ErrBusy)
	}
	isOpen := false
	if sw.view(meta.GroupNamespace, func(s *meta.State) { isOpen = t.isOpen(s) }); isOpen {
		return errStillOpen
	}
	var op meta.Op = meta.Purge{ID: t.id, AtMs: t.AtMs}
	if t.hasClones {
		op = meta.PutInTrash{ID: t.id, AtMs: t.AtMs}
	}
	err := sw.propose(ctx, t.group, op)
	if errors.Is(err, scstore.ErrNotFound) {
		return nil
	}
	if err == nil && t.UntilMs != 0 {
		sw.Logger.Info("a removed volume was purged from the trash", "volume", DecodeLabel(t.Details).Name, "volume_id", t.id, "reason", reason)
	}
	return err
}

// named reports whether a volume has a name, after all decisions so far.
func (sw *Sweeper) named(ctx context.Context, id scstore.VolumeID) (yes bool, err error) {
	ctx, cancel := context.WithTimeout(retry.Ensure(ctx), control.ProposeTimeout)
	defer cancel()
	err = sw.Log.Read(ctx, meta.GroupNamespace, func(s *meta.State) { _, yes = s.Path(id) })
	return yes, err
}

// suspicions remembers since when things have looked like remainders, in each round without a break.
type suspicions struct{ before, now map[suspect]time.Time }

type suspect struct {
	id   scstore.VolumeID
	atMs int64
}

// settled records a suspicion, and reports whether it has lasted for settleTime.
func (s *suspicions) settled(id scstore.VolumeID, atMs int64) bool {
	key := suspect{id, atMs}
	s.now[key] = cmp.Or(s.before[key], time.Now())
	return time.Since(s.now[key]) >= settleTime
}

// tasks returns the sweeps of the groups that this host leads. They poll, because things expire by the wall clock, which
// may jump, and only while the other hosts' clocks agree.
func (sw *Sweeper) tasks() []control.Runnable {
	sweep := func(name string, interval time.Duration, run func(context.Context, *suspicions) error) control.Runnable {
		var seen suspicions
		task := control.Every(name, interval, func(ctx context.Context) error {
			if sw.clockIsAhead() {
				return nil
			}
			seen = suspicions{seen.now, map[suspect]time.Time{}}
			return run(ctx, &seen)
		})
		task.NeedsCurrentState = true
		return control.NewQueue(task)
	}
	return []control.Runnable{sweep("trash", sweepInterval, sw.sweepTrash), sweep("old restore points", settleTime, sw.sweepPoints)}
}

func (sw *Sweeper) clockIsAhead() bool {
	behind := func(h cluster.HostStatus) bool { return h.Heard && h.Answers() && h.Skew < -maxSkew }
	return slices.ContainsFunc(sw.Log.Status().Hosts, behind)
}

func (st *state) leads(g meta.GroupID) bool {
	leader, ok := st.Log.Leader(g)
	return ok && leader == st.Here
}

// sweepTrash purges what has expired. It takes the mark from a volume that an interrupted command has left with a name.
func (sw *Sweeper) sweepTrash(ctx context.Context, seen *suspicions) (err error) {
	now, _ := sw.now()
	type kind struct {
		group     meta.GroupID
		temporary bool
	}
	newer := map[kind]int{}
	for _, t := range slices.Backward(sw.trash()) {
		if !t.Kept {
			newer[kind{t.group, t.temporary}]++
		}
		named, isOpen := false, false
		sw.view(meta.GroupNamespace, func(s *meta.State) {
			_, named = s.Path(t.id)
			isOpen = t.isOpen(s)
		})
		switch {
		case !sw.leads(t.group), named && !seen.settled(t.id, t.AtMs):
		case named:
			if named, _ = sw.named(ctx, t.id); named { // without a majority it stays as it is
				err = errors.Join(err, sw.propose(ctx, t.group, meta.TakeFromTrash{ID: t.id, AtMs: t.AtMs}))
			}
		case t.UntilMs == 0 && t.hasClones, isOpen:
		case now.UnixMilli() >= t.UntilMs:
			err = errors.Join(err, sw.purge(ctx, t, "its time in the trash is over"))
		case !t.Kept && newer[kind{t.group, t.temporary}] > MaxTrash:
			err = errors.Join(err, sw.purge(ctx, t, "the trash has too many volumes"))
		}
	}
	return err
}

// unpromisedPoints returns the times of the points that have expired at a volume without a policy.
func unpromisedPoints(points []meta.RestorePoint, former rules.Former, now time.Time) (times []int64) {
	for _, p := range points {
		if kept := former.Policy.KeepMs > 0 && p.ClockMs <= former.ClockMs; !kept && now.Sub(time.UnixMilli(p.AtMs)) > rules.Grace {
			times = append(times, p.AtMs)
		}
	}
	return times
}

// sweepPoints drops old restore points without a policy, those that an interrupted drill has left, expired VMs, and former policies
// whose time is over.
func (sw *Sweeper) sweepPoints(ctx context.Context, seen *suspicions) error {
	now, _ := sw.now()
	for _, f := range sw.families.With(withPast) {
		if !sw.leads(f.Group) {
			continue
		}
		if former := sw.formerOf(&f); !former.IsZero() && now.UnixMilli() >= former.UntilMs {
			if err := sw.endFormer(ctx, &f); err != nil {
				return err
			}
		}
		if len(sw.expiredIn(&f, seen, now)) == 0 {
			continue
		}
		if err := control.CatchUp(retry.Ensure(ctx), sw.Log); err != nil {
			return err
		}
		for _, op := range sw.expiredIn(&f, seen, now) {
			if err := sw.propose(ctx, f.Group, op); err != nil {
				return err
			}
		}
	}
	return nil
}

// expiredIn returns the operations that remove what has expired in a family.
func (sw *Sweeper) expiredIn(was *family.Family, seen *suspicions, now time.Time) (ops []meta.Op) {
	f, ok := sw.families.Of(was.Key())
	if !ok || f.Key() != was.Key() {
		return nil
	}
	unpromised := !f.InTrash && sw.policyOf(sw.policies.Tree(), &f).KeepMs == 0 && seen.settled(f.Lead(), 0)
	formers := sw.formersOf(&f)
	sw.view(f.Group, func(s *meta.State) {
		for i, id := range f.IDs {
			op := meta.DropPoints{ID: id}
			if unpromised {
				op.AtMs = unpromisedPoints(s.Past().Points(id), formers[i], now)
			}
			if p, has := s.Past().DrillPoint(id); has && seen.settled(id, p.AtMs) {
				op.AtMs = append(op.AtMs, p.AtMs)
			}
			if len(op.AtMs) > 0 {
				ops = append(ops, op)
			}
			if vm := s.Past().Memo(id, meta.MemoRemovedVM); vm != "" && now.UnixMilli() >= DecodeLabel(vm).UntilMs {
				ops = append(ops, meta.SetMemo{ID: id, Memo: meta.MemoRemovedVM})
			}
		}
	})
	return ops
}
