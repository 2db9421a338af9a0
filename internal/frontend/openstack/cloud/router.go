package cloud

import (
	"context"
	"net/http"
	"net/url"
	"strings"
)

// Router returns the one for an API below a path.
func (r *Region) Router(of service, prefix string) Router { return Router{r, of, prefix} }

// AllRoutes returns the routes that were added.
func (r *Region) AllRoutes() []Route { return r.routes }

// Access says who may use a route.
type Access uint8

// The kinds of access.
const (
	Member   Access = iota // a token with a project: a reader may only GET
	Admin                  // of the cluster
	Unscoped               // any token
	Public
)

// Route is a request that a host answers.
type Route struct {
	Pattern string // as for http.ServeMux
	Access  Access
}

// Handler returns the body of the answer; nil for none.
type Handler func(*Call) (any, error)

// Serve passes a request to its route.
func (r *Region) Serve(w http.ResponseWriter, req *http.Request) {
	if _, pattern := r.mux.Handler(req); pattern == "" {
		ServiceOf(req).Write(w, Fail(http.StatusNotFound, "scstore has no %s %.100s. Its docs/openstack.md says what it has.", req.Method, req.URL.Path))
		return
	}
	r.mux.ServeHTTP(w, req)
}

// Router adds the routes of a service.
type Router struct {
	d       *Region
	service service
	prefix  string
}

// Local returns a call for setting up the values of the host.
func (r Router) Local() *Call { return &Call{Region: r.d} }

// Below returns the router for the routes below a path.
func (r Router) Below(path string) Router { return Router{r.d, r.service, r.prefix + path} }

// Member adds a route with the status of its success.
func (r Router) Member(route string, status int, h Handler) { r.Add(Member, route, status, h) }

// Admin is Member for an admin of the cluster.
func (r Router) Admin(route string, status int, h Handler) { r.Add(Admin, route, status, h) }

// Get is Member for a read.
func (r Router) Get(path string, h Handler) { r.Member("GET "+path, http.StatusOK, h) }

// Add adds a route such as "GET /servers". With the status 0 the handler writes the answer itself.
func (r Router) Add(access Access, route string, status int, h Handler) {
	method, path, _ := strings.Cut(route, " ")
	pattern := method + " " + r.prefix + path
	r.d.routes = append(r.d.routes, Route{pattern, access})
	r.d.mux.HandleFunc(pattern, func(w http.ResponseWriter, req *http.Request) {
		ctx, cancel := context.WithCancel(req.Context())
		defer cancel()
		c := &Call{Region: r.d, Ctx: ctx, Writer: w, Request: req, Query: req.URL.Query(), Status: status}
		var body any
		err := c.negotiate(r.service)
		if err == nil || access == Public { // a client finds out there which versions it may ask for
			err = c.admit(access)
		}
		if _, malformed := url.ParseQuery(req.URL.RawQuery); err == nil && malformed != nil { // Query has dropped that part
			err = Bad("The query cannot be read: %v.", malformed)
		}
		if err == nil {
			_, err = c.Truth("all_tenants", false)
		}
		if err == nil {
			body, err = h(c)
		}
		if err != nil {
			r.service.Write(w, err)
		} else if c.Status != 0 {
			writeJSON(w, c.Status, body)
		}
	})
}
