package archive

import (
	"context"
	"maps"
	"slices"

	"scstore/internal/backup/target"
)

// releaseBases withdraws markers that the series does not need any more, and reports whether all of them are gone. If they
// are the last of a base, the base goes first, so that a crash leaves no base that nobody examines again.
func (p *pruner) releaseBases(ctx context.Context, unused []useMarker) (allGone bool, err error) {
	byBase := map[string][]string{}
	for _, use := range unused {
		byBase[use.Base.String()] = append(byBase[use.Base.String()], use.name())
	}
	allGone = true
	for _, id := range slices.Sorted(maps.Keys(byBase)) {
		base, _ := parseName[SeriesID](id)
		done, err := p.dropBase(ctx, base, byBase[id])
		if done && err == nil {
			err = p.archive.usesOf(base).remove(ctx, byBase[id]...)
		}
		if err != nil {
			return false, err
		}
		allGone = allGone && done
	}
	return allGone, nil
}

// dropBase deletes the series of a base unless it has other markers than some. It reports whether these may go. A writer
// stores its marker and then confirms the base's manifest, so the markers are read again once that is gone (I4).
func (p *pruner) dropBase(ctx context.Context, base SeriesID, own []string) (done bool, err error) {
	packs, err := p.archive.store.List(ctx, base.in(packFolder))
	if err != nil {
		return false, err
	}
	manifests, err := p.archive.store.List(ctx, base.in(manifestFolder))
	if err != nil {
		return false, err
	}
	l, err := p.archive.readLedger(ctx, base)
	if err != nil {
		return false, err
	}
	backups := sortedBackups(append(l.backups(), backupsAmong(base, manifests)...))
	packs = slices.DeleteFunc(packs, func(o target.Object) bool { return !isNameOf[PackID](o.Name) && !target.IsPartial(o.Name) })
	manifests = slices.DeleteFunc(manifests, func(o target.Object) bool { return !isNameOf[Stamp](o.Name) && !target.IsPartial(o.Name) })
	steps := []struct {
		objects []target.Object
		proof   func(Backup) string
	}{{manifests, Backup.Object}, {packs, Backup.firstPack}}
	for _, step := range steps {
		if used, err := p.hasOtherUses(ctx, base, own); used || err != nil {
			return true, err
		} else if locked, err := p.remove(ctx, step.objects); len(locked) > 0 || err != nil {
			return false, err
		} else if err := p.archive.confirmGone(ctx, namesOf(backups, step.proof)); err != nil {
			return false, err
		}
	}
	registers, err := p.archive.store.List(ctx, base.in(ledgerFolder))
	if err != nil {
		return false, err
	}
	_, err = p.archive.store.Remove(ctx, slices.DeleteFunc(registers, func(o target.Object) bool { return !isOfLedger(base, o.Name) }))
	return err == nil, err
}

func (p *pruner) hasOtherUses(ctx context.Context, base SeriesID, own []string) (bool, error) {
	names, err := p.archive.usesOf(base).all(ctx)
	return slices.ContainsFunc(names, func(name string) bool { return isNameOf[useMarker](name) && !slices.Contains(own, name) }), err
}
