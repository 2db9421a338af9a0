package api

import (
	"context"
	"io"
	"net/http"
	"strings"
)

// Calls has a method for each endpoint that calls the service. In a Client the methods send requests. Those of
// Intercept call a service in this process.
type Calls struct {
	remote *Client

	next   Service
	around func(context.Context, Call) error
}

// Intercept returns the calls of a service, each of which passes through around. With Direct they are a Service.
func Intercept(next Service, around func(context.Context, Call) error) Calls {
	return Calls{next: next, around: around}
}

// Call is one call of a service, as an interceptor sees it.
type Call interface {
	// Authorize checks the caller's roles. Errors: ErrDenied, ErrNotFound.
	Authorize(ctx context.Context) error
	// Lockable returns the VM or the volume that the call changes, so that a lock refuses it; empty: no lock does.
	Lockable() (kind Record, name string)
	// Rearrangement says which volumes the call gives other names or another VM.
	Rearrangement() Rearrangement
	// Warn adds to the result of a call that has a rearrangement.
	Warn(warnings []string)
	// Do makes the call.
	Do(ctx context.Context) error
	// Result points to the result, which the interceptor may change after Do.
	Result() any
	// Change describes what Do has changed.
	Change() Change
}

type invocation[In, Out any] struct {
	op       *op[In, Out]
	service  Service
	in       In
	out      Out
	progress progress
}

func (i *invocation[In, Out]) Authorize(ctx context.Context) error {
	err := i.op.rule.check(ctx, i.op.name(i.in))
	if err != nil || i.op.also == nil {
		return err
	}
	return i.op.also(ctx, i.in)
}

func (i *invocation[In, Out]) Lockable() (Record, string) {
	switch method, path, _ := strings.Cut(i.op.route, " "); {
	case i.op.changesVM != nil:
		return RecordVM, i.op.changesVM(i.in)
	case method == http.MethodGet || i.op.rule.In != InName || i.op.despiteLock:
		return RecordVolume, ""
	case strings.HasPrefix(path, "/v1/vms/"):
		return RecordVM, i.op.name(i.in)
	}
	return RecordVolume, i.op.name(i.in)
}

func (i *invocation[In, Out]) Do(ctx context.Context) (err error) {
	i.out, err = i.op.run(ctx, i.service, i.in, i.progress)
	return err
}

func (i *invocation[In, Out]) Result() any { return &i.out }

func (i *invocation[In, Out]) Change() Change {
	if i.op.audit == nil {
		return Change{}
	}
	return i.op.audit(i.in, i.out)
}

// do is call for a caller that needs no result.
func (o *op[In, Out]) do(ctx context.Context, c Calls, in In) error {
	_, err := o.call(ctx, c, in)
	return err
}

func (o *op[In, Out]) call(ctx context.Context, c Calls, in In) (Out, error) {
	return o.follow(ctx, c, in, nil)
}

// follow is call with the progress of a job.
func (o *op[In, Out]) follow(ctx context.Context, c Calls, in In, progress progress) (Out, error) {
	if c.remote != nil {
		return o.request(ctx, c.remote, in, progress)
	}
	i := &invocation[In, Out]{op: o, service: c.next, in: in, progress: progress}
	err := c.around(ctx, i)
	return i.out, err
}

// request sends a request and reads its result.
func (o *op[In, Out]) request(ctx context.Context, c *Client, in In, progress progress) (out Out, err error) {
	t, err := o.target(in)
	if err != nil {
		return out, err
	}
	if o.job != "" {
		var detach func()
		ctx, detach = c.attach(ctx, o.job, o.name(in))
		defer detach()
	}
	if o.job == "" || o.plain {
		return call[Out](ctx, c, t)
	}
	l, err := c.lastLine(ctx, t, progress)
	if err != nil {
		return out, err
	}
	result := *resultField[Out](&l.Result)
	if result == nil {
		return out, c.broken(ctx, io.ErrUnexpectedEOF)
	}
	return *result, nil
}
