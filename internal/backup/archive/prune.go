package archive

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore/internal/backup/target"
)

// Grace is how long an unfinished attempt counts as alive after it has stored its last pack.
const Grace = 24 * time.Hour

// PruneOptions says what to delete of a series.
type PruneOptions struct {
	Now time.Time
	// Drop chooses among the backups, the oldest of which comes first.
	Drop func([]Backup) []Backup
	// Finished are backups that are known to be complete, and so are the earlier ones of their sessions. Without this knowledge
	// the packs of a deleted backup may stay for Grace.
	Finished []ID
	// LockedFor is the least time for which objects are locked. No deletion of a younger one is attempted.
	LockedFor time.Duration
}

// Pruned is the result of Prune.
type Pruned struct {
	Backups    []Backup // that remain, the oldest first
	Removed    int
	Locked     int // backups that were chosen, and stay because of Object Lock
	InUse      int // backups that were chosen, and stay because a restore or an unfinished backup needs them
	FreedBytes int64
	// Sessions are those that have backups, or packs that are younger than Grace.
	Sessions map[Session]bool
}

// pruner is one call of Prune.
type pruner struct {
	*Archive
	PruneOptions
	series   SeriesID
	finished map[Session]uint32
	result   *Pruned
}

// inventory is what a series has at the target.
type inventory struct {
	packs, manifests []target.Object
	backups          []Backup
	listed           map[ID]bool
	alive            map[Attempt]bool // attempts that may still store a manifest
}

// Prune deletes backups of a series, and then all that the others do not need. It may be interrupted anywhere, and may run
// at the same time as any writer or pruner of any cluster (I4). Errors: a *DamageError if it cannot know what is needed.
func (a *Archive) Prune(ctx context.Context, series SeriesID, o PruneOptions) (Pruned, error) {
	p := &pruner{a, o, series, map[Session]uint32{}, &Pruned{Sessions: map[Session]bool{}}}
	for _, id := range o.Finished {
		p.finished[id.Session] = id.Number
	}
	if err := a.Check(ctx); err != nil {
		return Pruned{}, err
	}
	before, err := p.survey(ctx)
	if err != nil {
		return Pruned{}, err
	}
	after, err := p.dropBackups(ctx, before)
	if err == nil {
		p.result.Backups, err = after.backups, p.sweep(ctx, after)
	}
	return *p.result, err
}

// survey lists packs before manifests. So the manifest of each listed pack is listed too, or has not been stored yet.
func (p *pruner) survey(ctx context.Context) (inv inventory, err error) {
	if inv.packs, err = p.store.List(ctx, p.series.in(packFolder)); err == nil {
		inv.manifests, err = p.store.List(ctx, p.series.in(manifestFolder))
	}
	inv.backups, inv.listed, inv.alive = backupsAmong(p.series, inv.manifests), map[ID]bool{}, map[Attempt]bool{}
	for _, b := range inv.backups {
		inv.listed[b.ID], p.finished[b.Session], p.result.Sessions[b.Session] = true, max(p.finished[b.Session], b.Number), true
	}
	for _, o := range inv.packs {
		if id, ok := parseName[PackID](o.Name); ok && p.recent(o) {
			if p.result.Sessions[id.Session] = true; id.Number > p.finished[id.Session] {
				inv.alive[id.Attempt] = true
			}
		}
	}
	return inv, err
}

func (p *pruner) recent(o target.Object) bool { return p.Now.Sub(o.Modified) < Grace }

// dropBackups deletes manifests, and returns the inventory afterwards.
func (p *pruner) dropBackups(ctx context.Context, inv inventory) (inventory, error) {
	parents, versions := map[ID]bool{}, byName(inv.manifests)
	for attempt := range inv.alive {
		id, _ := attempt.parent()
		parents[id] = true
	}
	var doomed []target.Object
	chosen := slices.DeleteFunc(p.Drop(slices.Clone(inv.backups)), func(b Backup) bool {
		if parents[b.ID] {
			p.result.InUse++
		} else {
			doomed = append(doomed, versions[b.Object()]...)
		}
		return parents[b.ID]
	})
	if len(doomed) == 0 {
		return inv, nil
	} else if _, err := p.remove(ctx, doomed); err != nil {
		return inv, err
	}
	after, err := p.survey(ctx)
	p.result.Removed = len(slices.DeleteFunc(slices.Clone(chosen), func(b Backup) bool { return after.listed[b.ID] }))
	p.result.Locked = len(chosen) - p.result.Removed
	return after, err
}

// remove deletes objects, and reports whether all of them are gone.
func (p *pruner) remove(ctx context.Context, objects []target.Object) (gone bool, err error) {
	unlocked := slices.DeleteFunc(slices.Clone(objects), func(o target.Object) bool { return p.LockedFor > 0 && p.Now.Sub(o.Modified) < p.LockedFor })
	if len(unlocked) == 0 {
		return len(objects) == 0, nil
	}
	locked, err := p.store.Remove(ctx, unlocked)
	stays := byName(locked)
	for _, o := range unlocked {
		if stays[o.Name] == nil && err == nil {
			p.result.FreedBytes += o.Bytes
		}
	}
	return err == nil && len(locked) == 0 && len(unlocked) == len(objects), err
}

// needs is what the backups of a series have inherited.
type needs struct {
	mu    sync.Mutex
	runs  map[Ref]bool
	packs map[PackID]bool
	bases map[SeriesID]bool
}

// mark finds what the backups need beyond their own packs. It skips those whose parent is listed too (I3).
func (p *pruner) mark(ctx context.Context, inv inventory) (*needs, error) {
	n := &needs{runs: map[Ref]bool{}, packs: map[PackID]bool{}, bases: map[SeriesID]bool{}}
	heirs := slices.DeleteFunc(slices.Clone(inv.backups), func(b Backup) bool {
		parent, has := b.parent()
		return !has || inv.listed[parent]
	})
	return n, inParallel(ctx, requestsAtOnce, heirs, func(ctx context.Context, b Backup) error {
		m, err := p.Manifest(ctx, b)
		if err != nil {
			return err
		}
		for _, r := range n.addManifest(m) {
			packs, err := p.packsOf(ctx, placedRun{p.series, r})
			if err != nil {
				return err
			}
			n.addPacks(packs)
		}
		return nil
	})
}

// addManifest returns the runs that no other manifest has had.
func (n *needs) addManifest(m *Manifest) (unread []Run) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, d := range m.Disks {
		n.packs[d.Boot.Pack] = true
		for _, base := range d.Bases {
			n.bases[base.Backup.Series] = true
		}
		for _, r := range d.Runs {
			if !n.runs[r.Directory] {
				n.runs[r.Directory], unread = true, append(unread, r)
			}
		}
	}
	return unread
}

func (n *needs) addPacks(list []packInfo) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range list {
		n.packs[p.Content.Pack] = true
	}
}

// sweep deletes the packs and the bases that nothing needs.
func (p *pruner) sweep(ctx context.Context, inv inventory) error {
	for attempt := range inv.alive {
		if parent, has := attempt.parent(); has && !inv.listed[parent] {
			return nil // it may have confirmed its parent just before that was deleted, and nobody knows what it needs
		}
	}
	n, err := p.mark(ctx, inv)
	if err != nil {
		return err
	}
	packsGone, err := p.remove(ctx, p.garbage(inv, n.packs))
	if err != nil {
		return err
	}
	basesGone, err := p.releaseBases(ctx, inv, n.bases)
	if err == nil && packsGone && basesGone && len(inv.backups)+len(inv.alive) == 0 {
		err = p.removeNames(ctx)
	}
	return err
}

func (p *pruner) garbage(inv inventory, inherited map[PackID]bool) []target.Object {
	return slices.DeleteFunc(slices.Concat(inv.packs, inv.manifests), func(o target.Object) bool {
		if id, isPack := parseName[PackID](o.Name); isPack {
			return inherited[id] || inv.listed[id.ID] || inv.alive[id.Attempt]
		}
		return !strings.HasSuffix(o.Name, target.PartialSuffix) || p.recent(o)
	})
}

// releaseBases withdraws the markers that the series does not need any more. If one is the last of its base, the base
// goes first, so that a crash leaves no base that nobody looks at again.
func (p *pruner) releaseBases(ctx context.Context, inv inventory, inherited map[SeriesID]bool) (allGone bool, err error) {
	markers, err := p.store.List(ctx, useFolder)
	if err != nil {
		return false, err
	}
	unused := map[SeriesID][]target.Object{}
	for _, o := range markers {
		m, ok := parseName[useMarker](o.Name)
		alive := inv.alive[m.By] || p.recent(o) && m.By.Number > p.finished[m.By.Session]
		if ok && m.User == p.series && !inherited[m.Base] && !inv.listed[m.By.ID] && !alive {
			unused[m.Base] = append(unused[m.Base], o)
		}
	}
	allGone = true
	for base, own := range unused {
		ofBase := &pruner{p.Archive, p.PruneOptions, base, map[Session]uint32{}, p.result}
		done, err := ofBase.dropBase(ctx, byName(own))
		if allGone = allGone && done; done && err == nil {
			_, err = p.store.Remove(ctx, own)
		}
		if err != nil {
			return false, err
		}
	}
	return allGone, nil
}

// dropBase deletes the series of a base unless it has other markers than some. It reports whether these may go.
func (p *pruner) dropBase(ctx context.Context, except map[string][]target.Object) (done bool, err error) {
	used := func() (bool, error) {
		markers, err := p.store.List(ctx, useFolder+p.series.String())
		return slices.ContainsFunc(markers, func(o target.Object) bool { return except[o.Name] == nil }), err
	}
	inv, err := p.survey(ctx)
	if err != nil {
		return false, err
	}
	for _, objects := range [][]target.Object{inv.manifests, inv.packs} {
		if inUse, err := used(); inUse || err != nil {
			return true, err
		} else if gone, err := p.remove(ctx, objects); !gone {
			return false, err
		}
	}
	return true, nil
}

// removeNames removes the markers that lead to an empty series.
func (p *pruner) removeNames(ctx context.Context) error {
	markers, err := p.store.List(ctx, nameFolder)
	if err == nil {
		_, err = p.remove(ctx, slices.DeleteFunc(markers, func(o target.Object) bool { return !strings.HasSuffix(o.Name, p.series.String()) }))
	}
	return err
}
