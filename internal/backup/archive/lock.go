package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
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
	needs := newLockNeeds()
	if err := needs.add(ctx, a, m, until); err != nil {
		return err
	} else if err := a.lockObjects(ctx, slices.Sorted(maps.Keys(needs.objects)), until, false); err != nil {
		return err
	} else if err := a.lockMarkers(ctx, slices.Sorted(maps.Keys(needs.markers)), until); err != nil {
		return err
	}
	for _, run := range needs.bases {
		a.lockedBases.Add(run, until)
	}
	return nil
}

// LockAll locks what some backups need, as after their objects were copied. It passes over what is missing or damaged, and
// over the backups for which until returns the zero time.
func (a *Archive) LockAll(ctx context.Context, backups []Backup, until func(Backup) time.Time) error {
	byEnd := map[int64][]Backup{}
	for _, b := range backups {
		if end := until(b); !end.IsZero() {
			byEnd[end.UnixMilli()] = append(byEnd[end.UnixMilli()], b)
		}
	}
	done := newLockNeeds()
	for _, endMs := range slices.Backward(slices.Sorted(maps.Keys(byEnd))) { // what is locked for longer needs no second request
		end, needs := time.UnixMilli(endMs), newLockNeeds()
		needs.runs = done.runs
		for _, b := range byEnd[endMs] {
			m, err := a.Manifest(ctx, b)
			if err == nil {
				err = needs.add(ctx, a, m, end)
			}
			if err != nil && !isDamage(err) {
				return err
			}
		}
		maps.DeleteFunc(needs.objects, func(name string, _ bool) bool { return done.objects[name] })
		if err := a.lockObjects(ctx, slices.Sorted(maps.Keys(needs.objects)), end, true); err != nil {
			return err
		} else if err := a.lockMarkers(ctx, slices.Sorted(maps.Keys(needs.markers)), end); err != nil {
			return err
		}
		maps.Copy(done.objects, needs.objects)
	}
	return nil
}

// lockNeeds is what has to be locked for some backups.
type lockNeeds struct {
	objects, markers map[string]bool
	runs             map[Ref]bool // that were added
	bases            []Ref        // those of the runs that belong to bases
}

func newLockNeeds() *lockNeeds {
	return &lockNeeds{objects: map[string]bool{}, markers: map[string]bool{}, runs: map[Ref]bool{}}
}

func (n *lockNeeds) add(ctx context.Context, a *Archive, m *Manifest, until time.Time) error {
	n.objects[m.Backup.Object()] = true
	for name := range a.nameMarkers(m) {
		n.markers[name] = true
	}
	for _, d := range m.Disks {
		if d.Boot != (Ref{}) {
			n.objects[d.Boot.Pack.name(m.Backup.Series)] = true
		}
		for _, r := range d.allRuns(m.Backup.Series) {
			isBase := r.series != m.Backup.Series || m.Kind == KindBase
			if locked, _ := a.lockedBases.Get(r.Directory); n.runs[r.Directory] || isBase && !locked.Before(until) {
				continue
			}
			packs, err := a.packsOf(ctx, r)
			if err != nil {
				return err
			}
			for _, p := range packs {
				n.objects[p.Content.Pack.name(r.series)] = true
			}
			if n.runs[r.Directory] = true; isBase {
				n.bases = append(n.bases, r.Directory)
			}
		}
	}
	return nil
}

// lockMarkers locks some empty objects, and those by which the archive is recognized. It stores a lost one again.
func (a *Archive) lockMarkers(ctx context.Context, names []string, until time.Time) error {
	if until.IsZero() {
		return nil
	} else if err := a.Check(ctx); err != nil {
		return err
	}
	for _, name := range slices.Compact(append(names, a.keys.formatName(), a.keys.landmark(a.o.Identity))) {
		err := a.lockObjects(ctx, []string{name}, until, false)
		if isDamage(err) {
			err = a.store.Put(ctx, name, nil, until)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lockObjects locks all versions of some objects. Errors: a *DamageError; those of the store.
func (a *Archive) lockObjects(ctx context.Context, names []string, until time.Time, skipMissing bool) error {
	versions, listed := map[string][]target.Object{}, map[string]bool{}
	for _, name := range names {
		prefix := name
		if strings.HasPrefix(name, packFolder) {
			prefix, _ = path.Split(name)
		}
		if listed[prefix] {
			continue
		}
		objects, err := a.store.List(ctx, prefix)
		if err != nil {
			return err
		}
		if err := a.store.Shortfall(); err != nil { // the version that a backup needs may be a hidden one
			return err
		}
		listed[prefix] = true
		maps.Copy(versions, byName(objects))
	}
	return inParallel(target.Patient(ctx), requestsAtOnce, names, func(ctx context.Context, name string) error {
		if err := a.lockObject(ctx, name, versions[name], until); err != nil && (!skipMissing || !isDamage(err)) {
			return fmt.Errorf("renew the lock of object %s: %w", name, err)
		}
		return nil
	})
}

// lockObject locks the listed versions of an object, or the current one if the listing has left it out. A version that has
// the bucket's default retention in governance mode may refuse the lock. Then the object is stored again, with the lock.
func (a *Archive) lockObject(ctx context.Context, name string, versions []target.Object, until time.Time) error {
	current, locked := target.Object{Name: name}, false
	if !slices.ContainsFunc(versions, func(o target.Object) bool { return !o.Replaced }) {
		versions = append(versions, current)
	}
	var refusal error
	for _, o := range versions {
		switch err := a.store.Lock(ctx, o, until); {
		case err == nil:
			locked = true
		case errors.Is(err, scstore.ErrDenied), errors.Is(err, scstore.ErrInvalid):
			refusal = err
		case !errors.Is(err, scstore.ErrNotFound):
			return err
		}
	}
	if locked {
		return nil
	} else if refusal == nil {
		return &DamageError{Object: name, Missing: true}
	}
	content, err := a.store.Get(ctx, current, 0, packBytes+2*maxSealedBytes)
	if err != nil {
		return refusal
	}
	return a.store.Put(ctx, name, content, until)
}
