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

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/compute"
	"scstore/internal/frontend/openstack/identity"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/volume"
)

// MaxRequests is how many a host answers at the same time.
const MaxRequests = 256

const headerTimeout = 10 * time.Second

// Server is an HTTP server. Safe for concurrent use.
type Server struct {
	region   *cloud.Region
	end      context.CancelFunc
	server   http.Server
	requests chan struct{} // a token for each
	sweeping sync.WaitGroup
}

type (
	// Options are the options of New.
	Options = cloud.Options
	// Route is a request that a host answers.
	Route = cloud.Route
)

// The kinds of access to a Route, and limits.
const (
	Member       = cloud.Member
	Admin        = cloud.Admin
	Public       = cloud.Public
	MaxBodyBytes = cloud.MaxBodyBytes
	MaxUserData  = compute.MaxUserData
)

// New returns a server, which does nothing until Serve.
func New(o cloud.Options) *Server {
	life, end := context.WithCancel(context.Background())
	r := cloud.NewRegion(life, o, cloud.Now())
	s := &Server{region: r, end: end, requests: make(chan struct{}, MaxRequests)}
	s.server = http.Server{
		Handler: s, ReadHeaderTimeout: headerTimeout, IdleTimeout: cloud.IdleTimeout, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug), BaseContext: func(net.Listener) context.Context { return life },
	}
	identity.Routes(r.Router(cloud.Keystone, ""))
	compute.Routes(r.Router(cloud.Nova, "/compute"))
	compute.ConsoleRoutes(r.Router(cloud.Nova, strings.TrimSuffix(compute.ConsolePath, "/")))
	image.Routes(r.Router(cloud.Glance, "/image"), volume.Anchor)
	volume.Routes(r.Router(cloud.Cinder, "/volume"), compute.UsesOfDisks)
	network.Routes(r.Router(cloud.Neutron, "/network"), compute.PortOwners{})
	return s
}

// Routes returns all routes.
func (s *Server) Routes() []cloud.Route { return s.region.AllRoutes() }

// Serve answers the clients of a listener with TLS until Close.
func (s *Server) Serve(l net.Listener) error {
	s.sweeping.Go(s.sweep)
	if err := s.server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Close ends requests, and cancels the jobs that they began. The owner of Jobs waits for those. It is idempotent.
func (s *Server) Close() error {
	s.end()
	err := s.server.Close()
	for range MaxRequests { // no handler begins a job any more
		s.requests <- struct{}{}
	}
	s.sweeping.Wait()
	for range MaxRequests {
		<-s.requests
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
	if strings.HasPrefix(path, compute.ConsolePath) || path == "/" {
		return path
	} else if strings.Count(path, "/") <= 3 { // further down, a slash at the end is an empty id
		path = strings.TrimSuffix(path, "/")
	}
	return strings.TrimSuffix(path, ".json")
}

// ServeHTTP answers a request.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id := "req-" + cloud.NewID()
	w.Header().Set("X-Openstack-Request-Id", id)
	w.Header().Set("X-Compute-Request-Id", id)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if u, err := url.ParseRequestURI(usualPath(r.URL.EscapedPath())); err == nil {
		r.URL.Path, r.URL.RawPath = u.Path, u.RawPath
	}
	select {
	case s.requests <- struct{}{}:
		defer func() { <-s.requests }()
	default:
		cloud.ServiceOf(r).Write(w, cloud.Fail(http.StatusServiceUnavailable, "This host has too many requests. Try again."))
		return
	}
	s.region.Serve(w, r)
}

// sweep keeps mending what jobs have left undone, and removes the records of what other APIs have removed.
func (s *Server) sweep() {
	c := s.region.Background()
	for {
		wait := time.Second
		if c.CatchUp() == nil {
			c.Note("follow up on jobs", errors.Join(compute.Mend(c), image.Mend(c)))
			c.Note("tidy its records", tidy(c))
			wait = sweepPeriod
		}
		if !c.Sleep(wait) {
			return
		}
	}
}
