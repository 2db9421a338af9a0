// Package guard stands between the APIs and a host's service. It refuses what the caller's roles do not
// allow (internal/api/caller), keeps projects within their quotas, and removes from answers what belongs to other
// projects. Every API gets the guarded service.
//
// Invariants:
//
//	I1 No type here embeds the service. So a new call of api.Service does not compile until it has
//	   an endpoint with a rule, or a check here.
//	I2 Roles are checked on the text of a name, before any record is looked up.
//	I3 A caller without a role in the cluster gets no name, text or count of another project.
package guard

import (
	"context"
	"fmt"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

const (
	reader   = scstore.RoleReader
	operator = scstore.RoleOperator
	admin    = scstore.RoleAdmin
)

// Projects knows the projects; see account.Accounts.
type Projects interface {
	IsProject(name string) bool
	Spend(ctx context.Context, name string, more func() (api.Amount, error), work func() error) error
	Stored(ctx context.Context, name string) (api.Amount, error)
	CountingSnapshots() (projects []string)
	SnapshotBytes(ctx context.Context, name string) (int64, error)
}

// Guard is an api.Service. A call gets the checks of its endpoint's declaration. Only those that need more, such as a
// quota or a look at a record, have a method here. Safe for concurrent use.
type Guard struct {
	api.Calls
	behind
}

var _ api.Service = Guard{}

// behind is what the parts of a Guard guard.
type behind struct {
	s        api.Service
	projects Projects
	locks    Locks
}

// New guards a service.
func New(s api.Service, projects Projects, locks Locks) Guard {
	b := behind{s, projects, locks}
	return Guard{api.Intercept(s, b.intercept), b}
}

func (b behind) intercept(ctx context.Context, call api.Call) error {
	refusal := call.Authorize(ctx)
	switch kind, name := call.Lockable(); {
	case refusal != nil || name == "":
	case kind == api.RecordVM:
		refusal = b.needVM(ctx, name)
	default:
		refusal = b.needVolume(ctx, name)
	}
	return b.run(ctx, refusal, call.Result(), func() error { return call.Do(ctx) })
}

// run returns the refusal, or else makes a call and removes from its result what the caller may not see.
func (b behind) run(ctx context.Context, refusal error, result any, call func() error) error {
	if refusal != nil {
		return refusal
	}
	s := b.redactor(ctx)
	if !s.SeesAll() && !s.result(result) { // before it has an effect
		return fmt.Errorf("an answer of type %T cannot be limited to your projects: %w", result, scstore.ErrDenied)
	}
	return s.answer(result, call())
}

// pass is run for a call that returns its result.
func pass[T any](ctx context.Context, b behind, refusal error, call func() (T, error)) (v T, err error) {
	err = b.run(ctx, refusal, &v, func() (err error) {
		v, err = call()
		return err
	})
	return v, err
}

// spend is pass for a call that adds to the project of a name.
func spend[T any](ctx context.Context, b behind, refusal error, name string, more func() (api.Amount, error), call func() (T, error)) (T, error) {
	return pass(ctx, b, refusal, func() (v T, err error) {
		err = b.projects.Spend(ctx, name, more, func() (err error) {
			v, err = call()
			return err
		})
		return v, err
	})
}

// NameOf treats the id of a hidden record like an unknown one. For a caller from whom records are hidden
// it asks no other host, because that would take longer for an unknown id.
func (g Guard) NameOf(ctx context.Context, kind api.Record, id string) string {
	s, rights := g.s, caller.RightsOf(ctx)
	if !rights.SeesAll() {
		var end context.CancelFunc
		ctx, end = context.WithCancel(ctx)
		end()
	}
	name, seen := s.NameOf(ctx, kind, id), true
	switch kind {
	case api.RecordVolume, api.RecordVM:
		seen = rights.Sees(name)
	case api.RecordNetwork:
		seen = rights.SeesNetwork(name)
	case api.RecordProject:
		seen = rights.In(name) >= reader
	case api.RecordHost, api.RecordPlace, api.RecordUser:
	}
	if !seen {
		return id
	}
	return name
}

// ShowJob returns a job without the parts that the caller may not see.
func (g Guard) ShowJob(ctx context.Context, j api.Job) api.Job {
	_ = g.redactor(ctx).answer(&j, nil) // it returns the error that it gets
	return j
}
