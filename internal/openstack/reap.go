package openstack

import (
	"errors"
	"time"

	"scstore"
	"scstore/internal/api"
)

// In OpenStack an image, a volume or a snapshot can be deleted while others that were made of it stay. In scstore
// these are clones, which need their base. So what a client deletes is marked as dropped, which hides it at this
// door, and removed as soon as nothing is based on it.

const (
	copyTime   = time.Minute     // for which a helper snapshot or clone is kept before its copy begins
	removeTime = 5 * time.Second // after which a removal is left to the next sweep: its owner may be lost
)

func (c *call) drop(v volume) error {
	if _, err := c.volumes.update(c, v, func(v *volume) error { v.Dropped = true; return nil }); err != nil {
		return err
	}
	c.note("remove a volume", c.reap())
	return nil
}

func (c *call) dropSnapshot(s snapshot) error {
	if _, err := c.snapshots.update(c, s, func(s *snapshot) error { s.Dropped = true; return nil }); err != nil {
		return err
	}
	c.note("remove a snapshot", c.reap())
	return nil
}

// awaited reports whether a copy with an id, for which something was made at a time, may still need that.
func (c *call) awaited(id string, made time.Time) bool {
	if i, found := c.images.lookup(id); found {
		return i.Saver != ""
	}
	return id != "" && now().Sub(made) < copyTime
}

// reap removes what is dropped and no longer needed, and the records of what other doors have removed.
func (c *call) reap() error {
	c.reaping.Lock()
	defer c.reaping.Unlock()
	for {
		r := reaper{call: c}
		for _, v := range c.volumes.all() {
			r.try(api.KindVolume, c.pathOf(v.ID), v.Dropped && !c.awaited(v.For, v.Created), func() error { return c.volumes.remove(c, v.ID) })
		}
		for _, s := range c.snapshots.all() {
			name := c.pathOf(s.Volume)
			if name != "" {
				name += "@" + s.Label
			}
			r.try(api.KindVolume, name, s.Dropped && !c.awaited(s.For, s.Created), func() error { return c.snapshots.remove(c, s.ID) })
		}
		for _, i := range where(c.images.all(), func(i image) bool { return i.Volume != "" || i.Dropped }) {
			r.try(api.KindImage, c.pathOf(i.Volume), i.Dropped, func() error { return c.images.remove(c, i.ID) })
		}
		if r.err != nil || !r.progress {
			return r.err
		}
	}
}

// reaper is one round of reap.
type reaper struct {
	*call
	progress bool
	err      error
}

// try removes something if it is dropped, and its record if it is gone. Its name is empty then.
func (r *reaper) try(kind api.Kind, name string, dropped bool, forget func() error) {
	var err error
	if name != "" {
		if !dropped {
			return
		}
		limited, cancel := r.within(removeTime)
		defer cancel()
		if _, err = r.Service.Remove(limited.elevated(scstore.RoleOperator), kind, name, api.RemoveOptions{}); limited.ctx.Err() != nil {
			return
		}
	}
	if gone(err) == nil {
		err, r.progress = forget(), true
	}
	if !errors.Is(err, scstore.ErrBusy) && !errors.Is(err, scstore.ErrUnreachable) {
		r.err = errors.Join(r.err, err)
	}
}
