package api

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/internal/api/job"
	"scstore/internal/base/shell"
)

// Jobs lists the jobs of all hosts.
func (c *Client) Jobs(ctx context.Context) (JobList, error) {
	return listJobs.call(ctx, c.Calls, jobsIn{})
}

// Job returns a job of any host once it has ended, or after wait, at most MaxJobWait.
func (c *Client) Job(ctx context.Context, id string, wait time.Duration) (Job, error) {
	return getJob.call(ctx, c.Calls, waitingFor{id, wait})
}

// CancelJob asks a job of any host to end, and returns it as it is. It has no effect on one that has
// ended. Errors: ErrNotFound; ErrBusy if the job has passed the point of no return.
func (c *Client) CancelJob(ctx context.Context, id string) (Job, error) {
	return cancelJob.call(ctx, c.Calls, byID{id})
}

// jobKey is the key of the job's id in the context of the request that begins it.
type jobKey struct{}

// attach returns the context of a request that begins a job. If a host passes on a whole job of its own, the
// other host gets the same id. A part of a job gets a new one, because several parts may go to one host. When ctx
// ends, the job is cancelled. The request goes on until the job has ended, for at most abortGrace; its error then says
// how to follow the job.
func (c *Client) attach(ctx context.Context, kind, about string) (attached context.Context, detach func()) {
	id := job.NewID()
	if j := job.Of(ctx); c.addr.Network == ofHost && j.Is(kind, about) {
		id = j.ID()
	}
	attached, end := context.WithCancelCause(context.WithValue(context.WithoutCancel(ctx), jobKey{}, id))
	stop := context.AfterFunc(ctx, func() { end(c.leave(attached, id, context.Cause(ctx))) })
	return attached, func() {
		stop()
		end(nil)
	}
}

// leave cancels a job, and returns the reason for the end of its request when that may end.
func (c *Client) leave(attached context.Context, id string, why error) error {
	if errors.Is(why, scstore.ErrClosed) { // a host that stops does not decide about the jobs of others
		return why
	}
	ctx, cancel := context.WithTimeout(attached, abortGrace)
	defer cancel()
	_, err := c.CancelJob(ctx, id)
	if err != nil && !errors.Is(err, scstore.ErrBusy) { // a host of release 0.1 cancels with the request
		return why
	}
	if err != nil && c.Waiting != nil {
		c.Waiting("the job to finish, because it can no longer be cancelled")
	}
	<-ctx.Done()
	return scstore.Hint(fmt.Errorf("%w, and job %s goes on", why, id), "follow it with scstore job wait %s", shell.Operand(id))
}
