//go:build soak

package openstack_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"testing"
	"time"

	"scstore/internal/api"
)

// rate returns how many answers a second one processor gives, which also runs the client.
func rate(u user, path, encoding string) float64 {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	began, n := time.Now(), 0
	for ; time.Since(began) < 5*time.Second; n++ {
		r := must(http.NewRequestWithContext(u.t.Context(), http.MethodGet, u.url+path, nil))
		r.Header = http.Header{"X-Auth-Token": {u.token}, "Accept-Encoding": {encoding}}
		got := must(transport.RoundTrip(r))
		if must(io.Copy(io.Discard, got.Body)); got.Body.Close() != nil || got.StatusCode != http.StatusOK {
			u.t.Fatal(got.Status)
		}
	}
	return float64(n) / time.Since(began).Seconds()
}

// memberWith returns the member of a project with some VMs.
func memberWith(t *testing.T, machines int) user {
	t.Helper()
	w := newWorld(t)
	u := w.member("ours")
	for i := range machines {
		disk := must(w.CreateVolume(t.Context(), api.CreateVolume{Name: fmt.Sprint("ours/vm", i), SizeBytes: 1 << 30}))
		must(w.CreateVM(t.Context(), api.CreateVM{Name: disk.Name, CPUs: 1, MemoryBytes: 64 << 20, Volumes: []string{disk.Name}}))
	}
	return u
}

func TestServers_TenThousandAreListed(t *testing.T) {
	u, seen := memberWith(t, 10_000), map[string]bool{}
	began := time.Now()
	if got := u.get(servers + "/detail").at("servers.#"); got != "10000" {
		t.Errorf("the list has %s servers", got)
	}
	t.Logf("one list takes %v", time.Since(began))
	marker := ""
	for range 10 {
		var page struct{ Servers []struct{ ID string } }
		if err := json.Unmarshal([]byte(u.get(servers+"?limit=1000"+marker).body), &page); err != nil {
			t.Fatal(err)
		}
		for _, s := range page.Servers {
			seen[s.ID], marker = true, "&marker="+s.ID
		}
	}
	if len(seen) != 10_000 {
		t.Errorf("ten pages have %d servers", len(seen))
	}
}

func TestServers_AThousandArePolled(t *testing.T) {
	u := memberWith(t, 1000)
	began := time.Now()
	all := u.get(servers + "/detail")
	if t.Logf("the first list has %d KiB and takes %v", len(all.body)>>10, time.Since(began)); all.at("servers.#") != "1000" {
		t.Errorf("it has %s servers", all.at("servers.#"))
	}
	t.Logf("%.0f lists a second with gzip", rate(u, servers+"/detail", "gzip"))
	t.Logf("%.0f without", rate(u, servers+"/detail", "identity"))
	t.Logf("%.0f single servers", rate(u, servers+"/"+all.at("servers.0.id"), "identity"))
}
