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
	atMs, err := c.parseTime(req.At)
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
	list, err := c.candidates(ctx, p, shelves, req, atMs)
	if err != nil {
		return none, p.failed(err)
	} else if len(list) == 0 {
		return none, whyNone(p, shelves, req)
	} else if req.Of == api.SubjectVM && !list[0].preferred {
		return none, fmt.Errorf("its backup is that of a volume, and not of a virtual machine: %w", scstore.ErrInvalid)
	}
	newer := slices.DeleteFunc(shelves, func(s archive.Shelf) bool {
		return !slices.ContainsFunc(s.Backups, func(b archive.Backup) bool { return b.AtMs > list[0].AtMs && b.AtMs <= atMs })
	})
	if _, remark := withoutRelated(newer); remark != "" && req.ID == "" {
		warn("this may not be its last state: %s", remark)
	}
	for _, other := range list[1:] {
		if other.AtMs > list[0].AtMs || !list[0].own && other.label.Cluster != list[0].label.Cluster {
			warn("another %s of this name has a backup of %s, which --id %s restores", cmp.Or(other.label.Kind, archive.KindVolume), timeOf(other.AtMs).Format(time.RFC3339), other.ShortID())
		}
	}
	return list[0].Backup, nil
}

func whyNone(p *place, shelves []archive.Shelf, req api.RestoreBackup) error {
	if len(shelves) == 0 {
		return errNoBackup(p)
	}
	which := "no such backup"
	if req.At != "" {
		which = "no backup that is as old as " + req.At
	}
	_, remark := withoutRelated(shelves)
	return scstore.Hint(fmt.Errorf("it has %s under this name: %w", which, scstore.ErrNotFound), "%s", cmp.Or(remark, "list its backups with scstore backup ls "+shell.Operand(req.Name)))
}

// candidates returns one backup for each shelf that has a fitting one, the best first. That of a VM also fits the name of
// one of its disks, which has no backups of its own from the time that it is attached.
func (c *Catalog) candidates(ctx context.Context, p *place, shelves []archive.Shelf, req api.RestoreBackup, atMs int64) (list []candidate, _ error) {
	for _, s := range shelves {
		fitting := slices.DeleteFunc(slices.Clone(s.Backups), func(b archive.Backup) bool { return b.AtMs > atMs || cmp.Or(req.ID, b.ShortID()) != b.ShortID() })
		if len(fitting) == 0 {
			continue
		}
		b, l := fitting[len(fitting)-1], labelOf(&s)
		if s.Related {
			m, err := p.Manifest(ctx, b)
			if err != nil {
				return nil, err
			} else if !slices.ContainsFunc(m.Disks, func(d archive.Disk) bool { return d.Name == req.Name }) {
				continue
			}
			l.Kind = archive.KindVolume
		}
		list = append(list, candidate{b, l, l.Kind != archive.KindVolume || req.Of == api.SubjectVolume, s.Sample == nil || l.Cluster == c.clusterID()})
	}
	slices.SortFunc(list, func(a, b candidate) int {
		return cmp.Or(order.TrueFirst(a.preferred, b.preferred), order.TrueFirst(a.own, b.own), cmp.Compare(b.AtMs, a.AtMs))
	})
	return list, nil
}

// checkNewest returns an error if this cluster knows of a backup that the request means, and that the target has lost.
func (c *Catalog) checkNewest(ctx context.Context, p *place, req api.RestoreBackup, atMs int64, shelves []archive.Shelf) error {
	f, unknown := c.Families.Named(req.Name, req.Of)
	if unknown != nil {
		return nil //nolint:nilerr // then only the target knows its backups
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
