package api

import (
	"context"
	"fmt"
	"net/http"
	"reflect"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
	"scstore/internal/base/invariant"
	"scstore/internal/base/retry"
)

// router registers handlers behind their rules.
type router struct {
	s      *Server
	mux    *http.ServeMux
	served map[string]bool
}

// handle serves a route: it identifies the caller, replaces ids with names, and applies the rule.
func (m router) handle(e Endpoint, handler http.HandlerFunc) {
	m.served[e.Route] = true
	m.mux.HandleFunc(e.Route, func(w http.ResponseWriter, r *http.Request) {
		ctx, err := m.s.identify(r, e.Rule)
		if err != nil {
			e, _ := NewError(err)
			w.Header().Set("WWW-Authenticate", "Bearer")
			writeJSON(w, http.StatusUnauthorized, e)
			return
		}
		ctx = e.Rule.lendToMonitor(ctx)
		if r.Method == http.MethodGet {
			ctx = retry.Look(ctx)
		}
		_, host := caller.Host(ctx)
		if !host && (e.ID == listVolumes.id || e.ID == getVolume.id) {
			ctx = ShowUsers(ctx)
		}
		r = m.s.byName(r.WithContext(ctx))
		if err = e.admit(ctx, r.PathValue("name")); host && !e.Rule.Hosts {
			err = fmt.Errorf("%s %q is not for other hosts: %w", r.Method, r.URL.Path, scstore.ErrVersion)
		}
		if err != nil {
			w.Header().Set("Connection", "close") // else the answer would wait for the body
			m.s.fail(w, r, err)
			return
		}
		if host {
			w.Header().Set("Trailer", logHeader)
			defer func() { trailer(w).Set(logHeader, m.s.service.LogEnds()) }()
		}
		handler(w, r)
	})
}

// registerDeclared serves the endpoints that call the service, and checks that all others have a handler.
func (m router) registerDeclared() {
	for _, d := range declarations {
		d.register(m)
	}
	for _, e := range Endpoints() {
		invariant.Check(m.served[e.Route], "%s has no handler", e.Route)
	}
}

func (o *op[In, Out]) register(m router) {
	if o.serve == nil && o.work == nil {
		return
	}
	o.stream(m, func(w http.ResponseWriter, r *http.Request, in In) {
		if o.job != "" {
			o.serveJob(m.s, w, r, in)
			return
		}
		out, err := o.run(r.Context(), m.s.service, in, nil)
		m.s.reply(w, r, o.status(), out, err)
	})
}

// serveJob answers in lines, or with the result alone. The parameter stream decides, or else the header Accept.
func (o *op[In, Out]) serveJob(s *Server, w http.ResponseWriter, r *http.Request, in In) {
	var out Out
	if o.about != nil {
		r.SetPathValue("name", o.about(in))
	}
	work := func(ctx context.Context, progress progress) (result Result, err error) {
		if isDryRun(reflect.ValueOf(in)) {
			job.MarkDryRun(ctx)
		}
		out, err = o.run(ctx, s.service, in, progress)
		*resultField[Out](&result) = &out
		return result, err
	}
	inLines := !o.plain && !prefersDocument(r.Header)
	if text := r.URL.Query().Get(streamParam); text != "" && !o.plain {
		if err := parseParam(reflect.ValueOf(&inLines).Elem(), streamParam, text); err != nil {
			s.fail(w, r, err)
			return
		}
	}
	if inLines {
		s.lines(w, r, o.job, work)
		return
	}
	err := s.outliving(r, o.job, func(ctx context.Context, j *job.Job) (Result, error) { return work(ctx, j.Progress) })
	s.reply(w, r, o.status(), out, err)
}

// isDryRun reports whether the field DryRun is set in a request or in its body.
func isDryRun(request reflect.Value) bool {
	if request.Kind() != reflect.Struct {
		return false
	}
	flag := request.FieldByName("DryRun")
	return flag.IsValid() && flag.Bool() || isDryRun(request.FieldByName("Body"))
}

// answer serves an endpoint that the server answers itself.
func (o *op[In, Out]) answer(m router, f func(*http.Request, In) (Out, error)) {
	o.stream(m, func(w http.ResponseWriter, r *http.Request, in In) {
		out, err := f(r, in)
		m.s.reply(w, r, o.status(), out, err)
	})
}

// stream serves an endpoint whose handler writes the response.
func (o *op[In, Out]) stream(m router, f func(http.ResponseWriter, *http.Request, In)) {
	for _, e := range o.endpoints() {
		m.handle(e, func(w http.ResponseWriter, r *http.Request) {
			if in, err := o.bind(m.s, w, r, e.Kind); err != nil {
				m.s.fail(w, r, err)
			} else {
				f(w, r, in)
			}
		})
	}
}

// raw serves an endpoint whose handler also reads the request.
func (o *op[In, Out]) raw(m router, handler http.HandlerFunc) {
	for _, e := range o.endpoints() {
		m.handle(e, handler)
	}
}
