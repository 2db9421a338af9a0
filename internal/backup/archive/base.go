package archive

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"scstore"
)

// BaseInput is an image or a snapshot on which a disk is based. It is stored once for all its clones, as a series of its own.
type BaseInput struct {
	Identity  string // is the same only for the same changes to the same base beneath
	SizeBytes int64
	Source    Source // differs from the next lower base
}

// useBase returns the backup of a base, which it writes if the target has no sound one.
func (w *Writer) useBase(ctx context.Context, in BaseInput) (m *Manifest, err error) {
	series := SeriesID(w.archive.keys.hide("base", in.Identity))
	if err := w.announceUse(ctx, series); err != nil {
		return nil, err
	}
	if m, err = w.findBase(ctx, series); m == nil && err == nil {
		m, err = w.writeBase(ctx, series, in)
	} else if err == nil {
		err = w.archive.Lock(ctx, m, w.o.lockedUntil())
	}
	if err != nil {
		return nil, err
	}
	w.newBases = append(w.newBases, m.Backup)
	return m, nil
}

// announceUse keeps pruners from a base. It comes before the look at the base's manifest, as in I4.
func (w *Writer) announceUse(ctx context.Context, base SeriesID) error {
	use := marked{w.archive.usesOf(base), useMarker{base, w.o.Series, w.manifest.Backup.Attempt}.name()}
	w.marked = append(w.marked, use)
	return use.add(ctx, time.Time{}, use.name)
}

// findBase returns the newest backup of a base; nil if there is none, or if that one is damaged.
func (w *Writer) findBase(ctx context.Context, series SeriesID) (*Manifest, error) {
	list, err := w.archive.listedBackups(ctx, series)
	list = slices.DeleteFunc(list, w.isDamagedBase)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	m, err := w.archive.Manifest(ctx, list[len(list)-1])
	if err == nil && len(m.Disks) == 1 {
		if err = w.checkBase(ctx, m.Disks[0].allRuns(series)); err == nil {
			return m, nil
		}
	}
	if errors.Is(err, scstore.ErrCorrupt) {
		err = nil
	}
	return nil, err
}

// checkBase returns a *DamageError if a base that another writer has stored lacks a pack, or has one that is known to be damaged.
func (w *Writer) checkBase(ctx context.Context, runs []placedRun) error {
	for _, r := range runs {
		packs, err := w.archive.packsOf(ctx, r)
		if err != nil {
			return err
		}
		refs := make([]Ref, len(packs))
		for i, p := range packs {
			refs[i] = p.Content
		}
		if err := w.archive.probePacks(ctx, r.series, refs); err != nil {
			return err
		}
	}
	return w.checkUndamaged(ctx, runs)
}

func (w *Writer) writeBase(ctx context.Context, series SeriesID, in BaseInput) (*Manifest, error) {
	release, err := w.archive.claim(ctx, series.String()) // otherwise a policy for many clones would make each host send their image
	if err != nil {
		return nil, err
	}
	defer release()
	if m, err := w.findBase(ctx, series); err != nil {
		return nil, err
	} else if m != nil { // the writer of another clone was first
		return m, w.archive.Lock(ctx, m, w.o.lockedUntil())
	}
	draft, err := w.archive.Draft(ctx, series, w.o.DamagedBases)
	if err != nil {
		return nil, err
	} else if draft != nil {
		if m, err := w.sendBase(ctx, series, in, draft); err == nil {
			return m, w.archive.Lock(ctx, m, w.o.lockedUntil()) // the locks of the adopted packs end earlier
		} else if !isDamage(err) {
			return nil, err
		}
	}
	return w.sendBase(ctx, series, in, nil)
}

// sendBase writes the backup of a base. Its content never changes, so it can complete the draft of any clone's writer.
func (w *Writer) sendBase(ctx context.Context, series SeriesID, in BaseInput, draft *Draft) (*Manifest, error) {
	o := WriteOptions{Series: series, Label: Label{Kind: KindBase}, AtMs: w.o.AtMs, LockedUntil: w.o.LockedUntil, DamagedBases: w.o.DamagedBases, Draft: draft}
	if w.o.Drafting != nil {
		o.Drafting = w.drafter.announce
	}
	base := w.archive.NewWriter(o)
	base.progress = w.progress
	w.lastBase = base
	if err := base.Write(ctx, []Input{{Disk: Disk{SizeBytes: in.SizeBytes}, Source: in.Source}}); err != nil {
		return nil, err
	}
	return base.Commit(ctx)
}

// checkUndamaged returns a *DamageError if some runs need an object that is known to be damaged.
func (w *Writer) checkUndamaged(ctx context.Context, runs []placedRun) error {
	for i := 0; i < len(runs) && len(w.o.Damaged) > 0; i++ {
		packs, err := w.archive.packsOf(ctx, runs[i])
		if err != nil {
			return err
		}
		for _, p := range packs {
			if w.isDamaged(runs[i].series, p.Content.Pack) {
				return p.Content.damage(runs[i].series)
			}
		}
	}
	return nil
}

func (w *Writer) isDamaged(series SeriesID, p PackID) bool {
	return slices.ContainsFunc(w.o.Damaged, func(prefix string) bool { return strings.HasPrefix(p.name(series), prefix) })
}

func (w *Writer) isDamagedBase(b Backup) bool { return slices.Contains(w.o.DamagedBases, b.ShortID()) }
