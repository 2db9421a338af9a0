package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
	"scstore/internal/base/share"
)

// The limits of the server.
const (
	MaxRequestBytes = 1 << 20          // of a JSON body
	MaxHeaderBytes  = 32 << 10         // of a request's header
	MaxRequests     = 256              // at once; beyond it ErrBusy
	MaxStreams      = 24               // imports and exports at once (package share); beyond it ErrBusy
	headerTimeout   = 10 * time.Second // to read a request's header
	idleTimeout     = 2 * time.Minute  // between requests of a connection
	bodyTimeout     = 30 * time.Second // to read a JSON body
	lineInterval    = 500 * time.Millisecond

	maxBootBody = MaxBootBytes/3*4 + MaxRequestBytes // with the encoding of bytes in JSON
)

// Options configures a server.
type Options struct {
	Service  Service
	Unpacker Unpacker            // nil: uploads of files are refused
	Gatherer prometheus.Gatherer // served at /metrics; nil: no metrics
	Ready    func() bool         // served at /readyz; nil: always
	Page     http.Handler        // the files of the web page, at / and below /page/; nil: there is none
	Logger   *slog.Logger        // nil discards
	// RecentLog writes the latest lines of the log for /debug/log; nil: there are none.
	RecentLog io.WriterTo

	Jobs   *job.Registry  // nil: they are kept in memory only
	Host   string         // this host as SITE/HOST
	Others func() []Other // the other hosts, which have jobs, too; nil: there are none
	// Tell gets an event for the end of each job; it may be nil.
	Tell func(context.Context, Event)
	// Show returns a job without the parts that its reader may not see; nil: there are none.
	Show func(context.Context, Job) Job
}

// Server serves the API. Safe for concurrent use.
type Server struct {
	service   Service
	unpacker  Unpacker
	jobs      jobs
	log       *slog.Logger
	http      *http.Server
	life      context.Context // of all requests
	cancel    context.CancelCauseFunc
	inflight  atomic.Int64 // requests, for MaxRequests
	withTLS   atomic.Int64 // counted apart, so that strangers cannot block the local socket
	ofHosts   atomic.Int64 // requests of other hosts, for MaxHostRequests
	streams   *share.Pool
	followers *share.Pool
	stopping  context.Context // ends when Close begins
	boots     sync.Mutex      // held while a request with a kernel is read
	tickets   tickets

	mu       sync.Mutex
	closed   bool
	handlers sync.WaitGroup // Add only with mu held and closed false
}

// NewServer returns a server. Serve starts it.
func NewServer(o Options) *Server {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	if o.Jobs == nil {
		o.Jobs = job.NewRegistry("", o.Logger)
	}
	if o.Tell == nil {
		o.Tell = func(context.Context, Event) {}
	}
	if o.Show == nil {
		o.Show = func(_ context.Context, j Job) Job { return j }
	}
	s := &Server{
		service: o.Service, unpacker: o.Unpacker, jobs: jobs{o.Jobs, o.Host, o.Others, o.Tell, o.Show}, log: o.Logger,
		life: ctx, cancel: cancel, streams: share.New(MaxStreams), followers: share.New(MaxFollowers),
	}
	stopping, stop := context.WithCancel(ctx)
	s.stopping = stopping
	s.http = &http.Server{
		Handler:     s.limit(s.routes(o)),
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			widen(c)
			return s.connContext(ctx, c)
		},
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    MaxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
	}
	s.http.RegisterOnShutdown(stop)
	return s
}

// Serve responds to requests on l until Close, and closes l. It returns nil after Close.
func (s *Server) Serve(l net.Listener) error {
	if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the API: %w", err)
	}
	return nil
}

// Close stops the server. It accepts no new requests and lets running ones continue until
// ctx ends, also jobs whose clients are gone. Then it cancels them, which aborts imports. It
// returns after the last handler (I3); handlers return soon after they are cancelled. Idempotent.
func (s *Server) Close(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	err := s.http.Shutdown(ctx)
	s.cancel(scstore.ErrClosed)
	if err != nil {
		err = s.http.Close()
	}
	s.handlers.Wait()
	if err != nil {
		return fmt.Errorf("close the API: %w", err)
	}
	return nil
}

// begin counts a new handler, unless the server is closed.
func (s *Server) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.handlers.Add(1)
	return true
}

// limit refuses requests beyond MaxRequests and MaxHostRequests.
func (s *Server) limit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.begin() {
			s.fail(w, r, fmt.Errorf("the host is stopping: %w", scstore.ErrClosed))
			return
		}
		defer s.handlers.Done()
		inflight, most := &s.inflight, int64(MaxRequests)
		if _, host := caller.Host(r.Context()); host {
			inflight, most = &s.ofHosts, MaxHostRequests
		} else if r.TLS != nil {
			inflight = &s.withTLS
		}
		defer inflight.Add(-1)
		if inflight.Add(1) > most {
			s.fail(w, r, fmt.Errorf("%d requests at once: %w", most, scstore.ErrBusy))
			return
		}
		withPulse(w, r, next)
	})
}

// lines runs work as a job, which goes on if the client goes away. It sends its progress as lines,
// so that the client sees that it continues. The last line has the result.
func (s *Server) lines(w http.ResponseWriter, r *http.Request, kind string, work func(context.Context, progress) (Result, error)) {
	w.Header().Set("Content-Type", linesContent)
	out := &lineWriter{w: w}
	defer out.end()
	inLines(w, func(waiting string) { out.write(Line{Waiting: waiting}, 0) })
	var l Line
	err := s.outliving(r, kind, func(ctx context.Context, j *job.Job) (_ Result, err error) {
		out.write(Line{Job: j.ID()}, 0)
		l.Result, err = work(ctx, func(done, total int64) {
			l.DoneBytes, l.TotalBytes = done, total
			j.Progress(done, total)
			out.write(Line{DoneBytes: done, TotalBytes: total}, lineInterval)
		})
		return l.Result, err
	})
	if err != nil {
		e, _ := NewError(err)
		l = Line{DoneBytes: l.DoneBytes, TotalBytes: l.TotalBytes, Error: &e}
	}
	out.write(l, 0)
}

// lineWriter writes the lines of a response, from several goroutines.
type lineWriter struct {
	w     http.ResponseWriter
	mu    sync.Mutex
	last  time.Time
	ended bool
}

// end discards all later lines.
func (o *lineWriter) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = true
}

// write writes a line. If every is not 0, it limits how often such lines are written. It ignores
// errors: the client has gone.
func (o *lineWriter) write(l Line, every time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.ended || every > 0 && time.Since(o.last) < every {
		return
	}
	if every > 0 {
		o.last = time.Now()
	}
	_ = json.NewEncoder(o.w).Encode(conforming(l))
	_ = http.NewResponseController(o.w).Flush()
}

// readBody decodes a JSON body and refuses unknown fields. A limit of 0 is MaxRequestBytes. Only one request at a time
// reads a larger one.
func (s *Server) readBody(w http.ResponseWriter, r *http.Request, into any, limit int64) error {
	if limit = max(limit, MaxRequestBytes); limit > MaxRequestBytes {
		s.boots.Lock()
		defer s.boots.Unlock()
	}
	if err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout)); err != nil {
		return fmt.Errorf("limit the request's time: %w", err)
	}
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil {
		return fmt.Errorf("read the request: %v: %w", err, scstore.ErrInvalid)
	}
	if !utf8.Valid(text) { // the decoder would replace invalid bytes
		return fmt.Errorf("read the request: it is not valid UTF-8: %w", scstore.ErrInvalid)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return fmt.Errorf("read the request: %v: %w", err, scstore.ErrInvalid)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the request: more than one JSON value: %w", scstore.ErrInvalid)
	}
	replaceIDs(r.Context(), into)
	if err := http.NewResponseController(w).SetReadDeadline(time.Time{}); err != nil {
		return fmt.Errorf("limit the request's time: %w", err)
	}
	return nil
}

// reply writes v, or err if it is not nil.
func (s *Server) reply(w http.ResponseWriter, r *http.Request, status int, v any, err error) {
	if err != nil {
		s.fail(w, r, err)
		return
	}
	if !needsAbsentFigures(r, v) {
		v = conforming(v)
	}
	writeJSON(w, status, v)
}

// fail writes an error.
func (s *Server) fail(w http.ResponseWriter, r *http.Request, err error) {
	e, status := NewError(err)
	// The path and the error repeat what the client has sent, which may be a secret in the wrong place. So only the error of
	// a fault in this host is logged.
	if e.Code == CodeInternal {
		s.log.Error("request refused", "method", r.Method, "route", r.Pattern, "code", e.Code, "err", err)
	} else {
		s.log.Debug("request refused", "method", r.Method, "route", r.Pattern, "code", e.Code)
	}
	writeJSON(w, status, e)
}

// writeJSON writes v as the response. It ignores errors: the client has gone.
func writeJSON(w http.ResponseWriter, status int, v any) {
	var text bytes.Buffer
	_ = json.NewEncoder(&text).Encode(v)
	w.Header().Set("Content-Type", jsonContent)
	if w.Header().Get("Trailer") == "" { // with its length, the answer is complete while an import's handler still reads
		w.Header().Set("Content-Length", strconv.Itoa(text.Len()))
	}
	w.WriteHeader(status)
	_, _ = text.WriteTo(w)
}
