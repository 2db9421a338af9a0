package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/shell"
	"scstore/internal/storage/history/rules"
)

// pruneEvery is the usual time between two prunings of a series that gets backups. Each costs a listing of its packs.
const pruneEvery = time.Hour

// pruneTimeout limits a pruning, because the next backup waits for it, and a mount may hang.
const pruneTimeout = 15 * time.Minute

// pruning is the part of a record about its last pruning.
type pruning struct {
	ClockMs int64  `json:"clock_ms"`
	KeepMs  int64  `json:"keep_ms"`
	Former  bool   `json:"former,omitempty"` // a former retention has held
	Problem string `json:"problem,omitempty"`
	Failed  bool   `json:"failed,omitempty"`  // so it is repeated, even if nothing changes
	Rebuild bool   `json:"rebuild,omitempty"` // as in archive.PruneOptions
}

// nextClock returns the clock of a new backup. It advances by the time that this host has seen pass, or by the wall clock
// for up to two intervals. So neither an outage nor a clock that jumps ahead makes all earlier backups expire.
func nextClock(last archive.Backup, atMs int64, seen time.Duration, p targetPolicy) int64 {
	if last.AtMs == 0 {
		return 0
	}
	return last.ClockMs + max(min(atMs-last.AtMs, 2*p.EveryMs), seen.Milliseconds(), 1)
}

func (r *record) pruningDue(s *subject) bool {
	const timesInRetention, timesInLock = 4, 24
	interval := max(min(pruneEvery.Milliseconds(), s.policy.KeepMs/timesInRetention), s.place.LockMs/timesInLock)
	return s.policy.exists() && r.newest().Backup.ClockMs-r.Pruning.ClockMs >= interval
}

// spareFormer keeps a policy from expiring the backups of what it has never applied to, and reports whether that is new.
// A series stays with its first disk when that leaves its VM, and so do the backups of the VM and its other disks. Likewise
// a further disk may take a longer retention away with it. Those backups stay until an admin deletes them.
func (r *record) spareFormer(s *subject) bool {
	newest := r.newest()
	leftVM := r.Kind == archive.KindVM && (!s.IsVM() || r.VM != "" && r.VM != s.vmID())
	lostDisk := false
	for id := range newest.Positions {
		lostDisk = lostDisk || !slices.Contains(s.IDs, id)
	}
	parted := leftVM || lostDisk && s.policy.KeepMs < r.Pruning.KeepMs
	if !parted || len(r.Anchors) == 0 || r.SparedBeforeMs > newest.Backup.ClockMs {
		return false
	}
	r.SparedBeforeMs = newest.Backup.ClockMs + 1
	return true
}

// keepsLess reports whether the retention of a subject has become shorter since its last pruning.
func (st *state) keepsLess(s *subject, r *record) bool {
	_, hasFormer := st.formerRetentionOf(s)
	return s.policy.exists() && (r.Pruning.KeepMs > s.policy.KeepMs || r.Pruning.Former && !hasFormer)
}

// mayPruneAgain reports whether it is time to repeat a pruning that has failed. The caller has the turn.
func (j *job) mayPruneAgain(r *record) bool {
	return r.Pruning.Failed && j.reprune.Ready(time.Since(j.begun))
}

// expired returns the backups that a retention does not need, by the ladder of the history.
func expired(backups []archive.Backup, keepMs int64) (list []archive.Backup) {
	points := make([]meta.RestorePoint, len(backups))
	for i, b := range backups {
		points[i] = meta.RestorePoint{AtMs: b.AtMs, ClockMs: b.ClockMs}
	}
	for _, i := range rules.Superfluous(points, keepMs) {
		list = append(list, backups[i])
	}
	return list
}

// prune deletes the backups that the policy does not keep. A failure is a problem until the next pruning. The caller has the turn.
func (j *job) prune(ctx context.Context, was *subject) {
	j.reprune.Fail(time.Since(j.begun), lastRetry, pruneEvery) // until it has succeeded
	limited, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()
	if was.place.pruning.take(limited) != nil {
		return
	}
	defer was.place.pruning.end()
	// A host that is cut off must not act on a policy that has been lengthened, or on a volume that has another owner (I1).
	current := j.look(ctx)
	s, ok := j.subjectAt(j.key)
	r := j.recordOf(&s)
	if !current || !ok || s.Owner != j.Here || !s.policy.exists() || len(r.Anchors) == 0 {
		return
	}
	r.spareFormer(&s) // the update below records that
	restoring, o := j.restoringFrom(), r.knowledge()
	_, hadFormer := j.formerRetentionOf(&s)
	if s.place.LockMs > 0 {
		o.LockedSince = j.History.Now().Add(-milliseconds(s.place.LockMs))
	}
	o.Drop = func(all []archive.Backup) []archive.Backup {
		own := slices.DeleteFunc(all, func(b archive.Backup) bool { return !r.owns(b) || b.ClockMs < r.SparedBeforeMs })
		return slices.DeleteFunc(j.expiredOf(&s, own), func(b archive.Backup) bool { return r.anchors(b) || restoring[b] })
	}
	result, err := s.place.Prune(limited, r.Series, o)
	failpoint.Hit("backup:pruned")
	if ctx.Err() != nil {
		return
	} else if err == nil {
		j.reprune.Succeed()
	}
	j.recheckAfterDeletion(ctx, s.place, result.Gone)
	_ = j.update(ctx, &s, nil, func(r *record) { // otherwise it is pruned again
		problem := pruningProblem(&s, r, &result, err)
		r.Pruning = pruning{ClockMs: r.newest().Backup.ClockMs, KeepMs: s.policy.KeepMs, Problem: clip(problem), Failed: err != nil, Rebuild: o.Rebuild && err != nil}
		r.Pruning.Former = hadFormer
		r.Sessions = slices.DeleteFunc(r.Sessions, func(each session) bool { return err == nil && !result.Sessions[each.Session] })
	})
}

// pruningProblem says what people should know about a pruning; empty if there is nothing.
func pruningProblem(s *subject, r *record, result *archive.Pruned, err error) string {
	overdue := func(b archive.Backup) bool {
		return r.newest().Backup.ClockMs-b.ClockMs > max(s.policy.KeepMs, 2*s.place.LockMs)
	}
	hasForeign := slices.ContainsFunc(result.Backups, func(b archive.Backup) bool { return !r.owns(b) })
	switch {
	case err != nil:
		return "old ones cannot be deleted: " + err.Error() + wayOut(err, s.Name, s.target)
	case hasForeign && s.place.Moves > 0: // the copy may have been chosen to get them back
		return "it has backups that the move of the target has brought back, or that a copy of this cluster has written, " +
			"which stay until you delete them with scstore backup rm"
	case hasForeign:
		return "a copy of this cluster has written backups of it too, which this one never deletes"
	case slices.ContainsFunc(result.Locked, overdue):
		return "expired ones cannot be deleted, because the bucket locks them for longer than the policy keeps them"
	}
	return ""
}

// wayOut returns the end of a sentence about an error of a pruning, which says how to get past it; empty if time will do that.
func wayOut(err error, name, target string) string {
	if lost, is := errors.AsType[*archive.LostBackupError](err); is {
		operand := shell.Operand(name)
		if name == api.SettingsName {
			operand = "--settings"
		}
		return fmt.Sprintf("; bring its objects back, or give it up with scstore backup rm --from %s --id %s %s", shell.Quote(target), lost.Backup.ShortID(), operand)
	} else if errors.Is(err, archive.ErrLedgerLost) {
		return fmt.Sprintf("; scstore backup verify --from %s --sample 0%% rebuilds it", shell.Quote(target))
	} else if hinted, is := errors.AsType[*scstore.HintError](err); is {
		return "; " + hinted.Hint
	}
	return ""
}
