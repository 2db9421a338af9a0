package cloud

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
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
	"scstore/internal/frontend/openstack/seq"
)

// Jobs has the jobs of the cluster. *api.Server is one, and says more about the methods.
type Jobs interface {
	BeginJob(ctx context.Context, kind, about string) (*api.PendingJob, error)
	RunningAt(ctx context.Context, host string) (ids []string, err error)
	JobAt(ctx context.Context, host, id string) (api.Job, error)
}

// BeginJob begins a job with the caller's rights. It must be passed to runJob, or discarded.
func (c *Call) BeginJob(kind, about string) (*api.PendingJob, error) {
	j, err := c.Jobs.BeginJob(c.Ctx, kind, about)
	if errors.Is(err, scstore.ErrBusy) {
		return nil, Fail(http.StatusServiceUnavailable, "This host has too many jobs. Try again.")
	}
	return j, err
}

// RunJob gives a job its work, which goes on after the answer. It returns a channel for the outcome.
func (c *Call) RunJob(pending *api.PendingJob, work func(*Call) (api.Result, error)) <-chan error {
	inJob := *c
	inJob.Writer = nil
	return pending.Go(func(ctx context.Context, j *job.Job) (api.Result, error) {
		defer context.AfterFunc(inJob.Life, func() { j.Stop(scstore.ErrClosed) })()
		result, err := work(inJob.With(ctx))
		if err != nil && inJob.Life.Err() != nil {
			err = fmt.Errorf("host %s was stopped: %w", inJob.Host, scstore.ErrClosed)
		}
		return result, err
	})
}

// Ending is the end of a job.
type Ending struct {
	Request     string // of the action whose job it was
	At          time.Time
	Err         error
	Note        string
	Interrupted bool // its host ended
	Presumed    bool // its host does not answer, and may yet come back with the job still running
}

// JobSurvey asks hosts about their jobs. It reads the running jobs of a host once.
type JobSurvey struct {
	*Call
	running map[string]runningJobs // by host
}

type runningJobs struct {
	ids []string
	err error
}

// NewSurvey returns one that has asked no host yet.
func (c *Call) NewSurvey(ctx context.Context) *JobSurvey {
	return &JobSurvey{c.With(caller.As(ctx, "", caller.Rights{Cluster: scstore.RoleReader})), map[string]runningJobs{}}
}

// EndOf returns the end of a job; nil if it runs, or if a host is too slow to say. hosts are the host that began it,
// and then one that may have taken it over.
//
// Work without a job, such as that of release 0.2, has no id. It lasts until its host is lost. After a restart that
// host ends it, and knows it by the time at which it began.
func (s *JobSurvey) EndOf(id string, began time.Time, hosts ...string) *Ending {
	all, err := s.AllHosts()
	if err != nil {
		return nil
	}
	e := &Ending{At: Now(), Interrupted: true, Err: fmt.Errorf("host %s has restarted or was removed: %w", hosts[0], scstore.ErrClosed)}
	for _, name := range hosts {
		switch h, found := seq.Find(all, func(h api.Peer) bool { return h.Name == name }); {
		case !found:
		case h.Figures == nil && !h.Reachable:
			e.Presumed, e.Err = true, fmt.Errorf("host %s: %w", name, scstore.ErrUnreachable)
		case id == "":
			if name != s.Host || !began.Before(s.started) {
				return nil
			}
		default:
			if ended, err := s.endAt(PlaceOf(h), id); !errors.Is(err, scstore.ErrNotFound) {
				return ended
			}
		}
	}
	return e
}

// endAt returns the end of a job at one host; nil while it runs. Errors: ErrNotFound if the host does not have it.
func (s *JobSurvey) endAt(host, id string) (*Ending, error) {
	running, asked := s.running[host]
	if !asked {
		running.ids, running.err = s.Jobs.RunningAt(s.Ctx, host)
		s.running[host] = running
	}
	if running.err != nil || slices.Contains(running.ids, id) {
		return nil, running.err
	}
	j, err := s.Jobs.JobAt(s.Ctx, host, id)
	if err != nil || !j.Ended() || j.EndedAt == nil {
		return nil, err
	}
	e := &Ending{At: *j.EndedAt, Err: j.Err(), Note: MoveNote(cmp.Or(j.Result, &api.Result{}).Migration)}
	e.Interrupted = j.State == job.Broken || errors.Is(e.Err, scstore.ErrClosed)
	return e, nil
}

// MoveNote describes a move for its action; it is empty for nil.
func MoveNote(m *api.Migration) string {
	if m == nil {
		return ""
	}
	return fmt.Sprintf("moved from %s to %s in %.1f s, with a pause of %.0f ms", m.From, m.To, m.TotalMs/1000, m.PauseMs)
}
