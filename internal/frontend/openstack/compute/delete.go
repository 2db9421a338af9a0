package compute

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
	"scstore/internal/frontend/openstack/volume"
)

func deleteServer(c *cloud.Call, s *instance) (any, error) { return nil, beginDeletion(c, s) }

// errDeleting says that another job has begun to delete a server.
var errDeleting = errors.New("it is being deleted")

// beginDeletion begins the job that deletes a server, unless one runs.
func beginDeletion(c *cloud.Call, s *instance) error {
	if s.Deleter != "" && c.NewSurvey(c.Ctx).EndOf(s.DeleteJob, s.Updated, s.Deleter) == nil {
		return nil
	}
	j, err := c.BeginJob("delete", s.subject())
	if err != nil {
		return err
	}
	if _, err = serverTable.Update(c, s.server, func(r *server) error {
		if r.Deleter != "" && r.DeleteJob != s.DeleteJob {
			return errDeleting
		}
		r.Deleter, r.DeleteJob = c.Host, j.ID()
		return nil
	}); err != nil {
		if j.Discard(); errors.Is(err, errDeleting) {
			return nil
		}
		return cloud.Gone(err)
	}
	c.RunJob(j, func(c *cloud.Call) (api.Result, error) {
		job.NoReturn(c.Ctx)
		return api.Result{}, destroy(c.With(job.Step(c.Ctx)), s.server)
	})
	return nil
}

// taskPatience is how long a deletion waits for a task.
const taskPatience = 5 * time.Minute

// atRest returns a server once it has no task, or after taskPatience.
func atRest(c *cloud.Call, id string) (*instance, error) {
	for until := time.Now().Add(taskPatience); ; {
		f, err := currentFleet(c)
		s, _ := seq.Find(f.dropped, func(s *instance) bool { return s.ID == id })
		switch s = cmp.Or(s, f.byID[id]); {
		case s == nil:
			return nil, cmp.Or(err, cloud.Missing("Instance", id))
		case s.Task == "" || time.Now().After(until):
			return s, nil
		case !c.Sleep(cloud.PollPeriod):
			return nil, c.Ctx.Err()
		}
	}
}

// destroy removes a server once its task has ended. A failure leaves it in the state ERROR.
func destroy(c *cloud.Call, r server) error {
	s, err := atRest(c, r.ID)
	switch {
	case err != nil:
		return cloud.Gone(err) // the sweep tries again
	case s.stranded():
		return postponeDeletion(c, s)
	}
	if err = takeApart(c, s); err == nil {
		err = forgetServer(c, s)
	}
	if err != nil && c.Life.Err() == nil {
		_, unsaved := serverTable.Update(c, r, func(r *server) error {
			r.settle(s.ended)
			r.Deleter, r.DeleteJob, r.Dropped = "", "", false
			r.remember(action{Name: "delete", Request: "req-" + cloud.NewID(), User: c.UserID(c.User), Start: cloud.Now()})
			r.end(r.Actions[0], cloud.Now(), err, true)
			return nil
		})
		c.Note("delete a server", cloud.Gone(unsaved))
	}
	return err
}

// postponeDeletion hides a server whose host does not answer, as Nova does. Its guest may still run, so the VM keeps
// its disks and ports until the sweep can remove it.
func postponeDeletion(c *cloud.Call, s *instance) error {
	if _, err := serverTable.Update(c, s.server, func(r *server) error { r.Dropped = true; return nil }); err != nil {
		return cloud.Gone(err)
	}
	return scstore.Hint(fmt.Errorf("remove virtual machine %q: host %s: %w", s.Machine, s.vm.Host, scstore.ErrUnreachable),
		"the server is deleted, and its VM will be deleted once that host answers or is removed")
}

// takeApart removes the VM of a server and the cluster's ports. Disks that this API has made stay.
func takeApart(c *cloud.Call, s *instance) error {
	remove := func(k attachedPort) func(string) error {
		return func(network string) error {
			if s.vm != nil { // a running VM keeps its cards until it is removed
				return nil
			}
			return c.Service.DetachPort(c.Elevated(scstore.RoleOperator), network, k.Native.Name)
		}
	}
	for _, k := range s.cards {
		if err := network.Disconnect(c, k.Port, remove(k)); err != nil {
			return err
		}
	}
	if s.vm == nil {
		return nil
	}
	r, err := c.Service.RemoveVM(c.Ctx, s.vm.Name, api.RemoveOptions{Force: true})
	for _, port := range r.KeptPorts { // in this API a port belongs to its server, and never to a volume
		if err == nil {
			err = cloud.Gone(c.Service.DetachPort(c.Elevated(scstore.RoleOperator), path.Dir(port), path.Base(port)))
		}
	}
	return cloud.Gone(err)
}

// forgetServer removes the ports, disks and records of a server that has no VM any more.
func forgetServer(c *cloud.Call, s *instance) (err error) {
	for _, p := range seq.Where(network.PortTable.All(c), func(p network.Port) bool { return p.Server == s.ID }) {
		err = errors.Join(err, network.Release(c, p))
	}
	for _, id := range s.Ephemeral {
		err = errors.Join(err, dropDisk(c, s, id))
	}
	if s.Image != "" && s.Place != "" {
		err = errors.Join(err, dropDisk(c, s, s.Boot))
	}
	if err == nil {
		err = userDataTable.Remove(c, s.ID)
	}
	if err == nil {
		err = rememberDeleted(c, &s.server)
	}
	if err != nil {
		return err
	}
	return serverTable.Remove(c, s.ID)
}

// dropDisk removes a former disk of a server. One with snapshots, or in another project by now, stays as a volume.
func dropDisk(c *cloud.Call, s *instance, id string) error {
	list, err := volume.All(c)
	v, found := seq.Find(list, func(v volume.Volume) bool { return v.ID == id })
	if err != nil || !found || v.Project != s.Project || len(volume.SnapshotsOf(c, v)) > 0 || v.Use != nil && v.Use.Server != s.ID {
		return err
	}
	return volume.DropVolume(c, v.Record)
}
