package openstack

import (
	"cmp"
	"encoding/pem"
	"net/http"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
)

func identityRoutes(r router) {
	r.add(Public, "GET /{$}", http.StatusMultipleChoices, func(c *call) (any, error) {
		return object{"versions": object{"values": []version{c.version(keystone)}}}, nil
	})
	r.add(Public, "GET /ca.pem", 0, func(c *call) (any, error) {
		return nil, pem.Encode(c.w, &pem.Block{Type: "CERTIFICATE", Bytes: c.Authority})
	})
	r = r.below("/v3")
	get := func(path string, h handler) { r.add(Unscoped, "GET "+path, http.StatusOK, h) }
	r.add(Public, "GET ", http.StatusOK, func(c *call) (any, error) { return object{"version": c.version(keystone)}, nil })
	r.add(Public, "POST /auth/tokens", http.StatusCreated, issueToken)
	get("/auth/tokens", validateToken)
	r.add(Unscoped, "DELETE /auth/tokens", http.StatusNoContent, revokeToken)
	get("/auth/catalog", func(c *call) (any, error) { return c.collection("catalog", c.catalog(c.scope)), nil })
	get("/auth/projects", listProjects)
	get("/auth/domains", func(c *call) (any, error) { return c.collection("domains", []named{}), nil })
	get("/projects", listProjects)
	get("/projects/{id}", func(c *call) (any, error) { return one(c, "project", c.projects) })
	r.admin("POST /projects", http.StatusCreated, createProject)
	r.admin("PATCH /projects/{id}", http.StatusOK, updateProject)
	r.admin("DELETE /projects/{id}", http.StatusNoContent, deleteProject)
	get("/users", func(c *call) (any, error) { return several(c, "users", c.users) })
	get("/users/{id}", func(c *call) (any, error) { return one(c, "user", c.users) })
	get("/users/{id}/projects", listProjects)
	r.admin("POST /users", http.StatusCreated, createUser)
	r.admin("PATCH /users/{id}", http.StatusOK, updateUser)
	r.admin("DELETE /users/{id}", http.StatusNoContent, deleteUser)
	r.add(Unscoped, "POST /users/{id}/password", http.StatusNoContent, changePassword)
	for kind, list := range map[string][]entity{
		"role":   convert(rolesOf(scstore.RoleAdmin, scstore.RoleAdmin), func(n named) entity { return entity{ID: n.ID, Name: n.Name} }),
		"domain": {{ID: domain.ID, Name: domain.Name, Enabled: true}}, "region": {{ID: region, Enabled: true}},
	} {
		all := func() ([]entity, error) { return list, nil } //nolint:unparam // as for projects and users
		get("/"+kind+"s", func(c *call) (any, error) { return several(c, kind+"s", all) })
		get("/"+kind+"s/{id}", func(c *call) (any, error) { return one(c, kind, all) })
	}
	credentialRoutes(r)
	get("/role_assignments", listAssignments)
	r.add(Unscoped, "PUT /projects/{id}/users/{user}/roles/{role}", http.StatusNoContent, assignRole)
	r.add(Unscoped, "DELETE /projects/{id}/users/{user}/roles/{role}", http.StatusNoContent, assignRole)
}

// rolesOf returns the roles in a token. Clients take admin for that of the whole cloud.
func rolesOf(cluster, project scstore.Role) (list []named) {
	for name, has := range map[string]bool{"admin": cluster >= scstore.RoleAdmin, "manager": project >= scstore.RoleAdmin, "member": project >= scstore.RoleOperator, "reader": true} {
		if has {
			list = append(list, roleNamed(name))
		}
	}
	slices.SortFunc(list, func(a, b named) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

func roleNamed(name string) named {
	return named{ID: strings.ReplaceAll(derivedID(name), "-", ""), Name: name}
}

// roleNames has the roles that a user can be given in a project.
var roleNames = map[scstore.Role]string{scstore.RoleReader: "reader", scstore.RoleOperator: "member", scstore.RoleAdmin: "manager"}

// entity is a project, a user, a role, a domain or a region.
type entity struct {
	ID          string   `json:"id"`
	Name        string   `json:"name,omitempty"`
	Description string   `json:"description"`
	Enabled     bool     `json:"enabled,omitempty"`
	DomainID    string   `json:"domain_id,omitempty"`
	ParentID    string   `json:"parent_id,omitempty"`
	IsDomain    bool     `json:"is_domain"`
	Email       string   `json:"email,omitempty"`
	Project     string   `json:"default_project_id,omitempty"`
	Tags        []string `json:"tags"`
	Links       struct{} `json:"links"`
}

func (c *call) entity(id, name string) entity {
	note, _ := c.notes.lookup(id)
	return entity{ID: id, Name: name, Description: note.Description, Enabled: true, DomainID: domain.ID, Email: note.Metadata["email"], Project: note.Metadata["project"], Tags: orEmpty(note.Tags)}
}

func (c *call) collection(key string, list any) object {
	return object{key: list, "links": object{"self": c.url(c.r.URL.Path), "next": nil, "previous": nil}}
}

func several(c *call, key string, all func() ([]entity, error)) (any, error) {
	list, err := all()
	found, _, unfound := search(c, entity{}, list)
	return c.collection(key, found), cmp.Or(err, unfound)
}

func entityWith(kind, id string, all func() ([]entity, error)) (entity, error) {
	list, err := all()
	e, found := find(list, func(e entity) bool { return e.ID == id })
	if err == nil && !found {
		err = missing(kind, id)
	}
	return e, err
}

func one(c *call, kind string, all func() ([]entity, error)) (any, error) {
	e, err := entityWith(kind, c.id(), all)
	return object{kind: e}, err
}

// whole returns the request with the user's roles in all projects, whatever the token's is.
func (c *call) whole() (_ *call, err error) {
	other := *c
	other.token, other.ctx, err = c.know(c.secret)
	return &other, err
}

// ownProjects returns the projects in which the user has a role.
func (c *call) ownProjects() ([]api.Project, error) {
	all, err := c.whole()
	if err != nil {
		return nil, err
	}
	return c.Service.Projects(all.ctx)
}

func (c *call) describeProject(p api.Project) entity {
	e := c.entity(p.ID, p.Name)
	e.ParentID = domain.ID
	return e
}

func (c *call) projects() ([]entity, error) {
	list, err := c.ownProjects()
	return convert(list, c.describeProject), err
}

func listProjects(c *call) (any, error) {
	if c.id() == "" || c.id() == c.userID(c.user) {
		return several(c, "projects", c.projects)
	}
	user, err := entityWith("user", c.id(), c.users)
	if err != nil {
		return nil, err
	}
	return several(c, "projects", func() ([]entity, error) {
		list, err := c.ownProjects()
		return convert(where(list, func(p api.Project) bool { return p.Members[user.Name] != 0 }), c.describeProject), err
	})
}

func (c *call) users() ([]entity, error) {
	list, err := c.Service.Users(c.ctx)
	return convert(list, func(u api.User) entity { return c.entity(u.ID, u.Name) }), err
}

// entityRequest is the body for a project or a user.
type entityRequest struct {
	Name        *string   `json:"name"`
	Description *string   `json:"description"`
	Enabled     *bool     `json:"enabled"`
	DomainID    string    `json:"domain_id"`
	ParentID    string    `json:"parent_id"`
	Password    string    `json:"password"`
	Email       *string   `json:"email"`
	Project     *string   `json:"default_project_id"`
	Tags        *[]string `json:"tags"`
}

// readEntity reads a body. name is that of the entity if it exists.
func (c *call) readEntity(kind, name string) (req entityRequest, err error) {
	switch err = c.read(kind, &req); {
	case err != nil:
	case req.Enabled != nil && !*req.Enabled:
		err = bad("scstore cannot disable a %s. Take its roles away.", kind)
	case cmp.Or(req.DomainID, domain.ID) != domain.ID, cmp.Or(req.ParentID, domain.ID) != domain.ID:
		err = bad("There is one domain, default, and no project lies in another one.")
	case name == "" && req.Name == nil:
		err = bad("The name is missing.")
	case name != "" && req.Name != nil && *req.Name != name:
		err = bad("scstore cannot rename a %s.", kind)
	default: // before the account is changed
		var h head
		req.apply(&h)
		err = h.check()
	}
	return req, err
}

// remember keeps the parts of a request that accounts have no place for.
func (c *call) remember(id string, req entityRequest) error {
	if req.Description == nil && req.Email == nil && req.Project == nil && req.Tags == nil {
		return nil
	}
	_, err := c.notes.update(c, head{ID: id}, func(h *head) error { req.apply(h); return nil })
	return err
}

func (req entityRequest) apply(h *head) {
	set(&h.Description, req.Description)
	set(&h.Tags, req.Tags)
	h.Metadata = h.metadata()
	for key, value := range map[string]*string{"email": req.Email, "project": req.Project} {
		if value != nil {
			h.Metadata[key] = *value
		}
	}
}

func createProject(c *call) (any, error) {
	req, err := c.readEntity("project", "")
	if err != nil {
		return nil, err
	}
	p, err := c.Service.CreateProject(c.ctx, api.SetProject{Name: *req.Name})
	if err == nil {
		err = c.remember(p.ID, req)
	}
	return object{"project": c.describeProject(p)}, err
}

func updateProject(c *call) (any, error) {
	p, err := entityWith("project", c.id(), c.projects)
	if err != nil {
		return nil, err
	}
	req, err := c.readEntity("project", p.Name)
	if err == nil {
		err = c.remember(p.ID, req)
	}
	if err != nil {
		return nil, err
	}
	return one(c, "project", c.projects)
}

func deleteProject(c *call) (any, error) {
	p, err := entityWith("project", c.id(), c.projects)
	if err == nil {
		_, err = c.Service.RemoveProject(c.ctx, p.Name, false)
	}
	if err != nil {
		return nil, err
	}
	return nil, c.notes.remove(c, p.ID)
}

func createUser(c *call) (any, error) {
	req, err := c.readEntity("user", "")
	if err != nil {
		return nil, err
	}
	u, err := c.Service.AddUser(c.ctx, api.AddUser{Name: *req.Name, Password: req.Password})
	if err == nil {
		err = c.remember(u.ID, req)
	}
	return object{"user": c.entity(u.ID, u.Name)}, err
}

func updateUser(c *call) (any, error) {
	u, err := entityWith("user", c.id(), c.users)
	if err != nil {
		return nil, err
	}
	req, err := c.readEntity("user", u.Name)
	if err == nil && req.Password != "" {
		err = c.Service.SetPassword(c.ctx, u.Name, api.Password{New: req.Password})
	}
	if err == nil {
		err = c.remember(u.ID, req)
	}
	return object{"user": c.entity(u.ID, u.Name)}, err
}

func deleteUser(c *call) (any, error) {
	u, err := entityWith("user", c.id(), c.users)
	if err == nil {
		_, err = c.Service.RemoveUser(c.ctx, u.Name, false)
	}
	if err != nil {
		return nil, err
	}
	for _, k := range where(c.keypairs.all(), func(k keypair) bool { return k.User == u.ID }) {
		if err == nil {
			err = c.keypairs.remove(c, k.ID)
		}
	}
	if err != nil {
		return nil, err
	}
	return nil, c.notes.remove(c, u.ID)
}

func changePassword(c *call) (any, error) {
	var req struct {
		New string `json:"password"`
		Old string `json:"original_password"`
	}
	u, err := entityWith("user", c.id(), c.users)
	if err == nil {
		err = c.read("user", &req)
	}
	if err != nil {
		return nil, err
	}
	return nil, c.Service.SetPassword(c.ctx, u.Name, api.Password{New: req.New, Old: req.Old})
}

// assignRole gives or takes a role. A user has one in a project: a lower one adds nothing.
func assignRole(c *call) (any, error) {
	list, err := c.ownProjects()
	p, found := find(list, func(p api.Project) bool { return p.ID == c.id() && c.sees(p.Name) })
	if err != nil || !found {
		return nil, cmp.Or(err, missing("project", c.id()))
	}
	user := c.Service.NameOf(c.ctx, api.RecordUser, c.r.PathValue("user"))
	for role, name := range roleNames {
		switch has := p.Members[user]; {
		case roleNamed(name).ID != c.r.PathValue("role"):
		case c.r.Method == http.MethodPut:
			return nil, c.Service.SetRole(c.ctx, user, api.Membership{Project: p.Name, Role: max(role, has)})
		case has == role:
			return nil, c.Service.SetRole(c.ctx, user, api.Membership{Project: p.Name})
		default:
			return nil, missing("Role assignment", name)
		}
	}
	return nil, bad("The roles in a project are reader, member and manager. scstore user add --role admin makes an admin of the cluster.")
}

func listAssignments(c *call) (any, error) {
	if err := c.only("user.id", "scope.project.id", "role.id", "group.id", "effective", "include_names"); err != nil {
		return nil, err
	}
	projects, err := c.ownProjects()
	list := []object{}
	for _, p := range projects {
		for user, role := range p.Members {
			id, r := c.userID(user), roleNamed(roleNames[role])
			is := func(parameter, value string) bool { return cmp.Or(c.query.Get(parameter), value) == value }
			if is("user.id", id) && is("scope.project.id", p.ID) && is("role.id", r.ID) && !c.query.Has("group.id") {
				list = append(list, object{"user": named{id, user, &domain}, "role": r, "scope": object{"project": named{p.ID, p.Name, &domain}}})
			}
		}
	}
	return c.collection("role_assignments", list), err
}
