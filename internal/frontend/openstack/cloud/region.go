package cloud

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/cluster"
)

// MaxBodyBytes is the longest request in JSON.
const MaxBodyBytes = 1 << 20

// IdleTimeout is how long a client may be silent.
const IdleTimeout = 2 * time.Minute

// RegionName is the name of the only one.
const RegionName = "RegionOne"

// Options are the options of New.
type Options struct {
	Service   api.Service // behind its guard
	Jobs      Jobs
	Log       cluster.Log
	Host      string        // this host's name
	Dir       string        // in which uploads wait
	Authority func() []byte // returns the cluster's certificate, DER
	Logger    *slog.Logger
	Tell      func(context.Context, api.Event) // may be nil
}

// Region is what the five APIs share at one host.
type Region struct {
	Options
	listings listings
	locals   sync.Map // see local
	mux      http.ServeMux
	routes   []Route

	Life    context.Context
	started time.Time
}

// NewRegion returns one without routes, whose jobs end with life.
func NewRegion(life context.Context, o Options, started time.Time) *Region {
	return &Region{Options: o, Life: life, started: started}
}

// Background returns a call for work without a request, with the rights of an admin.
func (r *Region) Background() *Call {
	rights := caller.Rights{Cluster: scstore.RoleAdmin}
	return &Call{Region: r, Ctx: caller.As(r.Life, "openstack", rights), User: "openstack", Rights: rights}
}

// Reader returns a call that can only read records.
func Reader(log cluster.Log) *Call { return &Call{Region: &Region{Log: log}} }

// Note logs an error that no client gets.
func (c *Call) Note(what string, err error) {
	if err != nil && c.Life.Err() == nil {
		c.Logger.Warn("the OpenStack API has left something undone", "what", what, "err", err)
	}
}
