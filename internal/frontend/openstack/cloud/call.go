package cloud

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api/caller"
)

// Call is one request, or the task that it has begun.
type Call struct {
	*Region
	Ctx     context.Context // has the rights
	Writer  http.ResponseWriter
	Request *http.Request
	Query   url.Values
	Status  int // of the answer; 0: the handler has written it
	Minor   int // the microversion
	Token
}

// Object is the outer shell of a body, as in {"server": ...}.
type Object = map[string]any

// ID returns the one in the request's path.
func (c *Call) ID() string { return c.Request.PathValue("id") }

// URL returns an address at this host, as the client has named it.
func (c *Call) URL(path string) string { return "https://" + c.Request.Host + path }

// Detailed reports whether a list with details is asked for.
func (c *Call) Detailed() bool { return strings.HasSuffix(c.Request.URL.Path, "/detail") }

// Escape escapes a part of a path.
func Escape(text string) string { return url.PathEscape(text) }

// IsAdmin reports whether the caller is an admin of the cluster.
func (c *Call) IsAdmin() bool { return c.Rights.Cluster >= scstore.RoleAdmin }

// Sees reports whether the request may know of an object of a project (I1). Objects outside of all projects have
// the project "".
func (c *Call) Sees(project string) bool { return project == c.Project || c.Rights.SeesAll() }

// Lists reports whether a list has an object. Lists are of the token's project, and of what no project has.
func (c *Call) Lists(project string) bool {
	if !c.Sees(project) {
		return false
	}
	all, _ := c.Truth("all_tenants", false) // the router has refused other values
	for _, name := range []string{"project_id", "tenant_id"} {
		if c.Query.Get(name) == "" {
			continue
		} else if !slices.Contains(c.Query[name], c.OwnerID(project)) {
			return false
		}
		all = true
	}
	return project == c.Project || project == "" || all
}

// OwnerID returns the id of an object's project. What no project has is shown in that of the token.
func (c *Call) OwnerID(project string) string {
	if id := c.ProjectID(project); id != "" {
		return id
	}
	return c.Scope
}

// Changes returns an error unless the request may change an object of a project, which it sees.
func (c *Call) Changes(project string) error {
	if c.Rights.In(project) < scstore.RoleOperator {
		return Fail(http.StatusForbidden, "Your role does not allow this.")
	}
	return nil
}

// Elevated returns a context with a role in the whole cluster, under the caller's name (I1).
func (c *Call) Elevated(role scstore.Role) context.Context {
	return caller.As(c.Ctx, c.User, caller.Rights{Cluster: role, Lent: true})
}

// Reading returns a context that may also read a name: that of a public image, or of the anchor.
func (c *Call) Reading(name string) context.Context {
	r, folder := c.Rights, caller.ProjectOf(name)
	r.Projects = maps.Clone(r.Projects)
	r.Projects[folder] = max(r.Projects[folder], scstore.RoleReader)
	return caller.As(c.Ctx, c.User, r)
}

// IsTrue reports whether a text is one of the words for true.
func IsTrue(text string) bool {
	return slices.Contains([]string{"1", "true", "yes", "on", "t", "y"}, strings.ToLower(text))
}

// IsFalse reports whether a text is one of the words for false.
func IsFalse(text string) bool {
	return slices.Contains([]string{"0", "false", "no", "off", "f", "n"}, strings.ToLower(text))
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	if body != nil {
		w.Header().Set("Content-Type", "application/json")
	}
	if w.WriteHeader(status); body != nil {
		_ = json.NewEncoder(w).Encode(body) // the client may be gone
	}
}

// Link is an address in an answer.
type Link struct {
	Href string `json:"href"`
	Rel  string `json:"rel"`
}

// Links returns those of the object at a path.
func (c *Call) Links(path string) []Link {
	return []Link{{c.URL(path), "self"}, {c.URL(path), "bookmark"}}
}

// Bind returns f for one call, such as for seq.Map.
func Bind[T, U any](c *Call, f func(*Call, T) U) func(T) U { return func(v T) U { return f(c, v) } }
