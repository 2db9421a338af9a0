// Package openstack is the door for the clients of OpenStack. It speaks the APIs of Keystone, Nova, Glance, Cinder
// and Neutron at one address, and translates them into calls of the same service that every door uses.
//
//	door, call, fault, list, version   what all five share: routes, requests, errors, pages, microversions
//	filter, serverfilter               the parameters of lists
//	records, cluster                   its records in the log; cached lists of the cluster
//	tasks, jobs, sweep                 a server's tasks; their jobs; repairs in the background
//	identity, tokens                   Keystone
//	compute, flavors, keypairs, servers, place, build, delete, actions, attach, console   Nova
//	images, upload                     Glance
//	volumes, snapshots, volumetypes    Cinder
//	networks, subnets, ports, groups, routers, floating   Neutron
//
// The cluster's records say what exists and how it is. The door's own records only add what scstore has no word for:
// a shown name, a flavor, a task. An object without one is shown all the same, under an id that follows from its own.
//
// Invariants:
//
//	I1 A request sees an object only through call.sees, and its changes pass the guard with the rights of the
//	   token's project. call.elevated is the exception: each use follows a check of the door's own.
//	I2 A field or an action that has no effect here is refused. Only empty values are ignored.
//	I3 Work that outlasts its request is a job of the host, and the job begins before a record names it. A task lasts
//	   as long as its job runs, whatever the record says.
//
// Sources: the API references at docs.openstack.org/api-ref; compute 2.1 to 2.67, block storage 3.0 to 3.60.
package openstack

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/share"
)

// The limits.
const (
	MaxBodyBytes = 1 << 20 // of a request in JSON
	MaxRequests  = 256     // at the same time

	headerTimeout = 10 * time.Second
	idleTimeout   = 2 * time.Minute
)

// region is the name of the only one.
const region = "RegionOne"

// Log has the replicated state. *cluster.Cluster is one, and says more about the methods.
type Log interface {
	View(g meta.GroupID, f func(*meta.State)) error
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error)
	TryRaise(ctx context.Context, g meta.GroupID, level meta.Level) bool
}

// Options are the options of New.
type Options struct {
	Service   api.Service // behind its guard
	Jobs      Jobs
	Log       Log
	Host      string // this host's name
	Dir       string // in which uploads wait
	Authority []byte // the cluster's certificate, DER
	Logger    *slog.Logger
	Tell      func(context.Context, api.Event) // may be nil
}

// Door is an HTTP server. Safe for concurrent use.
type Door struct {
	*cloud
	server   http.Server
	mux      *http.ServeMux
	requests chan struct{} // a token for each
	routes   []Route
}

// cloud is what the five services share.
type cloud struct {
	Options
	records
	cluster cluster

	life     context.Context
	end      context.CancelFunc
	started  time.Time
	sweeping sync.WaitGroup
	wiring   sync.Mutex // held while ports get addresses, and while rules and gateways are set
	placing  sync.Mutex // held while a server gets its host
	reaping  sync.Mutex
	uploads  *share.Pool // by project
	tickets  tickets
}

// Access says who may use a route.
type Access uint8

// The kinds of access.
const (
	Member   Access = iota // a token with a project: a reader may only GET
	Admin                  // of the cluster
	Unscoped               // any token
	Public
)

// Route is a request that the door answers.
type Route struct {
	Pattern string // as for http.ServeMux
	Access  Access
}

// handler returns the body of the answer; nil for none.
type handler func(*call) (any, error)

// New returns a door, which does nothing until Serve.
func New(o Options) *Door {
	c := &cloud{Options: o, records: newRecords(o.Log), cluster: cluster{service: o.Service}, started: now(), uploads: share.New(MaxUploads)}
	c.life, c.end = context.WithCancel(context.Background())
	d := &Door{cloud: c, mux: http.NewServeMux(), requests: make(chan struct{}, MaxRequests)}
	d.server = http.Server{
		Handler: d, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug), BaseContext: func(net.Listener) context.Context { return c.life },
	}
	identityRoutes(router{d, keystone, ""})
	computeRoutes(router{d, nova, "/compute"})
	imageRoutes(router{d, glance, "/image"})
	volumeRoutes(router{d, cinder, "/volume"})
	networkRoutes(router{d, neutron, "/network"})
	consoleRoutes(d)
	return d
}

// Routes returns all routes.
func (d *Door) Routes() []Route { return d.routes }

// Serve answers the clients of a listener with TLS until Close.
func (d *Door) Serve(l net.Listener) error {
	d.sweeping.Go(d.sweep)
	if err := d.server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Close ends requests, and cancels the jobs that they began. The owner of Jobs waits for those. It is idempotent.
func (d *Door) Close() error {
	d.end()
	err := d.server.Close()
	for range MaxRequests { // no handler begins a job any more
		d.requests <- struct{}{}
	}
	d.sweeping.Wait()
	for range MaxRequests {
		<-d.requests
	}
	return err
}

// projectInPath finds the id of a project in a path, which older clients put there. The token decides.
var projectInPath = regexp.MustCompile(`^(/compute/v2\.1|/volume/v3)/[0-9a-f]{32}(/|$)`)

// usualPath returns a path as the routes have it. Nova's v2 is v2.1 without microversions.
func usualPath(path string) string {
	if rest, old := strings.CutPrefix(path, "/compute/v2/"); old && rest != "" {
		path = "/compute/v2.1/" + rest
	}
	path = projectInPath.ReplaceAllString(path, "$1$2")
	if strings.HasPrefix(path, consolePath) || path == "/" {
		return path
	} else if strings.Count(path, "/") <= 3 { // further down, a slash at the end is an empty id
		path = strings.TrimSuffix(path, "/")
	}
	return strings.TrimSuffix(path, ".json")
}

// ServeHTTP answers a request.
func (d *Door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id := "req-" + newID()
	w.Header().Set("X-Openstack-Request-Id", id)
	w.Header().Set("X-Compute-Request-Id", id)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if u, err := url.ParseRequestURI(usualPath(r.URL.EscapedPath())); err == nil {
		r.URL.Path, r.URL.RawPath = u.Path, u.RawPath
	}
	select {
	case d.requests <- struct{}{}:
		defer func() { <-d.requests }()
	default:
		serviceOf(r).write(w, fail(http.StatusServiceUnavailable, "This host has too many requests. Try again."))
		return
	}
	if _, pattern := d.mux.Handler(r); pattern == "" {
		serviceOf(r).write(w, fail(http.StatusNotFound, "scstore has no %s %.100s. Its docs/openstack.md says what it has.", r.Method, r.URL.Path))
		return
	}
	d.mux.ServeHTTP(w, r)
}

// router adds the routes of a service.
type router struct {
	d       *Door
	service service
	prefix  string
}

func (r router) below(path string) router { return router{r.d, r.service, r.prefix + path} }

// member adds a route with the status of its success.
func (r router) member(route string, status int, h handler) { r.add(Member, route, status, h) }
func (r router) admin(route string, status int, h handler)  { r.add(Admin, route, status, h) }
func (r router) get(path string, h handler)                 { r.member("GET "+path, http.StatusOK, h) }

func (r router) add(access Access, route string, status int, h handler) {
	method, path, _ := strings.Cut(route, " ")
	pattern := method + " " + r.prefix + path
	r.d.routes = append(r.d.routes, Route{pattern, access})
	r.d.mux.HandleFunc(pattern, func(w http.ResponseWriter, req *http.Request) {
		ctx, cancel := context.WithCancel(req.Context())
		defer cancel()
		c := &call{cloud: r.d.cloud, ctx: ctx, w: w, r: req, query: req.URL.Query(), status: status}
		var body any
		err := c.negotiate(r.service)
		if err == nil || access == Public { // a client finds out there which versions it may ask for
			err = c.admit(access)
		}
		if _, malformed := url.ParseQuery(req.URL.RawQuery); err == nil && malformed != nil { // Query has dropped that part
			err = bad("The query cannot be read: %v.", malformed)
		}
		if err == nil {
			body, err = h(c)
		}
		if err != nil {
			r.service.write(w, err)
		} else if c.status != 0 {
			writeJSON(w, c.status, body)
		}
	})
}

// note logs an error that no client gets.
func (c *call) note(what string, err error) {
	if err != nil && c.life.Err() == nil {
		c.Logger.Warn("the OpenStack door has left something undone", "what", what, "err", err)
	}
}
