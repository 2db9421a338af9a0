package api

import (
	"context"
	"net/http"
	"strings"

	"scstore"
	"scstore/internal/api/caller"
)

// Rule says who may use an endpoint. The server applies it before it reads a body or begins a job. The guard applies
// it for all APIs, checks quotas, and hides parts of the answer.
type Rule struct {
	Role  scstore.Role
	In    Scope
	Hosts bool // other hosts may use it, for a caller whom they have checked
	// Monitors may use it as if they were readers of the cluster. Its answer has no content of disks or guests.
	Monitors bool
}

// Scope says where an account needs the role of a Rule.
type Scope uint8

// The scopes.
const (
	InCluster Scope = iota + 1 // in the whole cluster
	InName                     // for the volume or VM in the path
	InNetwork                  // for the network in the path
	InAny                      // in any project
	InSelf                     // nowhere for the own account in the path, else in the cluster
	InPublic                   // the client needs no account
)

const (
	anyone   = scstore.RoleNone
	reader   = scstore.RoleReader
	operator = scstore.RoleOperator
	admin    = scstore.RoleAdmin
)

func need(role scstore.Role, in Scope) Rule { return Rule{Role: role, In: in} }

// orHost admits other hosts.
func (rule Rule) orHost() Rule {
	rule.Hosts = true
	return rule
}

// orMonitor admits the accounts with the role monitor.
func (rule Rule) orMonitor() Rule {
	rule.Monitors = true
	return rule
}

// lendToMonitor returns the context in which an endpoint serves its caller. A monitor has no rights but those that it gets here.
func (rule Rule) lendToMonitor(ctx context.Context) context.Context {
	if !rule.Monitors || !caller.RightsOf(ctx).Monitors {
		return ctx
	}
	return caller.As(ctx, caller.Of(ctx), caller.Rights{Cluster: reader})
}

// admit applies the rule. A login that only looks gets no further than a reader's GET, and its own logout.
func (e Endpoint) admit(ctx context.Context, name string) error {
	looks := strings.HasPrefix(e.Route, http.MethodGet) && e.Rule.Role <= reader
	if why := caller.MayChange(ctx); why != nil && !looks && e.ID != removeUserToken.id {
		return why
	}
	return e.Rule.check(ctx, name)
}

// check returns why the caller may not use the endpoint for a name. Errors: ErrDenied, ErrNotFound.
func (rule Rule) check(ctx context.Context, name string) error {
	switch rule.In {
	case InPublic:
		return nil
	case InName:
		return caller.Need(ctx, rule.Role, name)
	case InNetwork:
		return caller.NeedNetwork(ctx, rule.Role, name)
	case InAny:
		return caller.NeedSomewhere(ctx, rule.Role)
	case InSelf:
		return caller.NeedUser(ctx, name)
	default:
		return caller.NeedCluster(ctx, rule.Role)
	}
}
