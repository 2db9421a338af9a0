package notice_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/internal/compute/notice"
)

// service is a metadata service on loopback. It has the answers by path, and refuses requests without the
// provider's header.
type service struct {
	mu      sync.Mutex
	answers map[string]string
	fault   http.HandlerFunc // answers instead, if it is not nil
}

const (
	token     = "/latest/api/token"
	action    = "/latest/meta-data/spot/instance-action"
	preempted = "/computeMetadata/v1/instance/preempted"
	events    = "/metadata/scheduledevents"
)

func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	answer, found := s.answers[r.URL.Path]
	valid, fault := s.answers[token], s.fault
	s.mu.Unlock()
	has := func(prefix, header, value string) bool {
		return !strings.HasPrefix(r.URL.Path, prefix) || r.Header.Get(header) == value
	}
	switch {
	case fault != nil:
		fault(w, r)
	case !has("/latest/meta-data", "X-aws-ec2-metadata-token", valid):
		w.WriteHeader(http.StatusUnauthorized)
	case !found:
		http.NotFound(w, r)
	case !has("/compute", "Metadata-Flavor", "Google"), !has("/metadata", "Metadata", "true"), r.URL.Path == token && r.Method != http.MethodPut:
		w.WriteHeader(http.StatusBadRequest)
	default:
		fmt.Fprint(w, answer)
	}
}

func (s *service) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func serve(t testing.TB, provider string, answers map[string]string) (*service, *notice.Source) {
	s := &service{answers: answers}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	source, err := notice.New(provider + server.URL + "/")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(source.Close)
	return s, source
}

func TestSource_ReadsEachProvider(t *testing.T) {
	soon := time.Now().Add(10 * time.Minute).Truncate(time.Second).UTC()
	later, stamp := soon.Add(48*time.Hour), soon.Format(time.RFC3339)
	maintenance := func(state string, at time.Time) map[string]string {
		return map[string]string{token: "t", "/latest/meta-data/events/maintenance/scheduled": fmt.Sprintf(`[{"Code":"system-reboot","State":%q,"NotBefore":%q}]`, state, at.Format("2 Jan 2006 15:04:05 GMT"))}
	}
	azure := func(kind, name, at string) map[string]string {
		return map[string]string{"/metadata/instance/compute/name": "Mine", events: fmt.Sprintf(`{"DocumentIncarnation":2,"Events":[{"EventType":%q,"Resources":[%q],"NotBefore":%q}]}`, kind, name, at)}
	}
	leaves, nothing := notice.Notice{Leaves: true, By: soon}, notice.Notice{}
	for name, c := range map[string]struct {
		answers map[string]string
		want    notice.Notice
	}{
		"aws":                 {map[string]string{token: "t"}, nothing},
		"aws spot":            {map[string]string{token: "t", action: `{"action":"stop","time":"` + stamp + `"}`}, leaves},
		"aws without a token": {map[string]string{action: `{"action":"terminate","time":"` + stamp + `"}`}, leaves},
		"aws rebalance":       {map[string]string{token: "t", "/latest/meta-data/events/recommendations/rebalance": `{"noticeTime":"` + stamp + `"}`}, notice.Notice{By: soon}},
		"aws maintenance":     {maintenance("active", soon), leaves},
		"aws days ahead":      {maintenance("active", later), nothing},
		"aws cancelled":       {maintenance("canceled", soon), nothing},
		"gcp":                 {map[string]string{preempted: "FALSE", "/computeMetadata/v1/instance/maintenance-event": "MIGRATE_ON_HOST_MAINTENANCE"}, nothing},
		"gcp spot":            {map[string]string{preempted: "TRUE\n"}, notice.Notice{Leaves: true}},
		"gcp maintenance":     {map[string]string{preempted: "FALSE", "/computeMetadata/v1/instance/maintenance-event": "TERMINATE_ON_HOST_MAINTENANCE"}, notice.Notice{Leaves: true}},
		"azure spot":          {azure("Preempt", "mine", soon.Format(http.TimeFormat)), leaves},
		"azure started":       {azure("Reboot", "mine", ""), notice.Notice{Leaves: true}},
		"azure neighbour":     {azure("Preempt", "other", soon.Format(http.TimeFormat)), nothing},
		"azure freeze":        {azure("Freeze", "mine", soon.Format(http.TimeFormat)), nothing},
	} {
		for _, provider := range []string{"", strings.Fields(name)[0] + "="} {
			_, source := serve(t, provider, c.answers)
			got, err := source.Ask(t.Context())
			if err != nil || got.Leaves != c.want.Leaves || !got.By.Equal(c.want.By) || (got.Why == "") != (c.want == nothing) {
				t.Errorf("%s, named %q: got %+v, %v; want %+v", name, provider, got, err, c.want)
			}
		}
	}
}

func TestSource_AFaultIsNoNoticeAndNoWithdrawal(t *testing.T) {
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/elsewhere", code) }
	}
	text := func(answer string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, answer) }
	}
	for name, fault := range map[string]http.HandlerFunc{
		"503": status(503), "401": status(401), "a redirect": status(302), "garbage": text("<html>\x00"), "other JSON": text("{}"), "an empty answer": text(""),
		"too much": text(strings.Repeat(" ", notice.MaxAnswerBytes) + "TRUE"), "no answer": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
	} {
		for _, answers := range []map[string]string{
			{token: "t", action: `{"action":"stop"}`}, {preempted: "TRUE"},
			{"/metadata/instance/compute/name": "a", events: `{"DocumentIncarnation":1,"Events":[{"EventType":"Preempt","Resources":["a"]}]}`},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s, source := serve(t, "", answers)
				for _, fault := range []http.HandlerFunc{nil, fault, nil} {
					s.change(func() { s.fault = fault })
					if got, err := source.Ask(t.Context()); got.Leaves != (fault == nil) || errors.Is(err, scstore.ErrUnreachable) != (fault != nil) {
						t.Errorf("%v, fault %v: got %+v, %v", answers, fault != nil, got, err)
					}
				}
			})
		}
	}
}

func TestSource_RenewsItsToken(t *testing.T) {
	s, source := serve(t, "aws=", map[string]string{action: `{"action":"stop"}`})
	for _, valid := range []string{"first", "second"} {
		s.change(func() { s.answers[token] = valid })
		if got, err := source.Ask(t.Context()); !got.Leaves {
			t.Errorf("with the %s token: %+v, %v", valid, got, err)
		}
	}
}

func TestNew_RefusesOtherTexts(t *testing.T) {
	for _, text := range []string{"", "ec2", "aws=", "127.0.0.1:80", "ftp://127.0.0.1", "gcp=azure"} {
		if _, err := notice.New(text); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
