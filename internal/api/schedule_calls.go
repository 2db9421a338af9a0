package api

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
)

// scheduleRoutes adds the paths for Scheduling.
func (s *Server) scheduleRoutes(mux router) {
	serveCall(mux, "GET /v1/schedule", func(r *http.Request) (Schedule, error) {
		return s.service.Schedule(r.Context(), s.service.NameOf(r.Context(), RecordVM, r.URL.Query().Get("explain")))
	})
	serveJob(mux, "POST /v1/schedule/apply", "apply", func(ctx context.Context, _ string, req ApplySchedule) (Result, error) {
		v, err := s.service.ApplySchedule(ctx, req)
		return Result{Applied: &v}, err
	})
	serveCall(mux, "GET /v1/schedule/history", func(r *http.Request) ([]Decision, error) { return s.service.Decisions(r.Context()) })
	serveCall(mux, "GET /v1/schedule/rules", func(r *http.Request) ([]Policy, error) { return s.service.Policies(r.Context()) })
	serveBody(mux, "POST /v1/schedule/rules", http.StatusOK, func(r *http.Request, req SetPolicy) (Policy, error) { return s.service.SetPolicy(r.Context(), req) })
	serveCall(mux, "GET /v1/demand", func(r *http.Request) ([]Demand, error) { return s.service.Demand(r.Context()) })
	serveBody(mux, "POST /v1/demand", http.StatusOK, func(r *http.Request, list []Demand) (struct{}, error) {
		return struct{}{}, s.service.AddDemand(r.Context(), list)
	})
	serveCall(mux, "GET /v1/measurements", func(r *http.Request) (Measurements, error) {
		return s.service.Measure(r.Context(), r.URL.Query().Get("brief") == "true")
	})
	serveCall(mux, "GET /v1/hosts", func(r *http.Request) ([]Peer, error) { return s.service.HostList(r.Context()) })
	s.dependentsRoutes(mux)
	serveJob(mux, "POST /v1/hosts/{name}/leaving", "leaving", func(ctx context.Context, host string, req Leave) (Result, error) {
		v, err := s.service.Leave(ctx, host, req)
		return Result{Departure: &v}, err
	})
}

// followTo runs a job, and returns its result.
func followTo[T any](ctx context.Context, c *Client, path string, req any, progress func(done, total int64), result func(Line) *T) (none T, err error) {
	l, err := c.follow(ctx, http.MethodPost, path, req, progress)
	if err != nil {
		return none, err
	}
	if result(l) == nil {
		return none, c.broken(ctx, io.ErrUnexpectedEOF)
	}
	return *result(l), nil
}

// Schedule returns the plan for the machines, or with explain for one.
func (c *Client) Schedule(ctx context.Context, explain string) (Schedule, error) {
	return call[Schedule](ctx, c, http.MethodGet, "/v1/schedule?explain="+url.QueryEscape(explain), nil)
}

// ApplySchedule carries out the plan.
func (c *Client) ApplySchedule(ctx context.Context, req ApplySchedule) (Applied, error) {
	return followTo(ctx, c, "/v1/schedule/apply", req, nil, func(l Line) *Applied { return l.Applied })
}

// Decisions returns the scheduler's latest decisions.
func (c *Client) Decisions(ctx context.Context) ([]Decision, error) {
	return call[[]Decision](ctx, c, http.MethodGet, "/v1/schedule/history", nil)
}

// Policies returns the policies of machines and folders.
func (c *Client) Policies(ctx context.Context) ([]Policy, error) {
	return call[[]Policy](ctx, c, http.MethodGet, "/v1/schedule/rules", nil)
}

// SetPolicy changes one of them.
func (c *Client) SetPolicy(ctx context.Context, req SetPolicy) (Policy, error) {
	return call[Policy](ctx, c, http.MethodPost, "/v1/schedule/rules", req)
}

// Demand returns who talks to the machines.
func (c *Client) Demand(ctx context.Context) ([]Demand, error) {
	return call[[]Demand](ctx, c, http.MethodGet, "/v1/demand", nil)
}

// AddDemand hands the counts of machines to the host.
func (c *Client) AddDemand(ctx context.Context, list []Demand) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/v1/demand", list)
	return err
}

// Measure returns what the host has measured.
func (c *Client) Measure(ctx context.Context, brief bool) (Measurements, error) {
	return call[Measurements](ctx, c, http.MethodGet, "/v1/measurements?brief="+strconv.FormatBool(brief), nil)
}

// HostList lists the hosts with their figures.
func (c *Client) HostList(ctx context.Context) ([]Peer, error) {
	return call[[]Peer](ctx, c, http.MethodGet, "/v1/hosts", nil)
}

// Leave moves everything away from a host, or ends that. What stays is no error of the call: see Departure.Err.
func (c *Client) Leave(ctx context.Context, host string, req Leave) (Departure, error) {
	return followTo(ctx, c, "/v1/hosts/"+pathSegment(host)+"/leaving", req, nil, func(l Line) *Departure { return l.Departure })
}
