package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/plural"
)

// verification checks the backups at one target.
type verification struct {
	*Catalog
	place     *place
	verifier  *archive.Verifier
	random    *rand.Rand
	records   map[archive.SeriesID]*recorded
	before    verdict
	scheduled bool    // it checks only some backups, and only those of this cluster
	percent   float64 // of a request

	hasRead func(object string) bool // before an interruption, of the shelf that is being checked

	out        *api.BackupVerification
	unrecorded error // why the log lacks some of its results
}

// newVerification returns one that reads each pack with a chance, which may depend on the number of packs in its run.
func (c *Catalog) newVerification(p *place, out *api.BackupVerification, chance func(packs int) float64, progress func(done, total int64)) *verification {
	v := &verification{Catalog: c, place: p, records: c.recordsAt(p), before: c.verdictOn(&p.targetRecord), out: out}
	v.random = rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 0))
	v.verifier = p.NewVerifier(func(object string, packs int) bool {
		return v.before.suspects(object) || v.random.Float64() < chance(packs) && !v.hasRead(object)
	}, progress)
	return v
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
	sum := progressSum{tell: progress}
	var failures []error
	for _, p := range places {
		v := c.newVerification(p, &out, func(int) float64 { return percent / 100 }, sum.part())
		v.percent = percent
		if err := v.run(ctx, req.Name); err != nil {
			failures = append(failures, err)
		}
		if v.unrecorded != nil {
			out.Warnings = append(out.Warnings, fmt.Sprintf("the result for target %s is not recorded, so repeat the command: %v", p.Name, v.unrecorded))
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
	return fmt.Sprintf("%s checked, of which %s damaged, but not all of ",
		plural.Phrase(out.Backups, "backup was", "backups were"), plural.Phrase(out.DamagedBackups, "is", "are"))
}

// run checks the backups of a name or a folder. Errors: those of the target.
func (v *verification) run(ctx context.Context, name string) error {
	marks, checked, awaitedLocks := v.newBookmarker(ctx, name), v.out.Backups, v.awaitsLocks(&v.place.targetRecord)
	soon, cancel := context.WithTimeoutCause(target.Urgent(ctx), archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	if err := v.place.Check(soon); err != nil {
		return v.place.failed(err)
	}
	shelves, err := v.shelves(ctx, v.place, name, isExact(name))
	if err != nil {
		return err
	}
	inScope := func(each string) bool { return within(each, name) && caller.RightsOf(ctx).Sees(each) }
	if shelves, err = v.withUnlisted(ctx, shelves, inScope); err != nil {
		return v.place.failed(err)
	}
	if err := v.checkShelves(ctx, shelves, marks); err != nil {
		return v.place.failed(err)
	}
	if within("", name) && caller.RightsOf(ctx).SeesAll() && (v.scheduled || v.out.Backups > checked) {
		v.recorded(v.changeVerdict(ctx, v.place, func(now *verdict) {
			now.AtMs, now.Failure, now.Answered = marks.now.BegunMs, "", max(now.Answered, v.before.Asked)
			if awaitedLocks {
				now.LockedMoves = v.place.Moves
			}
		}))
	}
	return nil
}

// checkShelves continues after the packs that an interrupted run has found sound. A requested one still checks the structure of
// all backups, which costs little beside their data.
func (v *verification) checkShelves(ctx context.Context, shelves []archive.Shelf, marks *bookmarker) error {
	if from := marks.earlier; from.Shelf != "" {
		const text = "this continues the verification of target %s that began at %s, and does not read again what that has found sound"
		v.out.Warnings = append(v.out.Warnings, fmt.Sprintf(text, v.place.Name, timeOf(from.BegunMs).Format(time.RFC3339)))
	}
	slices.SortFunc(shelves, func(a, b archive.Shelf) int { return strings.Compare(shelfKey(&a), shelfKey(&b)) })
	for _, s := range shelves {
		key, doubted := shelfKey(&s), v.before.doubts(s.Newest())
		isForeign := s.Sample != nil && s.Sample.Cluster != v.clusterID()
		if v.scheduled && !doubted && (isForeign || key < marks.earlier.Shelf) {
			continue
		}
		marks.reach(ctx, key, "")
		// Objects that were missing may have been copied here since, without their locks.
		if doubted || v.awaitsLocks(&v.place.targetRecord) {
			if err := v.lockAgain(ctx, v.place, &s); err != nil {
				return fmt.Errorf("lock the backups of %s again: %w", labelOf(&s).Name, err)
			}
		}
		v.hasRead = func(object string) bool { return !doubted && marks.earlier.hasRead(key, object) }
		v.verifier.Reached = func(object string) { marks.reach(ctx, key, object) }
		if err := v.checkShelf(ctx, &s); err != nil {
			return err
		}
	}
	v.recorded(marks.end(ctx))
	slices.SortStableFunc(v.out.Damage, func(a, b api.BackupDamage) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// recorded takes the outcome of a change of the log, and reports whether it has succeeded.
func (v *verification) recorded(err error) bool {
	if err != nil {
		v.unrecorded = err
	}
	return err == nil
}

// withUnlisted adds the shelves that the log knows, and that the listing has left out. It reports the newest backups that are
// lost, and forgets the damage of those that have been deleted.
func (v *verification) withUnlisted(ctx context.Context, shelves []archive.Shelf, inScope func(name string) bool) ([]archive.Shelf, error) {
	var known []archive.Backup
	for _, r := range slices.SortedFunc(maps.Values(v.records), func(a, b *recorded) int { return cmp.Compare(a.Name, b.Name) }) {
		if !r.InUse() || len(r.Anchors) == 0 || !inScope(r.Name) {
			continue
		}
		if lost, err := v.lostNewest(ctx, r, shelves); err != nil {
			return nil, err
		} else if b := r.newest().Backup; lost != nil {
			v.report(ctx, r.Name, []archive.Backup{b}, map[archive.Backup][]archive.DamageError{b: {*lost}})
		} else {
			known = append(known, b)
		}
	}
	for _, d := range those(v.before.Damage, func(d damagedShelf) bool { return inScope(d.Name) }) {
		known = append(known, d.Newest)
	}
	for _, b := range known {
		if slices.ContainsFunc(shelves, func(s archive.Shelf) bool { return b.SharesShelf(s.Newest()) }) {
			continue
		}
		switch s, err := v.place.ShelfWith(ctx, b); {
		case err != nil:
			return nil, err
		case len(s.Backups) == 0:
			v.note(ctx, damagedShelf{Newest: b})
		case v.maySee(ctx, labelOf(&s)):
			shelves = append(shelves, s)
		}
	}
	return shelves, nil
}

// checkShelf checks the backups of one name. A scheduled verification checks all of them only if it has a reason.
func (v *verification) checkShelf(ctx context.Context, s *archive.Shelf) error {
	backups := s.Backups
	if v.scheduled && len(backups) > patrolBackups && !v.before.doubts(s.Newest()) {
		backups = []archive.Backup{s.Newest()}
		for _, i := range v.random.Perm(len(s.Backups) - 1)[:patrolBackups-1] {
			backups = append(backups, s.Backups[i])
		}
	}
	damage, err := v.verifier.Series(ctx, backups)
	if err == nil && len(damage) > 0 && len(backups) < len(s.Backups) {
		backups = s.Backups
		damage, err = v.verifier.Series(ctx, backups)
	}
	if err != nil {
		return err
	}
	v.note(ctx, v.report(ctx, cmp.Or(labelOf(s).Name, v.before.nameOf(s.Newest())), backups, damage))
	_ = v.place.SettleStrikes(ctx, s.Newest().Series) // the target may still be full, and the next verification tries again
	if v.scheduled {                                  // a new ledger has to believe listings, so a person decides on that
		return nil
	} else if err = v.place.CheckLedger(ctx, s.Newest().Series); errors.Is(err, archive.ErrLedgerLost) {
		v.rebuildLedger(ctx, s, err)
		return nil
	}
	return err
}

// note enters the result for a shelf in the verdict, where all hosts see it as a problem.
func (v *verification) note(ctx context.Context, found damagedShelf) {
	i := slices.IndexFunc(v.before.Damage, func(d damagedShelf) bool { return d.has(found.Newest) })
	if i < 0 && found.Backups == 0 {
		return
	}
	v.recorded(v.changeVerdict(ctx, v.place, func(now *verdict) { now.note(found) }))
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

// report adds the result for some backups of one shelf, and sums it up. If any are damaged, the oldest comes first.
func (v *verification) report(ctx context.Context, name string, backups []archive.Backup, damage map[archive.Backup][]archive.DamageError) damagedShelf {
	found := damagedShelf{Name: name, Newest: backups[0], Backups: len(damage)}
	v.out.Backups += len(backups)
	v.out.DamagedBackups += len(damage)
	if len(damage) == 0 {
		return found
	}
	replaced, index := v.orderReplacement(ctx, backups[0].Series, damage), map[string]int{}
	for _, b := range backups {
		for _, d := range damage[b] {
			found.add(b, d.Object)
			if _, known := index[d.Object]; !known && len(v.out.Damage) < api.MaxBackupDamage {
				index[d.Object] = len(v.out.Damage)
				v.out.Damage = append(v.out.Damage, api.BackupDamage{
					Name: name, Target: v.place.Name, Object: d.Object, Missing: d.Missing, FirstAt: timeOf(b.AtMs), Replaced: slices.Contains(replaced, d.Object),
				})
			}
			if i, listed := index[d.Object]; listed {
				v.out.Damage[i].Backups++
				v.out.Damage[i].LastAt = timeOf(b.AtMs)
			}
		}
	}
	return found
}

// orderReplacement keeps later backups from inheriting damage, and returns the objects that the series' next one replaces.
func (v *verification) orderReplacement(ctx context.Context, series archive.SeriesID, damage map[archive.Backup][]archive.DamageError) (objects []string) {
	v.recorded(v.recordDamagedBases(ctx, v.verifier.DamagedBases()))
	r := v.records[series]
	if r == nil {
		return nil
	}
	now := v.recordOf(&r.subject)
	for b, list := range damage {
		inherited := r.anchors(b) || now.owns(b) && b.ClockMs >= r.newest().Backup.ClockMs // made meanwhile, or with the packs of a draft
		for i := 0; inherited && i < len(list); i++ {
			objects = append(objects, list[i].Object)
		}
	}
	if len(objects) == 0 || !v.recorded(v.recordDamage(ctx, series, objects)) {
		return nil
	}
	return objects
}
