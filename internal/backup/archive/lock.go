package archive

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// LockedUntil returns the end of the lock for a backup that is made now, and has to be locked for a period. It is rounded up
// to half a period, so the locks of the packs that a backup inherits need a renewal only that often. It is zero without a period.
func LockedUntil(now time.Time, period time.Duration) time.Time {
	if period == 0 {
		return time.Time{}
	}
	step := max(period/2, time.Second).Truncate(time.Second)
	return now.Add(period + step).Truncate(step)
}

// Lock extends the locks of all objects that a backup needs. It does nothing for the zero time.
func (a *Archive) Lock(ctx context.Context, m *Manifest, until time.Time) error {
	if until.IsZero() {
		return nil
	}
	needed := a.nameMarkers(m)
	needed[a.formatName()], needed[m.Backup.Object()] = true, true
	prefixes := maps.Clone(needed)
	var bases []Ref
	for _, d := range m.Disks {
		needed[d.Boot.Pack.name(m.Backup.Series)] = true
		for _, r := range d.allRuns(m.Backup.Series) {
			if r.series != m.Backup.Series || m.Kind == KindBase {
				if done, _ := a.lockedBases.Get(r.Directory); !done.Before(until) {
					continue
				}
				bases = append(bases, r.Directory)
			}
			packs, err := a.packsOf(ctx, r)
			if err != nil {
				return err
			}
			prefixes[r.series.in(packFolder)] = true
			for _, p := range packs {
				needed[p.Content.Pack.name(r.series)] = true
			}
		}
	}
	for prefix := range prefixes {
		if err := a.lockAmong(ctx, prefix, needed, until); err != nil {
			return err
		}
	}
	for _, run := range bases {
		a.lockedBases.Add(run, until)
	}
	return nil
}

func (a *Archive) lockAmong(ctx context.Context, prefix string, needed map[string]bool, until time.Time) error {
	objects, err := a.store.List(ctx, prefix)
	if err != nil {
		return err
	}
	objects = slices.DeleteFunc(objects, func(o target.Object) bool { return !needed[o.Name] })
	return inParallel(target.Patient(ctx), requestsAtOnce, objects, func(ctx context.Context, o target.Object) error {
		if err := a.store.Lock(ctx, o, until); err != nil {
			return fmt.Errorf("renew the lock of object %s: %w", o.Name, err)
		}
		return nil
	})
}

// ProbeLock checks that the target refuses to delete a locked object, since some servers accept a lock and ignore it.
// The empty object stays until the next probe. Errors: ErrInvalid.
func (a *Archive) ProbeLock(ctx context.Context, now time.Time) error {
	const period = 20 * time.Minute // more than the difference between clocks that S3 allows
	name := probeFolder + "lock"
	if err := a.store.Put(ctx, name, nil, now.Add(period)); err != nil {
		return fmt.Errorf("write a locked object: %w", err)
	}
	versions, err := a.store.List(ctx, name)
	if err == nil {
		_, err = a.store.Remove(ctx, versions)
	}
	if err == nil {
		versions, err = a.store.List(ctx, name)
	}
	if err == nil && len(versions) == 0 {
		return fmt.Errorf("the server has deleted a locked object: %w", scstore.ErrInvalid)
	}
	return err
}
