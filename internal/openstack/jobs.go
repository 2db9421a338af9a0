package openstack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/asker"
	"scstore/internal/job"
)

// Jobs has the jobs of the cluster. *api.Server is one, and says more about the methods.
type Jobs interface {
	BeginJob(ctx context.Context, kind, about string) (*api.PendingJob, error)
	RunningAt(ctx context.Context, host string) (ids []string, err error)
	JobAt(ctx context.Context, host, id string) (api.Job, error)
}

// beginJob begins a job with the caller's rights. It must be passed to runJob, or discarded.
func (c *call) beginJob(kind, about string) (*api.PendingJob, error) {
	j, err := c.Jobs.BeginJob(c.ctx, kind, about)
	if errors.Is(err, scstore.ErrBusy) {
		return nil, fail(http.StatusServiceUnavailable, "This host has too many jobs. Try again.")
	}
	return j, err
}

// runJob gives a job its work, which goes on after the answer. It returns a channel for the outcome.
func (c *call) runJob(pending *api.PendingJob, work func(*call) (api.Result, error)) <-chan error {
	inJob := *c
	inJob.w = nil
	return pending.Go(func(ctx context.Context, j *job.Job) (api.Result, error) {
		defer context.AfterFunc(inJob.life, func() { j.Stop(scstore.ErrClosed) })()
		result, err := work(inJob.with(ctx))
		if err != nil && inJob.life.Err() != nil {
			err = fmt.Errorf("host %s was stopped: %w", inJob.Host, scstore.ErrClosed)
		}
		return result, err
	})
}

// ending is the end of a job.
type ending struct {
	request     string // of the action whose job it was
	at          time.Time
	err         error
	note        string
	interrupted bool // its host ended
	presumed    bool // its host does not answer, and may yet come back with the job still running
}

// survey asks hosts about their jobs. It reads the running jobs of a host once.
type survey struct {
	*call
	running map[string]runningJobs // by host
}

type runningJobs struct {
	ids []string
	err error
}

func (c *call) newSurvey(ctx context.Context) *survey {
	return &survey{c.with(asker.As(ctx, "", asker.Rights{Cluster: scstore.RoleReader})), map[string]runningJobs{}}
}

// endOf returns the end of a job; nil if it runs, or if a host is too slow to say. hosts are the host that began it,
// and then one that may have taken it over.
//
// Work without a job, such as that of release ae9b4aa, has no id. It lasts until its host is lost. After a restart that
// host ends it, and knows it by the time at which it began.
func (s *survey) endOf(id string, began time.Time, hosts ...string) *ending {
	all, err := s.allHosts()
	if err != nil {
		return nil
	}
	e := &ending{at: now(), interrupted: true, err: fmt.Errorf("host %s has restarted or was removed: %w", hosts[0], scstore.ErrClosed)}
	for _, name := range hosts {
		switch h, found := find(all, func(h api.Peer) bool { return h.Name == name }); {
		case !found:
		case h.Figures == nil && !h.Reachable:
			e.presumed, e.err = true, fmt.Errorf("host %s: %w", name, scstore.ErrUnreachable)
		case id == "":
			if name != s.Host || !began.Before(s.started) {
				return nil
			}
		default:
			if ended, err := s.endAt(placeOf(h), id); !errors.Is(err, scstore.ErrNotFound) {
				return ended
			}
		}
	}
	return e
}

// endAt returns the end of a job at one host; nil while it runs. Errors: ErrNotFound if the host does not have it.
func (s *survey) endAt(host, id string) (*ending, error) {
	running, asked := s.running[host]
	if !asked {
		running.ids, running.err = s.Jobs.RunningAt(s.ctx, host)
		s.running[host] = running
	}
	if running.err != nil || slices.Contains(running.ids, id) {
		return nil, running.err
	}
	j, err := s.Jobs.JobAt(s.ctx, host, id)
	if err != nil || !j.Ended() || j.EndedAt == nil {
		return nil, err
	}
	e := &ending{at: *j.EndedAt, err: j.Err(), note: moveNote(cmp.Or(j.Result, &api.Result{}).Migration)}
	e.interrupted = j.State == job.Broken || errors.Is(e.err, scstore.ErrClosed)
	return e, nil
}

// endedTasks returns the ends of the tasks that records still have, by server (I3).
func (c *call) endedTasks(ctx context.Context) map[string]*ending {
	jobs, ended, behind := c.newSurvey(ctx), map[string]*ending{}, false
	for _, s := range where(c.servers.all(), func(s server) bool { return s.Task != "" }) {
		a, hosts := s.Actions[0], []string{s.TaskHost}
		if a.Job != "" && a.To != "" && a.Name != evacuation { // the VM's host takes the job of a move over
			hosts = append(hosts, a.From)
		}
		if e := jobs.endOf(a.Job, a.Start, hosts...); e != nil {
			e.request, ended[s.ID], behind = a.Request, e, behind || !e.presumed
		}
	}
	if behind { // as a rule the job has written its end, and this host has yet to apply that
		_ = jobs.catchUp() // without a majority the jobs still say how they ended
	}
	return ended
}
