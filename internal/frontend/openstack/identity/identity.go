package identity

import (
	"cmp"
	"encoding/pem"
	"net/http"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Routes adds those of the API.
func Routes(r cloud.Router) {
	r.Add(cloud.Public, "GET /{$}", http.StatusMultipleChoices, func(c *cloud.Call) (any, error) {
		return cloud.Object{"versions": cloud.Object{"values": []cloud.Version{c.DescribeVersion(cloud.Keystone)}}}, nil
	})
	r.Add(cloud.Public, "GET /ca.pem", 0, func(c *cloud.Call) (any, error) {
		return nil, pem.Encode(c.Writer, &pem.Block{Type: "CERTIFICATE", Bytes: c.Authority()})
	})
	r = r.Below("/v3")
	get := func(path string, h cloud.Handler) { r.Add(cloud.Unscoped, "GET "+path, http.StatusOK, h) }
	r.Add(cloud.Public, "GET ", http.StatusOK, func(c *cloud.Call) (any, error) {
		return cloud.Object{"version": c.DescribeVersion(cloud.Keystone)}, nil
	})
	r.Add(cloud.Public, "POST /auth/tokens", http.StatusCreated, issueToken)
	get("/auth/tokens", validateToken)
	r.Add(cloud.Unscoped, "DELETE /auth/tokens", http.StatusNoContent, revokeToken)
	get("/auth/catalog", func(c *cloud.Call) (any, error) {
		return collectionOf(c, "catalog", serviceCatalog(c, c.Scope)), c.Only()
	})
	get("/auth/projects", listProjects)
	get("/auth/domains", func(c *cloud.Call) (any, error) { return collectionOf(c, "domains", []cloud.Named{}), nil })
	get("/projects", listProjects)
	get("/projects/{id}", func(c *cloud.Call) (any, error) { return one(c, "project", allProjects) })
	r.Admin("POST /projects", http.StatusCreated, createProject)
	r.Admin("PATCH /projects/{id}", http.StatusOK, updateProject)
	r.Admin("DELETE /projects/{id}", http.StatusNoContent, deleteProject)
	get("/users", func(c *cloud.Call) (any, error) { return several(c, "users", allUsers) })
	get("/users/{id}", func(c *cloud.Call) (any, error) { return one(c, "user", allUsers) })
	get("/users/{id}/projects", listProjects)
	r.Admin("POST /users", http.StatusCreated, createUser)
	r.Admin("PATCH /users/{id}", http.StatusOK, updateUser)
	r.Admin("DELETE /users/{id}", http.StatusNoContent, deleteUser)
	r.Add(cloud.Unscoped, "POST /users/{id}/password", http.StatusNoContent, changePassword)
	for kind, list := range map[string][]entity{
		"role":   seq.Map(rolesOf(scstore.RoleAdmin, scstore.RoleAdmin), func(n cloud.Named) entity { return entity{ID: n.ID, Name: n.Name} }),
		"domain": {{ID: cloud.Domain.ID, Name: cloud.Domain.Name, Enabled: true}}, "region": {{ID: cloud.RegionName, Enabled: true}},
	} {
		all := func(*cloud.Call) ([]entity, error) { return list, nil }
		get("/"+kind+"s", func(c *cloud.Call) (any, error) { return several(c, kind+"s", all) })
		get("/"+kind+"s/{id}", func(c *cloud.Call) (any, error) { return one(c, kind, all) })
	}
	credentialRoutes(r)
	get("/role_assignments", listAssignments)
	r.Add(cloud.Unscoped, "PUT /projects/{id}/users/{user}/roles/{role}", http.StatusNoContent, assignRole)
	r.Add(cloud.Unscoped, "DELETE /projects/{id}/users/{user}/roles/{role}", http.StatusNoContent, assignRole)
}

// rolesOf returns the roles in a token. Clients take admin for that of the whole cloud.
func rolesOf(cluster, project scstore.Role) (list []cloud.Named) {
	for name, has := range map[string]bool{"admin": cluster >= scstore.RoleAdmin, "manager": project >= scstore.RoleAdmin, "member": project >= scstore.RoleOperator, "reader": true} {
		if has {
			list = append(list, roleNamed(name))
		}
	}
	slices.SortFunc(list, func(a, b cloud.Named) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

func roleNamed(name string) cloud.Named {
	return cloud.Named{ID: strings.ReplaceAll(cloud.DerivedID(name), "-", ""), Name: name}
}

// roleNames has the roles that a user can be given in a project.
var roleNames = map[scstore.Role]string{scstore.RoleReader: "reader", scstore.RoleOperator: "member", scstore.RoleAdmin: "manager"}

// noteTable has the descriptions of users and projects.
var noteTable = &cloud.Table[cloud.Head]{Kind: "Note"}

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

func entityOf(c *cloud.Call, id, name string) entity {
	note, _ := noteTable.Lookup(c, id)
	return entity{ID: id, Name: name, Description: note.Description, Enabled: true, DomainID: cloud.Domain.ID, Email: note.Metadata["email"], Project: note.Metadata["project"], Tags: seq.OrEmpty(note.Tags)}
}

func collectionOf(c *cloud.Call, key string, list any) cloud.Object {
	return cloud.Object{key: list, "links": cloud.Object{"self": c.URL(c.Request.URL.Path), "next": nil, "previous": nil}}
}

func several(c *cloud.Call, key string, all func(*cloud.Call) ([]entity, error)) (any, error) {
	list, err := all(c)
	for i, name := range c.Query["name"] { // Keystone ignores the case of names; here two can differ only in that
		other, similar := seq.Find(list, func(e entity) bool { return strings.EqualFold(e.Name, name) })
		if similar && !slices.ContainsFunc(list, func(e entity) bool { return e.Name == name }) {
			c.Query["name"][i] = other.Name
		}
	}
	body, unfound := searched(c, key, list)
	return body, cmp.Or(err, unfound)
}

// searched returns the body of a list that the query filters and cuts.
func searched[T any](c *cloud.Call, key string, list []T) (cloud.Object, error) {
	found, next, err := cloud.Search(c, new(T), list)
	body := collectionOf(c, key, found)
	if next != "" {
		body["links"] = cloud.Object{"self": c.URL(c.Request.URL.Path), "next": c.URL(c.Request.URL.Path + next), "previous": nil}
	}
	return body, err
}

func entityWith(c *cloud.Call, kind, id string, all func(*cloud.Call) ([]entity, error)) (entity, error) {
	list, err := all(c)
	e, found := seq.Find(list, func(e entity) bool { return e.ID == id })
	if err == nil && !found {
		err = cloud.Missing(kind, id)
	}
	return e, err
}

func one(c *cloud.Call, kind string, all func(*cloud.Call) ([]entity, error)) (any, error) {
	e, err := entityWith(c, kind, c.ID(), all)
	return cloud.Object{kind: e}, err
}

// unscoped returns the request with the user's roles in all projects, whatever the token's is.
func unscoped(c *cloud.Call) (_ *cloud.Call, err error) {
	other := *c
	other.Token, other.Ctx, err = c.Know(c.Secret)
	return &other, err
}

// ownProjects returns the projects in which the user has a role.
func ownProjects(c *cloud.Call) ([]api.Project, error) {
	all, err := unscoped(c)
	if err != nil {
		return nil, err
	}
	return c.Service.Projects(all.Ctx)
}

func describeProject(c *cloud.Call, p api.Project) entity {
	e := entityOf(c, p.ID, p.Name)
	e.ParentID = cloud.Domain.ID
	return e
}

func allProjects(c *cloud.Call) ([]entity, error) {
	list, err := ownProjects(c)
	return seq.Map(list, cloud.Bind(c, describeProject)), err
}

func listProjects(c *cloud.Call) (any, error) {
	if c.ID() == "" || c.ID() == c.UserID(c.User) {
		return several(c, "projects", allProjects)
	}
	user, err := entityWith(c, "user", c.ID(), allUsers)
	if err != nil {
		return nil, err
	}
	return several(c, "projects", func(*cloud.Call) ([]entity, error) {
		list, err := ownProjects(c)
		return seq.Map(seq.Where(list, func(p api.Project) bool { return p.Members[user.Name] != 0 }), cloud.Bind(c, describeProject)), err
	})
}

func allUsers(c *cloud.Call) ([]entity, error) {
	list, err := c.Service.Users(c.Ctx)
	return seq.Map(list, func(u api.User) entity { return entityOf(c, u.ID, u.Name) }), err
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
func readEntity(c *cloud.Call, kind, name string) (req entityRequest, err error) {
	switch err = c.Read(kind, &req); {
	case err != nil:
	case req.Enabled != nil && !*req.Enabled:
		err = cloud.Bad("scstore cannot disable a %s. Take its roles away.", kind)
	case cmp.Or(req.DomainID, cloud.Domain.ID) != cloud.Domain.ID, cmp.Or(req.ParentID, cloud.Domain.ID) != cloud.Domain.ID:
		err = cloud.Bad("There is one domain, default, and no project lies in another one.")
	case name == "" && req.Name == nil:
		err = cloud.Bad("The name is missing.")
	case name != "" && req.Name != nil && *req.Name != name:
		err = cloud.Bad("scstore cannot rename a %s.", kind)
	default: // before the account is changed
		var h cloud.Head
		req.apply(&h)
		err = h.Check()
	}
	return req, err
}

// keepNote keeps the parts of a request that accounts have no place for.
func keepNote(c *cloud.Call, id string, req entityRequest) error {
	if req.Description == nil && req.Email == nil && req.Project == nil && req.Tags == nil {
		return nil
	}
	_, err := noteTable.Update(c, cloud.Head{ID: id}, func(h *cloud.Head) error { req.apply(h); return nil })
	return err
}

func (req entityRequest) apply(h *cloud.Head) {
	cloud.Set(&h.Description, req.Description)
	cloud.Set(&h.Tags, req.Tags)
	h.Metadata = h.Items()
	for key, value := range map[string]*string{"email": req.Email, "project": req.Project} {
		if value != nil {
			h.Metadata[key] = *value
		}
	}
}

func createProject(c *cloud.Call) (any, error) {
	req, err := readEntity(c, "project", "")
	if err != nil {
		return nil, err
	}
	p, err := c.Service.CreateProject(c.Ctx, api.SetProject{Name: *req.Name})
	if err == nil {
		err = keepNote(c, p.ID, req)
	}
	return cloud.Object{"project": describeProject(c, p)}, err
}

func updateProject(c *cloud.Call) (any, error) {
	p, err := entityWith(c, "project", c.ID(), allProjects)
	if err != nil {
		return nil, err
	}
	req, err := readEntity(c, "project", p.Name)
	if err == nil {
		err = keepNote(c, p.ID, req)
	}
	if err != nil {
		return nil, err
	}
	return one(c, "project", allProjects)
}

func deleteProject(c *cloud.Call) (any, error) {
	p, err := entityWith(c, "project", c.ID(), allProjects)
	if err == nil {
		_, err = c.Service.RemoveProject(c.Ctx, p.Name, false)
	}
	if err != nil {
		return nil, err
	}
	return nil, noteTable.Remove(c, p.ID)
}

func createUser(c *cloud.Call) (any, error) {
	req, err := readEntity(c, "user", "")
	if err != nil {
		return nil, err
	}
	u, err := c.Service.AddUser(c.Ctx, api.AddUser{Name: *req.Name, Password: req.Password})
	if err == nil {
		err = keepNote(c, u.ID, req)
	}
	return cloud.Object{"user": entityOf(c, u.ID, u.Name)}, err
}

func updateUser(c *cloud.Call) (any, error) {
	u, err := entityWith(c, "user", c.ID(), allUsers)
	if err != nil {
		return nil, err
	}
	req, err := readEntity(c, "user", u.Name)
	if err == nil && req.Password != "" {
		err = c.Service.SetPassword(c.Ctx, u.Name, api.Password{New: req.Password})
	}
	if err == nil {
		err = keepNote(c, u.ID, req)
	}
	return cloud.Object{"user": entityOf(c, u.ID, u.Name)}, err
}

func deleteUser(c *cloud.Call) (any, error) {
	u, err := entityWith(c, "user", c.ID(), allUsers)
	if err == nil {
		_, err = c.Service.RemoveUser(c.Ctx, u.Name, false)
	}
	if err != nil {
		return nil, err
	}
	return nil, noteTable.Remove(c, u.ID)
}

func changePassword(c *cloud.Call) (any, error) {
	var req struct {
		New string `json:"password"`
		Old string `json:"original_password"`
	}
	u, err := entityWith(c, "user", c.ID(), allUsers)
	if err == nil {
		err = c.Read("user", &req)
	}
	if err != nil {
		return nil, err
	}
	return nil, c.Service.SetPassword(c.Ctx, u.Name, api.Password{New: req.New, Old: req.Old})
}

// assignRole gives or takes a role. A user has one in a project: a lower one adds nothing.
func assignRole(c *cloud.Call) (any, error) {
	list, err := ownProjects(c)
	p, found := seq.Find(list, func(p api.Project) bool { return p.ID == c.ID() && c.Sees(p.Name) })
	if err != nil || !found {
		return nil, cmp.Or(err, cloud.Missing("project", c.ID()))
	}
	user := c.Service.NameOf(c.Ctx, api.RecordUser, c.Request.PathValue("user"))
	for role, name := range roleNames {
		switch has := p.Members[user]; {
		case roleNamed(name).ID != c.Request.PathValue("role"):
		case c.Request.Method == http.MethodPut:
			return nil, c.Service.SetRole(c.Ctx, user, api.Membership{Project: p.Name, Role: max(role, has)})
		case has == role:
			return nil, c.Service.SetRole(c.Ctx, user, api.Membership{Project: p.Name})
		default:
			return nil, cloud.Missing("Role assignment", name)
		}
	}
	return nil, cloud.Bad("The roles in a project are reader, member and manager. scstore user add --role admin makes an admin of the cluster.")
}
