package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/shell"
)

// The new location of a target may be a copy. That lacks the backups which were made while it was copied, and its objects
// have no locks. Its ledgers are as old as its backups, so nothing at the copy shows what is missing.

// relocation compares the new location of a target with the former one, and with the log.
type relocation struct {
	*state
	from *place
	// unreadable is why the former location could not be listed.
	unreadable error
	names      map[archive.Backup]string // of the backups that the new location must have
	lacking    []archive.Backup
}

// compare enters what a location lacks in its ledgers. It runs before the log has the new location, so that no crash can skip it,
// and again afterwards, for the backups that were made in between. Errors: those of the new location.
func (r *relocation) compare(ctx context.Context, to *place) error {
	const seriesAtOnce = 8
	r.learnFromLog()
	if r.unreadable == nil {
		r.unreadable = r.learnFromOriginal(target.Urgent(ctx))
	}
	bySeries := map[archive.SeriesID][]archive.Backup{}
	for b := range r.names {
		bySeries[b.Series] = append(bySeries[b.Series], b)
	}
	lacking := make([][]archive.Backup, len(bySeries))
	all, ctx := errgroup.WithContext(target.Urgent(ctx))
	all.SetLimit(seriesAtOnce)
	for i, series := range slices.SortedFunc(maps.Keys(bySeries), compareSeries) {
		backups := bySeries[series]
		slices.SortFunc(backups, func(a, b archive.Backup) int {
			return cmp.Or(cmp.Compare(a.ClockMs, b.ClockMs), cmp.Compare(a.Object(), b.Object()))
		})
		all.Go(func() (err error) {
			lacking[i], err = to.Expect(ctx, backups)
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return fmt.Errorf("compare the new location with the former one: %w", err)
	}
	r.lacking = slices.Concat(lacking...)
	return nil
}

func (r *relocation) learnFromLog() {
	for _, each := range r.recordsAt(r.from) {
		for _, a := range each.Anchors {
			r.names[a.Backup] = each.Name
		}
	}
}

func (r *relocation) learnFromOriginal(ctx context.Context) error {
	soon, cancel := context.WithTimeoutCause(ctx, currentTimeout, archive.ErrNoAnswer)
	defer cancel()
	if err := r.from.Check(soon); err != nil {
		return err
	}
	limited, cancel := context.WithTimeoutCause(ctx, pruneTimeout, archive.ErrNoAnswer)
	defer cancel()
	shelves, err := r.from.Shelves(limited, "")
	for _, s := range shelves {
		genuine, err := r.from.Genuine(limited, s.Backups)
		if err != nil {
			return err
		}
		for _, b := range genuine {
			r.names[b] = cmp.Or(labelOf(&s).Name, r.names[b])
		}
	}
	return err
}

// conclude follows the change of the log. It makes a problem of what is lacking, and returns the warnings of the command.
func (r *relocation) conclude(ctx context.Context, to *place) (warnings []string) {
	if to.ReadOnly {
		return []string{"this cluster only reads the target, so it has not compared the new location with the former one"}
	}
	if err := r.compare(ctx, to); err != nil {
		warnings = append(warnings, "backups of the last moments may be missing, so keep the original: "+err.Error())
	}
	var shelves []damagedShelf
	for _, b := range r.lacking {
		i := slices.IndexFunc(shelves, func(d damagedShelf) bool { return d.has(b) })
		if i < 0 {
			i, shelves = len(shelves), append(shelves, damagedShelf{Name: r.names[b]})
		}
		shelves[i].Backups++
		shelves[i].add(b, b.Object())
	}
	slices.SortFunc(shelves, func(a, b damagedShelf) int { return strings.Compare(a.Name, b.Name) })
	_ = r.changeVerdict(ctx, to, func(v *verdict) { // otherwise the next verification finds them in the ledgers
		for _, d := range shelves {
			v.note(d)
		}
		v.Asked++
	})
	return append(warnings, r.advice(shelves)...)
}

func (r *relocation) advice(shelves []damagedShelf) (sentences []string) {
	var names []string
	for _, d := range shelves {
		names = append(names, cmp.Or(d.Name, "a removed volume"))
	}
	if len(names) > 0 {
		sentences = append(sentences, fmt.Sprintf("the new location lacks %d of the backups of %s; copy the missing objects there, "+
			"without overwriting any", len(r.lacking), shell.Some(slices.Compact(names))))
	}
	if r.unreadable != nil {
		sentences = append(sentences, "the former location cannot be read, so the new one was only compared with the newest backups "+
			"of the volumes that the cluster still has")
	}
	return append(sentences, "if the new location is a copy, run scstore backup verify before you delete the original")
}

// awaitsLocks reports whether a target has moved since its backups were locked.
func (st *state) awaitsLocks(t *targetRecord) bool {
	return t.LockMs > 0 && !t.ReadOnly && st.verdictOn(t).LockedMoves != t.Moves
}

// lockAgain gives the backups of a shelf the locks that they got when they were made.
func (st *state) lockAgain(ctx context.Context, p *place, s *archive.Shelf) error {
	if p.LockMs == 0 || p.ReadOnly || labelOf(s).Cluster != st.clusterID() {
		return nil
	}
	now := st.History.Now()
	return p.LockAll(ctx, s.Backups, func(b archive.Backup) time.Time {
		until := archive.LockedUntil(timeOf(min(b.AtMs, now.UnixMilli())), milliseconds(p.LockMs))
		if until.Before(now.Add(time.Minute)) { // servers refuse a lock that has ended when it arrives
			return time.Time{}
		}
		return until
	})
}
