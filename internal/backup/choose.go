package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/base/order"
	"scstore/internal/base/shell"
)

// candidate is the best backup of one shelf for a restore.
type candidate struct {
	archive.Backup
	label archive.Label
	// preferred says that it is of the wanted kind, and own that it is of this cluster. A shelf that cannot be read has
	// both, so that its damage is an error and no reason to restore something older.
	preferred, own bool
}

// choose returns the backup that a request means. If several VMs or volumes have had the name, it prefers a VM, then one
// of this cluster, and then the newest. warn is told of the others. Errors: ErrNotFound, ErrInvalid, ErrCorrupt.
func (c *Catalog) choose(ctx context.Context, p *place, req api.RestoreBackup, warn func(string, ...any)) (none archive.Backup, err error) {
	atMs, err := parseTime(req.At)
	if err != nil {
		return none, err
	} else if req.Name == "" || req.At != "" && req.ID != "" || req.Of != "" && req.Of != api.SubjectVM && req.Of != api.SubjectVolume {
		return none, fmt.Errorf("want the name of a VM or a volume, and at most one of a time and an id: %w", scstore.ErrInvalid)
	}
	shelves, err := c.shelves(ctx, p, req.Name, true)
	if err == nil && req.ID == "" {
		err = c.checkNewest(ctx, p, req, atMs, shelves)
	}
	if err != nil {
		return none, err
	}
	list := c.candidates(shelves, req, atMs)
	if len(list) == 0 && len(c.candidates(shelves, api.RestoreBackup{ID: req.ID}, atMs)) > 0 {
		return none, fmt.Errorf("its backup is that of a volume, and not of a virtual machine: %w", scstore.ErrInvalid)
	} else if len(list) == 0 && len(shelves) > 0 && req.At != "" {
		return none, scstore.Hint(fmt.Errorf("it has no backup that is as old as %s: %w", req.At, scstore.ErrNotFound), "list its backups with scstore backup ls %s", shell.Operand(req.Name))
	} else if len(list) == 0 {
		return none, errNoBackup(p)
	}
	for _, other := range list[1:] {
		if other.AtMs > list[0].AtMs || !list[0].own && other.label.Cluster != list[0].label.Cluster {
			warn("another %s of this name has a backup of %s, which --id %s restores", cmp.Or(other.label.Kind, archive.KindVolume), timeOf(other.AtMs).Format(time.RFC3339), other.ShortID())
		}
	}
	return list[0].Backup, nil
}

// candidates returns one backup for each shelf that has a fitting one, the best first.
func (c *Catalog) candidates(shelves []archive.Shelf, req api.RestoreBackup, atMs int64) (list []candidate) {
	for _, s := range shelves {
		l, unknown := labelOf(&s), s.Sample == nil
		for _, b := range slices.Backward(s.Backups) {
			if b.AtMs <= atMs && cmp.Or(req.ID, b.ShortID()) == b.ShortID() && (req.Of != api.SubjectVM || l.Kind != archive.KindVolume) {
				list = append(list, candidate{b, l, l.Kind != archive.KindVolume || req.Of == api.SubjectVolume, unknown || l.Cluster == c.clusterID()})
				break
			}
		}
	}
	slices.SortFunc(list, func(a, b candidate) int {
		return cmp.Or(order.TrueFirst(a.preferred, b.preferred), order.TrueFirst(a.own, b.own), cmp.Compare(b.AtMs, a.AtMs))
	})
	return list
}

// checkNewest returns an error if this cluster knows of a backup that the request means, and that the target has lost.
func (c *Catalog) checkNewest(ctx context.Context, p *place, req api.RestoreBackup, atMs int64, shelves []archive.Shelf) error {
	f, unknown := c.Families.Named(req.Name, req.Of)
	if unknown != nil {
		return nil //nolint:nilerr // then only the target knows its backups
	} else if len(shelves) == 0 && f.Name != req.Name {
		return scstore.Hint(fmt.Errorf("it is a disk of a VM, and has no backups of its own: %w", scstore.ErrNotFound), "name the VM; with --volume, only its disks are restored")
	}
	s := c.subjectOf(f, p.Name)
	r := &recorded{s, c.recordOf(&s)}
	if len(r.Anchors) == 0 || r.newest().Backup.AtMs > atMs {
		return nil
	}
	lost, err := c.lostNewest(ctx, r, shelves)
	if lost != nil {
		return p.failed(lost)
	}
	return p.failed(err)
}
