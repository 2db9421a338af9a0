package history

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/wallclock"
	"scstore/internal/control/family"
	"scstore/internal/storage/history/rules"
)

// countShare limits the time that the owner spends on counting one history to this part.
const countShare = 30

// usage bounds the space of a history without a count, which reads the whole map of its volumes. A history grows by at
// most what is written.
type usage struct {
	written atomic.Int64 // since the last count

	mu        sync.Mutex // is held during a count, and guards the rest
	counted   int64
	nextCount time.Time // zero before the first count
}

// enforceCap drops points of a family whose history exceeds its cap. It returns false if another look is needed.
func (rec *Recorder) enforceCap(ctx context.Context, f *family.Family, u *usage, p rules.Policy) (within bool) {
	if !u.mu.TryLock() {
		return false
	}
	defer u.mu.Unlock()
	limit, begun := max(p.Cap(f.SizeBytes), rec.formerOf(f).Policy.MaxBytes), time.Now()
	if !u.nextCount.IsZero() && u.counted+u.written.Load() <= limit {
		return true
	} else if begun.Before(u.nextCount) {
		return false
	}
	written, counted := u.written.Load(), int64(0)
	for _, id := range f.IDs {
		bytes, err := rec.meter.HistoryBytes(ctx, id, f.Group)
		if err != nil {
			rec.Logger.Debug("the history of a volume is not counted yet", "volume", f.Name, "err", err)
			return false
		}
		counted += bytes
	}
	// A rollback has promised that it can be undone, so its point does not count for a day.
	now, _ := rec.now()
	undoes := func(_ *meta.State, _ scstore.VolumeID, p meta.RestorePoint) bool {
		return p.Kind == meta.PointUndo && now.Sub(time.UnixMilli(p.AtMs)) < rules.Grace
	}
	for _, c := range rec.costsOf(f, undoes) {
		counted = max(counted-c.Bytes, 0)
	}
	u.written.Add(-written)
	if u.counted, u.nextCount = counted, begun.Add(countShare*time.Since(begun)); counted <= limit {
		return true
	}
	costs := rec.costsOf(f, func(s *meta.State, id scstore.VolumeID, p meta.RestorePoint) bool { return !undoes(s, id, p) })
	var times []int64
	for _, c := range rules.GiveWay(costs, p.LockMs > 0) {
		if times, counted = append(times, c.AtMs), counted-c.Bytes; counted <= limit {
			break
		}
	}
	if err := rec.cut(ctx, f, times, "the history is larger than its cap"); err != nil {
		rec.Logger.Debug("a history is still larger than its cap", "volume", f.Name, "err", err)
	}
	return len(times) == 0
}

// costsOf returns the points of a family that may give way, oldest first. The newest one is not among them.
func (rec *Recorder) costsOf(f *family.Family, mayGo func(*meta.State, scstore.VolumeID, meta.RestorePoint) bool) (costs []rules.Cost) {
	spared := rec.spared(f)
	index, ageMs := map[int64]int{}, map[int64]int64{}
	rec.view(f.Group, func(s *meta.State) {
		for _, id := range f.IDs {
			points := s.Past().Points(id)
			for i, p := range points[:max(len(points)-1, 0)] {
				if slices.Contains(spared, p.AtMs) || !mayGo(s, id, p) {
					continue
				}
				if _, known := index[p.AtMs]; !known {
					index[p.AtMs], ageMs[p.AtMs] = len(costs), points[len(points)-1].ClockMs-p.ClockMs
					costs = append(costs, rules.Cost{AtMs: p.AtMs, DurationMs: points[i+1].ClockMs - p.ClockMs})
				}
				costs[index[p.AtMs]].Bytes += points[i+1].ChangedBytes
			}
		}
	})
	slices.SortStableFunc(costs, func(a, b rules.Cost) int { return cmp.Compare(ageMs[b.AtMs], ageMs[a.AtMs]) })
	return costs
}

// cut drops points of a family for lack of space.
func (st *state) cut(ctx context.Context, f *family.Family, times []int64, reason string) error {
	var ops []meta.Op
	for some := range slices.Chunk(times, meta.MaxRestorePoints) {
		for _, id := range f.IDs {
			ops = append(ops, meta.DropPoints{ID: id, AtMs: some, CutAtMs: wallclock.Now().UnixMilli()})
		}
	}
	if err := st.drop(ctx, f.Group, ops); err != nil || len(times) == 0 {
		return err
	}
	st.Logger.Info("restore points were given up", "volume", f.Name, "volume_id", f.Lead(), "points", len(times),
		"oldest", time.UnixMilli(slices.Min(times)), "newest", time.UnixMilli(slices.Max(times)), "reason", reason)
	return nil
}
