package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
	"scstore/internal/base/retry"
)

// Other is another host of the cluster.
type Other struct {
	Name string
	// API connects to the host. Errors: ErrNotFound if it has a release without jobs.
	API func(ctx context.Context) (*Client, error)
}

// jobs has the jobs of this host, and asks the others for theirs.
type jobs struct {
	here   *job.Registry
	host   string
	others func() []Other
	tell   func(context.Context, Event)
	show   func(context.Context, Job) Job
}

// outliving carries out a job that goes on when the client of its request goes away. It ends with the
// server.
func (s *Server) outliving(r *http.Request, kind string, work func(context.Context, *job.Job) (Result, error)) error {
	return s.carryOut(context.WithoutCancel(r.Context()), r, kind, func(ctx context.Context, j *job.Job) (Result, error) {
		defer context.AfterFunc(r.Context(), func() {
			if s.life.Err() == nil {
				s.log.Info("a client is gone, and its job goes on", "job", j.ID(), "kind", kind, "about", r.PathValue("name"))
			}
		})()
		return work(ctx, j)
	})
}

// carryOut carries out a job, and keeps what comes of it.
func (s *Server) carryOut(ctx context.Context, r *http.Request, kind string, work func(context.Context, *job.Job) (Result, error)) error {
	return s.runJob(ctx, r.Header.Get(jobHeader), kind, r.PathValue("name"), func(ctx context.Context, j *job.Job) (Result, error) {
		return work(retry.Begin(ctx, limitOf(r.Header), func(what string) {
			j.Waiting(what)
			retry.Tell(r.Context(), what)
		}), j)
	})
}

// RunJob carries out a job that has no request of its own. It ends with ctx, and with the server.
func (s *Server) RunJob(ctx context.Context, kind, about string, work func(ctx context.Context, progress func(done, total int64)) (Result, error)) error {
	return s.runJob(ctx, "", kind, about, func(ctx context.Context, j *job.Job) (Result, error) {
		return work(retry.Part(ctx, j.Waiting), j.Progress)
	})
}

// runJob registers a job while its work runs. id may be empty.
func (s *Server) runJob(ctx context.Context, id, kind, about string, work func(context.Context, *job.Job) (Result, error)) error {
	ctx, j, err := s.jobs.here.Begin(ctx, id, kind, about)
	if err != nil {
		return err
	}
	return s.complete(ctx, j, kind, about, work)
}

// complete does the work of a job that has begun, and ends the job.
func (s *Server) complete(ctx context.Context, j *job.Job, kind, about string, work func(context.Context, *job.Job) (Result, error)) error {
	defer j.End(job.Failed, nil) // if work panics
	defer context.AfterFunc(s.life, func() { j.Stop(context.Cause(s.life)) })()
	result, err := work(ctx, j)
	if _, host := caller.Host(ctx); host && errors.Is(err, scstore.ErrFenced) {
		j.Elsewhere(true) // that host finds the owner
	}
	state, kept := outcomeOf(result, err)
	if j.End(state, kept) {
		e := Event{
			Kind: EventJob, Subject: about, Text: fmt.Sprintf("job %s (%s) has ended: %s", j.ID(), strings.TrimSpace(kind+" "+about), state),
			Fields: map[string]string{"job": j.ID(), "kind": kind, "state": string(state)},
		}
		if j.IsDryRun() {
			e.Text, e.Fields["dry_run"] = e.Text+" (a dry run, which changed nothing)", "true"
		}
		s.jobs.tell(ctx, e)
	}
	return err
}

// outcome is what the registry keeps of a job that has ended.
type outcome struct {
	Result *Result `json:"result,omitempty"`
	Error  *Error  `json:"error,omitempty"`
}

func outcomeOf(result Result, err error) (job.State, json.RawMessage) {
	state, o := job.Done, outcome{Result: &result}
	if err != nil {
		o.Result = nil
	} else if result.Evacuation != nil {
		err = result.Evacuation.Err()
	} else if result.Departure != nil {
		err = result.Departure.Err()
	} else if result.Site != nil {
		err = result.Site.Err()
	}
	if err != nil {
		e, _ := NewError(err)
		state, o.Error = job.Failed, &e
		if e.Code == CodeCancelled {
			state = job.Cancelled
		}
	}
	text, err := json.Marshal(o)
	if err != nil {
		return state, nil // the client has the same problem with its answer
	}
	return state, text
}

// errClientGone ends an attached job whose client has hung up.
var errClientGone = fmt.Errorf("the client went away before the end: %w", scstore.ErrUnreachable)

// attached carries out a job whose work are the client's own bytes: it ends with the request. gone is its error if
// the client hangs up.
func (s *Server) attached(r *http.Request, kind string, gone error, work func(context.Context, *job.Job) (Result, error)) error {
	return s.carryOut(r.Context(), r, kind, func(ctx context.Context, j *job.Job) (Result, error) {
		result, err := work(ctx, j)
		switch why := context.Cause(ctx); {
		case err == nil || why == nil:
		case why == context.Canceled: //nolint:errorlint // the cause of a request that has ended, and no other
			err = fmt.Errorf("%s %q: %w", kind, r.PathValue("name"), gone)
		default:
			err = fmt.Errorf("%s %q: %w", kind, r.PathValue("name"), why)
		}
		return result, err
	})
}

// describe converts a job of this host.
func (s *jobs) describe(i job.Info) Job {
	var o outcome
	_ = json.Unmarshal(i.Outcome, &o) // without an outcome there is nothing to add
	i.Outcome = nil
	return Job{Info: i, Host: s.host, Result: o.Result, Failure: o.Error}
}

func (s *Server) listJobs(r *http.Request, in jobsIn) (JobList, error) {
	list, state := JobList{Jobs: []Job{}}, job.State(in.State)
	if err := oneOf("state", state, job.States); err != nil {
		return list, err
	}
	for _, i := range s.jobs.here.List() {
		if state == "" || i.State == state {
			list.Jobs = append(list.Jobs, s.jobs.describe(i))
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()
	for _, a := range ask(ctx, &s.jobs, func(ctx context.Context, c *Client) (JobList, error) {
		return listJobs.call(ctx, c.Calls, in)
	}) {
		switch {
		case a.err == nil:
			list.Jobs = append(list.Jobs, a.value.Jobs...)
		case !errors.Is(a.err, scstore.ErrNotFound): // else it has a release without jobs
			list.Silent = append(list.Silent, a.host)
		}
	}
	list.Jobs = slices.DeleteFunc(list.Jobs, func(j Job) bool { return !caller.RightsOf(ctx).Sees(j.About) })
	for i, j := range list.Jobs {
		list.Jobs[i] = s.jobs.show(ctx, j)
	}
	slices.SortStableFunc(list.Jobs, func(a, b Job) int { return a.BegunAt.Compare(b.BegunAt) })
	return list, nil
}

func (s *Server) job(r *http.Request, in waitingFor) (Job, error) {
	ctx := r.Context()
	if in.Wait < 0 || in.Wait > MaxJobWait {
		return Job{}, fmt.Errorf("wait %s, want up to %s: %w", in.Wait, MaxJobWait, scstore.ErrInvalid)
	}
	if err := s.jobs.allow(ctx, in.ID, reader); err != nil {
		return Job{}, err
	}
	v, err := s.jobs.get(ctx, in.ID, in.Wait)
	return s.jobs.show(ctx, v), err
}

func (s *Server) cancelJob(r *http.Request, in byID) (Job, error) {
	ctx := r.Context()
	if err := s.jobs.allow(ctx, in.ID, operator); err != nil {
		return Job{}, err
	}
	v, err := s.jobs.find(ctx, in.ID, 0, s.jobs.here.Cancel, func(ctx context.Context, c *Client) (Job, error) { return c.CancelJob(ctx, in.ID) })
	return s.jobs.show(ctx, v), err
}

// allow checks the caller's role for the subject of a job. Errors: ErrDenied; those of find.
func (s *jobs) allow(ctx context.Context, id string, want scstore.Role) error {
	rights := caller.RightsOf(ctx)
	if rights.Cluster >= want {
		return nil
	}
	j, err := s.get(ctx, id, 0)
	switch {
	case err != nil:
		return err
	case !rights.Sees(j.About):
		return job.NotFound(id)
	case j.About == "":
		return caller.NeedCluster(ctx, want)
	}
	return caller.Need(ctx, want, j.About)
}

// get returns a job of any host when it has ended, or after wait.
func (s *jobs) get(ctx context.Context, id string, wait time.Duration) (Job, error) {
	return s.find(ctx, id, wait, s.here.Wait, func(ctx context.Context, c *Client) (Job, error) { return c.Job(ctx, id, wait) })
}

// find calls here for a job of this host, or there for one of another host. Both may take as long as
// wait. Errors: ErrNotFound; ErrUnreachable if it may be at a host that does not answer; those of the
// calls.
func (s *jobs) find(ctx context.Context, id string, wait time.Duration, here func(context.Context, string) (job.Info, error), there func(context.Context, *Client) (Job, error)) (Job, error) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	i, err := here(waiting, id)
	cancel()
	if err == nil {
		return s.describe(i), nil
	}
	if !errors.Is(err, scstore.ErrNotFound) {
		return Job{}, err
	}
	asking, found := context.WithTimeout(ctx, wait+askTimeout)
	defer found()
	silent := ""
	for _, a := range ask(asking, s, func(ctx context.Context, c *Client) (Job, error) {
		j, err := there(ctx, c)
		if err == nil || errors.Is(err, scstore.ErrBusy) {
			found() // the others need not answer
		}
		return j, err
	}) {
		switch {
		case a.err == nil, errors.Is(a.err, scstore.ErrBusy):
			return a.value, a.err
		case !errors.Is(a.err, scstore.ErrNotFound):
			silent = a.host
		}
	}
	if silent != "" {
		return Job{}, fmt.Errorf("job %.20q is not at the hosts that answer, and host %s does not: %w", id, silent, scstore.ErrUnreachable)
	}
	return Job{}, err
}

// askTimeout limits the time for an answer of another host about its jobs.
const askTimeout = 2 * time.Second

// answer is the answer of another host.
type answer[T any] struct {
	host  string
	value T
	err   error
}

// ask asks all other hosts at the same time.
func ask[T any](ctx context.Context, s *jobs, what func(context.Context, *Client) (T, error)) []answer[T] {
	if _, host := caller.Host(ctx); host || s.others == nil { // that host asks all others itself
		return nil
	}
	others := s.others()
	answers := make([]answer[T], len(others))
	var asking sync.WaitGroup
	for n, other := range others {
		asking.Go(func() {
			a := &answers[n]
			a.host = other.Name
			c, err := other.API(ctx)
			if err == nil {
				a.value, err = what(ctx, c)
			}
			a.err = err
		})
	}
	asking.Wait()
	return answers
}
