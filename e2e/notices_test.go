package e2e_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

//test:slow
func TestNotices_AManualDrainOutlastsANoticeAndARestart(t *testing.T) {
	t.Parallel()
	s := startSites(t, 10*time.Millisecond, 0)
	spot := startSpotHost(t, s)
	client := s.Client("a")
	defer client.Close()
	drain, err := client.DrainHost(t.Context(), "spot", api.DrainHost{})
	check(t, err)
	spot.take(time.Now().Add(10 * time.Minute))
	spot.await(t, s, "taken", func(p api.Peer) bool { return p.Leaving != nil && strings.HasPrefix(p.Leaving.Why, "AWS") })
	check(t, spot.Kill())
	spot.announce("", "")
	spot.start(t, s)
	spot.await(t, s, "drained as before", func(p api.Peer) bool { return p.Leaving != nil && p.Leaving.At.Equal(*drain.By) })
}

//test:slow
func TestNotices_ASourceThatKeepsFailingIsAnAlert(t *testing.T) {
	t.Parallel()
	spot := startSpotHost(t, startSites(t, 10*time.Millisecond, 0))
	const problem = "host spot cannot read its provider's termination notices"
	await := func(event string, lasts bool) {
		testkit.Wait{Limit: 2 * bootLimit}.Until(t, event, func() bool { return strings.Contains(run(t, spot.Server, "events"), event) })
		if status := run(t, spot.Server, "status"); strings.Contains(status, problem) != lasts {
			t.Errorf("after the event %q:\n%s", event, status)
		}
	}
	spot.answer.Store(new(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })))
	await(problem, true)
	spot.announce("", "")
	await("no longer: "+problem, false)
}
