package openstack

import (
	"errors"
	"slices"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/asker"
)

const sweepPeriod = 30 * time.Second

// sweep keeps mending what jobs have left undone, and removes the records of what other APIs have removed.
func (d *Door) sweep() {
	rights := asker.Rights{Cluster: scstore.RoleAdmin}
	c := &call{cloud: d.cloud, ctx: asker.As(d.life, "openstack", rights), token: token{user: "openstack", rights: rights}}
	for {
		wait := time.Second
		if c.catchUp() == nil {
			c.note("follow up on jobs", errors.Join(c.mendServers(), c.mendImages()))
			c.note("tidy its records", c.tidy())
			wait = sweepPeriod
		}
		if !c.sleep(wait) {
			return
		}
	}
}

// mendServers records the ends of tasks before their jobs are forgotten, and resumes deletions that have no job.
func (c *call) mendServers() error {
	if !slices.ContainsFunc(c.servers.all(), func(s server) bool { return s.Task != "" || s.Deleter != "" }) {
		return nil
	}
	f, err := c.fleet()
	for _, s := range slices.Concat(f.list, f.dropped) {
		if s.ended != nil && !s.ended.presumed {
			err = errors.Join(err, c.record(s.server, s.ended))
		}
		if s.Deleter != "" && (!s.Dropped || !s.stranded()) {
			err = errors.Join(err, c.beginDeletion(s))
		}
	}
	return err
}

// mendImages abandons the images whose data nobody writes any more.
func (c *call) mendImages() (err error) {
	jobs := c.newSurvey(c.ctx)
	for _, i := range where(c.images.all(), func(i image) bool { return i.Saver != "" }) {
		if jobs.endOf(i.Job, i.Began, i.Saver) != nil {
			err = errors.Join(err, c.abandon(i))
		}
	}
	return err
}

func (c *call) tidy() (err error) {
	for _, s := range where(c.servers.all(), func(s server) bool { return c.vanished(&s) }) {
		s.Image, s.Ephemeral = "", nil // its disks were kept, and become volumes
		err = errors.Join(err, c.forget(&instance{server: s}))
	}
	for _, p := range c.ports.all() {
		if _, found := c.servers.lookup(p.Server); p.Server != "" && !found && now().Sub(p.Updated) > sweepPeriod {
			err = errors.Join(err, c.releaseIfAlone(p))
		}
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(convert(c.ports.all(), func(p port) string { return p.Network })))) {
		err = errors.Join(err, c.wire(id))
	}
	return errors.Join(err, c.reap(), c.forgetProjects(), c.forgetCredentials())
}

// releaseIfAlone releases a port unless its server is a machine without a record.
func (c *call) releaseIfAlone(p port) error {
	if slices.ContainsFunc(c.segmentOf(p).real.Ports, func(other api.Port) bool { return other.Address == p.Address.String() }) {
		return nil
	}
	return c.release(p)
}

// forgetProjects removes what projects have left behind.
func (c *call) forgetProjects() error {
	for _, l := range where(c.networks.all(), func(n network) bool { return c.orphan(n.head) && n.VNI != 0 }) {
		if _, err := c.networks.update(c, l, func(n *network) error { n.Project = ""; return nil }); err != nil {
			return err
		}
	}
	for _, i := range where(c.images.all(), func(i image) bool { return c.orphan(i.head) && c.projectOf(c.pathOf(i.Volume)) != "" }) {
		if _, err := c.images.update(c, i, func(i *image) error { i.Project, i.Owner = c.projectOf(c.pathOf(i.Volume)), ""; return nil }); err != nil {
			return err
		}
	}
	for _, f := range where(c.floating.all(), func(f floating) bool { return c.orphan(f.head) }) {
		for _, to := range f.Forwardings {
			if err := c.unforward(f, to); err != nil {
				return err
			}
		}
		if err := c.point(f, ""); err != nil {
			return err
		}
	}
	return errors.Join(dropOrphans(c, c.servers), dropOrphans(c, c.userData), dropOrphans(c, c.families), dropOrphans(c, c.images), dropOrphans(c, c.networks),
		dropOrphans(c, c.pools), dropOrphans(c, c.ports), dropOrphans(c, c.groups), dropOrphans(c, c.routers), dropOrphans(c, c.floating), dropOrphans(c, c.credentials))
}

func (c *cloud) orphan(h head) bool { return h.Project != "" && c.projectID(h.Project) == "" }

func dropOrphans[T record](c *call, t *table[T]) (err error) {
	for _, v := range where(t.all(), func(v T) bool { return c.orphan(v.key()) }) {
		err = errors.Join(err, t.remove(c, v.key().ID))
	}
	return errors.Join(err, t.adopt(c))
}
