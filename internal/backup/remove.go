package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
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
	} else if err := c.Families.CatchUp(ctx); err != nil {
		return err
	}
	p, err := c.targets.named(req.Target)
	if err != nil {
		return err
	}
	chosen, err := c.chooseToRemove(ctx, p, req)
	if err != nil {
		return err
	}
	records, restoring := c.recordsAt(p), c.restoringFrom()
	for series, all := range chosen {
		r := cmp.Or(records[series], &recorded{})
		list := slices.DeleteFunc(slices.Clone(all), func(b archive.Backup) bool {
			return restoring[b] || r.policy.exists() && (r.anchors(b) || r.owns(b) && b.ClockMs > r.newest().Backup.ClockMs)
		})
		if out.InUse += len(all) - len(list); req.DryRun {
			out.Removed += len(list)
		} else if err := c.removeFrom(ctx, p, series, r, list, out); err != nil {
			return p.failed(err)
		}
	}
	return nil
}

// chooseToRemove returns the backups of a request by their series. That of an interrupted removal may have none left.
func (c *Catalog) chooseToRemove(ctx context.Context, p *place, req api.RemoveBackups) (map[archive.SeriesID][]archive.Backup, error) {
	beforeMs, err := parseTime(req.Before)
	if err != nil {
		return nil, err
	}
	shelves, err := c.shelves(ctx, p, req.Name, true)
	if err != nil {
		return nil, err
	}
	marked, err := p.Marked(ctx, req.Name)
	chosen := map[archive.SeriesID][]archive.Backup{}
	for i := 0; i < len(marked) && req.ID == ""; i++ {
		if !slices.ContainsFunc(shelves, func(s archive.Shelf) bool { return s.Newest().Series == marked[i] }) {
			chosen[marked[i]] = nil
		}
	}
	shelves, _ = withoutRelated(shelves)
	for _, s := range shelves {
		for _, b := range s.Backups {
			if b.AtMs < beforeMs && cmp.Or(req.ID, b.ShortID()) == b.ShortID() {
				chosen[b.Series] = append(chosen[b.Series], b)
			}
		}
	}
	if err == nil && len(chosen) == 0 && (len(shelves) == 0 || req.ID != "") {
		return nil, errNoBackup(p)
	}
	return chosen, p.failed(err)
}

// removeFrom deletes backups of one series. The log forgets its newest one first, so that it never names one that is gone.
func (c *Catalog) removeFrom(ctx context.Context, p *place, series archive.SeriesID, r *recorded, list []archive.Backup, out *api.BackupRemoval) error {
	if newest := r.newest(); slices.Contains(list, newest.Backup) && newest.LockedUntilMs > wallclock.Now().UnixMilli() {
		out.Locked++
		list = slices.DeleteFunc(list, func(b archive.Backup) bool { return b == newest.Backup })
	} else if slices.Contains(list, newest.Backup) {
		if err := c.dropRecord(ctx, &r.subject, false); err != nil {
			return err
		}
	}
	result, err := p.Prune(ctx, series, archive.PruneOptions{Now: c.Families.Now(), Finished: r.Sessions, Drop: func([]archive.Backup) []archive.Backup { return list }})
	out.Removed, out.Locked, out.InUse, out.FreedBytes = out.Removed+result.Removed, out.Locked+result.Locked, out.InUse+result.InUse, out.FreedBytes+result.FreedBytes
	return err
}
