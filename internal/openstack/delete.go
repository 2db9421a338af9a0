package openstack

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/job"
)

func deleteServer(c *call, s *instance) (any, error) { return nil, c.beginDeletion(s) }

// errDeleting says that another job has begun to delete a server.
var errDeleting = errors.New("it is being deleted")

// beginDeletion begins the job that deletes a server, unless one runs.
func (c *call) beginDeletion(s *instance) error {
	if s.Deleter != "" && c.newSurvey(c.ctx).endOf(s.DeleteJob, s.Updated, s.Deleter) == nil {
		return nil
	}
	j, err := c.beginJob("delete", s.subject())
	if err != nil {
		return err
	}
	if _, err = c.servers.update(c, s.server, func(r *server) error {
		if r.Deleter != "" && r.DeleteJob != s.DeleteJob {
			return errDeleting
		}
		r.Deleter, r.DeleteJob = c.Host, j.ID()
		return nil
	}); err != nil {
		if j.Discard(); errors.Is(err, errDeleting) {
			return nil
		}
		return gone(err)
	}
	c.runJob(j, func(c *call) (api.Result, error) {
		job.NoReturn(c.ctx)
		return api.Result{}, c.with(job.Step(c.ctx)).destroy(s.server)
	})
	return nil
}

// taskPatience is how long a deletion waits for a task.
const taskPatience = 5 * time.Minute

// atRest returns a server once it has no task, or after taskPatience.
func (c *call) atRest(id string) (*instance, error) {
	for until := time.Now().Add(taskPatience); ; {
		f, err := c.fleet()
		s, _ := find(f.dropped, func(s *instance) bool { return s.ID == id })
		switch s = cmp.Or(s, f.byID[id]); {
		case s == nil:
			return nil, cmp.Or(err, missing("Instance", id))
		case s.Task == "" || time.Now().After(until):
			return s, nil
		case !c.sleep(pollPeriod):
			return nil, c.ctx.Err()
		}
	}
}

// destroy removes a server once its task has ended. A failure leaves it in the state ERROR.
func (c *call) destroy(r server) error {
	s, err := c.atRest(r.ID)
	switch {
	case err != nil:
		return gone(err) // the sweep tries again
	case s.stranded():
		return c.postponeDeletion(s)
	}
	if err = c.takeApart(s); err == nil {
		err = c.forget(s)
	}
	if err != nil && c.life.Err() == nil {
		_, unsaved := c.servers.update(c, r, func(r *server) error {
			r.settle(s.ended)
			r.Deleter, r.DeleteJob, r.Dropped = "", "", false
			r.remember(action{Name: "delete", Request: "req-" + newID(), User: c.userID(c.user), Start: now()})
			r.end(r.Actions[0], now(), err, true)
			return nil
		})
		c.note("delete a server", gone(unsaved))
	}
	return err
}

// postponeDeletion hides a server whose host does not answer, as Nova does. Its guest may still run, so the VM keeps
// its disks and ports until the sweep can remove it.
func (c *call) postponeDeletion(s *instance) error {
	if _, err := c.servers.update(c, s.server, func(r *server) error { r.Dropped = true; return nil }); err != nil {
		return gone(err)
	}
	return scstore.Hint(fmt.Errorf("remove virtual machine %q: host %s: %w", s.Machine, s.vm.Host, scstore.ErrUnreachable),
		"the server is deleted, and its VM follows once that host answers or is removed")
}

// takeApart removes the machine of a server and the cluster's ports. Disks that the door has made stay.
func (c *call) takeApart(s *instance) error {
	remove := func(k card) func(string) error {
		return func(network string) error {
			if s.vm != nil { // a running machine keeps its cards until it is removed
				return nil
			}
			return c.Service.DetachPort(c.elevated(scstore.RoleOperator), network, k.real.Name)
		}
	}
	for _, k := range s.cards {
		if err := c.disconnect(k.port, remove(k)); err != nil {
			return err
		}
	}
	if s.vm == nil {
		return nil
	}
	_, err := c.Service.RemoveVM(c.ctx, s.vm.Name, api.RemoveOptions{Force: true})
	return gone(err)
}

// forget removes the ports, disks and records of a server that has no machine any more.
func (c *call) forget(s *instance) (err error) {
	for _, p := range where(c.ports.all(), func(p port) bool { return p.Server == s.ID }) {
		err = errors.Join(err, c.release(p))
	}
	for _, id := range s.Ephemeral {
		err = errors.Join(err, c.dropDisk(s, id))
	}
	if s.Image != "" && s.Place != "" {
		err = errors.Join(err, c.dropDisk(s, s.Boot))
	}
	if err == nil {
		err = c.userData.remove(c, s.ID)
	}
	if err != nil {
		return err
	}
	return c.servers.remove(c, s.ID)
}

// dropDisk removes a former disk of a server. One with snapshots, or in another project by now, stays as a volume.
func (c *call) dropDisk(s *instance, id string) error {
	list, err := c.storedVolumes()
	v, found := find(list, func(v stored) bool { return v.ID == id })
	if err != nil || !found || v.Project != s.Project || len(c.snapshotsOf(v)) > 0 || v.user != nil && v.user.ID != s.ID {
		return err
	}
	return c.drop(v.volume)
}
