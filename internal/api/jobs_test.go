package api_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/job"
)

// slow is a service whose long work waits until it may end.
type slow struct {
	*memory
	begun    chan struct{} // gets a token when the work waits
	end      chan struct{} // a token ends it
	noReturn bool          // it can no longer be cancelled while it waits
}

func newSlow() *slow {
	return &slow{memory: newMemory(), begun: make(chan struct{}, 8), end: make(chan struct{}, 8)}
}

func (s *slow) work(ctx context.Context) error {
	if s.fail != nil {
		return s.fail
	}
	if s.noReturn {
		job.NoReturn(ctx)
	}
	s.begun <- struct{}{}
	select {
	case <-s.end:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *slow) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error) {
	progress(1, 4)
	return api.Volume{Name: name, Kind: api.KindSnapshot}, s.work(ctx)
}

func (s *slow) Rollback(ctx context.Context, name string, _ api.RemoveOptions, _ func(done, total int64)) (api.Rollback, error) {
	return api.Rollback{Snapshot: name}, s.work(ctx)
}

func (s *slow) Move(ctx context.Context, name string, _ api.Move, _ func(done, total int64)) (api.MoveReport, error) {
	return api.MoveReport{Volume: name}, s.work(ctx)
}

func (s *slow) Promote(ctx context.Context, name string, _ api.Promote) (api.PromoteReport, error) {
	return api.PromoteReport{Volume: name}, s.work(ctx)
}

func (s *slow) MigrateVM(ctx context.Context, name string, _ api.Migrate, _ func(done, total int64)) (api.Migration, error) {
	return api.Migration{VM: name}, s.work(ctx)
}

func (s *slow) Doctor(ctx context.Context, _ func(done, total int64)) (api.Report, error) {
	return api.Report{VerifiedBytes: 7}, s.work(ctx)
}

func (s *slow) GC(ctx context.Context, _ func(done, total int64)) (api.GC, error) {
	return api.GC{FreedBytes: 7}, s.work(ctx)
}

// said is a log that passes on its messages.
type said chan string

func (s said) Write(p []byte) (int, error) { s <- string(p); return len(p), nil }

// request sends a request on a connection of its own. Of its body, length bytes are announced.
func request(t *testing.T, c *api.Client, method, path, id, body string, length int) net.Conn {
	t.Helper()
	conn, err := net.Dial(c.Addr().Network, c.Addr().Address)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: x\r\nScstore-Job: %s\r\nContent-Length: %d\r\n\r\n%s", method, path, id, length, body)
	return conn
}

// kill ends a client as kill -9 does.
func kill(t *testing.T, conn net.Conn) {
	t.Helper()
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
}

// ended waits for the end of a job.
func ended(t *testing.T, c *api.Client, id string) api.Job {
	t.Helper()
	j, err := c.Job(t.Context(), id, api.MaxJobWait)
	if err != nil || !j.Ended() {
		t.Fatalf("got %+v, %v; want it ended", j, err)
	}
	return j
}

func TestJobs_GoOnWithoutTheirClients(t *testing.T) {
	s, log := newSlow(), make(said, 8)
	c, _ := serveOptions(t, api.Options{Service: s, Host: "a", Logger: slog.New(slog.NewTextHandler(log, nil))})
	for _, test := range []struct{ kind, method, path, about, result string }{
		{"snapshot", "POST", "/v1/volumes/web1@one/snapshot", "web1@one", `"volume":{"name":"web1@one"`},
		{"rollback", "POST", "/v1/volumes/web1@one/rollback", "web1@one", `"rollback":{"snapshot":"web1@one"`},
		{"move", "POST", "/v1/volumes/web1/move", "web1", `"move":{"volume":"web1"`},
		{"promote", "POST", "/v1/volumes/web1/promote", "web1", `"promote":{"volume":"web1"`},
		{"migrate", "POST", "/v1/vms/web1/migrate", "web1", `"migration":{"vm":"web1"`},
		{"evacuate", "POST", "/v1/evacuate", "", `"evacuation":{`},
		{"doctor", "GET", "/v1/doctor", "", `"report":{"online":false,"verified_bytes":7`},
		{"gc", "POST", "/v1/gc", "", `"gc":{"freed_bytes":7`},
	} {
		id := job.NewID()
		conn := request(t, c, test.method, test.path, id, "{}", 2)
		<-s.begun
		kill(t, conn)
		if text := <-log; !strings.Contains(text, id) {
			t.Errorf("%s: logged %q", test.kind, text)
		}
		if j, err := c.Job(t.Context(), id, 0); err != nil || j.State != job.Running {
			t.Errorf("%s: it does not go on: %+v, %v", test.kind, j, err)
		}
		s.end <- struct{}{}
		j := ended(t, c, id)
		text, err := json.Marshal(j)
		if err != nil || j.State != job.Done || j.Kind != test.kind || j.About != test.about || j.Host != "a" || !bytes.Contains(text, []byte(`"result":{`+test.result)) {
			t.Errorf("%s: got %s, %v", test.kind, text, err)
		}
	}
}

func TestJobs_FirstLineHasTheID(t *testing.T) {
	s := newSlow()
	c, _ := serveService(t, s)
	conn := request(t, c, "POST", "/v1/gc", "", "", 0)
	defer conn.Close()
	<-s.begun
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	s.end <- struct{}{}
	var first api.Line
	if err := json.NewDecoder(resp.Body).Decode(&first); err != nil || first.Job == "" {
		t.Fatalf("got %+v, %v", first, err)
	}
	if j := ended(t, c, first.Job); j.Kind != "gc" {
		t.Errorf("got %+v", j)
	}
}

func TestClient_CancelsTheJobWhenItIsInterrupted(t *testing.T) {
	s := newSlow()
	c, _ := serveService(t, s)
	for _, begin := range []func(context.Context) error{
		func(ctx context.Context) error { _, err := c.CreateSnapshot(ctx, "web1@one", nil); return err },
		func(ctx context.Context) error { _, err := c.Promote(ctx, "web1", api.Promote{}); return err },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			<-s.begun
			cancel()
		}()
		if err := begin(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	}
	list, err := c.Jobs(t.Context())
	if err != nil || len(list.Jobs) != 2 || list.Jobs[0].State != job.Cancelled || list.Jobs[1].State != job.Cancelled {
		t.Errorf("got %+v, %v", list, err)
	}
}

func TestClient_WaitsForWhatCanNoLongerBeCancelled(t *testing.T) {
	s := newSlow()
	s.noReturn = true
	c, _ := serveService(t, s)
	own := api.NewClient(c.Addr())
	defer own.Close()
	var heard []string
	own.Waiting = func(what string) {
		heard = append(heard, what)
		s.end <- struct{}{}
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-s.begun
		cancel()
	}()
	if r, err := own.Move(ctx, "web1", api.Move{}, nil); err != nil || r.Volume != "web1" {
		t.Errorf("got %+v, %v; want the result", r, err)
	}
	if len(heard) != 1 || !strings.Contains(heard[0], "can no longer be cancelled") {
		t.Errorf("heard %q", heard)
	}
}

// Hosts of release 0.1 know no jobs: they cancel their work when the request ends.
func TestClient_LeavesAHostWithoutJobs(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/gc", func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
		close(left)
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: mux} //nolint:gosec // it serves one test
	go func() { _ = server.Serve(l) }()  // ends with Close
	defer server.Close()
	c := api.NewClient(api.Addr{Network: "tcp", Address: l.Addr().String()})
	defer c.Close()
	if _, err := c.GC(ctx, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	<-left
}

func TestJobs_OfAllHostsAreThereAtEach(t *testing.T) {
	s := newSlow()
	b, _ := serveOptions(t, api.Options{Service: s, Host: "b"})
	others := []api.Other{{Name: "b", API: func(context.Context) (*api.Client, error) { return b, nil }}}
	a, _ := serveOptions(t, api.Options{Service: newMemory(), Host: "a", Others: func() []api.Other { return others }})
	if _, err := a.GC(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	failed := make(chan error, 1)
	go func() { _, err := b.CreateSnapshot(t.Context(), "web1@one", nil); failed <- err }()
	<-s.begun

	list, err := a.Jobs(t.Context())
	if err != nil || len(list.Jobs) != 2 || list.Jobs[0].Host != "a" || list.Jobs[1].Host != "b" || list.Silent != nil {
		t.Fatalf("got %+v, %v", list, err)
	}
	id := list.Jobs[1].ID
	if j, err := a.Job(t.Context(), id, 0); err != nil || j.State != job.Running || j.TotalBytes != 4 {
		t.Errorf("got %+v, %v", j, err)
	}
	if _, err := a.CancelJob(t.Context(), id); err != nil {
		t.Error(err)
	}
	if err := <-failed; !errors.Is(err, context.Canceled) {
		t.Errorf("its client got %v", err)
	}
	if j := ended(t, a, id); j.State != job.Cancelled || !errors.Is(j.Err(), context.Canceled) {
		t.Errorf("got %+v", j)
	}
	if _, err := a.Job(t.Context(), job.NewID(), 0); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("no such job: got %v", err)
	}

	others = append(others,
		api.Other{Name: "c", API: func(context.Context) (*api.Client, error) { return nil, scstore.ErrUnreachable }},
		api.Other{Name: "old", API: func(context.Context) (*api.Client, error) { return nil, scstore.ErrNotFound }})
	if list, err := a.Jobs(t.Context()); err != nil || !slices.Equal(list.Silent, []string{"c"}) {
		t.Errorf("got %+v, %v", list, err)
	}
	if _, err := a.Job(t.Context(), job.NewID(), 0); !errors.Is(err, scstore.ErrUnreachable) {
		t.Errorf("it may be at a host that does not answer: got %v", err)
	}
}

func TestJobs_OfAClientsOwnBytesEndWithIt(t *testing.T) {
	m := newMemory()
	m.began = make(chan struct{}, 1)
	c, _ := serveService(t, m)
	if _, err := importBytes(t.Context(), c, "large", pattern(32<<20)); err != nil {
		t.Fatal(err)
	}
	<-m.began

	var stream bytes.Buffer
	w, err := api.NewStreamWriter(&stream, 1<<20)
	if err == nil {
		err = w.Zero(0, 4096)
	}
	if err == nil {
		err = w.End()
	}
	if err != nil {
		t.Fatal(err)
	}
	imp, exp := job.NewID(), job.NewID()
	conn := request(t, c, "PUT", "/v1/images/i/data", imp, stream.String()[:stream.Len()-1], stream.Len())
	<-m.began
	kill(t, conn)
	conn = request(t, c, "GET", "/v1/images/large/data", exp, "", 0)
	if _, err := io.CopyN(io.Discard, conn, 1<<20); err != nil {
		t.Fatal(err)
	}
	kill(t, conn)
	for _, id := range []string{imp, exp} {
		if j := ended(t, c, id); j.State != job.Failed || !strings.Contains(j.Failure.Message, "the client went away before the end") {
			t.Errorf("got %+v, %v", j, j.Err())
		}
	}
}

func TestCancelJob_EndsAnImportWhoseClientIsIdle(t *testing.T) {
	m := newMemory()
	m.began = make(chan struct{}, 1)
	c, _ := serveService(t, m)
	failed := make(chan error, 1)
	go func() {
		_, err := c.ImportImage(t.Context(), "i", 1<<20, func(ctx context.Context, _ *api.StreamWriter) error {
			<-ctx.Done() // an idle pipe
			return context.Cause(ctx)
		})
		failed <- err
	}()
	<-m.began
	list, err := c.Jobs(t.Context())
	if err != nil || len(list.Jobs) != 1 {
		t.Fatalf("got %+v, %v", list, err)
	}
	if _, err := c.CancelJob(t.Context(), list.Jobs[0].ID); err != nil {
		t.Fatal(err)
	}
	if err := <-failed; !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "it was cancelled") {
		t.Errorf("its client got %v", err)
	}
	if m.aborted != 1 {
		t.Errorf("aborted %d imports", m.aborted)
	}
}

// front is a service at a host that does not own the volume.
type front struct {
	*memory
	owner *api.Client
}

func (f front) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error) {
	v, err := f.owner.CreateSnapshot(ctx, name, progress)
	if errors.Is(err, scstore.ErrFenced) { // this host owns it now
		return api.Volume{Name: "here", Kind: api.KindSnapshot}, nil
	}
	return v, err
}

func TestJobs_OnlyTheHostThatCarriesItOutHasAJob(t *testing.T) {
	s := newSlow()
	owner := serveHosts(t, s)
	c, _ := serveOptions(t, api.Options{Service: front{newMemory(), owner}, Host: "front", Others: func() []api.Other {
		return []api.Other{{Name: "owner", API: func(context.Context) (*api.Client, error) { return owner, nil }}}
	}})
	id := job.NewID()
	conn := request(t, c, "POST", "/v1/volumes/web1@one/snapshot", id, "", 0)
	<-s.begun
	lines := bufio.NewScanner(conn)
	for lines.Scan() && !strings.Contains(lines.Text(), `"done_bytes":1`) { // the front has heard of the owner's job
	}
	kill(t, conn)
	list, err := c.Jobs(t.Context())
	if err != nil || len(list.Jobs) != 1 || list.Jobs[0].ID != id || list.Jobs[0].Host != "" {
		t.Fatalf("got %+v, %v; want the owner's job", list, err)
	}
	s.end <- struct{}{}
	if j := ended(t, c, id); j.State != job.Done || j.Result.Volume.Name != "web1@one" {
		t.Errorf("got %+v", j)
	}

	s.fail = fmt.Errorf("it has another owner: %w", scstore.ErrFenced)
	if v, err := c.CreateSnapshot(t.Context(), "web1@two", nil); err != nil || v.Name != "here" {
		t.Fatalf("got %+v, %v", v, err)
	}
	list, err = c.Jobs(t.Context())
	if err != nil || len(list.Jobs) != 2 || list.Jobs[1].Host != "front" || list.Jobs[1].State != job.Done {
		t.Errorf("got %+v, %v; want the second one here", list, err)
	}
}

// The client of a refused import gets the whole answer, although its stream is still open.
func TestImport_ARefusalHasALength(t *testing.T) {
	m := newMemory()
	m.fail = scstore.ErrExists
	c, _ := serveService(t, m)
	var stream strings.Builder
	w, err := api.NewStreamWriter(&stream, 1<<20)
	if err != nil || w.End() != nil {
		t.Fatal(err)
	}
	conn := request(t, c, "PUT", "/v1/images/i/data", job.NewID(), stream.String()[:stream.Len()-1], stream.Len())
	defer kill(t, conn)
	in := bufio.NewReader(conn)
	answer, err := http.ReadResponse(in, nil)
	for err == nil && answer.StatusCode == http.StatusProcessing {
		answer, err = http.ReadResponse(in, nil)
	}
	if err != nil || answer.StatusCode != http.StatusConflict || answer.ContentLength <= 0 {
		t.Errorf("got %+v, %v", answer, err)
	}
}
