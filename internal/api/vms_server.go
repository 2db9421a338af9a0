package api

import (
	"context"
	"net/http"

	"scstore/internal/retry"
)

// vmsRoutes adds the paths for Machines.
func (s *Server) vmsRoutes(mux router) {
	mux.HandleFunc("GET /v1/vms", s.vms)
	mux.HandleFunc("POST /v1/vms", s.createVM)
	mux.HandleFunc("GET /v1/vms/{name}", s.vm)
	mux.HandleFunc("DELETE /v1/vms/{name}", s.removeVM)
	mux.HandleFunc("POST /v1/vms/{name}/start", s.startVM)
	mux.HandleFunc("POST /v1/vms/{name}/stop", s.stopVM)
	serveCall(mux, "POST /v1/vms/{name}/pause", func(r *http.Request) (VM, error) { return s.service.PauseVM(r.Context(), r.PathValue("name")) })
	mux.HandleFunc("POST /v1/vms/{name}/migrate", s.migrateVM)
	mux.HandleFunc("GET /v1/vms/{name}/history", s.vmHistory)
	mux.HandleFunc("POST /v1/vms/{name}/restart", s.restartVM)
	mux.HandleFunc("GET /v1/offers", s.offers)
	mux.HandleFunc("POST /v1/fit", s.fitVM)
	mux.HandleFunc("POST /v1/evacuate", s.evacuate)
	s.consoleRoutes(mux)
	s.changeRoutes(mux)
}

func (s *Server) vms(w http.ResponseWriter, r *http.Request) {
	v, err := s.service.VMs(r.Context())
	if v == nil {
		v = []VM{}
	}
	s.reply(w, r, http.StatusOK, VMList{VMs: v}, err)
}

// createVM takes a large body, so only one request at a time reads it.
func (s *Server) createVM(w http.ResponseWriter, r *http.Request) {
	var req CreateVM
	s.boots.Lock()
	err := decodeLarge(w, r, &req, MaxBootBytes/3*4+MaxRequestBytes) // the encoding of bytes in JSON
	s.boots.Unlock()
	if err != nil {
		s.fail(w, r, err)
		return
	}
	v, err := s.service.CreateVM(r.Context(), req)
	s.reply(w, r, http.StatusCreated, v, err)
}

func (s *Server) vm(w http.ResponseWriter, r *http.Request) {
	v, err := s.service.VM(r.Context(), r.PathValue("name"))
	s.reply(w, r, http.StatusOK, v, err)
}

func (s *Server) vmHistory(w http.ResponseWriter, r *http.Request) {
	v, err := s.service.VMHistory(r.Context(), r.PathValue("name"))
	s.reply(w, r, http.StatusOK, v, err)
}

func (s *Server) removeVM(w http.ResponseWriter, r *http.Request) {
	v, err := s.service.RemoveVM(r.Context(), r.PathValue("name"), removeOptions(r))
	s.reply(w, r, http.StatusOK, v, err)
}

func (s *Server) startVM(w http.ResponseWriter, r *http.Request) {
	v, err := s.service.StartVM(r.Context(), r.PathValue("name"))
	s.reply(w, r, http.StatusOK, v, err)
}

func (s *Server) stopVM(w http.ResponseWriter, r *http.Request) {
	v, err := s.service.StopVM(r.Context(), r.PathValue("name"), removeOptions(r).Force)
	s.reply(w, r, http.StatusOK, v, err)
}

// restartVM stops a VM and starts it. A caller that leaves does not leave it stopped.
func (s *Server) restartVM(w http.ResponseWriter, r *http.Request) {
	ctx, name := retry.Anew(r.Context()), r.PathValue("name")
	v, err := s.service.StopVM(ctx, name, removeOptions(r).Force)
	if err == nil {
		v, err = s.service.StartVM(retry.Anew(ctx), name)
	}
	s.reply(w, r, http.StatusOK, v, err)
}

func (s *Server) offers(w http.ResponseWriter, r *http.Request) {
	v, err := s.service.Offers(r.Context())
	s.reply(w, r, http.StatusOK, v, err)
}

func (s *Server) migrateVM(w http.ResponseWriter, r *http.Request) {
	var req Migrate
	if err := decodeBody(w, r, &req); err != nil {
		s.fail(w, r, err)
		return
	}
	s.lines(w, r, JobMigrate, func(ctx context.Context, l *Line, progress func(done, total int64)) error {
		report, err := s.service.MigrateVM(ctx, r.PathValue("name"), req, progress)
		l.Migration = &report
		return err
	})
}

func (s *Server) fitVM(w http.ResponseWriter, r *http.Request) {
	var needs VMNeeds
	err := decodeBody(w, r, &needs)
	if err == nil {
		err = s.service.FitVM(r.Context(), needs)
	}
	s.reply(w, r, http.StatusOK, struct{}{}, err)
}
