package backup

import (
	"context"
	"errors"
	"slices"

	"scstore/internal/backup/archive"
)

// The entries of the annex with the damage that verifications have found, as for archive.WriteOptions.
const (
	damageKey = "backup/damage/" // with a series: the objects that its next backup has to replace
	// damagedBasesKey has the backups of images and snapshots. They belong to no subject, and any new clone could use them.
	damagedBasesKey = "backup/damaged-bases"
)

const (
	maxRecordedDamage = 256  // names of objects, for one series
	maxDamagedBases   = 4096 // the oldest are forgotten
)

// damageOf returns what the next backup of a series has to replace, and the version of the series' entry.
func (st *state) damageOf(r *record) (damaged []string, version uint64) {
	damaged, version = entry[[]string](st, damageKey+r.Series.String())
	return append(damaged, st.damagedAmong(r.Bases)...), version
}

func (st *state) damagedBases() []string {
	ids, _ := entry[[]string](st, damagedBasesKey)
	return ids
}

func (st *state) damagedAmong(bases []string) []string {
	if len(bases) == 0 {
		return nil
	}
	return slices.DeleteFunc(st.damagedBases(), func(id string) bool { return !slices.Contains(bases, id) })
}

// recordDamage tells the owner of a series, through the log, which objects its next backup must not inherit.
func (st *state) recordDamage(ctx context.Context, series archive.SeriesID, objects []string) error {
	return changeEntry(ctx, st, damageKey+series.String(), func(known *[]string) {
		*known = archive.Summarize(append(*known, objects...), maxRecordedDamage)
	})
}

// recordDamagedBases keeps all later backups from some bases.
func (st *state) recordDamagedBases(ctx context.Context, ids []string) error {
	return changeEntry(ctx, st, damagedBasesKey, func(known *[]string) {
		for _, id := range ids {
			if !slices.Contains(*known, id) {
				*known = append(*known, id)
			}
		}
		*known = (*known)[max(len(*known)-maxDamagedBases, 0):]
	})
}

// noteRestoreDamage follows an error of a restore. If that is damage to a backup of this cluster, later backups may need the
// same objects. further names those that the error does not.
func (st *state) noteRestoreDamage(ctx context.Context, p *place, m *archive.Manifest, failure error, further ...string) {
	first, isDamage := errors.AsType[*archive.DamageError](failure)
	if !isDamage || m.Cluster != st.clusterID() || first.Object == m.Backup.Object() { // a manifest may just have expired
		return
	}
	objects := append(further, first.Object)
	err := errors.Join(st.recordDamagedBases(ctx, m.BasesWith(objects)), st.suspect(ctx, p, m, first.Object))
	if err == nil && st.recordsAt(p)[m.Backup.Series] != nil {
		err = st.recordDamage(ctx, m.Backup.Series, objects)
	}
	if err != nil {
		st.Logger.Warn("the damage that a restore has met is not recorded, so verify the backups", "volume", m.Name, "target", p.Name, "err", err)
	}
}
