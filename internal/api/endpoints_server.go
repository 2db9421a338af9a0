package api

import (
	_ "embed"
	"fmt"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"scstore"
)

// The endpoints that are no single call of the service: streams, jobs, probes. Server.routes names their handlers.

type (
	importing struct {
		Name   string `path:"name"`
		Beside string `query:"beside" doc:"an image or a volume whose clones can be disks of one VM with those of the new image"`
	}
	exporting struct {
		Kind  Kind   `server:"kind"`
		Name  string `path:"name"`
		Since string `query:"since" doc:"send only what may differ from this older snapshot"`
	}
	ticketFor struct {
		Name   string `path:"name"`
		Serial bool   `query:"serial" doc:"for the serial console instead of the screen"`
	}
	redeeming struct {
		Ticket string `path:"ticket"`
	}
	jobsIn struct {
		State string `query:"state" doc:"only jobs in this state, such as running"`
	}
	waitingFor struct {
		ID   string        `path:"id"`
		Wait time.Duration `query:"wait" doc:"how long to wait for its end, such as 30s; at most a minute"`
	}
	selecting struct {
		Kind    string `query:"kind" doc:"only events of this kind"`
		Subject string `query:"subject" doc:"only events of this subject, or of this folder"`
		After   string `query:"after" doc:"the number of an event, or latest"`
		Since   string `query:"since" doc:"a time such as 2026-01-31T12:00:00Z"`
		Follow  string `query:"follow" doc:"0 ends the stream after the past events"`
	}
)

// Media types.
const (
	binaryContent = "application/octet-stream"
	textContent   = "text/plain"
)

var (
	importData = declare(op[importing, Volume]{
		id: "ImportImage", route: "PUT /v1/images/{name}/data", rule: need(operator, InName), job: "import", plain: true, created: true, upload: true,
		unaudited: "the service's Import is",
	})
	exportData = declare(op[exporting, none]{
		id: "Export", route: "GET /v1/{kind}/{name}/data", rule: need(reader, InName), kinds: volumesAndImages, job: "export", plain: true, content: binaryContent,
		summary: "Reads a volume, an image or a snapshot as a stream of frames.",
	})

	openConsole = declare(op[named, none]{id: "Console", route: "GET /v1/vms/{name}/console", rule: need(operator, InName).orHost(), content: binaryContent})
	openScreen  = declare(op[named, none]{id: "Screen", route: "GET /v1/vms/{name}/screen", rule: need(operator, InName).orHost(), content: binaryContent})
	newTicket   = declare(op[ticketFor, Ticket]{id: "Ticket", route: "POST /v1/vms/{name}/ticket", rule: need(operator, InName), unaudited: "it changes nothing"})
	useTicket   = declare(op[redeeming, none]{
		id: "Redeem", route: "GET /v1/screens/{ticket}", rule: need(anyone, InPublic), content: binaryContent, summary: "Opens the screen or the console of a ticket, as a WebSocket.",
	})

	listJobs  = declare(op[jobsIn, JobList]{id: "Jobs", route: "GET /v1/jobs", rule: need(reader, InAny).orHost()})
	getJob    = declare(op[waitingFor, Job]{id: "Job", route: "GET /v1/jobs/{id}", rule: need(reader, InAny).orHost()})
	cancelJob = declare(op[byID, Job]{id: "CancelJob", route: "POST /v1/jobs/{id}/cancel", rule: need(operator, InAny).orHost(), unaudited: "the job's end is"})

	readEvents = declare(op[selecting, none]{
		id: "Events", route: "GET /v1/events", rule: need(reader, InAny), content: "text/event-stream", summary: "Reads the audit log as server-sent events, each an Event.",
	})

	getOpenAPI = document("OpenAPI", "/v1/openapi.json", need(anyone, InPublic), "application/json", "Returns this document.")
	getMetrics = document("Metrics", "/metrics", need(reader, InCluster).orMonitor(), textContent,
		"Returns the host's metrics for Prometheus.")
	getHealthz = document("Healthz", "/healthz", need(anyone, InPublic), textContent, "Answers while the host runs.")
	getReadyz  = document("Readyz", "/readyz", need(anyone, InPublic), textContent, "Answers with 200 while the host is ready, else with 503.")
	getIndex   = document("Index", "/{$}", need(anyone, InPublic), "text/html", "Returns the web page.")
	getPage    = document("Page", "/page/", need(anyone, InPublic), binaryContent, "Has the files of the web page below it.")

	getRecentLog  = document("RecentLog", "/debug/log", need(admin, InCluster), textContent, "Returns the latest lines of the host's log, including debug lines.")
	getProfiles   = document("Profiles", "/debug/pprof/", need(admin, InCluster), binaryContent, "Has the profiles of the process below it, for go tool pprof.")
	getCPUProfile = document("CPUProfile", "/debug/pprof/profile", need(admin, InCluster), binaryContent, "Records a CPU profile.")
	getTrace      = document("Trace", "/debug/pprof/trace", need(admin, InCluster), binaryContent, "Records a trace, for go tool trace.")
)

func document(id, path string, rule Rule, content, summary string) *op[none, none] {
	return declare(op[none, none]{id: id, route: "GET " + path, rule: rule, content: content, summary: summary})
}

// openAPI describes all endpoints. make golden writes it.
//
//go:embed openapi.json
var openAPI []byte

// routes returns the handler of all paths.
func (s *Server) routes(o Options) http.Handler {
	m := router{s, http.NewServeMux(), map[string]bool{}}
	importData.stream(m, s.importImage)
	uploadFile.stream(m, s.uploadImage)
	exportData.stream(m, s.export)
	openConsole.stream(m, func(w http.ResponseWriter, r *http.Request, in named) { s.upgrade(w, r, in.Name, s.service.Console) })
	openScreen.stream(m, func(w http.ResponseWriter, r *http.Request, in named) { s.upgrade(w, r, in.Name, s.service.Screen) })
	newTicket.answer(m, s.ticket)
	useTicket.stream(m, s.redeem)
	listJobs.answer(m, s.listJobs)
	getJob.answer(m, s.job)
	cancelJob.answer(m, s.cancelJob)
	readEvents.stream(m, s.events)
	getOpenAPI.raw(m, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(openAPI) // the client may be gone
	})
	getHealthz.raw(m, probe(nil))
	getReadyz.raw(m, probe(o.Ready))
	getRecentLog.raw(m, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if o.RecentLog != nil {
			_, _ = o.RecentLog.WriteTo(w) // the client may be gone
		}
	})
	getProfiles.raw(m, pprof.Index)
	getCPUProfile.raw(m, pprof.Profile)
	getTrace.raw(m, pprof.Trace)

	metrics, page := s.unknown, s.unknown
	if o.Gatherer != nil {
		metrics = promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{}).ServeHTTP
	}
	if o.Page != nil {
		page = o.Page.ServeHTTP
	}
	getMetrics.raw(m, metrics)
	getIndex.raw(m, page)
	getPage.raw(m, page)

	m.registerDeclared()
	m.mux.HandleFunc("/", s.unknown)
	return m.mux
}

func (s *Server) unknown(w http.ResponseWriter, r *http.Request) {
	s.fail(w, r, scstore.Hint(fmt.Errorf("%s %q: %w", r.Method, r.URL.Path, scstore.ErrNotFound),
		"the client and the host may be of different versions: compare scstore version and scstore status; a slash in a name must be sent as %%2F, and a proxy must not decode it"))
}

// probe answers a monitor. It needs no account, so it gives no reason.
func probe(ready func() bool) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if ready != nil && !ready() {
			http.Error(w, "not ready", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	}
}
