package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// maxProbedPacks is the number of packs up to which they are confirmed one by one. Providers charge ten times as much for a listing.
const maxProbedPacks = 8

// Commit makes the backup exist, and returns when the target has shown that it has all of it. Its steps, and what a
// crash after each leaves:
//
//	mark      stores the markers of its names                            markers that lead to nothing
//	confirm   reads that the packs, the parent and the bases are there   packs, which a pruner deletes
//	store     stores the manifest                                        a sound backup that only listings show
//	enter     reads it back, and appends it to the journal               a sound backup
//	recheck   reads all that back, and that no pruner has come between (I4)
//
// After an error the backup may exist all the same. Errors: a *DamageError if something that it needs is gone.
func (w *Writer) Commit(ctx context.Context) (*Manifest, error) {
	a, m := w.archive, &w.manifest
	plain, err := json.Marshal(m)
	if _, valid := parseManifest(plain); err != nil || !valid || len(plain) > MaxFrameBytes {
		return nil, fmt.Errorf("the description of the backup is beyond the limits of the format: %w", scstore.ErrInvalid)
	}
	ctx = target.Patient(ctx)
	if err := w.awaitPruner(ctx); err != nil {
		return nil, err
	} else if err := w.makeFindable(ctx); err != nil {
		return nil, err
	}
	if !w.isSmallStep() {
		if err := together(ctx, w.confirmPacks, w.confirmAncestors); err != nil {
			return nil, err
		}
	}
	sealed := a.keys.seal(plain, m.Backup.boundTo())
	m.Backup.Sum = sumOf(sealed)
	w.progress.sent += int64(len(sealed))
	w.committing = true
	if err := w.storeManifest(ctx, sealed); err != nil {
		return nil, err
	}
	var end journalEnd
	if err := together(ctx, w.confirmStored, func(ctx context.Context) (err error) {
		end, err = a.findJournalEnd(ctx, w.o.Series)
		return err
	}); err != nil {
		return nil, err
	}
	if err := w.enter(ctx, end); err != nil {
		return nil, err
	}
	w.drafter.discard(ctx)
	// The caller keeps the manifest as the next backup's parent. A pointer into the writer would keep that alive, and
	// through its parent all earlier writers of the series.
	return new(w.manifest), nil
}

// awaitPruner lets a backup without a parent wait for a pruner of its cluster. That one may have deleted the last backup of
// the series, and be about to delete its names and its ledger. A later one sees the packs of this attempt.
func (w *Writer) awaitPruner(ctx context.Context) error {
	if w.o.Parent != nil || w.o.Label.Kind == KindBase {
		return nil
	}
	release, err := w.archive.claim(ctx, checkpointName(w.o.Series))
	if err == nil {
		release()
	}
	return err
}

// isSmallStep reports whether the backup adds only a few packs to its parent. Then confirm is left to recheck, which saves a
// round trip, and withdraws the backup if a pack is missing.
func (w *Writer) isSmallStep() bool {
	return w.o.Parent != nil && w.o.Draft == nil && len(w.marked) == 0 && len(w.packer.stored) <= maxProbedPacks
}

// errEntryLost says that the journal lacks an entry that was just appended.
var errEntryLost = fmt.Errorf("the target has not kept the entry of the backup in its journal: %w", scstore.ErrUnreachable)

// enter appends the backup to the journal, and again if a copy of the cluster has overwritten that page meanwhile.
func (w *Writer) enter(ctx context.Context, end journalEnd) error {
	const mostTries = 3
	a := w.archive
	for try := 1; ; try++ {
		err := a.appendToJournal(ctx, end, w.manifest.Backup, w.o.Parent)
		if err == nil {
			err = w.recheck(ctx, end.number)
		}
		if !errors.Is(err, errEntryLost) || try == mostTries {
			return err
		} else if end, err = a.findJournalEnd(ctx, w.o.Series); err != nil {
			return err
		}
	}
}

// storeManifest returns when the target is there after the manifest was stored. That may have gone to a stand-in, such as
// an empty mount point, which would also answer confirmStored.
func (w *Writer) storeManifest(ctx context.Context, sealed []byte) error {
	if err := w.archive.store.Put(ctx, w.manifest.Backup.Object(), sealed, w.o.lockedUntil()); err != nil {
		return err
	}
	return w.archive.Check(ctx)
}

// confirmStored reads the manifest back. An entry in the journal without it would count as a lost backup, and stop the pruning.
func (w *Writer) confirmStored(ctx context.Context) error {
	if w.archive.planted(PlantNoConfirmation) {
		return nil
	}
	err := w.confirmManifest(ctx, w.manifest.Backup)
	if isDamage(err) {
		w.withdraw(ctx)
	}
	return err
}

// makeFindable stores the markers that lead a new cluster to the backup, as far as the parent has not.
func (w *Writer) makeFindable(ctx context.Context) error {
	stored, wanted := w.archive.nameMarkers(w.o.Parent), w.archive.nameMarkers(&w.manifest)
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if _, has := stored[name]; has || slices.ContainsFunc(w.marked, func(m marked) bool { return m.name == name }) {
			continue
		} else if err := w.archive.namesOf(wanted[name]).add(ctx, w.o.lockedUntil(), name); err != nil {
			return err
		}
		w.marked = append(w.marked, marked{w.archive.namesOf(wanted[name]), name})
	}
	return nil
}

// marked is a marker that a writer has stored.
type marked struct {
	markers
	name string
}

// confirmPacks checks that the target has each pack of the attempt in its full length.
func (w *Writer) confirmPacks(ctx context.Context) error {
	if w.archive.planted(PlantNoConfirmation) {
		return nil
	} else if err := w.archive.Check(ctx); err != nil {
		return err
	}
	return w.archive.probePacks(ctx, w.o.Series, w.ownPacks())
}

func (w *Writer) ownPacks() []Ref { return slices.Concat(w.adopted, w.packer.stored) }

// probePacks returns a *DamageError unless some packs exist, and are as long as their references say.
func (a *Archive) probePacks(ctx context.Context, series SeriesID, packs []Ref) error {
	if len(packs) > maxProbedPacks {
		objects, err := a.store.List(ctx, series.in(packFolder))
		if err != nil {
			return err
		}
		versions := byName(objects)
		packs = slices.DeleteFunc(slices.Clone(packs), func(pack Ref) bool {
			return slices.ContainsFunc(versions[pack.Pack.name(series)], func(o target.Object) bool { return o.Bytes >= pack.end() })
		})
	}
	return inParallel(ctx, requestsAtOnce, packs, func(ctx context.Context, pack Ref) error {
		name := pack.Pack.name(series)
		last, err := a.store.Get(ctx, target.Object{Name: name}, max(pack.end()-1, 0), 1)
		if errors.Is(err, scstore.ErrNotFound) {
			return &DamageError{Object: name, Missing: true}
		} else if err == nil && len(last) == 0 && pack.Length > 0 {
			return &DamageError{Object: name}
		}
		return err
	})
}

// confirmAncestors checks that the parent and the new bases exist, and that the markers were not stored somewhere else.
func (w *Writer) confirmAncestors(ctx context.Context) error {
	if err := w.confirmParent(ctx); err != nil {
		return err
	} else if err := inParallel(ctx, requestsAtOnce, w.newBases, w.confirmManifest); err != nil {
		return err
	}
	return w.confirmMarkers(ctx)
}

func (w *Writer) confirmMarkers(ctx context.Context) error {
	return inParallel(ctx, requestsAtOnce, w.marked, func(ctx context.Context, m marked) error { return m.confirm(ctx, m.name) })
}

func (w *Writer) confirmParent(ctx context.Context) error {
	if w.o.Parent == nil {
		return nil
	}
	return w.confirmManifest(ctx, w.o.Parent.Backup)
}

func (w *Writer) confirmManifest(ctx context.Context, b Backup) error {
	_, err := w.archive.Manifest(ctx, b)
	return err
}

// recheck follows the entry in the journal. Any pruner that reads the journal from now on keeps what the backup needs. An
// earlier one has deleted the parent or recorded the attempt as abandoned before it has deleted a pack (I4).
func (w *Writer) recheck(ctx context.Context, page uint32) error {
	if w.archive.planted(PlantNoConfirmation) {
		return nil
	}
	a, made := w.archive, w.manifest.Backup
	if err := a.Check(ctx); err != nil { // a stand-in that has got the entry must not be the one to confirm it
		return err
	}
	overtaken := together(ctx, w.checkNotAbandoned, w.checkDraftNotDeleted, w.confirmParent, func(ctx context.Context) error {
		if w.isSmallStep() {
			return a.probePacks(ctx, made.Series, w.packer.stored)
		}
		return a.probePacks(ctx, made.Series, w.packer.stored[:1]) // the ledger of a series without backups may be deleted after its packs
	}, func(ctx context.Context) error {
		return w.confirmManifest(ctx, made)
	}, func(ctx context.Context) error {
		entered, _, err := peekRegister[journalPage](ctx, a, pageName(made.Series, page))
		if !slices.Contains(entered.Backups, made) && (err == nil || isDamage(err)) {
			return errEntryLost
		}
		return err
	})
	if isDamage(overtaken) {
		w.withdraw(ctx)
	} else if overtaken == nil && w.o.Parent == nil { // a pruner may have taken the series for empty
		return w.confirmMarkers(ctx)
	}
	return overtaken
}

func (w *Writer) checkNotAbandoned(ctx context.Context) error {
	abandoned, _, err := peekRegister[watermarks](ctx, w.archive, abandonedName(w.o.Series))
	if isDamage(err) { // a pruner would have replaced it
		return nil
	}
	for _, pack := range w.ownPacks() {
		if abandoned.covers(pack.Pack.ID) {
			return &DamageError{Object: pack.Pack.name(w.o.Series), Missing: true}
		}
	}
	return err
}

// withdraw deletes a backup that may have lost packs, so that no restore chooses it. Otherwise a verification names it.
func (w *Writer) withdraw(ctx context.Context) {
	const timeout = time.Minute
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	made := w.manifest.Backup
	_, _ = w.archive.Prune(ctx, made.Series, PruneOptions{Ordered: true, Drop: func([]Backup) []Backup { return []Backup{made} }}) // as above
}

// abandonTimeout limits the removal of an attempt, also when its host is stopping.
const abandonTimeout = 2 * time.Second

// Advanced reports whether a writer that has failed has left a new draft, of the backup or of a base.
func (w *Writer) Advanced() bool {
	return w.drafter.keptPacks > 0 || w.lastBase != nil && w.lastBase.Advanced()
}

// Abandon removes the packs of a backup unless its manifest or a draft may need them, and reports whether nothing is left.
// A pruner deletes what it leaves.
func (w *Writer) Abandon(ctx context.Context) (removed bool) {
	if w.lastBase != nil {
		w.lastBase.Abandon(ctx)
	}
	if w.committing {
		return false
	} else if w.packer.open.Index == 0 {
		return len(w.marked) == 0
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	stored, err := w.archive.store.List(ctx, w.o.Series.in(packFolder)+encodeName(w.packer.open.Attempt))
	if err != nil {
		return false
	}
	locked, err := w.archive.store.Remove(ctx, slices.DeleteFunc(stored, func(o target.Object) bool {
		pack, isPack := parseName[PackID](o.Name)
		return isPack && pack.Index < w.drafter.keptPacks
	}))
	return err == nil && len(locked)+len(w.marked) == 0 && !w.Advanced()
}
