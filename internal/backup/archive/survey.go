package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore/internal/backup/target"
)

// surveyor gathers the evidence about one series. Each survey adds to it, since any listing may have left something out.
type surveyor struct {
	archive *Archive
	series  SeriesID
	evidence

	mu   sync.Mutex // guards read and runs while manifests are read
	runs map[Ref][]packInfo
}

func (a *Archive) newSurveyor(series SeriesID, o *PruneOptions) *surveyor {
	return &surveyor{archive: a, series: series, runs: map[Ref][]packInfo{},
		expected: o.Expected, finished: o.Finished, ended: setOf(o.Ended), running: setOf(o.Running), forgiving: o.Rebuild,
		orphaned:  o.Orphaned,
		manifests: map[string][]target.Object{}, packs: map[string][]target.Object{}, packIDs: map[string]PackID{},
		read: map[Backup]reading{}}
}

// survey lists packs before it reads the ledger. So the backup of each listed pack is known, or has not been entered yet.
func (s *surveyor) survey(ctx context.Context) (err error) {
	a := s.archive
	if err := a.Check(ctx); err != nil {
		return err
	} else if err := s.listPacks(ctx); err != nil {
		return err
	} else if err := s.listUses(ctx); err != nil {
		return err
	} else if s.ledger, err = a.auditLedger(ctx, s.series); err != nil {
		return err
	} else if err := s.list(ctx, manifestFolder, s.manifests); err != nil {
		return err
	} else if s.holds, err = a.holdsOf(s.series).indexed(ctx); err != nil {
		return err
	} else if s.abandoned, _, err = readRegister[watermarks](ctx, a, abandonedName(s.series)); err != nil && !isDamage(err) {
		return err
	}
	if a.planted(PlantTrustListings) {
		s.trustListings()
	}
	if err := s.readDoubtful(ctx); err != nil {
		return err
	}
	s.silent = a.watch.silent(s.series, s.signsOfLife())
	if a.planted(PlantTrustClock) {
		s.trustClock()
	}
	return nil
}

func (s *surveyor) list(ctx context.Context, folder string, into map[string][]target.Object) error {
	objects, err := s.archive.store.List(ctx, s.series.in(folder))
	maps.Copy(into, byName(objects))
	return err
}

func (s *surveyor) listPacks(ctx context.Context) error {
	err := s.list(ctx, packFolder, s.packs)
	for name := range s.packs {
		if _, parsed := s.packIDs[name]; parsed {
			continue
		} else if id, ok := parseName[PackID](name); ok {
			s.packIDs[name] = id
		}
	}
	return err
}

func (s *surveyor) listUses(ctx context.Context) error {
	objects, err := s.archive.store.List(ctx, useFolder)
	for _, o := range objects {
		if use, ok := parseName[useMarker](o.Name); ok && use.User == s.series && !slices.Contains(s.uses, use) {
			s.uses = append(s.uses, use)
		}
	}
	return err
}

// readDoubtful reads the manifests on which the listing and the ledger disagree.
func (s *surveyor) readDoubtful(ctx context.Context) error {
	unlisted := func(b Backup) bool { return len(s.manifests[b.Object()]) == 0 }
	if slices.ContainsFunc(s.backups(), unlisted) { // one listing that ends early is no reason for an alert
		if err := s.list(ctx, manifestFolder, s.manifests); err != nil {
			return err
		}
	}
	known := setOf(s.backups())
	doubtful := slices.Concat(s.ledger.Deleting, slices.DeleteFunc(s.backups(), func(b Backup) bool { return !unlisted(b) }))
	for name := range s.manifests {
		if stamp, ok := parseName[Stamp](name); ok && !known[Backup{s.series, stamp}] {
			doubtful = append(doubtful, Backup{s.series, stamp})
		}
	}
	doubtful = slices.DeleteFunc(sortedBackups(doubtful), func(b Backup) bool {
		_, read := s.read[b]
		return read
	})
	return s.readManifests(ctx, doubtful, false)
}

// readManifests adds readings to the evidence.
func (s *surveyor) readManifests(ctx context.Context, backups []Backup, withNeeds bool) error {
	return inParallel(ctx, requestsAtOnce, backups, func(ctx context.Context, b Backup) error {
		m, err := s.archive.Manifest(ctx, b)
		damage, _ := errors.AsType[*DamageError](err)
		r := reading{opened: err == nil, gone: damage != nil && damage.Missing}
		if err == nil && withNeeds {
			r.needs, err = s.needsOf(ctx, m)
		}
		if err != nil && !isDamage(err) {
			return err
		}
		r.damage = err
		s.mu.Lock()
		defer s.mu.Unlock()
		s.read[b] = r
		return nil
	})
}

func (s *surveyor) needsOf(ctx context.Context, m *Manifest) (*needs, error) {
	n := &needs{}
	for _, d := range m.Disks {
		n.boots = append(n.boots, d.Boot.Pack)
		for _, base := range d.Bases {
			n.bases = append(n.bases, base.Backup.Series)
		}
		for _, r := range d.Runs {
			packs, err := s.packsOf(ctx, r)
			if err != nil {
				return nil, err
			}
			n.packs = append(n.packs, packs)
		}
	}
	return n, nil
}

// packsOf reads the list of a run only once for most of the backups that share it.
func (s *surveyor) packsOf(ctx context.Context, r Run) (packs []packInfo, err error) {
	s.mu.Lock()
	packs, known := s.runs[r.Directory]
	s.mu.Unlock()
	if known {
		return packs, nil
	} else if packs, err = s.archive.packsOf(ctx, placedRun{s.series, r}); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs[r.Directory] = packs
	return packs, nil
}

// plan returns the plan for some chosen backups, after it has read the manifests that this needs.
func (s *surveyor) plan(ctx context.Context, chosen map[Backup]bool) (plan, error) {
	for {
		p := makePlan(&s.evidence, chosen)
		if len(p.unread) == 0 {
			return p, nil
		} else if err := s.readManifests(ctx, p.unread, true); err != nil {
			return plan{}, err
		}
	}
}

// signsOfLife returns, for each attempt, hold and partial file, a text that changes while it is in use. The target's times
// are only compared for equality.
func (s *surveyor) signsOfLife() map[string]string {
	signs, attempts := map[string]string{}, s.attempts()
	for _, sign := range attempts {
		signs[sign] = ""
	}
	maps.Copy(signs, s.holds)
	for _, objects := range []map[string][]target.Object{s.packs, s.manifests} {
		for name, versions := range objects {
			if id, isPack := s.packIDs[name]; isPack && attempts[id.Attempt] != "" && s.holds[name] == "" {
				signs[attempts[id.Attempt]] = max(signs[attempts[id.Attempt]], stateOf(versions))
			} else if target.IsPartial(name) {
				signs[name] = stateOf(versions)
			}
		}
	}
	return signs
}

func stateOf(versions []target.Object) string {
	newest := slices.MaxFunc(versions, func(x, y target.Object) int { return x.Modified.Compare(y.Modified) })
	return fmt.Sprint(newest.Name, newest.Bytes, newest.Modified.UnixNano())
}

// trustListings is PlantTrustListings.
func (s *surveyor) trustListings() {
	s.ledger.Kept, s.ledger.journal, s.expected = nil, nil, nil
}

// trustClock is PlantTrustClock.
func (s *surveyor) trustClock() {
	for name, versions := range s.packs {
		for sign := range s.signsOfLife() {
			s.silent[sign] = s.silent[sign] || strings.Contains(name, sign) && time.Since(versions[0].Modified) > Grace
		}
	}
}
