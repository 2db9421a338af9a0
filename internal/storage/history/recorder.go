package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/problem"
	"scstore/internal/storage/history/rules"
)

// MaxRecording limits the families of one host whose restore points are being made at the same time.
const MaxRecording = 256

// thinAtOnce limits the points of each volume that go with one new point, so that the entry fits into the log.
const thinAtOnce = 128

// Recorder makes the restore points of the volumes that this host owns. It looks only at those that were written.
type Recorder struct {
	*state
	points *control.Queue[family.Key]

	mu     sync.Mutex                  // is a leaf
	tracks map[scstore.VolumeID]*track // by family.Family.Lead
	wanted map[family.Key]bool         // families that may need a point, although they have begun no new epoch
}

func newRecorder(st *state) *Recorder {
	rec := &Recorder{state: st, tracks: map[scstore.VolumeID]*track{}, wanted: map[family.Key]bool{}}
	rec.points = control.NewQueue(control.Task[family.Key]{
		Name: "restore points", Reconcile: rec.reconcile, Workers: MaxRecording, NeedsCurrentState: true,
		FirstRetry: rules.Interval, LastRetry: rules.Interval,
	})
	return rec
}

// track is what the owner remembers about the history of one family.
type track struct {
	turn   chan struct{} // has an element while a point is made, and during a Pause
	paused atomic.Bool

	// The holder of the turn uses these.
	newestMs int64     // the newest point that this host has seen
	seenAt   time.Time // when it was made or first seen, by the monotonic clock

	usage usage

	// Recorder.mu guards these. A track without users and without a policy is forgotten.
	users  int
	policy rules.Policy
	former rules.Former
	spared []int64 // the points that a rollback needs
}

// useTrack returns the track of a family, until releaseTrack. Its clock begins to run with the first call.
func (rec *Recorder) useTrack(f *family.Family) *track {
	var newest meta.RestorePoint
	rec.view(f.Group, func(s *meta.State) { newest = s.Past().Newest(f.Lead()) })
	rec.mu.Lock()
	defer rec.mu.Unlock()
	t := rec.tracks[f.Lead()]
	if t == nil {
		t = &track{turn: make(chan struct{}, 1), newestMs: newest.AtMs, seenAt: time.Now()}
		rec.tracks[f.Lead()] = t
	}
	t.users++
	return t
}

func (rec *Recorder) releaseTrack(lead scstore.VolumeID) {
	rec.changeTrack(lead, func(t *track) { t.users-- })
}

// changeTrack changes the track of a family under the lock, if there is one, and forgets it unless it is still needed.
func (rec *Recorder) changeTrack(lead scstore.VolumeID, change func(*track)) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	t := rec.tracks[lead]
	if t == nil {
		return
	}
	change(t)
	if t.users == 0 && t.policy.IsZero() {
		delete(rec.tracks, lead)
	}
}

// follow notes that a family of this host has a policy with restore points. A new policy takes effect at once, because
// its command waits for the first point.
func (rec *Recorder) follow(f *family.Family, p rules.Policy) {
	rec.useTrack(f)
	defer rec.releaseTrack(f.Lead())
	changed, former := false, rec.formerOf(f)
	rec.changeTrack(f.Lead(), func(t *track) { changed, t.policy, t.former = t.policy != p || t.former != former, p, former })
	if changed {
		rec.points.Wake(f.Key())
	} else if !rec.upToDate(f) {
		rec.want(f)
	}
}

// unfollow undoes follow.
func (rec *Recorder) unfollow(lead scstore.VolumeID) {
	rec.changeTrack(lead, func(t *track) { t.policy = rules.Policy{} })
}

// spared returns the points of a family that must not give way.
func (rec *Recorder) spared(f *family.Family) (times []int64) {
	rec.changeTrack(f.Lead(), func(t *track) { times = slices.Clone(t.spared) })
	return times
}

// paused reports whether a rollback or a backup is working on a family.
func (rec *Recorder) paused(f *family.Family) (is bool) {
	rec.changeTrack(f.Lead(), func(t *track) { is = t.paused.Load() || len(t.spared) > 0 })
	return is
}

// want makes the next call of wakeWritten include a family.
func (rec *Recorder) want(f *family.Family) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.wanted[f.Key()] = true
}

// wakeWritten asks for a point of each family with a policy that was written or wanted since the last call.
func (rec *Recorder) wakeWritten() {
	rec.mu.Lock()
	keys := slices.Collect(maps.Keys(rec.wanted))
	clear(rec.wanted)
	rec.mu.Unlock()
	for id, g := range rec.Replicas.TakeWritten() {
		keys = append(keys, family.Key{ID: id, Group: g})
	}
	for _, f := range rec.families.OfAll(keys) {
		if f.Owner == rec.Here && rec.policyOf(rec.policies.Tree(), &f).KeepMs > 0 {
			rec.points.Wake(f.Key())
		}
	}
}

// reconcile gives a family a point if it has changed, and then keeps its history within the cap.
func (rec *Recorder) reconcile(ctx context.Context, key family.Key) (result control.Result, err error) {
	f, ok := rec.ownedFamily(key)
	if !ok {
		return result, nil
	}
	p := rec.policyOf(rec.policies.Tree(), &f)
	if p.KeepMs == 0 {
		return result, nil
	}
	t := rec.useTrack(&f)
	defer rec.releaseTrack(f.Lead())
	select {
	case t.turn <- struct{}{}:
	default:
		rec.want(&f)
		return result, nil
	}
	if rec.upToDate(&f) { // its policy may have become shorter
		err = rec.drop(ctx, f.Group, rec.thinning(&f, p.KeepMs, meta.MaxRestorePoints))
	} else {
		limited, cancel := context.WithTimeout(retry.Ensure(ctx), control.ProposeTimeout)
		_, err = rec.point(limited, &f, t, meta.PointTimed, p.KeepMs)
		cancel()
	}
	<-t.turn
	if !rec.enforceCap(ctx, &f, &t.usage, p) {
		rec.want(&f)
	}
	if err != nil {
		result.Problems = append(result.Problems, problem.RestorePointsFail.Of(f.Name, problem.Values{"error": err.Error()}))
	}
	return result, err
}

// point makes a restore point, and thins the older ones in the same entry of the log. A crash before that entry leaves
// an ordinary epoch. The caller has the turn.
func (rec *Recorder) point(ctx context.Context, f *family.Family, t *track, why meta.PointKind, keepMs int64) (atMs int64, err error) {
	previous := map[scstore.VolumeID]scstore.Position{}
	rec.view(f.Group, func(s *meta.State) {
		for _, id := range f.IDs {
			previous[id] = s.Past().Newest(id).Position
		}
		if newest := s.Past().Newest(f.Lead()); newest.AtMs != t.newestMs { // another owner has counted the time until then
			t.newestMs, t.seenAt = newest.AtMs, time.Now()
		}
	})
	ops, begun := rec.thinning(f, keepMs, thinAtOnce), time.Now()
	moment, err := rec.Replicas.Record(ctx, previous)
	if err != nil {
		return 0, err
	}
	defer moment.Release()
	add := meta.AddPoint{Volumes: moment.Volumes, StepMs: begun.Sub(t.seenAt).Milliseconds(), Why: why, Machine: machineOf(f)}
	add.AtMs = moment.At.UnixMilli() + 1 // rounded up (I1)
	slices.SortFunc(add.Volumes, func(a, b meta.PointPart) int {
		return cmp.Compare(slices.Index(f.IDs, a.ID), slices.Index(f.IDs, b.ID))
	})
	result, err := rec.Log.Propose(ctx, f.Group, meta.Batch{Ops: slices.Concat(moment.Commits, ops, []meta.Op{add})})
	if err == nil {
		err = result.Each[len(result.Each)-1].Err()
	}
	if err != nil {
		return 0, err
	}
	t.newestMs, t.seenAt = add.AtMs, begun
	for _, part := range add.Volumes {
		t.usage.written.Add(part.ChangedBytes)
	}
	return add.AtMs, nil
}

// thinning returns the operations that drop what a family does not need any more. The first disk decides about the
// points that it shares with the others. These may have further points from before they joined the VM.
func (rec *Recorder) thinning(f *family.Family, keepMs int64, limit int) (ops []meta.Op) {
	spared, formers := rec.spared(f), rec.formersOf(f)
	goes := map[int64]bool{}
	rec.view(f.Group, func(s *meta.State) {
		for n, id := range f.IDs {
			points, op := s.Past().Points(id), meta.DropPoints{ID: id}
			thinned := formers[n].Thin(points, keepMs)
			thinned = append(thinned, rules.Crowded(points, thinned, max(keepMs, formers[n].Policy.KeepMs))...)
			for i, p := range points {
				if _, decided := goes[p.AtMs]; !decided {
					// The owner may not have reported the newest points yet.
					lost := i < len(points)-meta.MaxRecent && len(s.CompleteHolders(id, p.Position)) == 0
					goes[p.AtMs] = (lost || slices.Contains(thinned, p.AtMs)) && !slices.Contains(spared, p.AtMs) && len(op.AtMs) < limit
				}
				if goes[p.AtMs] && len(op.AtMs) < limit {
					op.AtMs = append(op.AtMs, p.AtMs)
				}
			}
			if len(op.AtMs) > 0 {
				ops = append(ops, op)
			}
		}
	})
	return ops
}
