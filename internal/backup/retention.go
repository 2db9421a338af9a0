package backup

import (
	"context"
	"slices"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/backup/archive"
	"scstore/internal/base/failpoint"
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
	Problem string `json:"problem,omitempty"`
}

// nextClock returns the clock of a new backup. It advances by the time that this host has seen pass, or by the wall clock
// for up to two intervals. So neither an outage nor a clock that jumps ahead makes all earlier backups expire.
func nextClock(last archive.Backup, atMs int64, seen time.Duration, p policy) int64 {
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

// expired returns the backups that a retention does not need, by the ladder of the history.
func expired(backups []archive.Backup, keepMs int64) (list []archive.Backup) {
	points := make([]meta.RestorePoint, len(backups))
	for i, b := range backups {
		points[i] = meta.RestorePoint{AtMs: int64(i), ClockMs: b.ClockMs} // two backups may have the same time
	}
	for _, i := range rules.Thin(points, keepMs) {
		list = append(list, backups[i])
	}
	return list
}

// prune deletes the backups that the policy does not keep. A failure is a problem until the next pruning. The caller has the turn.
func (j *job) prune(ctx context.Context, was *subject) {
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
	restoring := j.restoringFrom()
	result, err := s.place.Prune(limited, r.Series, archive.PruneOptions{
		Now: j.Families.Now(), Finished: r.Sessions, LockedFor: milliseconds(s.place.LockMs),
		Drop: func(all []archive.Backup) []archive.Backup {
			own := slices.DeleteFunc(all, func(b archive.Backup) bool { return !r.owns(b) })
			return slices.DeleteFunc(expired(own, s.policy.KeepMs), func(b archive.Backup) bool { return r.anchors(b) || restoring[b] })
		},
	})
	failpoint.Hit("backup:pruned")
	_ = j.update(ctx, &s, nil, func(r *record) { // otherwise it is pruned again
		done := pruning{ClockMs: r.newest().Backup.ClockMs, KeepMs: s.policy.KeepMs}
		if err != nil {
			done.Problem = clip("old ones cannot be deleted: " + err.Error())
		} else if slices.ContainsFunc(result.Backups, func(b archive.Backup) bool { return !r.owns(b) }) {
			done.Problem = "a copy of this cluster has written backups of it too, which this one never deletes"
		}
		r.Pruning, r.Sessions = done, slices.DeleteFunc(r.Sessions, func(id archive.ID) bool { return err == nil && !result.Sessions[id.Session] })
	})
}
