package backup

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica"
)

const (
	// tickInterval is the shortest time between two looks at a subject.
	tickInterval = 500 * time.Millisecond
	// idlePoll is the longest time until a change is noticed whose backup is due. It costs no request.
	idlePoll = 10 * time.Second
	// A failed backup is repeated after a pause that grows between these two.
	firstRetry, lastRetry = time.Second, time.Minute
	// The pause grows to lastLockedRetry while attempts leave more than tolerableWaste bytes that a lock protects.
	lastLockedRetry = 6 * time.Hour
	tolerableWaste  = 1 << 20
	// A backup that is due is late when it has failed for failingFor. Otherwise it gets its interval, and at least slowFor.
	failingFor, slowFor = 10 * time.Second, 5 * time.Minute
	// settleTime is how long a volume waits for its first backup, since it may be the disk of a VM that is being created or removed.
	settleTime = 3 * time.Second
)

// job is what the owner remembers about one subject.
type job struct {
	*state
	key   jobKey
	begun time.Time
	users atomic.Int32
	turn  turn // is held during a backup and during pruning

	// The holder of the turn uses these.
	written    *archive.Manifest // by the last attempt, if that has succeeded
	seenAt     time.Time         // when the newest backup was made or first seen, by the monotonic clock
	reprune    retry.Backoff     // after a pruning that has failed, by the time since begun
	wasteful   int               // attempts since the last backup that have left locked data
	aloneSince time.Time         // since when it is a volume without a VM

	recording sync.Mutex // is held while the record is changed

	mu       sync.Mutex // is a leaf
	noticed  circumstances
	dueSince time.Time // zero unless a backup is due
	failures int
	failure  error
	progress *gauge // nil unless a backup runs
}

// circumstances are what makes a job look at its subject again at once when it changes.
type circumstances struct {
	policy targetPolicy
	place  *place
	damage uint64
}

// notice reports whether the circumstances have changed since the last call.
func (j *job) notice(s *subject, r *record) (changed bool) {
	_, damage := j.damageOf(r)
	now := circumstances{s.policy, s.place, damage}
	j.mu.Lock()
	defer j.mu.Unlock()
	changed, j.noticed = now != j.noticed, now
	return changed
}

// follow does what is due for a subject of this host, and returns when it has to be looked at again.
func (j *job) follow(ctx context.Context, s *subject) (pause time.Duration, err error) {
	select {
	case j.turn <- struct{}{}:
		defer j.turn.end()
	default: // somebody has asked for a backup
		return tickInterval, nil
	}
	pause, err = j.step(ctx, s)
	if err == nil || ctx.Err() != nil {
		return max(pause, tickInterval), err
	}
	level := slog.LevelWarn
	if errors.Is(err, scstore.ErrBusy) || j.hasLeft() { // a command has got in its way, and status says if that lasts
		level = slog.LevelDebug
	}
	j.Logger.Log(ctx, level, "a backup has failed, and is repeated", "volume", j.key.first.String(), "target", j.key.target, "err", err)
	if j.wasteful > 0 {
		return retry.Delay(lastRetry, lastLockedRetry, j.wasteful), err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return retry.Delay(firstRetry, lastRetry, max(j.failures, 1)), err
}

// hasLeft reports whether the subject has been removed, or has got another owner.
func (j *job) hasLeft() bool {
	s, ok := j.subjectAt(j.key)
	return !ok || !s.InUse() || s.Owner != j.Here
}

// step returns when the subject has to be looked at again.
func (j *job) step(ctx context.Context, s *subject) (pause time.Duration, err error) {
	r := j.recordOf(s)
	if r.unreadable != nil {
		return untilNextPoll(), nil // it is reported as a problem
	}
	if !s.policy.exists() || s.place == nil {
		j.note(nil)
		return untilNextPoll(), j.tidy(ctx, s, &r)
	}
	damaged, _ := j.damageOf(&r)
	every := milliseconds(s.policy.EveryMs)
	// The wall clock counts the time before this host has become the owner, and the other one goes on if that is set back.
	wait := every - max(j.wallClock().Sub(timeOf(r.newest().Backup.AtMs)), time.Since(j.seenAt))
	switch {
	case !j.settled(s, &r):
		return tickInterval, nil
	case len(damaged) > 0, r.Late != "", r.Draft != noDraft, j.lockDue(s, r.newest()), wait <= 0 && j.changed(s, &r):
		_, err = j.backUp(ctx, s, nil)
		return 0, err
	case !r.Scheduled:
		return 0, j.update(ctx, s, nil, func(*record) {})
	case j.keepsLess(s, &r), j.mayPruneAgain(&r):
		j.prune(ctx, s)
	}
	if wait <= 0 {
		wait = every
	}
	return min(wait, untilNextPoll()), nil
}

// untilNextPoll returns the time until the next multiple of idlePoll. All idle jobs thus wake together, which costs far less
// than waking the process for each of them.
func untilNextPoll() time.Duration {
	now := time.Now()
	return now.Truncate(idlePoll).Add(idlePoll).Sub(now)
}

// settled reports whether a subject is what it will stay.
func (j *job) settled(s *subject, r *record) bool {
	if slices.ContainsFunc(j.Creating(), func(name string) bool { return s.Name == name || strings.HasPrefix(s.Name, name+".") }) {
		return false
	} else if s.kind() != archive.KindVolume || r.Kind == archive.KindVolume {
		j.aloneSince = time.Time{}
		return true
	}
	j.aloneSince = cmp.Or(j.aloneSince, time.Now())
	return time.Since(j.aloneSince) >= settleTime
}

// tidy frees what the log keeps for a subject without a policy. The positions of a backup on request stay for the next one,
// and so do those of a draft.
func (j *job) tidy(ctx context.Context, s *subject, r *record) error {
	marked := slices.ContainsFunc(s.IDs, func(id scstore.VolumeID) bool { return j.markOf(s, id).Target != "" })
	if len(r.Anchors) == 0 && r.Draft == noDraft && (marked || len(s.IDs) == 0) {
		return j.dropRecord(ctx, s, false)
	}
	if r.Scheduled {
		if err := j.dropRecord(ctx, s, true); err != nil {
			return err
		}
		j.Tell(ctx, api.Event{Kind: api.EventBackup, Subject: s.Name, Text: s.sentence("no policy applies to it any more, so it gets no further backups")})
	} else if len(r.Pending) == 0 {
		return nil
	}
	return j.update(ctx, s, nil, func(r *record) {
		r.endAttempt(true)
		r.Late, r.Pruning.Problem, r.Pruning.Failed = "", "", false
	})
}

// update changes the record.
func (j *job) update(ctx context.Context, s *subject, sealed *replica.Recording, change func(*record)) error {
	j.recording.Lock()
	defer j.recording.Unlock()
	r := j.recordOf(s)
	if r.unreadable != nil {
		return r.unreadable
	}
	stored := encode(r)
	spared := r.spareFormer(s)
	if r.TargetID == "" {
		r.TargetID, r.Series = s.place.ID, archive.NewSeries()
	} else if !r.Ledgered {
		r.Pruning.Rebuild = true
	}
	r.Ledgered = true
	r.Scheduled = s.policy.exists()
	r.Pruning.KeepMs = max(r.Pruning.KeepMs, s.policy.KeepMs) // so that a shorter one is noticed
	change(&r)
	if sealed == nil && encode(r) == stored {
		return nil
	}
	err := j.storeRecord(ctx, s, &r, sealed)
	if err == nil && spared {
		const text = "the earlier ones are of a VM or a disk that it has parted from, so they stay until scstore backup rm deletes them"
		j.Tell(ctx, api.Event{Kind: api.EventBackup, Subject: s.Name, Text: s.sentence(text)})
	}
	return err
}

// note records the outcome of an attempt.
func (j *job) note(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failure, j.progress, j.failures = err, nil, j.failures+1; err == nil {
		j.failures, j.dueSince = 0, time.Time{}
	}
}

// lateness says why the backup is late; empty if it is not.
func (j *job) lateness(p targetPolicy) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	overdue, slow := time.Since(j.dueSince), max(milliseconds(p.EveryMs), slowFor)
	switch {
	case !p.exists() || j.dueSince.IsZero():
	case j.failure != nil && (overdue >= slow || overdue >= failingFor && !errors.Is(j.failure, scstore.ErrBusy)):
		return clip("it is late: " + j.failure.Error())
	case overdue >= slow:
		return "it is late, and still under way"
	}
	return ""
}

func clip(problem string) string {
	return strings.ToValidUTF8(problem[:min(len(problem), meta.MaxProblemBytes)], "")
}

// backUp makes a backup, and prunes if that is due. The caller has the turn. tell is nil unless somebody has asked for it.
func (j *job) backUp(ctx context.Context, s *subject, tell func(done, total int64)) (api.BackupOutcome, error) {
	a := &attempt{job: j, subject: s, gauge: &gauge{tell: tell}}
	j.mu.Lock()
	j.dueSince, j.progress, a.patient = cmp.Or(j.dueSince, time.Now()), a.gauge, j.failures < patientAttempts
	j.mu.Unlock()

	running, stop := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { stop(a.watch(running)) })
	err := a.run(running)
	if err != nil && running.Err() != nil {
		err = context.Cause(running)
	}
	stop(nil)
	watching.Wait()

	if err == nil {
		j.wasteful = 0
	} else if a.outcome.SentBytes > tolerableWaste && !a.advanced && s.place.LockMs+s.place.DefaultRetentionMs > 0 {
		j.wasteful++
	}
	j.note(err)
	late := j.lateness(s.policy)
	if r := j.recordOf(s); len(r.Pending) > 0 || r.Late != late || len(a.fruitless) > 0 {
		soon, cancel := context.WithTimeout(context.WithoutCancel(ctx), currentTimeout) // also after the client has hung up
		defer cancel()
		_ = j.update(soon, s, nil, func(r *record) { // otherwise the next step does it
			for _, id := range a.fruitless {
				r.forgetSession(id)
			}
			r.endAttempt(err != nil)
			if err == nil || late != "" {
				r.Late = late
			}
		})
	}
	r := j.recordOf(s)
	due := r.pruningDue(s) || j.keepsLess(s, &r) || j.mayPruneAgain(&r) || tell != nil && r.Pruning.Problem != ""
	if due && (err == nil || errors.Is(err, scstore.ErrNoSpace)) { // a target that is full has to be pruned all the more
		j.prune(ctx, s)
	}
	return a.outcome, err
}
