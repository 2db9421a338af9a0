package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/archive"
)

// maxRecordedDamage limits the names of objects that the log keeps for one series.
const maxRecordedDamage = 256

// verification checks the backups at one target.
type verification struct {
	*Catalog
	place    *place
	verifier *archive.Verifier
	records  map[archive.SeriesID]*recorded
	out      *api.BackupVerification
}

// VerifyBackups is that of api.Backups.
func (c *Catalog) VerifyBackups(ctx context.Context, req api.VerifyBackups, progress func(done, total int64)) (api.BackupVerification, error) {
	out, percent := api.BackupVerification{Damage: []api.BackupDamage{}}, *cmp.Or(req.SamplePercent, new(100.0))
	if percent < 0 || percent > 100 {
		return out, fmt.Errorf("a sample has 0 to 100 percent: %w", scstore.ErrInvalid)
	}
	places, err := c.begin(ctx, req.Target)
	if err != nil {
		return out, err
	}
	defer c.searches.end()
	random, sum := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 0)), progressSum{tell: progress}
	var failures []error
	for _, p := range places {
		v := verification{c, p, p.NewVerifier(func() bool { return 100*random.Float64() < percent }, sum.part()), c.recordsAt(p), &out}
		if err := v.run(ctx, req.Name); err != nil {
			failures = append(failures, err)
		}
		out.ReadBytes += v.verifier.ReadBytes()
	}
	if len(failures) > 0 {
		return api.BackupVerification{}, fmt.Errorf("verify backups: %s%w", outcomeSoFar(&out), errors.Join(failures...))
	}
	if out.Backups == 0 {
		return out, scstore.Hint(fmt.Errorf("there is no such backup to verify: %w", scstore.ErrNotFound), "list the backups with scstore backup ls --from TARGET")
	}
	return out, nil
}

// outcomeSoFar begins the error of a verification in which a target has failed, and others may have been checked.
func outcomeSoFar(out *api.BackupVerification) string {
	if out.Backups == 0 {
		return ""
	}
	return fmt.Sprintf("%d backups were checked, of which %d are damaged, but not all of ", out.Backups, out.DamagedBackups)
}

func (v *verification) run(ctx context.Context, name string) error {
	shelves, err := v.shelves(ctx, v.place, name, isExact(name))
	if err != nil {
		return err
	}
	for _, r := range slices.SortedFunc(maps.Values(v.records), func(a, b *recorded) int { return cmp.Compare(a.Name, b.Name) }) {
		if !r.InUse || !within(r.Name, name) || !caller.RightsOf(ctx).Sees(r.Name) {
			continue
		}
		if lost, err := v.lostNewest(ctx, r, shelves); err != nil {
			return v.place.failed(err)
		} else if b := r.newest().Backup; lost != nil {
			v.report(ctx, r.Name, []archive.Backup{b}, map[archive.Backup][]archive.DamageError{b: {*lost}})
		}
	}
	for _, s := range shelves {
		damage, err := v.verifier.Series(ctx, s.Backups)
		if err != nil {
			return v.place.failed(err)
		}
		v.report(ctx, labelOf(&s).Name, s.Backups, damage)
		if err := v.place.CheckLedger(ctx, s.Newest().Series); errors.Is(err, archive.ErrLedgerLost) {
			v.rebuildLedger(ctx, &s, err)
		} else if err != nil {
			return v.place.failed(err)
		}
	}
	return nil
}

// rebuildLedger makes a new ledger from what the target lists and the key opens.
func (v *verification) rebuildLedger(ctx context.Context, s *archive.Shelf, lost error) {
	series, outcome := s.Newest().Series, "it has been rebuilt"
	o := cmp.Or(v.records[series], &recorded{}).knowledge()
	o.Rebuild, o.RecordOnly = true, true
	o.Drop = func([]archive.Backup) []archive.Backup { return nil }
	if _, err := v.place.Prune(ctx, series, o); err != nil {
		outcome = "it cannot be rebuilt: " + err.Error()
	}
	v.out.Warnings = append(v.out.Warnings, fmt.Sprintf("%s at target %s: %v; %s", labelOf(s).Name, v.place.Name, lost, outcome))
}

// report adds the result for some backups of one series, the oldest of which comes first.
func (v *verification) report(ctx context.Context, name string, backups []archive.Backup, damage map[archive.Backup][]archive.DamageError) {
	if v.out.Backups, v.out.DamagedBackups = v.out.Backups+len(backups), v.out.DamagedBackups+len(damage); len(damage) == 0 {
		return
	}
	replaced, index := v.orderReplacement(ctx, backups[0].Series, damage), map[string]int{}
	for _, b := range backups {
		for _, d := range damage[b] {
			if _, known := index[d.Object]; !known && len(v.out.Damage) < api.MaxBackupDamage {
				index[d.Object] = len(v.out.Damage)
				v.out.Damage = append(v.out.Damage, api.BackupDamage{
					Name: name, Target: v.place.Name, Object: d.Object, Missing: d.Missing, FirstAt: timeOf(b.AtMs), Replaced: slices.Contains(replaced, d.Object),
				})
			}
			if i, listed := index[d.Object]; listed {
				v.out.Damage[i].Backups, v.out.Damage[i].LastAt = v.out.Damage[i].Backups+1, timeOf(b.AtMs)
			}
		}
	}
	v.alert(ctx, name, fmt.Sprintf("%d of the backups of %s at target %s are damaged", len(damage), cmp.Or(name, "an unknown volume"), v.place.Name), "begun")
}

// orderReplacement tells the owner of a series, through the log, which damaged objects its next backup would inherit.
func (v *verification) orderReplacement(ctx context.Context, series archive.SeriesID, damage map[archive.Backup][]archive.DamageError) (objects []string) {
	r := v.records[series]
	for b, list := range damage {
		for i := 0; r != nil && (r.anchors(b) || b.ClockMs > r.newest().Backup.ClockMs) && i < len(list); i++ {
			objects = append(objects, list[i].Object)
		}
	}
	if len(objects) == 0 {
		return nil
	}
	known, version := v.damageOf(&r.record)
	if err := putEntry(ctx, v.state, damageKey+series.String(), version, new(archive.Summarize(append(known, objects...), maxRecordedDamage))); err != nil {
		v.out.Warnings = append(v.out.Warnings, fmt.Sprintf("the damage of %s is not recorded, so repeat the command: %v", r.title(), err))
		return nil
	}
	return objects
}
