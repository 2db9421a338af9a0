package caller

import (
	"context"
	"fmt"
	"strings"

	"scstore"
)

// Rights are the roles of an account. They are never changed once they are in a context.
type Rights struct {
	Cluster  scstore.Role            // holds in every project, and for all names outside of projects
	Projects map[string]scstore.Role // by name
	Networks map[string]scstore.Role // the networks of these projects

	// Monitors stands for scstore.RoleMonitor, which the fields above never have, because they are compared by their numbers.
	Monitors bool

	Lent bool // an API acts for a tenant with them: they have the lowest rank
}

type rightsKey struct{}

// As returns a context for the requests of an account.
func As(ctx context.Context, account string, r Rights) context.Context {
	return context.WithValue(With(ctx, account), rightsKey{}, r)
}

type looksKey struct{}

// OnlyLooks returns a context for an account that may change nothing, not even itself. why is the answer if it tries.
func OnlyLooks(ctx context.Context, why error) context.Context {
	return context.WithValue(ctx, looksKey{}, why)
}

// MayChange returns the error of OnlyLooks, or nil.
func MayChange(ctx context.Context) error {
	why, _ := ctx.Value(looksKey{}).(error)
	return why
}

// IsAccount reports whether an account asks, and not a host or the user of a local socket.
func IsAccount(ctx context.Context) bool { return ctx.Value(rightsKey{}) != nil }

// RightsOf returns the rights of the caller. Hosts and the users of local sockets have all.
func RightsOf(ctx context.Context) Rights {
	if r, ok := ctx.Value(rightsKey{}).(Rights); ok {
		return r
	}
	return Rights{Cluster: scstore.RoleAdmin}
}

// ProjectOf returns the first folder of a name, which may be a project; empty if it has none.
func ProjectOf(name string) string {
	folder, _, ok := strings.Cut(name, "/")
	if !ok {
		return ""
	}
	return folder
}

// In returns the role in a project.
func (r Rights) In(project string) scstore.Role { return max(r.Cluster, r.Projects[project]) }

// Rank returns the rank of a caller who may change something, and has a role in its project.
func (r Rights) Rank(inProject scstore.Role) scstore.Rank {
	switch {
	case r.Lent:
	case r.Cluster >= scstore.RoleAdmin:
		return scstore.RankClusterAdmin
	case r.Cluster >= scstore.RoleOperator:
		return scstore.RankClusterOperator
	case inProject >= scstore.RoleAdmin:
		return scstore.RankAdmin
	}
	return scstore.RankOperator
}

// SeesAll reports whether nothing is hidden from the caller.
func (r Rights) SeesAll() bool { return r.Cluster >= scstore.RoleReader }

// Sees reports whether the caller may know of a volume or a VM.
func (r Rights) Sees(name string) bool { return r.In(ProjectOf(name)) >= scstore.RoleReader }

// SeesNetwork reports whether the caller may know of a network.
func (r Rights) SeesNetwork(name string) bool {
	return r.SeesAll() || r.Networks[name] >= scstore.RoleReader
}

// Includes reports whether r allows everything that other allows.
func (r Rights) Includes(other Rights) bool {
	for project, role := range other.Projects {
		if r.In(project) < role {
			return false
		}
	}
	for network, role := range other.Networks {
		if max(r.Cluster, r.Networks[network]) < role {
			return false
		}
	}
	return r.Cluster >= other.Cluster && (r.Monitors || r.SeesAll() || !other.Monitors)
}

// The checks below look no record up. So neither their answer nor their duration tells whether a name
// exists. Their errors: ErrNotFound if the caller has no role for the name, ErrDenied if it is too low.

// Need checks the role for volumes and VMs. It ignores empty names.
func Need(ctx context.Context, want scstore.Role, names ...string) error {
	for _, name := range names {
		if name == "" {
			continue
		}
		if err := need(RightsOf(ctx).In(ProjectOf(name)), want, "name", name); err != nil {
			return err
		}
	}
	return nil
}

// NeedNetwork checks the role for networks.
func NeedNetwork(ctx context.Context, want scstore.Role, names ...string) error {
	r := RightsOf(ctx)
	for _, name := range names {
		if err := need(max(r.Cluster, r.Networks[name]), want, "network", name); err != nil {
			return err
		}
	}
	return nil
}

// NeedProject checks the role in a project.
func NeedProject(ctx context.Context, want scstore.Role, name string) error {
	return need(RightsOf(ctx).In(name), want, "project", name)
}

// NeedCluster checks the role in the cluster. Errors: ErrDenied.
func NeedCluster(ctx context.Context, want scstore.Role) error {
	if RightsOf(ctx).Cluster < want {
		return denied(want, "the whole cluster")
	}
	return nil
}

// NeedSomewhere checks that the caller has a role in the cluster or in any project. Errors: ErrDenied.
func NeedSomewhere(ctx context.Context, want scstore.Role) error {
	r := RightsOf(ctx)
	best := r.Cluster
	for _, role := range r.Projects {
		best = max(best, role)
	}
	if best < want {
		return denied(want, "a project")
	}
	return nil
}

// NeedUser admits a user to the own account, and admins of the cluster to all. Errors: ErrDenied.
func NeedUser(ctx context.Context, name string) error {
	if IsAccount(ctx) && Of(ctx) == name {
		return nil
	}
	return NeedCluster(ctx, scstore.RoleAdmin)
}

func need(has, want scstore.Role, what, name string) error {
	switch {
	case has >= want:
		return nil
	case has == scstore.RoleNone:
		return scstore.Hint(fmt.Errorf("%s %q is outside of your projects: %w", what, name, scstore.ErrNotFound),
			"write volumes and VMs as PROJECT/NAME; scstore project ls lists your projects and their networks")
	}
	return denied(want, fmt.Sprintf("%q", name))
}

func denied(want scstore.Role, where string) error {
	return scstore.Hint(fmt.Errorf("this needs the role %s for %s: %w", want, where, scstore.ErrDenied), "ask an admin for this role; scstore user ls shows your roles")
}
