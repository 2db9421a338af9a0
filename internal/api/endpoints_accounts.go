package api

import (
	"cmp"
	"context"
	"strconv"

	"scstore/internal/api/caller"
)

// Accounts manages users, their tokens, and projects. Changes are durable when they return. The first one
// needs all hosts, with this release or a later one; else it returns ErrBusy.
type Accounts interface {
	// Login returns a token for a user's password. address is the client's, as HOST:PORT. Without a
	// majority the token is ReadOnly. Errors: ErrDenied; ErrBusy for a while after several wrong passwords.
	Login(ctx context.Context, req Login, address string) (UserToken, error)
	// Users lists the users by name.
	Users(ctx context.Context) ([]User, error)
	// AddUser adds a user. Errors: ErrExists, ErrInvalid, ErrNoSpace, ErrNotFound (the project).
	AddUser(ctx context.Context, req AddUser) (User, error)
	// RemoveUser removes a user with all tokens and certificates. Errors: ErrNotFound.
	RemoveUser(ctx context.Context, name string, dryRun bool) (User, error)
	// SetPassword sets a password and ends the user's logins. Errors: ErrNotFound, ErrInvalid; those
	// of Login for the old one.
	SetPassword(ctx context.Context, name string, req Password) error
	// SetRole gives or takes a role. It can be repeated. Errors: ErrNotFound.
	SetRole(ctx context.Context, name string, req Membership) error
	// UserTokens lists tokens, logins and certificates that have not expired, by user and age.
	UserTokens(ctx context.Context) ([]UserToken, error)
	// NewUserToken creates a token. Errors: ErrNotFound, ErrInvalid, ErrNoSpace.
	NewUserToken(ctx context.Context, req NewUserToken) (UserToken, error)
	// RemoveUserToken revokes a token, a login or a certificate. Errors: ErrNotFound.
	RemoveUserToken(ctx context.Context, id string) (UserToken, error)
	// Projects lists the projects by name.
	Projects(ctx context.Context) ([]Project, error)
	// CreateProject makes a folder a project. The folder need not exist. Errors: ErrExists (also for
	// a network of another project), ErrInvalid, ErrNoSpace, ErrNotFound (a network).
	CreateProject(ctx context.Context, req SetProject) (Project, error)
	// SetProject replaces the quota and the networks of a project. Errors: as CreateProject.
	SetProject(ctx context.Context, req SetProject) (Project, error)
	// RemoveProject removes a project and the roles in it. Its volumes and VMs stay. Errors:
	// ErrNotFound.
	RemoveProject(ctx context.Context, name string, dryRun bool) (Project, error)
}

type (
	loggingIn struct {
		Address string `server:"address"`
		Body    Login
	}
	preview struct {
		Name   string `path:"name"`
		DryRun bool   `query:"dry_run" doc:"only report what would happen"`
	}
)

var logIn = declare(op[loggingIn, UserToken]{
	id: "Login", route: "POST /v1/login", rule: need(anyone, InPublic), created: true,
	serve: func(ctx context.Context, s Service, in loggingIn) (UserToken, error) {
		return s.Login(ctx, in.Body, in.Address)
	},
	audit: func(in loggingIn, v UserToken) Change {
		return changed(EventAccount, in.Body.User, "has logged in", "token", v.ID, "limit", map[bool]string{true: "read-only"}[v.ReadOnly])
	},
})

// Login returns a token for a user's password.
func (c Calls) Login(ctx context.Context, req Login, address string) (UserToken, error) {
	return logIn.call(ctx, c, loggingIn{address, req})
}

// Login returns a token for a user's password.
func (c *Client) Login(ctx context.Context, req Login) (UserToken, error) {
	return c.Calls.Login(ctx, req, "")
}

var listUsers = declare(op[none, []User]{
	id: "Users", route: "GET /v1/users", rule: need(anyone, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]User, error) { return s.Users(ctx) },
})

// Users lists the users.
func (c Calls) Users(ctx context.Context) ([]User, error) {
	return listUsers.call(ctx, c, none{})
}

var addUser = declare(op[with[AddUser], User]{
	id: "AddUser", route: "POST /v1/users", rule: need(admin, InCluster), created: true,
	serve: func(ctx context.Context, s Service, in with[AddUser]) (User, error) { return s.AddUser(ctx, in.Body) },
	audit: func(in with[AddUser], _ User) Change {
		return changed(EventAccount, in.Body.Name, "was added", "role", in.Body.Role.String(), "project", in.Body.Project)
	},
})

// AddUser adds a user.
func (c Calls) AddUser(ctx context.Context, req AddUser) (User, error) {
	return addUser.call(ctx, c, with[AddUser]{req})
}

var removeUser = declare(op[preview, User]{
	id: "RemoveUser", route: "DELETE /v1/users/{name}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in preview) (User, error) {
		return s.RemoveUser(ctx, in.Name, in.DryRun)
	},
	audit: func(in preview, _ User) Change {
		return changed(EventAccount, in.Name, "was removed").unless(in.DryRun)
	},
})

// RemoveUser removes a user with all tokens and certificates.
func (c Calls) RemoveUser(ctx context.Context, name string, dryRun bool) (User, error) {
	return removeUser.call(ctx, c, preview{name, dryRun})
}

var setPassword = declare(op[namedWith[Password], none]{
	id: "SetPassword", route: "PUT /v1/users/{name}/password", rule: need(admin, InSelf),
	serve: func(ctx context.Context, s Service, in namedWith[Password]) (none, error) {
		return none{}, s.SetPassword(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[Password], _ none) Change {
		return changed(EventAccount, in.Name, "has a new password")
	},
})

// SetPassword sets a password and ends the user's logins.
func (c Calls) SetPassword(ctx context.Context, name string, req Password) error {
	return setPassword.do(ctx, c, namedWith[Password]{name, req})
}

var setRole = declare(op[namedWith[Membership], Membership]{
	id: "SetRole", route: "PUT /v1/users/{name}/role", rule: need(admin, InAny),
	also: func(ctx context.Context, in namedWith[Membership]) error {
		if in.Body.Project == "" {
			return caller.NeedCluster(ctx, admin)
		}
		return caller.NeedProject(ctx, admin, in.Body.Project)
	},
	serve: func(ctx context.Context, s Service, in namedWith[Membership]) (Membership, error) {
		return in.Body, s.SetRole(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[Membership], _ Membership) Change {
		role, project := in.Body.Role.String(), in.Body.Project
		return changed(EventAccount, in.Name, "has the role "+role+" in "+cmp.Or(project, "the cluster"), "role", role, "project", project)
	},
})

// SetRole gives or takes a role.
func (c Calls) SetRole(ctx context.Context, name string, req Membership) error {
	return setRole.do(ctx, c, namedWith[Membership]{name, req})
}

var certifyUser = declare(op[namedWith[NewCertificate], Certificate]{
	id: "Certify", route: "POST /v1/users/{name}/certificate", rule: need(admin, InSelf), created: true,
	serve: func(ctx context.Context, s Service, in namedWith[NewCertificate]) (Certificate, error) {
		return s.Certify(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[NewCertificate], v Certificate) Change {
		return changed(EventAccount, in.Name, "got a client certificate", "token", v.ID)
	},
})

// Certify signs a client's certificate for a user.
func (c Calls) Certify(ctx context.Context, name string, req NewCertificate) (Certificate, error) {
	return certifyUser.call(ctx, c, namedWith[NewCertificate]{name, req})
}

var listUserTokens = declare(op[none, []UserToken]{
	id: "UserTokens", route: "GET /v1/user-tokens", rule: need(anyone, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]UserToken, error) { return s.UserTokens(ctx) },
})

// UserTokens lists tokens, logins and certificates.
func (c Calls) UserTokens(ctx context.Context) ([]UserToken, error) {
	return listUserTokens.call(ctx, c, none{})
}

var newUserToken = declare(op[with[NewUserToken], UserToken]{
	id: "NewUserToken", route: "POST /v1/user-tokens", rule: need(anyone, InAny), created: true,
	serve: func(ctx context.Context, s Service, in with[NewUserToken]) (UserToken, error) {
		return s.NewUserToken(ctx, in.Body)
	},
	audit: func(in with[NewUserToken], v UserToken) Change {
		return changed(EventAccount, in.Body.User, "got a token", "token", v.ID)
	},
})

// NewUserToken creates a token.
func (c Calls) NewUserToken(ctx context.Context, req NewUserToken) (UserToken, error) {
	return newUserToken.call(ctx, c, with[NewUserToken]{req})
}

var removeUserToken = declare(op[byID, UserToken]{
	id: "RemoveUserToken", route: "DELETE /v1/user-tokens/{id}", rule: need(anyone, InAny),
	serve: func(ctx context.Context, s Service, in byID) (UserToken, error) { return s.RemoveUserToken(ctx, in.ID) },
	audit: func(in byID, v UserToken) Change {
		return changed(EventAccount, v.User, "can no longer use "+v.Kind+" "+in.ID, "token", in.ID)
	},
})

// RemoveUserToken revokes a token, a login or a certificate.
func (c Calls) RemoveUserToken(ctx context.Context, id string) (UserToken, error) {
	return removeUserToken.call(ctx, c, byID{id})
}

var listProjects = declare(op[none, []Project]{
	id: "Projects", route: "GET /v1/projects", rule: need(anyone, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Project, error) { return s.Projects(ctx) },
})

// Projects lists the projects.
func (c Calls) Projects(ctx context.Context) ([]Project, error) {
	return listProjects.call(ctx, c, none{})
}

var createProject = declare(op[with[SetProject], Project]{
	id: "CreateProject", route: "POST /v1/projects", rule: need(admin, InCluster), created: true,
	serve: func(ctx context.Context, s Service, in with[SetProject]) (Project, error) {
		return s.CreateProject(ctx, in.Body)
	},
	audit: func(in with[SetProject], _ Project) Change {
		return changed(EventProject, in.Body.Name, "was created", in.Body.fields()...)
	},
})

// CreateProject makes a folder a project.
func (c Calls) CreateProject(ctx context.Context, req SetProject) (Project, error) {
	return createProject.call(ctx, c, with[SetProject]{req})
}

var setProject = declare(op[namedWith[SetProject], Project]{
	id: "SetProject", route: "PUT /v1/projects/{name}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in namedWith[SetProject]) (Project, error) {
		in.Body.Name = in.Name
		return s.SetProject(ctx, in.Body)
	},
	audit: func(in namedWith[SetProject], _ Project) Change {
		return changed(EventProject, in.Name, "was changed", in.Body.fields()...)
	},
})

// SetProject replaces the quota and the networks of a project.
func (c Calls) SetProject(ctx context.Context, req SetProject) (Project, error) {
	return setProject.call(ctx, c, namedWith[SetProject]{req.Name, req})
}

var removeProject = declare(op[preview, Project]{
	id: "RemoveProject", route: "DELETE /v1/projects/{name}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in preview) (Project, error) {
		return s.RemoveProject(ctx, in.Name, in.DryRun)
	},
	audit: func(in preview, _ Project) Change {
		return changed(EventProject, in.Name, "was removed").unless(in.DryRun)
	},
})

// RemoveProject removes a project and the roles in it.
func (c Calls) RemoveProject(ctx context.Context, name string, dryRun bool) (Project, error) {
	return removeProject.call(ctx, c, preview{name, dryRun})
}

// fields returns the settings for the audit log.
func (p SetProject) fields() []string {
	q, snapshots := p.Quota, ""
	if p.CountSnapshots != nil {
		snapshots = strconv.FormatBool(*p.CountSnapshots)
	}
	return []string{
		"networks", commas(p.Networks), "volumes", number(q.Volumes), "bytes", number(q.Bytes),
		"machines", number(q.Machines), "memory_bytes", number(q.MemoryBytes), "cpus", number(q.CPUs), "count_snapshots", snapshots,
	}
}
