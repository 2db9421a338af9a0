package openstack

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/asker"
)

const (
	maxActions   = 20 // that a server remembers
	sweepPeriod  = 30 * time.Second
	busyPatience = 15 * time.Second
	pollPeriod   = 100 * time.Millisecond
)

// task is work on a server. A server has one at a time, and its record says which.
type task struct {
	name   string   // of the action
	state  string   // Task meanwhile
	from   []string // statuses in which it may begin
	fatal  bool     // a failure leaves the server in the state ERROR
	to     string   // the host to which it moves
	change func(*server)
	work   func(c *call, s *instance) error // it may change s.Actions[0].Note
}

var idle = []string{active, shutOff}

func (c *call) newAction(name string) action {
	return action{Name: name, Request: c.w.Header().Get("X-Openstack-Request-Id"), User: c.userID(c.user), Start: now()}
}

// begin puts a task into the record, so that the next request sees it. It returns the server as it is then.
func (c *call) begin(s *instance, t task) (*instance, error) {
	begun := *s
	var err error
	begun.server, err = c.servers.update(c, s.server, func(r *server) error {
		if is := (&instance{server: *r, vm: s.vm, silent: s.silent}).status(); r.Task != "" || r.Deleter != "" || !slices.Contains(t.from, is) {
			return conflict("Cannot %s instance %s while it is in the state %s.", t.name, s.ID, cmp.Or(r.Task, is))
		}
		a := c.newAction(t.name)
		_, a.From = s.place()
		r.Task, r.TaskHost, a.To = t.state, c.Host, t.to
		if r.Actions = slices.Insert(r.Actions[:min(len(r.Actions), maxActions-1)], 0, a); t.change != nil {
			t.change(r)
		}
		return nil
	})
	return &begun, err
}

// finish takes the task out of the record. It tries until the cluster has a majority again.
func (c *call) finish(s *server, t task, failure error) {
	if c.life.Err() != nil {
		return // the next start does it
	}
	for {
		_, err := c.servers.update(c, *s, func(r *server) error {
			if len(r.Actions) > 0 && r.Actions[0].Request == s.Actions[0].Request {
				r.end(s.Actions[0], failure, t.fatal)
			}
			return nil
		})
		if gone(err) == nil || faultOf(err).status != http.StatusServiceUnavailable || !c.sleep(time.Second) {
			c.note("end a task", gone(err))
			return
		}
	}
}

// end ends the task of the newest action.
func (s *server) end(a action, failure error, fatal bool) {
	if a.End = now(); failure != nil {
		a.Error = faultOf(failure).message
		a.Error = strings.ToValidUTF8(a.Error[:min(len(a.Error), 1<<10)], "")
	}
	if s.Actions[0], s.Task, s.TaskHost = a, "", ""; fatal {
		s.Fault = a.Error
	}
}

func (c *call) sleep(d time.Duration) (goOn bool) {
	select {
	case <-c.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// insist repeats a call for a while if another command has its machine. Clients change a server and its volumes at once.
func insist[T any](c *call, try func() (T, error)) (T, error) {
	for until := time.Now().Add(busyPatience); ; {
		if v, err := try(); !errors.Is(err, scstore.ErrBusy) || time.Now().After(until) || !c.sleep(pollPeriod) {
			return v, err
		}
	}
}

func (c *call) changeMachine(s *instance, req api.ChangeVM) (api.VM, error) {
	return insist(c, func() (api.VM, error) { return c.Service.ChangeVM(c.ctx, s.Machine, req) })
}

func (c *call) grow(volume string, sizeGiB int64) (api.Volume, error) {
	return insist(c, func() (api.Volume, error) { return c.Service.Resize(c.ctx, volume, sizeGiB*gib) })
}

// start begins a task that goes on after the answer.
func (c *call) start(s *instance, t task) (any, error) {
	err := c.hasRoom()
	if err == nil {
		s, err = c.begin(s, t)
	}
	if err == nil {
		c.run(s, t)
	}
	return nil, err
}

// run does the work of a task that has begun, after the answer.
func (c *call) run(s *instance, t task) {
	if err := c.later(func(c *call) { c.finish(&s.server, t, t.work(c, s)) }); err != nil {
		c.finish(&s.server, t, err)
	}
}

// do carries out a task before the answer. It goes on if the client leaves.
func (c *call) do(s *instance, t task) error {
	s, err := c.begin(s, t)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	if err := c.later(func(c *call) {
		err := t.work(c, s)
		c.finish(&s.server, t, err)
		done <- err
	}); err != nil {
		c.finish(&s.server, t, err)
		return err
	}
	return <-done
}

// save changes the record of a server during its task.
func (c *call) save(s *instance, f func(*server)) error {
	f(&s.server)
	_, err := c.servers.update(c, s.server, func(r *server) error { f(r); return nil })
	return err
}

var errInterrupted = errors.New("the host that did this has restarted")

// sweep ends the tasks that this host had before it started. Then it keeps mending what tasks have left undone, and
// removes the records of what other doors have removed.
func (d *Door) sweep() {
	rights := asker.Rights{Cluster: scstore.RoleAdmin}
	c := &call{cloud: d.cloud, ctx: asker.As(d.life, "openstack", rights), token: token{user: "openstack", rights: rights}}
	for began := now(); ; {
		wait := time.Second
		if c.catchUp() == nil {
			c.note("end what was interrupted", c.endInterrupted(began))
			c.note("tidy its records", c.tidy())
			wait = sweepPeriod
		}
		if !c.sleep(wait) {
			return
		}
	}
}

// endInterrupted ends the tasks of this host that began before a time.
func (c *call) endInterrupted(before time.Time) (err error) {
	for _, s := range c.servers.all() {
		if s.TaskHost == c.Host && s.Actions[0].Start.Before(before) {
			c.finish(&s, task{fatal: s.VM == ""}, errInterrupted)
		}
		if s.Deleter == c.Host && s.Updated.Before(before) {
			err = errors.Join(err, c.later(func(c *call) { c.destroy(s.ID) }))
		}
	}
	for _, i := range where(c.images.all(), func(i image) bool { return i.Saver == c.Host && i.Began.Before(before) }) {
		err = errors.Join(err, c.abandon(i))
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
	return errors.Join(err, c.reap(), c.forgetProjects())
}

// releaseIfAlone releases a port unless its server is a machine without a record.
func (c *call) releaseIfAlone(p port) error {
	if slices.ContainsFunc(c.lanWith(p.Network).real.Ports, func(other api.Port) bool { return other.Address == p.Address.String() }) {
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
		dropOrphans(c, c.pools), dropOrphans(c, c.ports), dropOrphans(c, c.groups), dropOrphans(c, c.routers), dropOrphans(c, c.floating))
}

func (c *cloud) orphan(h head) bool { return h.Project != "" && c.projectID(h.Project) == "" }

func dropOrphans[T record](c *call, t *table[T]) (err error) {
	for _, v := range where(t.all(), func(v T) bool { return c.orphan(v.key()) }) {
		err = errors.Join(err, t.remove(c, v.key().ID))
	}
	return errors.Join(err, t.adopt(c))
}

// within returns the call with a limit of time.
func (c *call) within(d time.Duration) (*call, context.CancelFunc) {
	limited := *c
	ctx, cancel := context.WithTimeout(c.ctx, d)
	limited.ctx = ctx
	return &limited, cancel
}
