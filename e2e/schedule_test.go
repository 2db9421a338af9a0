package e2e_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// converse sends requests to the guest's echo until done says so, and returns the shortest round trip of the last three.
func converse(t *testing.T, conn net.Conn, what string, done func() bool) time.Duration {
	t.Helper()
	check(t, conn.SetDeadline(time.Now().Add(bootLimit)))
	var trips []time.Duration
	for request, rest := make([]byte, 1000), 3; rest > 0; time.Sleep(100 * time.Millisecond) {
		begun := time.Now()
		_, err := conn.Write(request)
		if err == nil {
			_, err = io.ReadFull(conn, request)
		}
		if err != nil {
			t.Fatalf("until %s: %v", what, err)
		}
		if trips = append(trips, time.Since(begun)); rest < 3 || done() {
			rest--
		}
	}
	return slices.Min(trips[len(trips)-3:])
}

// A guest's clients change their site twice. All connections stay open from the beginning.
//
//test:slow
func TestSchedule_AMachineFollowsItsClients(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, RTT: 80 * time.Millisecond, Flags: []string{"--schedule-period", "500ms"}})
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	client := s.Client("a")
	defer client.Close()
	do("net", "create", "blue", "--subnet", "10.20.0.0/24")
	createVM(t, filepath.Dir(s.Folder("a")), do, "web1", "--size", "64M", "--net", "blue")
	do("vm", "start", "web1")
	attachConsole(t, s.Folder("a"), "web1").expect("@start 1")
	do("net", "expose", "web1:7000", "--port", "9000")
	clients := map[string]net.Conn{}
	for _, site := range s.Names() {
		clients[site] = dialExposed(t, s, site, s.Addr(site, 9000))
	}
	history := func() []api.Decision {
		list, err := client.Decisions(t.Context())
		check(t, err)
		return list
	}

	converse(t, clients["b"], "the move is advised", func() bool { return strings.Contains(do("schedule"), "scstore vm migrate --to b/b1 web1") })
	checks := time.Now().Add(3 * time.Second)
	converse(t, clients["b"], "some checks have passed", func() bool { return time.Now().After(checks) })
	if t.Log(do("schedule")); vmInfo(t, do, "web1").Host != "a/a1" || len(history()) > 0 {
		t.Fatalf("with advise it has moved: %+v", history())
	}

	do("vm", "set", "web1", "--schedule", "auto")
	for i, site := range []string{"b", "c"} {
		before := converse(t, clients[site], "they are measured", func() bool { return true })
		after := converse(t, clients[site], "it has moved to "+site, func() bool {
			list := history()
			return len(list) > i && list[i].State != "moving"
		})
		if d := history()[i]; d.State != "done" || d.Cause != "latency" || d.Moves[0].To != site+"/"+site+"1" {
			t.Fatalf("the decision is %+v", d)
		}
		t.Logf("clients at %s: %v before, %v after", site, before.Round(time.Millisecond), after.Round(time.Millisecond))
	}

	do("vm", "migrate", "web1", "--to", "a")
	converse(t, clients["c"], "the move by hand holds", func() bool { return strings.Contains(do("schedule", "--explain", "web1"), "was moved by hand") })
	for site, conn := range clients {
		converse(t, conn, "it answers at "+site, func() bool { return true })
	}
	testkit.Eventually(t, "the counts have followed the VM", func() bool {
		here, err := client.Measure(t.Context(), false)
		check(t, err)
		return len(slices.DeleteFunc(here.Demand, func(d api.Demand) bool { return d.Connections != 1 || d.Bytes < 6000 })) == len(clients)
	})
	t.Logf("\n%s\n%s\n%s", do("net", "flows"), do("schedule", "--explain", "web1"), do("schedule", "history"))
	if do("schedule", "apply"); vmInfo(t, do, "web1").Host == "a/a1" {
		t.Errorf("after schedule apply: %+v", history())
	}
}

// spotHost is a host that can be taken, with a metadata service in the form of AWS on its loopback.
type spotHost struct {
	*e2e.Server
	dir    string
	flags  []string
	answer atomic.Pointer[http.HandlerFunc]
	asked  atomic.Int64
}

// startSpotHost adds the host "spot" to site a.
func startSpotHost(t *testing.T, s *e2e.Sites) *spotHost {
	t.Helper()
	h := &spotHost{dir: s.Folder("spot")}
	h.announce("", "")
	l, err := s.Listen(t.Context(), "a", "127.0.0.1:0")
	check(t, err)
	service := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "instance-action") {
			h.asked.Add(1)
		}
		(*h.answer.Load())(w, r)
	})}
	go func() { _ = service.Serve(l) }() // until Close
	t.Cleanup(func() { check(t, service.Close()) })
	token := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(token, []byte(at(t, s, "a", "host", "token")), 0o600))
	h.flags = []string{"--notices", "http://" + l.Addr().String()}
	h.start(t, s, "--name", "spot", "--listen", s.Addr("a", e2e.HostPort+1), "--join", "@"+token, "--spot")
	return h
}

func (h *spotHost) start(t *testing.T, s *e2e.Sites, flags ...string) {
	t.Helper()
	server, err := s.Serve(t.Context(), "a", h.dir, append(flags, h.flags...)...)
	check(t, err)
	h.Server = server
	t.Cleanup(func() {
		if check(t, server.Kill()); t.Failed() {
			t.Logf("the spot host said:\n%s", server.Said())
		}
	})
	h.await(t, s, "active", func(p api.Peer) bool { return p.State == "active" && p.Spot && p.Figures != nil })
}

// announce makes the service answer one path.
func (h *spotHost) announce(path, answer string) {
	h.answer.Store(new(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/latest/api/token":
			fmt.Fprint(w, "token")
		case "/latest/meta-data/" + path:
			fmt.Fprint(w, answer)
		default:
			http.NotFound(w, r)
		}
	})))
}

func (h *spotHost) take(by time.Time) {
	h.announce("spot/instance-action", fmt.Sprintf(`{"action":"terminate","time":%q}`, by.UTC().Format(time.RFC3339)))
}

// await waits until another host describes it as wanted.
func (h *spotHost) await(t *testing.T, s *e2e.Sites, what string, wanted func(api.Peer) bool) {
	t.Helper()
	client := s.Client("a")
	defer client.Close()
	testkit.Eventually(t, "the spot host is "+what, func() bool {
		hosts, err := client.HostList(t.Context())
		return err == nil && slices.ContainsFunc(hosts, func(p api.Peer) bool { return p.Name == "spot" && wanted(p) })
	})
}

// departure waits for the end of a job that empties the host.
func (h *spotHost) departure(t *testing.T, since time.Time) (job api.Job) {
	t.Helper()
	client := api.NewClient(api.Addr{Network: "unix", Address: filepath.Join(h.dir, "api.sock")})
	defer client.Close()
	testkit.Wait{Limit: 2 * bootLimit}.Until(t, "the host has left", func() bool {
		list, err := client.Jobs(t.Context())
		check(t, err)
		i := slices.IndexFunc(list.Jobs, func(j api.Job) bool { return j.Kind == "leaving" && j.Ended() && j.BegunAt.After(since) })
		if i >= 0 {
			job, err = client.Job(t.Context(), list.Jobs[i].ID, 0)
			check(t, err)
		}
		return i >= 0
	})
	return job
}

//test:slow
func TestLeaving_ANoticeEmptiesTheHost(t *testing.T) {
	t.Parallel()
	s := startSites(t, 10*time.Millisecond, 0)
	spot := startSpotHost(t, s)
	do := func(args ...string) string { t.Helper(); return run(t, spot.Server, args...) }
	createVM(t, filepath.Dir(spot.dir), do, "web1", "--size", "64M")
	do("vm", "start", "web1")
	do("volume", "create", "disk", "--size", "8M")
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 1 0 1M", spot.URL("disk"))
	do("volume", "snapshot", "disk@old")
	for _, volume := range []string{"web1", "disk"} { // the site's other host takes copies
		waitVolume(t, s, "a", volume, func(w api.Where) bool {
			return slices.ContainsFunc(w.Copies, func(c api.CopyInfo) bool { return c.Host == "a1" && c.Position.Epoch > 0 })
		})
	}
	attachConsole(t, spot.dir, "web1").expect("@start 1")

	spot.announce("events/recommendations/rebalance", `{"noticeTime":"2027-01-01T00:00:00Z"}`)
	spot.await(t, s, "at risk", func(p api.Peer) bool { return p.AtRisk != nil })
	if plan := at(t, s, "b", "schedule"); !strings.Contains(plan, "may be taken soon") || vmInfo(t, do, "web1").Host != "a/spot" {
		t.Errorf("after a warning:\n%s", plan)
	}

	do("vm", "set", "web1", "--sites", "b,c")
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 2 0 1M", "-c", "flush", spot.URL("disk"))
	noticed := time.Now()
	spot.take(noticed.Add(10 * time.Minute))
	if job := spot.departure(t, noticed); job.Err() != nil || job.Result.Departure.VMs[0].Way != api.WayLive || job.Result.Departure.Volumes != 1 {
		t.Fatalf("the departure: %+v, %v", job.Result, job.Err())
	}
	fails(t, spot.Server, 12, []string{"is leaving"}, "vm", "create", "late", "--image", "disk@old")
	check(t, spot.Kill())
	site, _, _ := strings.Cut(vmInfo(t, func(args ...string) string { return at(t, s, "a", args...) }, "web1").Host, "/")
	console := attachConsole(t, s.Folder(site), "web1")
	console.say("fill")
	console.expect("@heard fill")
	tool(t, "qemu-io", "-f", "raw", "-c", "read -P 2 0 1M", s.Host("a").URL("disk"))
	tool(t, "qemu-io", "-r", "-f", "raw", "-c", "read -P 1 0 1M", s.Host("a").URL("disk@old"))

	spot.announce("", "") // it comes back, and the notice is gone
	spot.start(t, s)
	spot.await(t, s, "without a mark", func(p api.Peer) bool { return p.Leaving == nil && p.AtRisk == nil })
	if sites := at(t, s, "a", "site", "ls"); site == "a" || !strings.Contains(sites, "a1, spot  a1") {
		t.Errorf("the VM is at %s, and the sites are:\n%s", site, sites)
	}
}
