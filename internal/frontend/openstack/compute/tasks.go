package compute

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// maxActions is how many a server remembers.
const maxActions = 20

// task is work on a server. A server has one at a time. Its record says which, and names the job (I3).
type task struct {
	name   string   // of the action
	state  string   // Task meanwhile
	from   []string // statuses in which it may begin
	to     string   // the host to which it moves
	change func(*server)

	// It has one of these.
	move *api.Migrate
	work func(c *cloud.Call, s *instance) error // it may change s.Actions[0].Note
}

var idle = []string{active, shutOff}

// fatalTasks leave a server in the state ERROR if they fail.
var fatalTasks = []string{spawning, rebuilding, rebooting, resetting, poweringOn, poweringOff}

func newAction(c *cloud.Call, name string, j *api.PendingJob) action {
	return action{Name: name, Request: c.Writer.Header().Get("X-Openstack-Request-Id"), User: c.UserID(c.User), Start: cloud.Now(), Job: j.ID()}
}

// remember adds the newest action.
func (s *server) remember(a action) {
	s.Actions = append([]action{a}, s.Actions[:min(len(s.Actions), maxActions-1)]...)
}

// subject returns the name under which jobs list a server. Its project decides who sees them.
func (s *server) subject() string {
	return cmp.Or(s.Machine, s.Project+"/"+cloud.Slug(s.Name, "server"))
}

// allows returns an error unless a task may begin.
func (s *instance) allows(t task) error {
	if is := s.status(); s.Task != "" || s.Deleter != "" || !slices.Contains(t.from, is) {
		return cloud.Conflict("Cannot %s instance %s while it is in the state %s.", t.name, s.ID, cmp.Or(s.Task, is))
	}
	return nil
}

// beginTask begins the job of a task, and puts both into the record, so that the next request sees them. It returns the
// server as it is then. The caller must pass the job to launch.
func beginTask(c *cloud.Call, s *instance, t task) (*instance, *api.PendingJob, error) {
	if err := s.allows(t); err != nil {
		return nil, nil, err
	}
	kind := t.name
	if t.move != nil {
		kind = api.JobMigrate
	}
	j, err := c.BeginJob(kind, s.subject())
	if err != nil {
		return nil, nil, err
	}
	begun := *s
	begun.server, err = serverTable.Update(c, s.server, func(r *server) error {
		r.settle(s.ended)
		if err := (&instance{server: *r, vm: s.vm, silent: s.silent}).allows(t); err != nil {
			return err
		}
		a := newAction(c, t.name, j)
		_, a.From = s.place()
		r.Task, r.TaskHost, r.Rest, a.To = t.state, c.Host, s.resting(), t.to
		if t.state == poweringOn || t.state == poweringOff || t.state == resetting {
			r.Rest = ""
		}
		if r.remember(a); t.change != nil {
			t.change(r)
		}
		return nil
	})
	if err != nil {
		j.Discard()
		return nil, nil, err
	}
	return &begun, j, nil
}

// launchTask gives a job the work of its task, and returns a channel for the outcome. The job copies its outcome into the
// record. If it cannot, readers ask the job, and the sweep writes the record.
func launchTask(c *cloud.Call, j *api.PendingJob, s *instance, t task) <-chan error {
	return c.RunJob(j, func(c *cloud.Call) (result api.Result, err error) {
		if t.move != nil {
			result.Migration, err = moveServer(c, s, t.to, *t.move)
		} else {
			job.NoReturn(c.Ctx) // half of a rebuild or a resize is worse than all of it
			err = t.work(c.With(job.Step(c.Ctx)), s)
		}
		if c.Life.Err() == nil {
			e := &cloud.Ending{Request: s.Actions[0].Request, At: cloud.Now(), Err: err, Note: cmp.Or(cloud.MoveNote(result.Migration), s.Actions[0].Note)}
			c.Note("end a task", recordEnd(c.With(context.WithoutCancel(c.Ctx)), s.server, e))
		}
		return result, err
	})
}

// startTask begins a task that goes on after the answer.
func startTask(c *cloud.Call, s *instance, t task) (any, error) {
	s, j, err := beginTask(c, s, t)
	if err == nil {
		launchTask(c, j, s, t)
	}
	return nil, err
}

// awaitTask carries out a task before the answer. It goes on if the client leaves.
func awaitTask(c *cloud.Call, s *instance, t task) error {
	s, j, err := beginTask(c, s, t)
	if err != nil {
		return err
	}
	return <-launchTask(c, j, s, t)
}

// recordEnd writes the end of a task into the record of its server.
func recordEnd(c *cloud.Call, s server, e *cloud.Ending) error {
	_, err := serverTable.Update(c, s, func(r *server) error { r.settle(e); return nil })
	return cloud.Gone(err)
}

// settle ends the task, if e is its end. e may be nil.
func (s *server) settle(e *cloud.Ending) {
	if e == nil || s.Task == "" || s.Actions[0].Request != e.Request {
		return
	}
	a := s.Actions[0]
	if a.Note = e.Note; a.Name == coldMigration && e.Err == nil {
		s.Before = new(s.Flavor)
	}
	// After an interruption a server that was complete has the state of its VM.
	fatal := slices.Contains(fatalTasks, s.Task) && (!e.Interrupted || s.Task == spawning || s.VM == "")
	s.end(a, e.At, e.Err, fatal)
}

// end ends the task of the newest action.
func (s *server) end(a action, at time.Time, failure error, fatal bool) {
	if a.End = at; failure != nil {
		a.Error = cloud.FaultOf(failure).Message
		a.Error = strings.ToValidUTF8(a.Error[:min(len(a.Error), 1<<10)], "")
	}
	s.Actions = append([]action{a}, s.Actions[1:]...) // tables share the old slice
	if s.Task, s.TaskHost = "", ""; fatal {
		s.Fault = a.Error
	}
}

func changeMachine(c *cloud.Call, s *instance, req api.ChangeVM) (api.VM, error) {
	return cloud.Insist(c, func() (api.VM, error) { return c.Service.ChangeVM(c.Ctx, s.Machine, req) })
}

// saveServer changes the record of a server during its task.
func saveServer(c *cloud.Call, s *instance, f func(*server)) error {
	f(&s.server)
	_, err := serverTable.Update(c, s.server, func(r *server) error { f(r); return nil })
	return err
}

// endedTasks returns the ends of the tasks that records still have, by server (I3).
func endedTasks(ctx context.Context, c *cloud.Call) map[string]*cloud.Ending {
	jobs, ended, behind := c.NewSurvey(ctx), map[string]*cloud.Ending{}, false
	for _, s := range seq.Where(serverTable.All(c), func(s server) bool { return s.Task != "" }) {
		a, hosts := s.Actions[0], []string{s.TaskHost}
		if a.Job != "" && a.To != "" && a.Name != evacuation { // the VM's host takes the job of a move over
			hosts = append(hosts, a.From)
		}
		if e := jobs.EndOf(a.Job, a.Start, hosts...); e != nil {
			e.Request, ended[s.ID], behind = a.Request, e, behind || !e.Presumed
		}
	}
	if behind { // as a rule the job has written its end, and this host has yet to apply that
		_ = jobs.CatchUp() // without a majority the jobs still say how they ended
	}
	return ended
}
