package schedule_test

import (
	"testing"
	"time"

	"scstore"
	"scstore/vmm/schedule"
)

func TestDecide_AvoidsASpotHostLongerAfterEachEviction(t *testing.T) {
	const h = time.Hour
	for name, c := range map[string]struct {
		ages []time.Duration
		want string
	}{
		"never":                 {nil, "cheapest"},
		"just now":              {[]time.Duration{3 * h}, "cheap"},
		"once, a while ago":     {[]time.Duration{5 * h}, "cheapest"},
		"two VMs at once":       {[]time.Duration{5 * h, 5*h + time.Minute}, "cheapest"},
		"twice":                 {[]time.Duration{30 * h, 5 * h}, "cheap"},
		"twice, a while ago":    {[]time.Duration{30 * h, 9 * h}, "cheapest"},
		"the first is long ago": {[]time.Duration{200 * h, 5 * h}, "cheapest"},
	} {
		prices, err := schedule.ParsePrices("host dear 1\nhost cheap 0.5\nhost cheapest 0.1 can-be-taken")
		if err != nil {
			t.Fatal(err)
		}
		w := schedule.World{Prices: prices, Trips: schedule.Trips{{"a", "b"}: 1}, Evictions: map[string][]time.Duration{"cheapest": c.ages}}
		for host, site := range map[string]scstore.SiteID{"dear": "a", "cheap": "b", "cheapest": "b"} {
			w.Hosts = append(w.Hosts, schedule.Host{Name: host, Site: site, CPUs: 4, MemoryBytes: 8 << 30, FreeBytes: 1 << 40})
		}
		w.Machines = []schedule.Machine{{Name: "web", Host: "dear", Runs: true, CPUs: 1, MemoryBytes: 1 << 30}}
		if v := schedule.Decide(&w).Verdicts[0]; v.To != c.want {
			t.Errorf("%s: got %+v, want it at %s", name, v, c.want)
		}
	}
}
