package guard_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/host"
	"scstore/internal/testkit"
)

const mib = 1 << 20

// served is a real host with a client on its local socket.
type served struct {
	*api.Client
	secure api.Addr
	stop   func()
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must returns the result of a step that prepares a test.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func errorOf[T any](_ T, err error) error { return err }

func serve(t testing.TB, o host.Options) served {
	t.Helper()
	o.Dir = must(os.MkdirTemp("", "scs")) //nolint:usetesting // TempDir is too long for sockets
	o.Version, o.Listen, o.APITLS = "test", "127.0.0.1:0", "https://127.0.0.1:0"
	h := must(host.Open(t.Context(), o))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- h.Serve(ctx) }()
	local, _ := h.Addrs()
	s := served{Client: api.NewClient(local), secure: h.SecureAddrs()[0]}
	s.Limit = 2 * time.Minute
	s.stop = sync.OnceFunc(func() {
		s.Close()
		cancel()
		check(t, errors.Join(<-ended, h.Close(), os.RemoveAll(o.Dir)))
	})
	t.Cleanup(s.stop)
	return s
}

// two returns a cluster in which only the first host votes.
func two(t testing.TB) (a, b served) {
	t.Helper()
	a = serve(t, host.Options{Site: "ams", Name: "a"})
	b = serve(t, host.Options{Name: "b", Join: must(a.NewToken(t.Context(), api.NewToken{Site: "fra"})).Text})
	for _, h := range []served{a, b} {
		if !retry.Until(t.Context(), 2*time.Minute, func() bool {
			s := must(h.Status(t.Context())).Cluster
			return s.HostsActive == 2 && testkit.NoProblem(s.Problem)
		}) {
			t.Fatal("the second host does not become active")
		}
	}
	return a, b
}

// user adds a user and returns a token.
func (s served) user(t testing.TB, name, project string, role scstore.Role) string {
	t.Helper()
	must(s.AddUser(t.Context(), api.AddUser{Name: name, Project: project, Role: role}))
	return must(s.NewUserToken(t.Context(), api.NewUserToken{User: name})).Text
}

// with returns a client with TLS and a token.
func (s served) with(t testing.TB, token string) *api.Client {
	c := api.NewClient(s.secure)
	c.Token, c.Limit = token, s.Limit
	t.Cleanup(c.Close)
	return c
}

// raw sends a request such as "GET /v1/status", and returns the status and the body of the answer.
func (s served) raw(t testing.TB, token, request, body string) (int, string) {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r := must(http.NewRequestWithContext(t.Context(), method, s.secure.Place()+path, strings.NewReader(body)))
	r.Header.Set("Authorization", "Bearer "+token)
	answer := must((&http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}).RoundTrip(r))
	defer answer.Body.Close()
	return answer.StatusCode, string(must(io.ReadAll(answer.Body)))
}

func importImage(ctx context.Context, c *api.Client, name string, sizeBytes int64) error {
	return errorOf(c.ImportImage(ctx, name, sizeBytes, func(context.Context, *api.StreamWriter) error { return nil }))
}
