package archive

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/internal/backup/target"
)

// Deleting needs proof (I5). The obvious pruner lists the manifests and deletes each pack that none of them needs. But a
// listing can leave objects out without an error, anybody can store an object under a fitting name, and the target's
// clock can make a running backup look dead. So makePlan uses listings only to find candidates, and decides by this:
//
//   - Which backups exist is known from the ledger and the log. A listed manifest adds to them once it has been read with
//     the key. If one of them that stays is not listed, or cannot be read, nothing is deleted.
//   - What they need is known from their manifests and lists of packs, which are authenticated too.
//   - A pack may go only if its attempt is over: it has become a backup that is deleted, or it is recorded as abandoned.
//     A writer reads that record before it reports success, so a wrong guess about an attempt costs a repetition, and no backup.

// ErrLedgerLost says that a series has lost a part of its ledger. PruneOptions.Rebuild makes a new one.
var ErrLedgerLost = fmt.Errorf("the ledger of the backups is not complete: %w", scstore.ErrCorrupt)

// evidence is all that a pruner knows about a series.
type evidence struct {
	ledger    ledger
	abandoned watermarks
	// expected, finished and ended are as in PruneOptions.
	expected []Backup
	finished watermarks
	ended    map[ID]bool
	running  map[ID]bool
	orphaned bool

	manifests map[string][]target.Object // the versions that any listing has shown, by name
	packs     map[string][]target.Object
	packIDs   map[string]PackID // of those among packs that have the name of one
	uses      []useMarker       // by this series
	holds     markerIndex
	// silent has the attempts, holds and partial files that this process has seen unchanged for Grace, by their signs of life.
	silent map[string]bool

	read map[Backup]reading
	// forgiving says that a backup whose manifest was asked for and is gone may have been deleted without the ledger.
	forgiving bool
}

// reading is the outcome of a request for a manifest.
type reading struct {
	gone   bool
	damage error  // of the manifest, or of a list of packs
	opened bool   // the key has opened the manifest
	needs  *needs // nil unless they were read
}

// needs is what a backup has inherited.
type needs struct {
	packs [][]packInfo // backups share the lists of their runs
	boots []PackID
	bases []SeriesID
}

// plan is what a pruner may do. If unread is not empty, the rest is not decided yet.
type plan struct {
	unread []Backup // whose needs have to be added to the evidence

	keep, drop []Backup
	spared     int // chosen backups that a restore or an attempt needs
	// obstacle says why no pack may be deleted. Then the following are empty.
	obstacle error

	abandon    []ID
	garbage    []target.Object
	staleHolds []string
	unusedUses []useMarker
	busy       bool // an attempt or a restore may be running
}

// backups returns the authentic backups of the series, the oldest first. Those that are missing are among them.
func (e *evidence) backups() []Backup {
	list := e.ledger.backups()
	for _, b := range e.expected {
		if !e.ledger.Settled.covers(b.ID) && !e.ledger.isStruck(b) {
			list = append(list, b)
		}
	}
	if e.forgiving {
		list = slices.DeleteFunc(list, func(b Backup) bool { return e.read[b].gone && !slices.Contains(e.expected, b) })
	}
	for b, r := range e.read {
		if r.opened && !r.gone {
			list = append(list, b)
		}
	}
	return sortedBackups(list)
}

// strangers returns the listed manifests that neither the ledger nor the log knows, and that the key does not open.
func (e *evidence) strangers() (list []Backup) {
	known := setOf(e.backups())
	for b, r := range e.read {
		if !known[b] && !r.gone && !r.opened {
			list = append(list, b)
		}
	}
	return sortedBackups(list)
}

// settled covers the attempts that have become backups.
func (e *evidence) settled() watermarks {
	var ids []ID
	for _, b := range slices.Backward(slices.Concat(e.ledger.Deleting, e.backups())) { // so that most ids are covered already
		ids = append(ids, b.ID)
	}
	return e.ledger.Settled.with(ids...)
}

// attempts returns the attempts that have left packs or markers, but have not become backups, with the names of their signs of life.
func (e *evidence) attempts() map[Attempt]string {
	settled, found := e.settled(), map[Attempt]string{}
	for name, id := range e.packIDs {
		if e.holds[name] == "" {
			found[id.Attempt] = ""
		}
	}
	for _, use := range e.uses {
		found[use.By] = ""
	}
	for at := range found {
		if settled.covers(at.ID) {
			delete(found, at)
		} else {
			found[at] = encodeName(at)
		}
	}
	return found
}

// ancestors covers the attempts from which backups descend. Release 0.4 has deleted their manifests without a record.
func (e *evidence) ancestors(attempts map[Attempt]string) (found watermarks) {
	add := func(child Attempt) {
		if parent, has := child.parent(); has {
			found = found.with(parent)
		}
	}
	for _, b := range slices.Backward(e.backups()) {
		add(b.Attempt)
	}
	for _, at := range youngestFirst(attempts) {
		if found.covers(at.ID) {
			add(at)
		}
	}
	return found
}

func youngestFirst(attempts map[Attempt]string) []Attempt {
	return slices.SortedFunc(maps.Keys(attempts), func(x, y Attempt) int { return cmp.Compare(y.Number, x.Number) })
}

// liveAttempts returns the attempts and holds that may be running, and the attempts that are over.
func (e *evidence) liveAttempts() (live map[Attempt]bool, over []ID) {
	live = map[Attempt]bool{}
	attempts := e.attempts()
	ancestors := e.ancestors(attempts)
	continued := map[ID]bool{} // an interrupted attempt is silent while its child runs
	for _, at := range youngestFirst(attempts) {
		ended := e.orphaned || e.abandoned.covers(at.ID) || e.finished.covers(at.ID) || e.ended[at.ID] || ancestors.covers(at.ID)
		if ended || e.silent[attempts[at]] && !continued[at.ID] {
			over = append(over, at.ID)
		} else {
			parent, _ := at.parent()
			live[at], continued[parent] = true, true
		}
	}
	for name := range e.holds {
		if id, ok := parseName[PackID](name); ok && !e.silent[name] {
			live[id.Attempt] = true
		}
	}
	return live, over
}

// makePlan decides what may be deleted if the chosen backups are not wanted any more. It changes nothing.
func makePlan(e *evidence, chosen map[Backup]bool) (p plan) {
	live, over := e.liveAttempts()
	parents := map[ID]bool{}
	for at := range live {
		parent, _ := at.parent()
		parents[parent] = true
	}
	for _, b := range e.backups() {
		switch {
		case !chosen[b]:
			p.keep = append(p.keep, b)
		case parents[b.ID] && !e.read[b].gone:
			p.keep = append(p.keep, b)
			p.spared++
		default:
			p.drop = append(p.drop, b)
		}
	}
	for _, b := range e.strangers() {
		if chosen[b] {
			p.drop = append(p.drop, b)
		}
	}
	if p.obstacle = e.obstacle(p.keep, chosen); p.obstacle != nil {
		return p
	}
	n := e.needed(&p)
	if p.obstacle != nil || len(p.unread) > 0 {
		return p
	}
	for at := range live {
		if len(p.keep) == 0 && len(p.drop)+len(e.ledger.Deleting) > 0 && !e.running[at.ID] { // its series is being deleted as a whole
			over = append(over, at.ID)
			delete(live, at)
		}
	}
	p.busy = len(live) > 0
	e.collectGarbage(&p, n, live, over)
	return p
}

// obstacle returns what makes it uncertain which backups exist.
func (e *evidence) obstacle(keep []Backup, chosen map[Backup]bool) error {
	if err := e.ledger.lost(); err != nil && !e.forgiving {
		return err
	}
	ids := map[ID]bool{}
	for _, b := range keep {
		ids[b.ID] = true
		if r := e.read[b]; r.gone {
			return &LostBackupError{b, &DamageError{Object: b.Object(), Missing: true}}
		} else if len(e.manifests[b.Object()]) == 0 {
			return fmt.Errorf("the target's listings leave out object %s: %w", b.Object(), scstore.ErrUnreachable)
		}
	}
	for _, b := range e.strangers() {
		if !e.ledger.complete() && !ids[b.ID] && !chosen[b] { // it may be a damaged backup of release 0.4
			return &LostBackupError{b, e.read[b].damage}
		}
	}
	return nil
}

// LostBackupError names a backup that should stay, and of which nobody can tell what it needs.
type LostBackupError struct {
	Backup Backup
	Damage error
}

func (e *LostBackupError) Error() string {
	return fmt.Sprintf("backup %s cannot be read: %v", e.Backup.ShortID(), e.Damage)
}

// Unwrap returns ErrCorrupt.
func (*LostBackupError) Unwrap() error { return scstore.ErrCorrupt }

// needed is what the kept backups of a plan need.
type needed struct {
	backups map[ID]bool // with all their own packs and markers
	packs   map[PackID]bool
	bases   map[SeriesID]bool
}

// needed adds up the needs of the kept backups. It skips those whose parent is kept too (I3).
func (e *evidence) needed(p *plan) needed {
	n, counted := needed{map[ID]bool{}, map[PackID]bool{}, map[SeriesID]bool{}}, map[*packInfo]bool{}
	for _, b := range p.keep {
		n.backups[b.ID] = true
	}
	for _, b := range p.keep {
		r := e.read[b]
		if parent, has := b.parent(); !has || n.backups[parent] {
			continue
		} else if r.damage != nil {
			p.obstacle, p.unread = &LostBackupError{b, r.damage}, nil
			return n
		} else if r.needs == nil {
			p.unread = append(p.unread, b)
			continue
		}
		for _, list := range r.needs.packs {
			if len(list) == 0 || counted[&list[0]] {
				continue
			}
			counted[&list[0]] = true
			for _, pack := range list {
				n.packs[pack.Content.Pack] = true
			}
		}
		maps.Copy(n.packs, setOf(r.needs.boots))
		maps.Copy(n.bases, setOf(r.needs.bases))
	}
	return n
}

// collectGarbage adds to a plan the objects that neither its kept backups nor the live attempts need.
func (e *evidence) collectGarbage(p *plan, n needed, live map[Attempt]bool, over []ID) {
	p.abandon = slices.DeleteFunc(over, e.abandoned.covers)
	slices.SortFunc(p.abandon, compareIDs)
	for _, name := range slices.Sorted(maps.Keys(e.packs)) {
		id, isPack := e.packIDs[name]
		if isPack && e.holds[name] == "" && !n.packs[id] && !n.backups[id.ID] && !live[id.Attempt] || target.IsPartial(name) && e.silent[name] {
			p.garbage = append(p.garbage, e.packs[name]...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.manifests)) {
		if target.IsPartial(name) && e.silent[name] {
			p.garbage = append(p.garbage, e.manifests[name]...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.holds)) {
		if e.silent[name] {
			p.staleHolds = append(p.staleHolds, name)
		}
	}
	for _, use := range e.uses {
		if !n.bases[use.Base] && !n.backups[use.By.ID] && !live[use.By] {
			p.unusedUses = append(p.unusedUses, use)
		}
	}
}

func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, each := range list {
		set[each] = true
	}
	return set
}
