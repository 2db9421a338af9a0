package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/control"
)

// RemoveBackups is that of api.Backups.
func (c *Catalog) RemoveBackups(ctx context.Context, req api.RemoveBackups) (api.BackupRemoval, error) {
	out := api.BackupRemoval{DryRun: req.DryRun}
	if err := c.remove(retry.Ensure(ctx), req, &out); err != nil {
		return api.BackupRemoval{}, fmt.Errorf("delete backups of %q: %w", req.Name, err)
	}
	return out, nil
}

func (c *Catalog) remove(ctx context.Context, req api.RemoveBackups, out *api.BackupRemoval) error {
	if given := slices.DeleteFunc([]bool{req.All, req.Before != "", req.ID != ""}, func(is bool) bool { return !is }); len(given) != 1 || req.Name == "" {
		return fmt.Errorf("want a name, and either all, a time or an id: %w", scstore.ErrInvalid)
	} else if err := control.CatchUp(ctx, c.Log); err != nil {
		return err
	}
	p, err := c.targets.writable(req.Target)
	if err != nil {
		return err
	}
	chosen, err := c.chooseToRemove(ctx, p, req)
	if err != nil {
		return err
	}
	records, restoring := c.recordsAt(p), c.restoringFrom()
	for _, series := range slices.SortedFunc(maps.Keys(chosen), compareSeries) {
		r := cmp.Or(records[series], &recorded{})
		if err := c.giveUpDraft(ctx, req, r); err != nil {
			return err
		}
		// Among several that have had the name, one that lives on under another name is hardly meant. Its policy expires these.
		bystander := len(chosen) > 1 && r.Name != req.Name
		list := slices.DeleteFunc(slices.Clone(chosen[series]), func(b archive.Backup) bool {
			return restoring[b] || r.policy.exists() && (bystander || r.anchors(b) || r.owns(b) && b.ClockMs > r.newest().Backup.ClockMs)
		})
		out.InUse += len(chosen[series]) - len(list)
		o := r.knowledge()
		o.Drop = func([]archive.Backup) []archive.Backup { return list }
		if o.Orphaned, err = c.hasOrphanedDraft(ctx, p, series, req); err != nil {
			return p.failed(err)
		} else if err := c.removeFrom(ctx, p, series, r, o, out); err != nil {
			return p.failed(afterRemovals(err, req, out.Removed))
		}
	}
	return nil
}

func compareSeries(a, b archive.SeriesID) int { return bytes.Compare(a[:], b[:]) }

// afterRemovals adds to the error of a removal what has been deleted all the same, and how to go on.
func afterRemovals(err error, req api.RemoveBackups, removed int) error {
	if removed > 0 {
		err = fmt.Errorf("%d of them are deleted, but their space is not freed: %w", removed, err)
	}
	if way := wayOut(err, req.Name, req.Target); way != "" {
		return scstore.Hint(err, "%s", strings.TrimPrefix(way, "; "))
	}
	return err
}

// chooseToRemove returns the backups of a request by their series. That of an interrupted removal may have none left.
func (c *Catalog) chooseToRemove(ctx context.Context, p *place, req api.RemoveBackups) (map[archive.SeriesID][]archive.Backup, error) {
	beforeMs, err := c.parseTime(req.Before)
	if err != nil {
		return nil, err
	}
	shelves, err := c.shelves(ctx, p, req.Name, true)
	if err != nil {
		return nil, err
	}
	marked, err := p.Marked(ctx, req.Name)
	if err != nil {
		return nil, p.failed(err)
	}
	chosen := map[archive.SeriesID][]archive.Backup{}
	for i := 0; i < len(marked) && req.ID == ""; i++ {
		if !slices.ContainsFunc(shelves, func(s archive.Shelf) bool { return s.Newest().Series == marked[i] }) {
			chosen[marked[i]] = nil
		}
	}
	if shelves, err = c.shelvesToRemove(shelves, req); err != nil {
		return nil, err
	}
	var ids []string
	for _, s := range shelves {
		if err := checkOlder(ctx, p, &s, beforeMs); err != nil {
			return nil, err
		}
		for _, b := range s.Backups {
			if b.AtMs < beforeMs && (req.ID == "" || b.HasID(req.ID)) {
				chosen[b.Series] = append(chosen[b.Series], b)
				ids = append(ids, b.FullID())
			}
		}
	}
	if req.ID != "" && len(ids) > 1 {
		return nil, scstore.Hint(fmt.Errorf("several backups have this short id: %s: %w", shell.Some(ids), scstore.ErrInvalid), "give one of the full ids")
	} else if len(chosen) == 0 && (len(shelves) == 0 || req.ID != "") {
		return nil, errNoBackup(p)
	}
	return chosen, nil
}

// checkOlder returns an error if a backup only seems to be from before a time, because its host's clock was behind.
func checkOlder(ctx context.Context, p *place, s *archive.Shelf, beforeMs int64) error {
	if beforeMs == anyTime {
		return nil
	}
	lines, err := p.Timelines(ctx, s)
	for _, line := range lines {
		for i := 1; i < len(line); i++ {
			if earlier, later := line[i-1], line[i]; earlier.AtMs >= beforeMs && later.AtMs < beforeMs {
				err := fmt.Errorf("a host's clock has gone back: backup %s is dated before that time, but was made after %s, which is not: %w", later.ShortID(), earlier.ShortID(), scstore.ErrInvalid)
				return scstore.Hint(err, "choose another time, or delete backups with --id")
			}
		}
	}
	return p.failed(err)
}

// shelvesToRemove returns the shelves that a request means. They are those of one cluster, or cleaning up after a rehearsal
// would delete the backups of production. Errors: ErrInvalid, ErrNotFound.
func (c *Catalog) shelvesToRemove(shelves []archive.Shelf, req api.RemoveBackups) ([]archive.Shelf, error) {
	shelves, _ = withoutRelated(shelves)
	shelves, err := c.ofCluster(shelves, req.Cluster)
	if clusters := c.clustersOf(shelves); len(clusters) > 1 && req.ID == "" {
		err := fmt.Errorf("%s have backups of this name: %w", strings.Join(clusters, " and "), scstore.ErrInvalid)
		return nil, scstore.Hint(err, "say whose backups to delete, with --cluster ID or --cluster this")
	}
	return those(shelves, func(s archive.Shelf) bool { return s.Sample != nil || req.Cluster == "" }), err
}

// giveUpDraft lets the removal of all backups include an interrupted one that no policy will continue.
func (c *Catalog) giveUpDraft(ctx context.Context, req api.RemoveBackups, r *recorded) error {
	if !req.All || r.Draft == noDraft || r.policy.exists() || !c.namesCluster(req.Cluster, c.clusterID()) {
		return nil
	} else if err := control.CatchUp(ctx, c.Log); err != nil {
		return err
	}
	// Its owner may have gone on while other series were pruned, and must not get an older record back.
	if now := c.recordOf(&r.subject); encode(now) != encode(r.record) || r.Draft == draftRunning && r.InUse() {
		return nil
	}
	if r.endAttempt(false); req.DryRun {
		return nil
	} else if r.Owner == "" {
		return c.dropRecord(ctx, &r.subject, false)
	}
	return c.storeRecord(ctx, &r.subject, &r.record, nil)
}

// hasOrphanedDraft reports whether the removal of all backups includes an interrupted one of a volume that this cluster has
// purged. Its record has gone with it.
func (c *Catalog) hasOrphanedDraft(ctx context.Context, p *place, series archive.SeriesID, req api.RemoveBackups) (bool, error) {
	if !req.All || !c.namesCluster(req.Cluster, c.clusterID()) {
		return false, nil
	}
	m, err := p.Drafted(ctx, series)
	if err != nil || m == nil || m.Cluster != c.clusterID() || m.Name != req.Name {
		return false, err
	} else if err := control.CatchUp(ctx, c.Log); err != nil {
		return false, err
	}
	r := c.recordsAt(p)[series]
	return r == nil || r.Draft == noDraft && len(r.Pending) == 0, nil
}

// removeFrom deletes the backups of one series that the options choose.
func (c *Catalog) removeFrom(ctx context.Context, p *place, series archive.SeriesID, r *recorded, o archive.PruneOptions,
	out *api.BackupRemoval,
) error {
	o.Ordered, o.DryRun = true, out.DryRun
	result, err := p.Prune(ctx, series, o)
	if !out.DryRun {
		c.recheckAfterDeletion(ctx, p, result.Gone)
	}
	out.Removed += len(result.Gone)
	out.Locked += len(result.Locked)
	out.InUse += result.InUse
	out.FreedBytes += result.FreedBytes
	if !out.DryRun && slices.Contains(result.Gone, r.newest().Backup) {
		err = errors.Join(err, c.stepBack(retry.Anew(ctx), &r.subject, &result))
	}
	return err
}

// stepBack follows the deletion of the backup that the log knows as the newest. The record then names the newest one that is
// left, so that the series goes on, and a later policy knows which backups are this cluster's. After a crash before it, the log
// names a backup that is gone, until the next one is made.
func (c *Catalog) stepBack(ctx context.Context, s *subject, result *archive.Pruned) error {
	r := c.recordOf(s)
	if !slices.Contains(result.Gone, r.newest().Backup) || len(r.Pending) > 0 {
		return nil
	}
	left := slices.DeleteFunc(slices.Clone(result.Backups), func(b archive.Backup) bool { return !r.owns(b) || slices.Contains(result.Gone, b) })
	if len(left) == 0 || s.Owner == "" {
		return c.dropRecord(ctx, s, false)
	}
	r.Anchors, r.Fingerprint = []anchor{{Backup: left[len(left)-1]}}, ""
	return c.storeRecord(ctx, s, &r, nil)
}
