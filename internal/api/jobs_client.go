package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"scstore"
	"scstore/internal/job"
	"scstore/internal/shell"
)

// Jobs lists the jobs of all hosts.
func (c *Client) Jobs(ctx context.Context) (JobList, error) {
	return call[JobList](ctx, c, http.MethodGet, "/v1/jobs", nil)
}

// Job returns a job of any host once it has ended, or after wait, at most MaxJobWait.
func (c *Client) Job(ctx context.Context, id string, wait time.Duration) (Job, error) {
	return call[Job](ctx, c, http.MethodGet, "/v1/jobs/"+pathSegment(id)+"?wait="+wait.String(), nil)
}

// CancelJob asks a job of any host to end, and returns it as it is. It has no effect on one that has
// ended. Errors: ErrNotFound; ErrBusy if the job has passed the point of no return.
func (c *Client) CancelJob(ctx context.Context, id string) (Job, error) {
	return call[Job](ctx, c, http.MethodPost, "/v1/jobs/"+pathSegment(id)+"/cancel", nil)
}

// jobKey is the key of the job's id in the context of the request that begins it.
type jobKey struct{}

// jobAt returns the kind and the subject of the job that a path begins: /v1/KIND or /v1/COLLECTION/SUBJECT/KIND.
func jobAt(path string) (kind, about string) {
	path, _, _ = strings.Cut(path, "?")
	parts := strings.Split(strings.TrimPrefix(path, "/v1/"), "/")
	if len(parts) == 3 {
		about, _ = url.PathUnescape(parts[1]) // pathSegment has escaped it
	}
	return parts[len(parts)-1], about
}

// attach returns the context of a request that begins a job at a path. If a host passes on a whole job of its own, the
// other host gets the same id. A part of a job gets a new one, because several parts may go to one host. When ctx
// ends, the job is cancelled. The request goes on until the job has ended, for at most abortGrace; its error then says
// how to follow the job.
func (c *Client) attach(ctx context.Context, path string) (attached context.Context, detach func()) {
	id := job.NewID()
	if j := job.Of(ctx); c.addr.Network == ofHost && j.Is(jobAt(path)) {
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
	if err != nil && !errors.Is(err, scstore.ErrBusy) { // a host of release 1f40248 cancels with the request
		return why
	}
	if err != nil && c.Waiting != nil {
		c.Waiting("the end of what can no longer be cancelled")
	}
	<-ctx.Done()
	return scstore.Hint(fmt.Errorf("%w, and job %s goes on", why, id), "follow it with scstore job wait %s", shell.Operand(id))
}
