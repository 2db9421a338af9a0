package archive

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Expect returns those of some backups of one series that the target lacks, although its ledger does not know them as deleted.
// It enters them in the ledger. So they count as lost until they are brought back or removed, and nothing that they may need is
// deleted meanwhile. Precondition: they are genuine, since thinning trusts their names. Errors: those of the store and of Check.
func (a *Archive) Expect(ctx context.Context, backups []Backup) (lacking []Backup, _ error) {
	series := backups[0].Series
	if lacking, err := a.lacking(ctx, backups); err != nil || len(lacking) == 0 {
		return nil, err
	}
	labels := map[labelHash]bool{}
	for _, b := range backups {
		if labels[b.Label] {
			continue
		}
		labels[b.Label] = true
		marker := nameFolder + encodeName(nameMarker{b.Label.Name, series})
		if err := a.namesOf(b.Label.Name).add(ctx, time.Time{}, marker); err != nil {
			return nil, err
		}
	}
	recorded, err := a.Prune(ctx, series, PruneOptions{Expected: backups, RecordOnly: true, Drop: dropNothing})
	if err != nil {
		return nil, err
	}
	entered := setOf(recorded.Backups)
	return a.lacking(ctx, slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool { return !entered[b] }))
}

// Genuine returns those of some listed backups of one series that are in its ledger, or that the key opens. Anybody can store
// an object with the name of a manifest. Errors: those of the store and of Check.
func (a *Archive) Genuine(ctx context.Context, listed []Backup) (list []Backup, _ error) {
	if len(listed) == 0 {
		return nil, nil
	}
	l, err := a.readLedger(ctx, listed[0].Series)
	if err != nil {
		return nil, err
	}
	entered := setOf(l.backups())
	for _, b := range listed {
		var err error
		if !entered[b] {
			_, err = a.Manifest(ctx, b)
		}
		if err == nil {
			list = append(list, b)
		} else if !isDamage(err) {
			return nil, err
		}
	}
	return list, nil
}

// lacking returns those of some backups of one series whose manifests are neither listed nor found.
func (a *Archive) lacking(ctx context.Context, backups []Backup) (list []Backup, _ error) {
	if len(backups) == 0 {
		return nil, nil
	}
	listed, err := a.listedBackups(ctx, backups[0].Series)
	if err != nil {
		return nil, err
	}
	present := setOf(listed)
	for _, b := range backups {
		if present[b] {
			continue
		}
		_, err := a.Manifest(ctx, b)
		if damage, is := errors.AsType[*DamageError](err); is && damage.Missing {
			list = append(list, b)
		} else if err != nil && !is {
			return nil, err
		}
	}
	return list, nil
}
