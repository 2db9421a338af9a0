//go:build soak

package openstack_test

import (
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync"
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

func TestServers_Many(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	made := 0
	for _, n := range []int{1000, 10000} {
		var making sync.WaitGroup
		for worker := range 8 {
			making.Go(func() {
				for i := made + worker; i < n; i += 8 {
					must(w.CreateVM(t.Context(), api.CreateVM{Name: fmt.Sprint("ours/vm", i), CPUs: 1, MemoryBytes: 64 << 20, Volumes: []string{
						must(w.CreateVolume(t.Context(), api.CreateVolume{Name: fmt.Sprint("ours/vm", i), SizeBytes: 1 << 30})).Name,
					}}))
				}
			})
		}
		making.Wait()
		made = n
		began := time.Now()
		all := u.get(servers + "/detail")
		t.Logf("%d servers: the first list has %d KiB and takes %v", n, len(all.body)>>10, time.Since(began))
		seen := 0
		for next := servers + "?limit=999"; next != ""; {
			page := u.get(next)
			seen, next = seen+strings.Count(page.body, `"name"`), strings.TrimPrefix(page.at("servers_links.0.href"), u.url)
		}
		if seen != n || all.at("servers.#") != fmt.Sprint(n) {
			t.Errorf("the pages have %d servers, and the list %s", seen, all.at("servers.#"))
		}
		t.Logf("a second: %.0f lists with gzip, %.0f without, %.0f single servers",
			rate(u, servers+"/detail", "gzip"), rate(u, servers+"/detail", "identity"), rate(u, servers+"/"+all.at("servers.0.id"), "identity"))
	}
}
