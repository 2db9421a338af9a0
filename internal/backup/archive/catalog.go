package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"scstore"
	"scstore/internal/backup/target"
)

// AllSeries lists the series that have manifests or a ledger, those of bases too.
func (a *Archive) AllSeries(ctx context.Context) (list []SeriesID, err error) {
	folders, err := a.store.Folders(ctx, manifestFolder)
	if err != nil {
		return nil, err
	}
	ledgers, err := a.store.Folders(ctx, ledgerFolder)
	folders = append(folders, ledgers...)
	slices.Sort(folders)
	for _, name := range slices.Compact(folders) {
		if id, ok := parseName[SeriesID](name); ok {
			list = append(list, id)
		}
	}
	return list, err
}

// Backups returns the backups of a series, the oldest first: those that its ledger has, even if they are lost, and those
// that are listed. Where the ledger is complete, a listed one that it lacks counts only if the key opens it.
func (a *Archive) Backups(ctx context.Context, series SeriesID) ([]Backup, error) {
	var l ledger
	var listed []Backup
	if err := together(ctx, func(ctx context.Context) (err error) {
		l, err = a.readLedger(ctx, series)
		return err
	}, func(ctx context.Context) (err error) {
		listed, err = a.listedBackups(ctx, series)
		return err
	}); err != nil {
		return nil, err
	}
	list := l.backups()
	if !l.complete() {
		return sortedBackups(append(list, listed...)), nil
	}
	entered := setOf(list)
	var mu sync.Mutex
	err := inParallel(ctx, requestsAtOnce, slices.DeleteFunc(listed, func(b Backup) bool { return entered[b] }), func(ctx context.Context, b Backup) error {
		if _, err := a.Manifest(ctx, b); isDamage(err) {
			return nil
		} else if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		list = append(list, b)
		return nil
	})
	return sortedBackups(list), err
}

// listedBackups returns what one listing shows of a series.
func (a *Archive) listedBackups(ctx context.Context, series SeriesID) ([]Backup, error) {
	objects, err := a.store.List(ctx, series.in(manifestFolder))
	return backupsAmong(series, objects), err
}

func backupsAmong(series SeriesID, objects []target.Object) (list []Backup) {
	for _, o := range objects {
		if stamp, ok := parseName[Stamp](o.Name); ok {
			list = append(list, Backup{series, stamp})
		}
	}
	return sortedBackups(list)
}

// sortedBackups puts the oldest first, and drops repeated ones.
func sortedBackups(list []Backup) []Backup {
	slices.SortFunc(list, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(a.ClockMs, b.ClockMs), cmp.Compare(a.AtMs, b.AtMs), bytes.Compare(a.Sum[:], b.Sum[:]), compareIDs(a.ID, b.ID))
	})
	return slices.Compact(list)
}

// byName groups the versions of a listing.
func byName(list []target.Object) map[string][]target.Object {
	versions := make(map[string][]target.Object, len(list))
	for _, o := range list {
		versions[o.Name] = append(versions[o.Name], o)
	}
	return versions
}

// Shelf is the backups of one series that have the same label.
type Shelf struct {
	Backups []Backup  // the oldest first
	Sample  *Manifest // the newest that can be read; nil if none can
	Damage  error     // why the newest cannot be read, if so
	// Related says that it has another name than the one that was asked for. That was the name of one of its disks, or
	// its own before or after a rename.
	Related bool
}

// Newest returns the last of its backups.
func (s *Shelf) Newest() Backup { return s.Backups[len(s.Backups)-1] }

// Marked returns the series that have had backups of a name.
func (a *Archive) Marked(ctx context.Context, name string) (list []SeriesID, err error) {
	markers, err := a.namesOf(a.keys.hashLabel(Label{Name: name}).Name).all(ctx)
	for _, marker := range markers {
		if m, ok := parseName[nameMarker](marker); ok && !slices.Contains(list, m.Series) {
			list = append(list, m.Series)
		}
	}
	return list, err
}

// Shelves returns the backups of a name and the related ones, or with the empty name all but those of bases. Errors: those of Check.
func (a *Archive) Shelves(ctx context.Context, name string) (list []Shelf, err error) {
	var series []SeriesID
	if name != "" {
		if series, err = a.Marked(ctx, name); err == nil {
			list, err = a.shelvesIn(ctx, series, name, true)
		}
	}
	if err != nil || len(list) > 0 {
		return list, err
	} else if err := a.Check(ctx); err != nil {
		return nil, err
	} else if series, err = a.AllSeries(ctx); err != nil {
		return nil, err
	}
	return a.shelvesIn(ctx, series, name, name == "")
}

func (a *Archive) shelvesIn(ctx context.Context, series []SeriesID, name string, anyName bool) (list []Shelf, err error) {
	wanted, ofBases := a.keys.hashLabel(Label{Name: name}).Name, a.keys.hashLabel(Label{Kind: KindBase})
	var mu sync.Mutex
	err = inParallel(ctx, requestsAtOnce, series, func(ctx context.Context, id SeriesID) error {
		backups, err := a.Backups(ctx, id)
		var labels []labelHash
		byLabel := map[labelHash][]Backup{}
		for _, b := range backups {
			if b.Label == ofBases || !anyName && b.Label.Name != wanted {
				continue
			} else if byLabel[b.Label] == nil {
				labels = append(labels, b.Label)
			}
			byLabel[b.Label] = append(byLabel[b.Label], b)
		}
		for _, label := range labels {
			shelf, err := a.shelfOf(ctx, byLabel[label])
			if err != nil {
				return err
			}
			shelf.Related = name != "" && label.Name != wanted
			mu.Lock()
			list = append(list, shelf)
			mu.Unlock()
		}
		return err
	})
	slices.SortFunc(list, func(x, y Shelf) int {
		return cmp.Or(cmp.Compare(x.Newest().AtMs, y.Newest().AtMs), cmp.Compare(x.Newest().Object(), y.Newest().Object()))
	})
	return list, err
}

// ShelfWith returns the shelf on which a backup is or was. It may be empty.
func (a *Archive) ShelfWith(ctx context.Context, b Backup) (Shelf, error) {
	backups, err := a.Backups(ctx, b.Series)
	if err != nil {
		return Shelf{}, err
	}
	return a.shelfOf(ctx, slices.DeleteFunc(backups, func(other Backup) bool { return !b.SharesShelf(other) }))
}

func (a *Archive) shelfOf(ctx context.Context, backups []Backup) (s Shelf, err error) {
	s.Backups = backups
	for _, b := range slices.Backward(backups) {
		if s.Sample, err = a.Manifest(ctx, b); !errors.Is(err, scstore.ErrCorrupt) {
			return s, err
		}
		s.Damage = cmp.Or(s.Damage, err)
	}
	return s, nil
}

// StoredBytes returns the length of the packs of a series, without those of its bases.
func (a *Archive) StoredBytes(ctx context.Context, series SeriesID) (sum int64, err error) {
	packs, err := a.store.List(ctx, series.in(packFolder))
	for _, o := range packs {
		sum += o.Bytes
	}
	return sum, err
}
