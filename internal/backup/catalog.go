package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/shell"
)

// MaxSearches limits the listings and verifications that run at one host. Restores do not count.
const MaxSearches = 8

// Catalog lists, verifies and deletes what the targets have.
type Catalog struct {
	*state
	searches turn
}

// begin admits a search, and returns its targets. The caller ends the turn. Errors: ErrBusy, ErrNotFound.
func (c *Catalog) begin(ctx context.Context, target string) ([]*place, error) {
	c.look(ctx)
	places, err := c.targets.chosen(target)
	if err != nil {
		return nil, err
	}
	select {
	case c.searches <- struct{}{}:
		return places, nil
	default:
		return nil, fmt.Errorf("this host runs %d listings or verifications of backups already: %w", MaxSearches, scstore.ErrBusy)
	}
}

func describeBackup(target string, l archive.Label, b archive.Backup) api.Backup {
	return api.Backup{Name: l.Name, Kind: api.BackupKind(l.Kind), Target: target, ID: b.ShortID(), FullID: b.FullID(), Cluster: l.Cluster, At: timeOf(b.AtMs)}
}

// labelOf returns the label of a shelf; zero if none of its manifests can be read.
func labelOf(s *archive.Shelf) archive.Label { return cmp.Or(s.Sample, &archive.Manifest{}).Label }

// maySee reports whether the caller may see a backup. A tenant sees those of its project, and not those of an earlier project
// of the same name.
func (c *Catalog) maySee(ctx context.Context, l archive.Label) bool {
	rights := caller.RightsOf(ctx)
	return rights.SeesAll() || l.Project != "" && rights.Sees(l.Name) && c.families.ProjectID(l.Name) == l.Project
}

// shelves returns the backups of a name or a folder and the related ones, as far as the caller may see them.
func (c *Catalog) shelves(ctx context.Context, p *place, name string, exact bool) ([]archive.Shelf, error) {
	wanted := ""
	if exact {
		wanted = name
	}
	list, err := p.Shelves(target.Urgent(ctx), wanted)
	return slices.DeleteFunc(list, func(s archive.Shelf) bool {
		l := labelOf(&s)
		return !c.maySee(ctx, l) || s.Sample != nil && !s.Related && !within(l.Name, name)
	}), p.failed(err)
}

// withoutRelated returns the shelves that have the name which was asked for, and a sentence about the others.
func withoutRelated(shelves []archive.Shelf) (named []archive.Shelf, remark string) {
	var others []string
	for _, s := range shelves {
		if !s.Related {
			named = append(named, s)
		} else {
			others = append(others, cmp.Or(labelOf(&s).Name, "something whose manifests are damaged"))
		}
	}
	if slices.Sort(others); len(others) > 0 {
		remark = fmt.Sprintf("it has been renamed or has been a disk of a VM, so see also the backups of %s", shell.Some(slices.Compact(others)))
	}
	return named, remark
}

func isExact(name string) bool { return name != "" && !isFolder(name) }

// ListBackups is that of api.Backups. If it is asked for several targets, one that fails is a warning.
func (c *Catalog) ListBackups(ctx context.Context, q api.BackupQuery) (api.BackupList, error) {
	out := api.BackupList{Series: []api.BackupSeries{}}
	places, err := c.begin(ctx, q.Target)
	if q.Target == "" && errors.Is(err, scstore.ErrNotFound) {
		out.Warnings = []string{"the cluster has no backup target"}
		return out, nil
	} else if err != nil {
		return out, err
	}
	defer c.searches.end()
	for _, p := range places {
		if err := c.list(ctx, p, q.Name, &out); err != nil && len(places) == 1 {
			return api.BackupList{}, err
		} else if err != nil {
			out.Warnings = append(out.Warnings, err.Error())
		}
	}
	slices.SortStableFunc(out.Series, func(a, b api.BackupSeries) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

func (c *Catalog) list(ctx context.Context, p *place, name string, out *api.BackupList) error {
	const sizesAtOnce = 8
	shelves, err := c.shelves(ctx, p, name, isExact(name))
	if err != nil {
		return err
	}
	shelves, remark := withoutRelated(shelves)
	if remark != "" {
		out.Warnings = append(out.Warnings, remark)
	}
	series := make([]api.BackupSeries, len(shelves))
	sizes, ctx := errgroup.WithContext(target.Urgent(ctx))
	sizes.SetLimit(sizesAtOnce)
	for i, s := range shelves {
		if series[i] = c.describeShelf(p, &s, labelOf(&s).Name == name); s.Damage != nil {
			out.Warnings = append(out.Warnings, p.failed(s.Damage).Error())
		}
		sizes.Go(func() (err error) {
			series[i].StoredBytes, err = p.StoredBytes(ctx, s.Newest().Series)
			return err
		})
	}
	if err := sizes.Wait(); err != nil {
		return p.failed(err)
	}
	out.Series = append(out.Series, slices.DeleteFunc(series, func(s api.BackupSeries) bool { return s.Name == "" })...)
	return nil
}

func (c *Catalog) describeShelf(p *place, s *archive.Shelf, oneByOne bool) api.BackupSeries {
	m := cmp.Or(s.Sample, &archive.Manifest{})
	out := api.BackupSeries{Backup: describeBackup(p.Name, m.Label, s.Newest()), OldestAt: timeOf(s.Backups[0].AtMs), Count: len(s.Backups), OtherCluster: m.Cluster != c.clusterID()}
	if m.Lineage != nil {
		out.RestoredFrom = m.Lineage.Origin.Cluster
	}
	for _, d := range m.Disks {
		out.SizeBytes += d.LengthBytes
	}
	for i := 0; oneByOne && i < len(s.Backups); i++ {
		out.Backups = append(out.Backups, describeBackup(p.Name, m.Label, s.Backups[i]))
	}
	return out
}

// recorded is a subject that has backups.
type recorded struct {
	subject
	record
}

// recordsAt returns the subjects of this cluster that have backups or a draft at a target.
func (st *state) recordsAt(p *place) map[archive.SeriesID]*recorded {
	all := map[archive.SeriesID]*recorded{}
	for _, s := range st.subjects() {
		if s.target != p.Name {
			continue
		} else if r := st.recordOf(&s); len(r.Anchors) > 0 || r.Draft != noDraft {
			all[r.Series] = &recorded{s, r}
		}
	}
	return all
}

// lostNewest returns the damage if the target lacks the backup that the log knows as the newest of a subject.
func (st *state) lostNewest(ctx context.Context, r *recorded, shelves []archive.Shelf) (*archive.DamageError, error) {
	newest := r.newest().Backup
	if slices.ContainsFunc(shelves, func(s archive.Shelf) bool { return s.Newest().Series == r.Series && slices.Contains(s.Backups, newest) }) {
		return nil, nil
	}
	_, err := r.place.Manifest(ctx, newest)
	damage, is := errors.AsType[*archive.DamageError](err)
	if !is {
		return nil, err
	} else if now := st.recordOf(&r.subject); now.newest().Backup != newest { // it was pruned meanwhile
		return nil, nil
	}
	return damage, nil
}

func errNoBackup(p *place) error {
	return scstore.Hint(fmt.Errorf("target %s has no such backup: %w", p.Name, scstore.ErrNotFound), "list the target's backups with scstore backup ls --from %s", shell.Quote(p.Name))
}

// anyTime is later than any backup.
const anyTime = math.MaxInt64

// parseTime reads the time of a request. The empty text is anyTime. Errors: ErrInvalid.
func (st *state) parseTime(text string) (ms int64, err error) {
	if text == "" {
		return anyTime, nil
	}
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return 0, fmt.Errorf("time %.40q, want the form 2026-12-29T09:15:00Z: %w", text, scstore.ErrInvalid)
	} else if at.After(st.wallClock().Add(time.Minute)) {
		return 0, fmt.Errorf("%s is in the future: %w", text, scstore.ErrInvalid)
	}
	return at.UnixMilli(), nil
}
