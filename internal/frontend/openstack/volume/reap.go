package volume

import (
	"time"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
)

// In OpenStack an image, a volume or a snapshot can be deleted while others that were made of it stay. In scstore
// these are clones, which need their base. So what a client deletes is marked as dropped, which hides it at this
// API, and removed as soon as nothing is based on it.

// copyTime is for how long a helper snapshot or clone is kept before its copy begins.
const copyTime = time.Minute

// DropVolume hides a volume, and removes it once nothing is based on it.
func DropVolume(c *cloud.Call, v Record) error {
	if _, err := Table.Update(c, v, func(v *Record) error { v.Dropped = true; return nil }); err != nil {
		return err
	}
	c.Note("remove a volume", Reap(c))
	return nil
}

func dropSnapshot(c *cloud.Call, s snapshot) error {
	if _, err := snapshotTable.Update(c, s, func(s *snapshot) error { s.Dropped = true; return nil }); err != nil {
		return err
	}
	c.Note("remove a snapshot", Reap(c))
	return nil
}

// awaited reports whether a copy with an id, for which something was made at a time, may still need that.
func awaited(c *cloud.Call, id string, made time.Time) bool {
	if i, found := image.Table.Lookup(c, id); found {
		return i.Saver != ""
	}
	return id != "" && cloud.Now().Sub(made) < copyTime
}

// Reap removes what is dropped and no longer needed, and the records of what other APIs have removed.
func Reap(c *cloud.Call) error { return c.ReapWith(reapVolumes, image.Reap) }

func reapVolumes(c *cloud.Call, r *cloud.Reaper) {
	for _, v := range Table.All(c) {
		r.Try(api.KindVolume, c.PathOf(v.ID), v.Dropped && !awaited(c, v.For, v.Created), func() error { return Table.Remove(c, v.ID) })
	}
	for _, s := range snapshotTable.All(c) {
		name := c.PathOf(s.Volume)
		if name != "" {
			name += "@" + s.Label
		}
		r.Try(api.KindVolume, name, s.Dropped && !awaited(c, s.For, s.Created), func() error { return snapshotTable.Remove(c, s.ID) })
	}
}
