package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// PruneOptions says what to delete of a series, and what the log of the caller's cluster knows about it.
type PruneOptions struct {
	// Drop chooses among the authentic backups, the oldest of which comes first. Only a caller that sets Ordered may return others.
	Drop func([]Backup) []Backup
	// Ordered says that a person has asked for these deletions. The manifests then go even if no pack can.
	Ordered bool
	// Rebuild says that the ledger may be lost or outdated, so the target has the last word on which backups exist.
	Rebuild bool
	DryRun  bool
	// RecordOnly makes it write the checkpoint, and delete nothing.
	RecordOnly bool
	// KeepBases spares the bases of attempts that are over, for the next one.
	KeepBases bool

	Expected []Backup // These backups have been completed.
	Finished []ID     // These attempts have been completed, and so have the earlier ones of their sessions.
	Ended    []ID     // These attempts have failed.
	Running  []ID     // These attempts were running when the log last heard of them.
	Orphaned bool     // The volume is gone, so all attempts have ended.

	// LockedSince is the time from which objects are still locked; zero if none are. No deletion of those is attempted.
	LockedSince time.Time
}

// Pruned is the result of Prune.
type Pruned struct {
	Backups    []Backup // These remain. The oldest comes first.
	Gone       []Backup // These were deleted, or in a dry run would be.
	Locked     []Backup // These were chosen, and stay because of Object Lock.
	InUse      int      // So many chosen backups stay because a restore or an unfinished backup needs them.
	FreedBytes int64
	// Sessions are those that have backups or packs.
	Sessions map[Session]bool
}

// pruner is one call of Prune.
type pruner struct {
	*surveyor
	PruneOptions
	result Pruned
	// unannounced says that the target was too full to record attempts as abandoned.
	unannounced bool
}

// Prune deletes backups of a series, and then all that the others do not need. It may be interrupted anywhere, and may run
// at the same time as any writer or pruner of any cluster. Its steps, and what a crash after each leaves:
//
//	plan      reads the evidence, and decides (I5)                  nothing
//	announce  writes the checkpoint and the abandoned attempts      backups that the next pruner deletes
//	drop      deletes manifests, and reads that they are gone       packs that the next pruner deletes
//	plan      reads the evidence again, for writers meanwhile (I4)
//	sweep     deletes packs and bases                               names and registers that the next pruner deletes
//	tidy      deletes the names of an empty series, and obsolete registers
//
// The result is valid after an error too. Errors: a *LostBackupError or ErrLedgerLost; those of the store and of Check.
func (a *Archive) Prune(ctx context.Context, series SeriesID, o PruneOptions) (Pruned, error) {
	release, err := a.claim(ctx, checkpointName(series))
	if err != nil {
		return Pruned{}, err
	}
	defer release()
	p := &pruner{surveyor: a.newSurveyor(series, &o), PruneOptions: o}
	if err := p.run(ctx); err != nil || !p.unannounced {
		return p.result, err
	}
	err = p.retryAbandoning(ctx)
	return p.result, err
}

// run carries out the steps of Prune, in their order.
func (p *pruner) run(ctx context.Context) error {
	first, err := p.planDeletions(ctx)
	if err != nil {
		return err
	}
	p.result.Backups, p.result.InUse = p.backups(), first.spared
	if p.RecordOnly {
		return p.record(ctx)
	}
	if p.isStoppedBy(first.obstacle) {
		return first.obstacle
	}
	if p.DryRun {
		p.result.Gone = first.drop
		return nil
	}

	if err := p.announce(ctx, &first); err != nil {
		return err
	}
	if err := p.dropBackups(ctx, first.drop); err != nil {
		return err
	}

	second, err := p.planAgain(ctx)
	if err != nil {
		return err
	}
	for _, obstacle := range []error{first.obstacle, second.obstacle} {
		if obstacle != nil { // The manifests are gone, but no pack is known to be garbage.
			return p.endWithoutSweep(ctx, &second, obstacle)
		}
	}

	if err := p.sweep(ctx, &second); err != nil {
		return err
	}
	if err := p.recordDeletionsDone(ctx, &second); err != nil {
		return err
	}
	empty, err := p.unlistIfEmpty(ctx, &second)
	if err != nil {
		return err
	}
	return p.tidy(ctx, empty)
}

// isStoppedBy reports whether an obstacle of the first plan lets nothing be deleted. A person's order deletes manifests in spite of any
// other one than a lost ledger.
func (p *pruner) isStoppedBy(obstacle error) bool {
	return obstacle != nil && (!p.Ordered || errors.Is(obstacle, ErrLedgerLost))
}

// planAgain makes the second plan, which sees what writers have stored while the manifests were deleted.
func (p *pruner) planAgain(ctx context.Context) (plan, error) {
	if err := p.survey(ctx); err != nil {
		return plan{}, err
	}
	second, err := p.plan(ctx, setOf(p.result.Gone))
	if err != nil {
		return plan{}, err
	}
	p.result.Backups, p.result.Sessions = second.keep, p.sessions(second.keep)
	return second, nil
}

// endWithoutSweep records the deletions so far, and returns the obstacle that has prevented the rest.
func (p *pruner) endWithoutSweep(ctx context.Context, second *plan, obstacle error) error {
	if err := p.recordDeletionsDone(ctx, second); err != nil {
		return err
	}
	return obstacle
}

// recordDeletionsDone replaces a checkpoint that still announces deletions.
func (p *pruner) recordDeletionsDone(ctx context.Context, second *plan) error {
	if len(p.ledger.Deleting) == 0 {
		return nil
	}
	return p.writeCheckpoint(ctx, second.keep, nil)
}

// unlistIfEmpty removes the names of a series that has no backup and no writer left, and reports whether the series is still empty then.
func (p *pruner) unlistIfEmpty(ctx context.Context, second *plan) (empty bool, err error) {
	if len(second.keep) > 0 || second.busy {
		return false, nil
	}
	// Without the names, nothing would lead to packs that no listing has shown.
	former := slices.Concat(p.result.Gone, p.ledger.journal)
	if err := p.archive.confirmGone(ctx, namesOf(former, Backup.firstPack)); err != nil {
		return false, err
	}
	return p.removeNames(ctx)
}

// retryAbandoning follows a run that could not record the attempts that are over, and has therefore spared their packs. Its
// deletions may have made room for that record. So may the draft, which is of no use once its attempt is over.
func (p *pruner) retryAbandoning(ctx context.Context) error {
	if err := p.removeEndedDraft(ctx); err != nil && !isDamage(err) {
		return err
	}
	again := &pruner{surveyor: p.archive.newSurveyor(p.series, &p.PruneOptions), PruneOptions: p.PruneOptions}
	again.Drop = dropNothing
	err := again.run(ctx)
	p.result.FreedBytes += again.result.FreedBytes
	if err != nil {
		return err
	}
	if again.unannounced && p.Ordered {
		return fmt.Errorf("the parts of an unfinished backup stay: %w", errCannotRecord)
	}
	return nil
}

func (p *pruner) removeEndedDraft(ctx context.Context) error {
	name := draftName(p.series)
	draft, found, err := peekRegister[Draft](ctx, p.archive, name)
	live, _ := p.liveAttempts()
	if !found || live[draft.Backup.Attempt] {
		return err
	}
	return p.archive.removeAll(ctx, name, name)
}

// record writes a checkpoint with all that two surveys have found.
func (p *pruner) record(ctx context.Context) error {
	if err := p.survey(ctx); err != nil {
		return err
	}
	p.result.Backups = p.backups()
	name := checkpointName(p.series)
	if err := writeRegister(ctx, p.archive, name, p.nextCheckpoint(p.backups(), nil)); err != nil {
		return err
	}
	return p.archive.o.Strikes.Set(ctx, name, nil)
}

// planDeletions makes the first plan. It also finishes the deletions that an earlier pruner has begun.
func (p *pruner) planDeletions(ctx context.Context) (plan, error) {
	if err := p.survey(ctx); err != nil {
		return plan{}, err
	}
	chosen := map[Backup]bool{}
	for _, b := range sortedBackups(slices.Concat(p.Drop(p.backups()), p.ledger.Deleting)) {
		if slices.ContainsFunc(p.manifests[b.Object()], p.stillLocked) {
			p.result.Locked = append(p.result.Locked, b)
		} else {
			chosen[b] = true
		}
	}
	return p.plan(ctx, chosen)
}

func (p *pruner) stillLocked(o target.Object) bool {
	return !p.LockedSince.IsZero() && o.Modified.After(p.LockedSince)
}

// announce records a plan. If the target is too full for the abandoned attempts, the next plan finds that none is abandoned,
// and spares their packs.
func (p *pruner) announce(ctx context.Context, first *plan) error {
	if err := p.writeCheckpoint(ctx, first.keep, first.drop); err != nil {
		return err
	}
	if len(first.abandon) == 0 {
		return nil
	}
	abandoned := p.abandoned.with(first.abandon...).trimmed(p.sessions(nil))
	err := writeRegister(ctx, p.archive, abandonedName(p.series), abandoned)
	if errors.Is(err, scstore.ErrNoSpace) {
		p.unannounced = true
		return nil
	}
	return err
}

// writeCheckpoint records which backups stay, and which are about to be deleted. Without either, tidy may delete the pages. They
// are then struck out too, or a crash in tidy would leave the former checkpoint at a full target without the pages that it needs.
func (p *pruner) writeCheckpoint(ctx context.Context, kept, deleting []Backup) error {
	lost := namesOf(deleting, Backup.strikeName)
	if len(kept)+len(deleting) == 0 {
		for _, page := range p.ledger.pages() {
			lost = append(lost, pageStrikeName(page))
		}
	}
	return writeOrStrike(ctx, p.archive, checkpointName(p.series), p.nextCheckpoint(kept, deleting), lost)
}

// nextCheckpoint returns a checkpoint that replaces all pages of the journal but the last.
func (p *pruner) nextCheckpoint(kept, deleting []Backup) checkpoint {
	l := &p.ledger
	next := checkpoint{Kept: kept, Deleting: deleting, FirstPage: l.endPage, EndPage: l.endPage}
	if len(l.lastPage.Backups) > 0 {
		next.FirstPage--
	}
	if len(kept)+len(deleting) == 0 { // tidy may delete the pages
		next.EndPage = next.FirstPage
	}
	next.Settled = p.settled().trimmed(p.sessions(slices.Concat(kept, deleting, l.journal)))
	return next
}

// sessions returns the sessions of some backups, and of all packs.
func (p *pruner) sessions(backups []Backup) map[Session]bool {
	sessions := map[Session]bool{}
	for _, b := range backups {
		sessions[b.Session] = true
	}
	for _, id := range p.packIDs {
		sessions[id.Session] = true
	}
	return sessions
}

// dropBackups deletes manifests. Only a request for each of them shows that it is gone.
func (p *pruner) dropBackups(ctx context.Context, backups []Backup) error {
	var objects []target.Object
	for _, b := range backups {
		objects = append(objects, p.manifests[b.Object()]...)
	}
	locked, err := p.remove(ctx, objects)
	if err != nil {
		return err
	}
	for _, b := range p.backups() {
		if locked[b.Object()] {
			p.result.Locked = append(p.result.Locked, b)
			p.read[b] = reading{opened: true} // the ledger has vouched for it, so the next survey need not read it
		}
	}
	backups = slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool { return locked[b.Object()] })
	if err := p.archive.confirmGone(ctx, namesOf(backups, Backup.Object)); err != nil {
		return err
	}
	for _, b := range backups {
		p.read[b] = reading{gone: true}
	}
	p.result.Gone = backups
	return nil
}

// confirmGone returns an error if one of some objects exists. A stand-in for the target lacks them too, and may be there
// just before or just after the check. So they are asked for on both sides of it.
func (a *Archive) confirmGone(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	if err := a.checkAbsent(ctx, names); err != nil {
		return err
	}
	if err := a.Check(ctx); err != nil {
		return err
	}
	return a.checkAbsent(ctx, names)
}

func (a *Archive) checkAbsent(ctx context.Context, names []string) error {
	return inParallel(ctx, requestsAtOnce, names, func(ctx context.Context, name string) error {
		_, err := a.store.Get(ctx, target.Object{Name: name}, 0, 1)
		if errors.Is(err, scstore.ErrNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		return fmt.Errorf("the target has not listed or not deleted object %s: %w", name, scstore.ErrUnreachable)
	})
}

func namesOf(backups []Backup, name func(Backup) string) []string {
	names := make([]string, len(backups))
	for i, b := range backups {
		names[i] = name(b)
	}
	return names
}

// firstPack returns the name of the one pack that every backup has stored.
func (b Backup) firstPack() string { return PackID{Attempt: b.Attempt}.name(b.Series) }

// remove deletes objects, and returns the names of those that a lock protects.
func (p *pruner) remove(ctx context.Context, objects []target.Object) (locked map[string]bool, err error) {
	locked = map[string]bool{}
	var unlocked []target.Object
	for _, o := range objects {
		if p.stillLocked(o) {
			locked[o.Name] = true
		} else {
			unlocked = append(unlocked, o)
		}
	}
	if len(unlocked) == 0 {
		return locked, nil
	}
	refused, err := p.archive.store.Remove(ctx, unlocked)
	if err != nil {
		return nil, err
	}
	for _, o := range refused {
		locked[o.Name] = true
	}
	for _, o := range unlocked {
		if !locked[o.Name] {
			p.result.FreedBytes += o.Bytes
		}
	}
	return locked, nil
}

// sweep deletes the garbage of the second plan. It spares the attempts that the target does not show as abandoned (I4).
func (p *pruner) sweep(ctx context.Context, second *plan) error {
	if p.attemptNeedsDropped() {
		second.busy = true
		return nil
	}
	unannounced := setOf(second.abandon)
	garbage := slices.DeleteFunc(slices.Clone(second.garbage), func(o target.Object) bool { return unannounced[p.packIDs[o.Name].ID] })
	locked, err := p.remove(ctx, garbage)
	if err != nil {
		return err
	}
	if len(second.staleHolds) > 0 {
		if err := p.archive.holdsOf(p.series).remove(ctx, second.staleHolds...); err != nil {
			return err
		}
	}
	if p.KeepBases {
		second.busy = true
		return nil
	}
	unused := slices.DeleteFunc(second.unusedUses, func(use useMarker) bool { return unannounced[use.By.ID] })
	released, err := p.releaseBases(ctx, unused)
	if err != nil {
		return err
	}
	second.busy = second.busy || len(locked) > 0 || len(unannounced) > 0 || !released
	return nil
}

// attemptNeedsDropped reports whether a running attempt continues a backup whose manifest was just deleted. A writer of release 0.4
// confirms its parent only before it stores its own manifest, so the parent's packs have to stay.
func (p *pruner) attemptNeedsDropped() bool {
	for at := range p.attempts() {
		parent, _ := at.parent()
		if !p.abandoned.covers(at.ID) && slices.ContainsFunc(p.result.Gone, func(b Backup) bool { return b.ID == parent }) {
			return true
		}
	}
	return false
}

// tidy deletes the registers that are obsolete, and of a series that is empty all of them.
func (p *pruner) tidy(ctx context.Context, empty bool) error {
	obsolete, err := p.obsoleteRegisters(ctx, empty)
	if err != nil {
		return err
	}
	locked, err := p.archive.store.Remove(ctx, obsolete)
	if err != nil {
		return err
	}
	if !empty || len(locked) > 0 {
		return nil
	}
	return p.removeLastRegisters(ctx)
}

// obsoleteRegisters lists the replaced versions of registers, the remains of interrupted writes, and the pages that the checkpoint covers.
func (p *pruner) obsoleteRegisters(ctx context.Context, empty bool) ([]target.Object, error) {
	registers, err := p.archive.store.List(ctx, p.series.in(ledgerFolder))
	if err != nil {
		return nil, err
	}
	signs := map[string]string{}
	for _, o := range registers {
		if target.IsPartial(o.Name) {
			signs[o.Name] = fmt.Sprint(o.Bytes)
		}
	}
	silent := p.archive.partialRegisters.silent(p.series, signs)
	return slices.DeleteFunc(registers, func(o target.Object) bool {
		page, isPage := pageNumber(p.series, o.Name)
		obsolete := silent[o.Name] || o.Replaced && isRegister(p.series, o.Name) || isPage && (empty || page < p.ledger.FirstPage)
		return !obsolete
	}), nil
}

// removeLastRegisters deletes the checkpoint of an empty series, and what belongs to it. The pages must be gone first: without the
// checkpoint, a page would claim backups that were deleted.
func (p *pruner) removeLastRegisters(ctx context.Context) error {
	a, checkpoint := p.archive, checkpointName(p.series)
	var pages []string
	for _, page := range slices.Compact(append([]uint32{0, p.ledger.FirstPage}, p.ledger.pages()...)) {
		pages = append(pages, pageName(p.series, page))
	}
	if err := a.confirmGone(ctx, pages); err != nil {
		return err
	}
	if err := a.removeAll(ctx, p.series.in(ledgerFolder), checkpoint, abandonedName(p.series), draftName(p.series)); err != nil {
		return err
	}
	if len(p.ledger.struck) == 0 {
		return nil
	}
	if err := a.confirmGone(ctx, []string{checkpoint}); err != nil {
		return err
	}
	return a.o.Strikes.Set(ctx, checkpoint, nil)
}

// removeNames removes the markers that lead to an empty series: the listed ones, and those of the backups that it has had.
// A writer of another cluster may have begun the series anew meanwhile. It confirms its markers after its entry in the journal,
// so the journal is read after their removal, and they return if it has a backup (I4). A crash afterwards leaves a few registers.
func (p *pruner) removeNames(ctx context.Context) (stillEmpty bool, _ error) {
	markers, err := p.nameMarkers(ctx)
	if err != nil {
		return false, err
	}
	names := slices.Sorted(maps.Keys(markers))
	var failure error
	for _, name := range names {
		failure = p.archive.namesOf(markers[name].Name).remove(ctx, name)
		if failure != nil { // Some markers may be gone, so the journal is read all the same.
			break
		}
	}
	l, unread := p.archive.readLedger(ctx, p.series)
	if unread == nil && len(l.backups()) == 0 {
		return true, failure
	}
	for _, name := range names {
		failure = errors.Join(failure, p.archive.namesOf(markers[name].Name).add(ctx, time.Time{}, name))
	}
	return false, errors.Join(unread, failure)
}

// nameMarkers returns the markers of the series by the names of their objects.
func (p *pruner) nameMarkers(ctx context.Context) (map[string]nameMarker, error) {
	objects, err := p.archive.store.List(ctx, nameFolder)
	if err != nil {
		return nil, err
	}
	markers := map[string]nameMarker{}
	for _, o := range objects {
		if m, ok := parseName[nameMarker](o.Name); ok && m.Series == p.series {
			markers[o.Name] = m
		}
	}
	for _, b := range slices.Concat(p.result.Gone, p.ledger.journal) {
		m := nameMarker{b.Label.Name, p.series}
		markers[nameFolder+encodeName(m)] = m
	}
	return markers, nil
}
