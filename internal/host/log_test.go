package host

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// logged returns the lines in a host's memory that match an expression, in which ID stands for any id.
func (r running) logged(pattern string) []string {
	var text strings.Builder
	_, _ = r.journal.WriteTo(&text) // a Builder has no errors
	return regexp.MustCompile(strings.ReplaceAll(pattern, "ID", "[0-9a-f]{32}")).FindAllString(text.String(), -1)
}

//test:slow
func TestLog_DoesNotWarnOfAChangeThatAUserHasAskedFor(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	a := f.hosts["a1"]
	f.volume("a1", "db", api.Placement{Sites: []string{"b"}, Mode: "sync", DegradeAfterMs: api.Never})
	testkit.Eventually(t, "b is in sync", func() bool { return len(a.logged(`a copy is in the in-sync set`)) > 0 })
	sure(a.SetPlacement(t.Context(), "db", api.Placement{Sites: []string{"c"}, Mode: "sync"}))(t)
	testkit.Eventually(t, "b has left the set", func() bool { return len(a.logged(`a copy has left the in-sync set`)) > 0 })
	if lines := a.logged(`WARN msg="a copy has left.*`); len(lines) > 0 {
		t.Errorf("got the warnings %q", lines)
	}
}

//test:slow
func TestLog_HasOneLineWithTheReasonForEachDecision(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	f.volume("a1", "db", guardedAt("b"))
	volume := "volume=db volume_id=" + f.any().mustGet(t, "db").ID.String()
	await := func(host, pattern string) {
		t.Helper()
		testkit.Eventually(t, host+" logs "+pattern, func() bool { return len(f.hosts[host].logged(pattern)) > 0 })
	}
	await("a1", `INFO msg="volume created" `+volume)
	f.awaitSuccessor("db", "b1")
	back := f.offAndBack("b1")
	f.flush("a1", "db", 1, 2)
	const reason = ` reason="it has not confirmed (a flush|position \S+) within 2s"`
	await("a1", `WARN msg="a copy has left the in-sync set.*" `+volume+` site=b host=b1 host_id=ID`+reason)
	back()
	f.awaitSuccessor("db", "b1")
	f.off("a1")
	await("b1", `WARN msg="volume taken over" `+volume+` from=a1 from_id=ID to=b1 to_id=ID reason="the owner has not renewed its lease for`)
	if lines := f.hosts["b1"].logged(`(INFO|WARN).*(volume|was) taken over.*`); len(lines) != 1 {
		t.Errorf("the takeover has the lines %q", lines)
	}
}

//test:slow
func TestClose_ALateTaskIsNamedAndDoesNotKeepTheVolumesAtWork(t *testing.T) {
	t.Parallel()
	h := serveHost(t, Options{})
	id := sure(h.CreateVolume(t.Context(), api.CreateVolume{Name: "db", SizeBytes: diskBytes}))(t).ID
	device := sure(h.replicas.Open(t.Context(), id))(t)
	h.background(func(context.Context) {
		for device.Flush(t.Context()) == nil && t.Context().Err() == nil {
			time.Sleep(50 * time.Millisecond)
		}
	})
	h.stop()
	if len(h.logged("slow to stop.*"+t.Name())) == 0 {
		t.Error("the log does not name the task")
	}
}
