package archive

import (
	"context"
	"slices"

	"scstore"
)

// adoptDraft makes the packs of the draft those of the writer. Errors: a *DamageError if they are gone, or may go.
func (w *Writer) adoptDraft(ctx context.Context) error {
	if w.o.Draft == nil {
		return nil
	}
	attempts := setOf(w.o.Draft.Attempts)
	for _, d := range w.o.Draft.Written {
		for _, r := range place(w.o.Series, d.Runs) {
			packs, err := w.archive.packsOf(ctx, r)
			if err != nil {
				return err
			}
			for _, p := range packs {
				if attempts[p.Content.Pack.ID] {
					w.adopted = append(w.adopted, p.Content)
				}
			}
		}
	}
	return together(ctx, w.checkNotAbandoned, w.checkDraftNotDeleted, func(ctx context.Context) error {
		return w.archive.probePacks(ctx, w.o.Series, w.adopted)
	})
}

// checkDraftNotDeleted covers an interrupted attempt that has become a backup after all, as after a crash in its last
// step. A pruner deletes the packs of such an attempt without abandoning it, but only after its manifest (I4).
func (w *Writer) checkDraftNotDeleted(ctx context.Context) error {
	if w.o.Draft == nil {
		return nil
	}
	l, err := w.archive.readLedger(ctx, w.o.Series)
	if err != nil {
		return err
	}
	backups := l.backups()
	return inParallel(ctx, requestsAtOnce, w.o.Draft.Attempts, func(ctx context.Context, id ID) error {
		if i := slices.IndexFunc(backups, func(b Backup) bool { return b.ID == id }); i >= 0 {
			return w.confirmManifest(ctx, backups[i])
		} else if l.Settled.covers(id) {
			return &DamageError{Object: w.o.Draft.Backup.firstPack(), Missing: true}
		}
		return nil
	})
}

// drafted returns what the draft has of the disk with an index, if that lies on the same bases and runs; otherwise nil.
func (w *Writer) drafted(index int, beneath *Disk) (d *Disk, complete bool) {
	if w.o.Draft == nil || index >= len(w.o.Draft.Written) {
		return nil, false
	}
	d, complete = &w.o.Draft.Written[index], index < len(w.o.Draft.Written)-1
	sameBases := slices.EqualFunc(d.Bases, beneath.Bases, func(x, y Base) bool { return x.Backup.Series == y.Backup.Series })
	if d.ID != beneath.ID || !sameBases || !complete && len(d.Runs)-1 > len(beneath.Runs) {
		return nil, false
	}
	return d, complete
}

// resume makes a new run begin with an unfinished one, which has the blocks before next.
func (w *runWriter) resume(ctx context.Context, unfinished Run, next scstore.BlockIndex) (err error) {
	a, series := w.packer.archive, w.packer.series
	if w.pages, err = readList(ctx, a, series, unfinished.Directory, parseDirectory); err != nil {
		return err
	} else if w.outline, err = readList(ctx, a, series, unfinished.Outline, parseOutline); err != nil {
		return err
	}
	packs, err := a.packsOf(ctx, placedRun{series, unfinished})
	inherited := setOf(w.inherited)
	w.inherited = append(w.inherited, slices.DeleteFunc(packs, func(p packInfo) bool { return p.Blocks == 0 || inherited[p] })...)
	w.start = next
	return err
}
