package identity

import (
	"cmp"
	"maps"
	"slices"

	"scstore"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// assignment is a user's role in a project, or in the cluster, which is Keystone's system.
type assignment struct {
	User  cloud.Named `json:"user"`
	Role  cloud.Named `json:"role"`
	Scope struct {
		Project cloud.Named `json:"project,omitzero"`
		System  struct {
			All bool `json:"all"`
		} `json:"system,omitzero"`
	} `json:"scope"`
}

// allAssignments returns those that the request sees. The effective ones include the roles that a higher one implies.
func allAssignments(c *cloud.Call, effective bool) (list []assignment, err error) {
	add := func(user string, role scstore.Role, project cloud.Named) {
		a := assignment{User: cloud.Named{ID: c.UserID(user), Name: user, Domain: &cloud.Domain}}
		a.Scope.Project, a.Scope.System.All = project, project.ID == ""
		roles, cluster := []cloud.Named{roleNamed(roleNames[role])}, scstore.RoleNone
		if a.Scope.System.All && role == scstore.RoleAdmin {
			roles[0], cluster = roleNamed("admin"), role
		}
		if effective {
			roles = rolesOf(cluster, role)
		}
		for _, a.Role = range roles {
			list = append(list, a)
		}
	}
	projects, err := ownProjects(c)
	for _, p := range projects {
		for _, user := range slices.Sorted(maps.Keys(p.Members)) {
			add(user, p.Members[user], cloud.Named{ID: p.ID, Name: p.Name, Domain: &cloud.Domain})
		}
	}
	users, unread := c.Service.Users(c.Ctx)
	for _, u := range users {
		for _, m := range u.Roles {
			if m.Project == "" && m.Role != scstore.RoleMonitor { // which gives no right in these APIs
				add(u.Name, m.Role, cloud.Named{})
			}
		}
	}
	return list, cmp.Or(err, unread)
}

func listAssignments(c *cloud.Call) (any, error) {
	effective, err := c.Truth("effective", false)
	noScope := c.OneOf("scope.system", "all")
	unknown := c.Only("user.id", "scope.project.id", "scope.system", "role.id", "group.id", "effective", "include_names")
	if err = cmp.Or(err, noScope, unknown); err != nil {
		return nil, err
	}
	list, err := allAssignments(c, effective)
	is := func(parameter, value string) bool {
		return cloud.Unset(c.Query[parameter]) || slices.Contains(c.Query[parameter], value)
	}
	return collectionOf(c, "role_assignments", seq.OrEmpty(seq.Where(list, func(a assignment) bool {
		inScope := is("scope.project.id", a.Scope.Project.ID) && (a.Scope.System.All || cloud.Unset(c.Query["scope.system"]))
		return inScope && is("user.id", a.User.ID) && is("role.id", a.Role.ID) && cloud.Unset(c.Query["group.id"]) // there are no groups
	}))), err
}
