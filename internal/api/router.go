package api

import (
	"context"
	"net/http"

	"scstore/internal/asker"
	"scstore/internal/invariant"
)

// router registers handlers behind their rules.
type router struct {
	s   *Server
	mux *http.ServeMux
}

// HandleFunc serves a route: it finds out who asks, replaces ids with names, and applies the rule.
func (m router) HandleFunc(route string, handle http.HandlerFunc) {
	rule, ok := rules[route]
	invariant.Check(ok, "route %q has no rule", route)
	m.mux.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
		ctx, err := m.s.identify(r, rule)
		if err != nil {
			e, _ := NewError(err)
			w.Header().Set("WWW-Authenticate", "Bearer")
			writeJSON(w, http.StatusUnauthorized, e)
			return
		}
		r = m.s.byName(r.WithContext(ctx))
		if err := rule.check(r); err != nil {
			w.Header().Set("Connection", "close") // else the answer would wait for the body
			m.s.fail(w, r, err)
			return
		}
		if _, host := asker.Host(ctx); host {
			w.Header().Set("Trailer", logHeader)
			defer func() { trailer(w).Set(logHeader, m.s.service.LogEnds()) }()
		}
		handle(w, r)
	})
}

// serveCall serves a route whose answer is one JSON value.
func serveCall[T any](m router, route string, f func(*http.Request) (T, error)) {
	m.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
		v, err := f(r)
		m.s.reply(w, r, http.StatusOK, v, err)
	})
}

// serveBody serves a route whose request and answer are one JSON value each.
func serveBody[R, T any](m router, route string, status int, f func(*http.Request, R) (T, error)) {
	m.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
		var req R
		if err := decodeBody(w, r, &req); err != nil {
			m.s.fail(w, r, err)
			return
		}
		v, err := f(r, req)
		m.s.reply(w, r, status, v, err)
	})
}

// serveJob serves a route whose request is one JSON value, as a job of a kind.
func serveJob[R any](m router, route, kind string, f func(ctx context.Context, name string, req R) (Result, error)) {
	m.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
		var req R
		if err := decodeBody(w, r, &req); err != nil {
			m.s.fail(w, r, err)
			return
		}
		m.s.lines(w, r, kind, func(ctx context.Context, l *Line, _ func(done, total int64)) (err error) {
			l.Result, err = f(ctx, r.PathValue("name"), req)
			return err
		})
	})
}
