package openstack

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/job"
)

const (
	maxActions   = 20 // that a server remembers
	busyPatience = 15 * time.Second
	pollPeriod   = 100 * time.Millisecond
)

// task is work on a server. A server has one at a time. Its record says which, and names the job (I3).
type task struct {
	name   string   // of the action
	state  string   // Task meanwhile
	from   []string // statuses in which it may begin
	to     string   // the host to which it moves
	change func(*server)

	// It has one of these.
	move *api.Migrate
	work func(c *call, s *instance) error // it may change s.Actions[0].Note
}

var idle = []string{active, shutOff}

// fatalTasks leave a server in the state ERROR if they fail.
var fatalTasks = []string{spawning, rebuilding, rebooting, resetting, poweringOn, poweringOff}

func (c *call) newAction(name string, j *api.PendingJob) action {
	return action{Name: name, Request: c.w.Header().Get("X-Openstack-Request-Id"), User: c.userID(c.user), Start: now(), Job: j.ID()}
}

// remember adds the newest action.
func (s *server) remember(a action) {
	s.Actions = append([]action{a}, s.Actions[:min(len(s.Actions), maxActions-1)]...)
}

// subject returns the name under which jobs list a server. Its project decides who sees them.
func (s *server) subject() string { return cmp.Or(s.Machine, s.Project+"/"+slug(s.Name, "server")) }

// allows returns an error unless a task may begin.
func (s *instance) allows(t task) error {
	if is := s.status(); s.Task != "" || s.Deleter != "" || !slices.Contains(t.from, is) {
		return conflict("Cannot %s instance %s while it is in the state %s.", t.name, s.ID, cmp.Or(s.Task, is))
	}
	return nil
}

// begin begins the job of a task, and puts both into the record, so that the next request sees them. It returns the
// server as it is then. The caller must pass the job to launch.
func (c *call) begin(s *instance, t task) (*instance, *api.PendingJob, error) {
	if err := s.allows(t); err != nil {
		return nil, nil, err
	}
	kind := t.name
	if t.move != nil {
		kind = api.JobMigrate
	}
	j, err := c.beginJob(kind, s.subject())
	if err != nil {
		return nil, nil, err
	}
	begun := *s
	begun.server, err = c.servers.update(c, s.server, func(r *server) error {
		r.settle(s.ended)
		if err := (&instance{server: *r, vm: s.vm, silent: s.silent}).allows(t); err != nil {
			return err
		}
		a := c.newAction(t.name, j)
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

// launch gives a job the work of its task, and returns a channel for the outcome. The job copies its outcome into the
// record. If it cannot, readers ask the job, and the sweep writes the record.
func (c *call) launch(j *api.PendingJob, s *instance, t task) <-chan error {
	return c.runJob(j, func(c *call) (result api.Result, err error) {
		if t.move != nil {
			result.Migration, err = c.move(s, t.to, *t.move)
		} else {
			job.NoReturn(c.ctx) // half of a rebuild or a resize is worse than all of it
			err = t.work(c.with(job.Step(c.ctx)), s)
		}
		if c.life.Err() == nil {
			e := &ending{request: s.Actions[0].Request, at: now(), err: err, note: cmp.Or(moveNote(result.Migration), s.Actions[0].Note)}
			c.note("end a task", c.with(context.WithoutCancel(c.ctx)).record(s.server, e))
		}
		return result, err
	})
}

// start begins a task that goes on after the answer.
func (c *call) start(s *instance, t task) (any, error) {
	s, j, err := c.begin(s, t)
	if err == nil {
		c.launch(j, s, t)
	}
	return nil, err
}

// await carries out a task before the answer. It goes on if the client leaves.
func (c *call) await(s *instance, t task) error {
	s, j, err := c.begin(s, t)
	if err != nil {
		return err
	}
	return <-c.launch(j, s, t)
}

// record writes the end of a task into the record of its server.
func (c *call) record(s server, e *ending) error {
	_, err := c.servers.update(c, s, func(r *server) error { r.settle(e); return nil })
	return gone(err)
}

// settle ends the task, if e is its end. e may be nil.
func (s *server) settle(e *ending) {
	if e == nil || s.Task == "" || s.Actions[0].Request != e.request {
		return
	}
	a := s.Actions[0]
	if a.Note = e.note; a.Name == coldMigration && e.err == nil {
		s.Before = new(s.Flavor)
	}
	// After an interruption a server that was complete has the state of its VM.
	fatal := slices.Contains(fatalTasks, s.Task) && (!e.interrupted || s.Task == spawning || s.VM == "")
	s.end(a, e.at, e.err, fatal)
}

// end ends the task of the newest action.
func (s *server) end(a action, at time.Time, failure error, fatal bool) {
	if a.End = at; failure != nil {
		a.Error = faultOf(failure).message
		a.Error = strings.ToValidUTF8(a.Error[:min(len(a.Error), 1<<10)], "")
	}
	s.Actions = append([]action{a}, s.Actions[1:]...) // tables share the old slice
	if s.Task, s.TaskHost = "", ""; fatal {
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

// save changes the record of a server during its task.
func (c *call) save(s *instance, f func(*server)) error {
	f(&s.server)
	_, err := c.servers.update(c, s.server, func(r *server) error { f(r); return nil })
	return err
}

// with returns the call with another context.
func (c *call) with(ctx context.Context) *call {
	other := *c
	other.ctx = ctx
	return &other
}

// within returns the call with a limit of time.
func (c *call) within(d time.Duration) (*call, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(c.ctx, d)
	return c.with(ctx), cancel
}
