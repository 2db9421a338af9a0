package api

import "net/http/pprof"

// profileRoutes serves the process's profiles (go tool pprof).
func profileRoutes(mux router) {
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
}
