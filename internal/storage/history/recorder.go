package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/history/rules"
)

// MaxRecording limits the families of one host whose restore points are being made at the same time. Others wait for the
// next second.
const MaxRecording = 256

// thinAtOnce limits the points of each volume that go with one new point, so that the entry fits into the log.
const thinAtOnce = 128

// Recorder makes the restore points of the volumes that this host owns. It looks only at those that were written.
type Recorder struct {
	*state
	wake chan struct{}

	mu     sync.Mutex                        // is a leaf
	tracks map[scstore.VolumeID]*track       // by family.lead
	wanted map[scstore.VolumeID]meta.GroupID // volumes that may need a point, although they have begun no new epoch
}

// track is what the owner remembers about the history of one family.
type track struct {
	turn chan struct{} // has an element while a point is made, and during a Pause

	// The holder of the turn uses these.
	newestMs int64     // the newest point that this host has seen
	seenAt   time.Time // when it was made or first seen, by the monotonic clock

	usage usage

	// Recorder.mu guards these.
	spared  []int64 // the points that a rollback needs
	failure failure
}

// failure is an error that lasts.
type failure struct {
	since time.Time
	err   error
}

func (f *failure) note(err error) {
	if f.err == nil {
		f.since = time.Now()
	}
	f.err = err
}

// trackOf returns the track of a family. Its clock begins to run with the first call.
func (rec *Recorder) trackOf(f *family) *track {
	var newest meta.RestorePoint
	rec.view(f.group, func(s *meta.State) { newest = s.Past().Newest(f.lead()) })
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if rec.tracks[f.lead()] == nil {
		rec.tracks[f.lead()] = &track{turn: make(chan struct{}, 1), newestMs: newest.AtMs, seenAt: time.Now()}
	}
	return rec.tracks[f.lead()]
}

// keepTracks forgets the idle tracks of all but some families.
func (rec *Recorder) keepTracks(leads map[scstore.VolumeID]bool) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	maps.DeleteFunc(rec.tracks, func(id scstore.VolumeID, t *track) bool { return !leads[id] && len(t.turn) == 0 && len(t.spared) == 0 })
}

// status returns the points of a family that must not give way, and why it gets no new ones.
func (rec *Recorder) status(f *family) (spared []int64, failed failure) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if t := rec.tracks[f.lead()]; t != nil {
		return slices.Clone(t.spared), t.failure
	}
	return nil, failed
}

// want makes the next round look at a family.
func (rec *Recorder) want(f *family) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.wanted[f.lead()] = f.group
}

// take returns the volumes for a round.
func (rec *Recorder) take() map[scstore.VolumeID]meta.GroupID {
	written := rec.Replicas().TakeWritten()
	rec.mu.Lock()
	defer rec.mu.Unlock()
	all := rec.wanted
	rec.wanted = map[scstore.VolumeID]meta.GroupID{}
	maps.Copy(all, written)
	return all
}

// Serve makes a round each second until ctx ends.
func (rec *Recorder) Serve(ctx context.Context) {
	if !rec.awaitCurrent(ctx) {
		return
	}
	var running errgroup.Group
	running.SetLimit(MaxRecording)
	ticker := time.NewTicker(rules.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-rec.wake:
		case <-ctx.Done():
			_ = running.Wait() // none has an error
			return
		}
		seen := map[scstore.VolumeID]bool{}
		for id, g := range rec.take() {
			f, ok := rec.familyOf(id, g)
			if !ok || f.owner != rec.Here || seen[f.lead()] {
				continue
			}
			seen[f.lead()] = true
			if p := rec.policyOf(rec.policies(), &f); p.KeepMs > 0 && !running.TryGo(func() error { rec.follow(ctx, &f, p); return nil }) {
				rec.want(&f)
			}
		}
	}
}

// follow gives a family a point if it has changed, and then keeps its history within the cap.
func (rec *Recorder) follow(ctx context.Context, f *family, p rules.Policy) {
	t := rec.trackOf(f)
	select {
	case t.turn <- struct{}{}:
	default:
		rec.want(f)
		return
	}
	var err error
	if rec.upToDate(f) { // its policy may have become shorter
		err = rec.drop(ctx, f.group, rec.thinning(f, p.KeepMs, meta.MaxRestorePoints))
	} else {
		limited, cancel := context.WithTimeout(retry.Ensure(ctx), proposeTimeout)
		_, err = rec.point(limited, f, t, meta.PointTimed, p.KeepMs)
		cancel()
	}
	<-t.turn
	rec.mu.Lock()
	t.failure.note(err)
	rec.mu.Unlock()
	if within := rec.enforceCap(ctx, f, &t.usage, p); err != nil || !within {
		rec.want(f)
	}
}

// point makes a restore point, and thins the older ones in the same entry of the log. A crash before that entry leaves
// an ordinary epoch. The caller has the turn.
func (rec *Recorder) point(ctx context.Context, f *family, t *track, why meta.PointKind, keepMs int64) (atMs int64, err error) {
	previous := map[scstore.VolumeID]scstore.Position{}
	rec.view(f.group, func(s *meta.State) {
		for _, id := range f.ids {
			previous[id] = s.Past().Newest(id).Position
		}
		if newest := s.Past().Newest(f.lead()); newest.AtMs != t.newestMs { // another owner has counted the time until then
			t.newestMs, t.seenAt = newest.AtMs, time.Now()
		}
	})
	ops, begun := rec.thinning(f, keepMs, thinAtOnce), time.Now()
	moment, err := rec.Replicas().Record(ctx, previous)
	if err != nil {
		return 0, err
	}
	defer moment.Release()
	add := meta.AddPoint{Volumes: moment.Volumes, AtMs: moment.At.UnixMilli() + 1, StepMs: begun.Sub(t.seenAt).Milliseconds(), Why: why, Machine: f.machine} // rounded up (I1)
	slices.SortFunc(add.Volumes, func(a, b meta.PointPart) int {
		return cmp.Compare(slices.Index(f.ids, a.ID), slices.Index(f.ids, b.ID))
	})
	result, err := rec.Log.Propose(ctx, f.group, meta.Batch{Ops: slices.Concat(moment.Commits, ops, []meta.Op{add})})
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
func (rec *Recorder) thinning(f *family, keepMs int64, limit int) (ops []meta.Op) {
	spared, _ := rec.status(f)
	goes := map[int64]bool{}
	rec.view(f.group, func(s *meta.State) {
		for _, id := range f.ids {
			points, op := s.Past().Points(id), meta.DropPoints{ID: id}
			thinned := rules.Thin(points, keepMs)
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
