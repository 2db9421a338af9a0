package api

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/api/job"
)

// PendingJob is a background job that is listed, and has no work yet. In between, its id can be stored where others
// look for it. Exactly one call of Go or Discard must follow.
type PendingJob struct {
	server      *Server
	ctx         context.Context // the job's own
	job         *job.Job
	kind, about string
}

// BeginJob begins a background job. It has the values of ctx but outlives it, and ends with the server. Errors: ErrBusy
// beyond job.MaxBackground; ErrClosed.
func (s *Server) BeginJob(ctx context.Context, kind, about string) (*PendingJob, error) {
	if !s.begin() {
		return nil, fmt.Errorf("the host is stopping: %w", scstore.ErrClosed)
	}
	ctx, j, err := s.jobs.here.BeginBackground(context.WithoutCancel(ctx), kind, about)
	if err != nil {
		s.handlers.Done()
		return nil, err
	}
	return &PendingJob{s, ctx, j, kind, about}, nil
}

// ID returns the job's id.
func (p *PendingJob) ID() string { return p.job.ID() }

// Discard forgets the job.
func (p *PendingJob) Discard() {
	p.job.Discard()
	p.server.handlers.Done()
}

// Go does the job's work in a goroutine, for which Server.Close waits. The channel gets the work's error once the job
// has ended, and need not be read.
func (p *PendingJob) Go(work func(context.Context, *job.Job) (Result, error)) <-chan error {
	ended := make(chan error, 1)
	go func() {
		defer p.server.handlers.Done()
		ended <- p.server.complete(p.ctx, p.job, p.kind, p.about, work)
	}()
	return ended
}

// RunningAt returns the ids of the jobs that run at a host, which is SITE/HOST. Errors: ErrNotFound if the cluster has
// no such host, or if it has a release without jobs; those of the connection.
func (s *Server) RunningAt(ctx context.Context, host string) (ids []string, err error) {
	if host == s.jobs.host {
		return s.jobs.here.Unfinished(), nil
	}
	list, err := askHost(ctx, &s.jobs, host, listJobs, jobsIn{string(job.Running)})
	for _, j := range list.Jobs {
		if !j.Ended() {
			ids = append(ids, j.ID)
		}
	}
	return ids, err
}

// JobAt returns a job of a host as it is now. Errors: ErrNotFound; those of RunningAt.
func (s *Server) JobAt(ctx context.Context, host, id string) (Job, error) {
	if host != s.jobs.host {
		return askHost(ctx, &s.jobs, host, getJob, waitingFor{ID: id})
	}
	now, cancel := context.WithCancel(ctx)
	cancel() // so that Wait does not wait
	i, err := s.jobs.here.Wait(now, id)
	return s.jobs.describe(i), err
}

// askHost calls an endpoint of one other host.
func askHost[In, Out any](ctx context.Context, s *jobs, host string, o *op[In, Out], in In) (none Out, _ error) {
	var others []Other
	if s.others != nil {
		others = s.others()
	}
	at := slices.IndexFunc(others, func(o Other) bool { return o.Name == host })
	if at < 0 {
		return none, fmt.Errorf("host %s: %w", host, scstore.ErrNotFound)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	c, err := others[at].API(ctx)
	if err != nil {
		return none, err
	}
	return o.call(ctx, c.Calls, in)
}
