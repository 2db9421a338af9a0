package schedule_test

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/vmm/schedule"
)

const gib = 1 << 30

// world has three sites, a to c, with one host each. Its VM web runs at a1, and has its clients at b.
func world() *schedule.World {
	w := &schedule.World{Majority: true, Check: true, Trips: schedule.Trips{{"a", "b"}: 80, {"a", "c"}: 200, {"b", "c"}: 150}}
	for _, site := range []scstore.SiteID{"a", "b", "c"} {
		w.Hosts = append(w.Hosts, schedule.Host{Name: string(site) + "1", Site: site, CPUs: 8, MemoryBytes: 16 * gib, FreeBytes: 1000 * gib})
	}
	w.Machines = append(make([]schedule.Machine, 0, 8), machine("web", "a1", schedule.Flow{Site: "b", BytesPerSecond: 1e5}))
	return w
}

func machine(name, host string, flows ...schedule.Flow) schedule.Machine {
	return schedule.Machine{
		Name: name, Host: host, Runs: true, CPUs: 1, MemoryBytes: 4 * gib, UsedBytes: 2 * gib, DiskBytes: gib, Flows: flows,
		Rules: schedules.Rules{Policy: schedules.Policy{Mode: schedules.Auto, Priority: schedules.UsualPriority}},
	}
}

func add(w *schedule.World, name, host string, flows ...schedule.Flow) *schedule.Machine {
	w.Machines = append(w.Machines, machine(name, host, flows...))
	return &w.Machines[len(w.Machines)-1]
}

func confine(m *schedule.Machine, sites ...scstore.SiteID) {
	m.Rules.Sites, m.Rules.Confined = sites, true
}

func prices(text string) schedule.Prices {
	p, err := schedule.ParsePrices(text)
	if err != nil {
		panic(err)
	}
	return p
}

// checked returns the plan of the last of so many checks.
func checked(w *schedule.World, checks int) (plan schedule.Plan) {
	for range checks {
		plan = schedule.Decide(w)
		w.Streaks = plan.Streaks
	}
	return plan
}

func due(plan schedule.Plan) (moves string) {
	if plan.Due != nil {
		for _, v := range plan.Due.Moves {
			moves += v.Machine + ">" + v.To + " "
		}
	}
	return strings.TrimSpace(moves)
}

func TestDecide_SaysWhatMovesAndWhy(t *testing.T) {
	type w = *schedule.World
	type m = *schedule.Machine
	talks := schedule.Flow{Machine: "web", BytesPerSecond: 5e3}
	for _, c := range []struct {
		says, due string // about web
		change    func(w, m)
	}{
		{"wait 0 ms at b instead of 80", "web>b1", func(w, m) {}},
		{"best site", "", func(_ w, m m) { m.Host = "b1" }},
		{"b is 9 ms nearer, and a move needs 10", "", func(w w, _ m) { w.Trips[[2]scstore.SiteID{"a", "b"}] = 9 }},
		{"3 of 6 checks", "", func(w w, _ m) { w.Trips[[2]scstore.SiteID{"a", "b"}] = 19 }},
		{"b is 80 ms nearer, and a move needs 98", "", func(_ w, m m) { m.Flows[0].AccessMs = 900 }},
		{"hardly any traffic", "", func(_ w, m m) { m.Flows[0].BytesPerSecond = 9 }},
		{"stopped", "", func(_ w, m m) { m.Runs = false }},
		{"does not pay for sending", "", func(_ w, m m) { m.DiskBytes = 500 * gib }},
		{"at b", "web>b1", func(_ w, m m) { m.DiskBytes, m.Copies = 5000*gib, []string{"b1"} }},
		{"lacks space", "", func(w w, _ m) { w.Hosts[1].FreeBytes = gib }},
		{"lacks memory", "", func(w w, _ m) { add(w, "big", "b1").MemoryBytes = 13 * gib }},
		{"not measured", "", func(w w, m m) { m.Flows[0].Site = "c"; w.Trips = schedule.Trips{} }},
		{"a1 has no fresh measurements", "", func(w w, _ m) { w.Hosts[0].Stale = true }},
		{"b1 has no fresh measurements", "", func(w w, _ m) { w.Hosts[1].Stale = true }},
		{"no quorum", "", func(w w, _ m) { w.Majority = false }},
		{"other VMs move first", "", func(w w, _ m) { w.Moving = true }},
		{"other VMs move first", "busier>b1", func(w w, _ m) { add(w, "busier", "a1", schedule.Flow{Site: "b", BytesPerSecond: 1e6}) }},
		{"is advise", "", func(_ w, m m) { m.Rules.Mode = schedules.Advise }},
		{"not scheduled", "", func(_ w, m m) { m.Rules.Mode = schedules.Off }},
		{"only during 22:00-06:00", "", func(w w, m m) { w.Minute, m.Rules.Hours = 6*60, schedules.Hours{From: 22 * 60, To: 6 * 60} }},
		{"at b", "web>b1", func(w w, m m) { w.Minute, m.Rules.Hours = 23*60, schedules.Hours{From: 22 * 60, To: 6 * 60} }},
		{"moved lately", "", func(_ w, m m) { m.Rest = schedules.Rest{Cause: schedules.ForLatency, LeftMs: 1} }},
		{"failed 2 times", "", func(_ w, m m) { m.Rest = schedules.Rest{Failures: 2, LeftMs: 1} }},
		{"by hand", "", func(_ w, m m) { confine(m, "c"); m.Rest = schedules.Rest{Cause: schedules.ByHand, LeftMs: 1} }},
		{"web may not be there", "", func(_ w, m m) { confine(m, "a", "c") }},
		{"may not be at a", "web>c1", func(_ w, m m) { confine(m, "c"); m.Rest.LeftMs = 1 }},
		{"no place fits", "", func(w w, m m) { confine(m, "c"); w.Hosts[2].MemoryBytes = gib }},
		{"at b", "db>b1 web>b1", func(w w, _ m) { add(w, "db", "a1", talks) }},
		{"mode of db is advise", "", func(w w, _ m) { add(w, "db", "a1", talks).Rules.Mode = schedules.Advise }},
		{"far from db", "", func(w w, _ m) { add(w, "db", "a1", talks).Rules.Mode = schedules.Off }},
		{"at b", "db>b1 web>b1", func(w w, m m) { add(w, "db", "a1"); m.Rules.Near = []string{"db"} }},
		{"must be near db", "web>c1", func(w w, m m) { add(w, "db", "c1").Rules.Mode = schedules.Off; m.Rules.Near = []string{"db"} }},
		{"must be apart from twin", "", func(w w, _ m) { add(w, "twin", "b1").Rules.Apart = []string{"web"} }},
		{"must be apart from twin", "twin>b1", func(w w, m m) { // at its planned place
			add(w, "twin", "c1", schedule.Flow{Site: "b", BytesPerSecond: 1e6})
			m.Rules.Apart = []string{"twin"}
		}},
		{"twin has to leave first", "twin>c1", func(w w, m m) {
			add(w, "twin", "b1", schedule.Flow{Site: "c", BytesPerSecond: 1e6})
			m.Rules.Apart = []string{"twin"}
		}},
		{"may be taken soon", "web>a1", func(w w, m m) { m.Host, w.Hosts[1].Mark = "b1", meta.MarkRisk }},
		{"is advise", "", func(w w, m m) { w.Hosts[0].Mark, m.Rules.Mode = meta.MarkRisk, schedules.Advise }},
		{"takes no VMs", "", func(w w, _ m) { w.Hosts[1].Mark = meta.MarkRisk }},
		{"is leaving", "", func(w w, _ m) { w.Hosts[0].Mark = meta.MarkLeaving }},
		{"no host that stays has a copy", "web>b1", func(w w, _ m) { w.Hosts[0].Spot = true }},
		{"costs 0.025 an hour at c1", "web>c1", func(w w, m m) { m.Flows, w.Prices = nil, prices("site a 1\nsite b 1\nsite c 0.1\ntraffic a c 0.02") }},
		{"does not pay for a move", "", func(w w, m m) {
			m.Flows, w.Prices = nil, prices("site a 1\nsite b 1\nsite c 0.1 can-be-taken\ntraffic a c 0.2")
		}},
		{"best site", "", func(w w, m m) { m.Host, w.Prices = "b1", prices("site b 9") }},
	} {
		w := world()
		c.change(w, &w.Machines[0])
		plan := checked(w, schedule.Checks)
		v := plan.Verdicts[slices.IndexFunc(plan.Verdicts, func(v schedule.Verdict) bool { return v.Machine == "web" })]
		if !strings.Contains(v.Reason+v.Wait+v.Advice, c.says) || due(plan) != c.due {
			t.Errorf("got %+v and due %q, want %q and %q", v, due(plan), c.says, c.due)
		}
	}
}

func TestDecide_AGainMustLast(t *testing.T) {
	w := world()
	for i, site := range []scstore.SiteID{"b", "b", "a", "b", "b", "c", "c", "c"} {
		w.Machines[0].Flows[0].Site = site
		if got := due(checked(w, 1)); (got != "") != (i == 7) {
			t.Errorf("check %d: due %q", i, got)
		}
	}
	w = world()
	if w.Check = false; due(checked(w, 9)) != "" {
		t.Error("looking at the plan counts as a check")
	}
}

func TestDecide_CostOfThePlan(t *testing.T) {
	w := world()
	w.Prices = prices("host a1 0.4\nsite b 0.2\ntraffic b a 0.5")
	got, want := schedule.Decide(w).Cost, schedule.Cost{Hosts: 0.6, Machines: 0.1, Traffic: 0.18, MachinesThen: 0.05, Moves: 1.61, Freed: []string{"a1"}}
	if fmt.Sprintf("%.2v", got) != fmt.Sprintf("%.2v", want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestContradictions_AreNamed(t *testing.T) {
	for want, change := range map[string]func(web, db, cache *schedule.Machine){
		"": func(web, db, _ *schedule.Machine) { web.Rules.Near = []string{"db"}; confine(db, "a") },
		"near each other, and apart": func(web, db, c *schedule.Machine) {
			web.Rules.Near, db.Rules.Near, c.Rules.Apart = []string{"db"}, []string{"cache"}, []string{"web"}
		},
		"db and web must be near": func(web, db, _ *schedule.Machine) {
			web.Rules.Near = []string{"db"}
			confine(db, "a")
			confine(web, "b")
		},
		"only site a": func(web, db, _ *schedule.Machine) {
			web.Rules.Apart = []string{"db"}
			confine(db, "a")
			confine(web, "a")
		},
		"leave it no site": func(web, _, _ *schedule.Machine) { confine(web) },
	} {
		w := world()
		change(&w.Machines[0], add(w, "db", "a1"), add(w, "cache", "a1"))
		if got := strings.Join(schedule.Contradictions(w), "; "); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLeave_TheImportantOnesMoveLive(t *testing.T) {
	w := world()
	add(w, "large", "a1").UsedBytes = 40 * gib
	add(w, "vip", "a1").Rules.Priority = 90
	add(w, "stopped", "a1").Runs = false
	confine(add(w, "stuck", "a1"), "a")
	add(w, "copied", "a1").Copies = []string{"c1"}
	for onlyBytes, want := range map[int64]string{
		0:       "vip live b1, copied live c1, stopped b1, stuck , web live b1, large b1",
		2 * gib: "vip live b1, copied live c1, stopped b1, stuck , web b1, large b1",
	} {
		var got []string
		for _, s := range schedule.Leave(w, schedule.Notice{Host: "a1", Live: 90 * time.Second, BytesPerSecond: 100e6, OnlyBytes: onlyBytes}) {
			got = append(got, s.Machine+map[bool]string{true: " live ", false: " "}[s.Live]+append(s.To, "")[0])
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("with %d bytes only there: got %q, want %q", onlyBytes, got, want)
		}
	}
}

// randomWorld has rules, prices and hosts that are nearly full.
func randomWorld(r *rand.Rand, sites, machines int) *schedule.World {
	w := &schedule.World{Majority: true, Check: true, Trips: schedule.Trips{}}
	site := func(n int) scstore.SiteID { return scstore.SiteID(fmt.Sprint("s", n%sites)) }
	other := func() string { return fmt.Sprint("m", r.IntN(machines)) }
	var text strings.Builder
	for i := range 5 * sites {
		w.Hosts = append(w.Hosts, schedule.Host{Name: fmt.Sprint("h", i), Site: site(i), CPUs: 8, MemoryBytes: int64(machines/sites/4+1) * 4 * gib, FreeBytes: 99 * gib})
		fmt.Fprintf(&text, "host h%d %d\n", i, r.IntN(4))
		for j := range min(i, sites) {
			w.Trips[[2]scstore.SiteID{site(i), site(j)}] = float64((i%sites - j) * (i%sites - j) * 9 % 300)
		}
	}
	w.Prices = prices(text.String())
	for i := range machines {
		m := add(w, fmt.Sprint("m", i), fmt.Sprint("h", i%len(w.Hosts)), schedule.Flow{Machine: other(), BytesPerSecond: r.ExpFloat64() * 3e4})
		for j := range sites {
			m.Flows = append(m.Flows, schedule.Flow{Site: site(j), BytesPerSecond: math.Pow(r.Float64(), 9) * 1e5})
		}
		switch r.IntN(10) {
		case 0:
			m.Rules.Near = []string{other()}
		case 1:
			m.Rules.Apart = []string{other()}
		case 2:
			confine(m, site(r.IntN(sites)), site(r.IntN(sites)))
		case 3:
			m.Rules.Mode = schedules.Off + schedules.Mode(r.IntN(2))
		}
		m.Rules.Near, m.Rules.Apart = slices.DeleteFunc(m.Rules.Near, func(n string) bool { return n == m.Name }), slices.DeleteFunc(m.Rules.Apart, func(n string) bool { return n == m.Name })
	}
	return w
}

// TestDecide_MovesBreakNothingAndComeToRest carries out one due set after another (I1, I2, I4).
func TestDecide_MovesBreakNothingAndComeToRest(t *testing.T) {
	moves := 0
	for seed := range uint64(60) {
		w := randomWorld(rand.New(rand.NewPCG(seed, 26)), 4, 24)
		for round := 0; ; round++ {
			plan := checked(w, 2*schedule.Checks)
			if again := schedule.Decide(w); !reflect.DeepEqual(plan, again) || round > 99 {
				t.Fatalf("seed %d, round %d: the plan differs each time, or the moves do not end", seed, round)
			}
			if plan.Due == nil {
				break
			}
			for _, v := range plan.Due.Moves {
				named(w, v.Machine).Host = v.To
			}
			for _, v := range plan.Due.Moves {
				if moves++; breaks(w, named(w, v.Machine)) {
					t.Fatalf("seed %d: %+v breaks a rule", seed, v)
				}
			}
		}
	}
	if moves < 200 {
		t.Errorf("only %d moves", moves)
	}
}

func named(w *schedule.World, name string) *schedule.Machine {
	return &w.Machines[slices.IndexFunc(w.Machines, func(m schedule.Machine) bool { return m.Name == name })]
}

func breaks(w *schedule.World, m *schedule.Machine) bool {
	host := func(m *schedule.Machine) schedule.Host {
		return w.Hosts[slices.IndexFunc(w.Hosts, func(h schedule.Host) bool { return h.Name == m.Host })]
	}
	used, broken := int64(0), m.Rules.Mode != schedules.Auto || !m.Rules.Allows(host(m).Site)
	for i := range w.Machines {
		o := &w.Machines[i]
		if o.Host == m.Host {
			used += o.MemoryBytes
		}
		near := slices.Contains(m.Rules.Near, o.Name) || slices.Contains(o.Rules.Near, m.Name)
		apart := slices.Contains(m.Rules.Apart, o.Name) || slices.Contains(o.Rules.Apart, m.Name)
		same := host(o).Site == host(m).Site
		broken = broken || near && !same || apart && same
	}
	return broken || used > host(m).MemoryBytes
}

func BenchmarkDecide_1000MachinesAt20Sites(b *testing.B) {
	w := randomWorld(rand.New(rand.NewPCG(1, 26)), 20, 1000)
	b.ReportAllocs()
	for b.Loop() {
		schedule.Decide(w)
	}
}

// BenchmarkMeter_1000Machines counts a minute of 20 sites and 5 other VMs each, and ten times as many.
func BenchmarkMeter_1000Machines(b *testing.B) {
	for _, times := range []int{1, 10} {
		b.Run(fmt.Sprint(times, "x"), func(b *testing.B) {
			var m schedule.Meter
			for b.Loop() {
				m.Advance(time.Minute, 30*time.Minute)
				for i := range 1000 {
					for site := range 20 {
						m.Count(fmt.Sprint("web", i), schedule.Flow{Site: scstore.SiteID(fmt.Sprint("site", site)), Bytes: uint64(times * 1e6), Connections: 99})
					}
					for peer := range 5 * times {
						m.Count(fmt.Sprint("web", i), schedule.Flow{Machine: fmt.Sprint("web", peer), Bytes: 1e6, Connections: 9})
					}
				}
			}
			memory, sent := 0, 0
			for _, name := range m.Machines() {
				text, _ := json.Marshal(m.Flows(name))
				memory, sent = memory+cap(m.Flows(name))*int(reflect.TypeFor[schedule.Flow]().Size()), sent+len(text)
			}
			b.ReportMetric(float64(memory)/1e6, "MB-kept")
			b.ReportMetric(float64(sent)/1e6, "MB-of-JSON")
		})
	}
}

func TestMeter_TwoHostsCountWhatOneWould(t *testing.T) {
	var whole, old, next schedule.Meter
	for minute := range 60 {
		for _, m := range []*schedule.Meter{&whole, &old, &next} {
			if m.Advance(time.Minute, 30*time.Minute); m == &whole || (m == &old) == (minute < 20) {
				m.Count("web", schedule.Flow{Site: "a", Bytes: 6000, Connections: 1})
			}
		}
	}
	next.Add("web", old.Flows("web")[0])
	for _, m := range []*schedule.Meter{&whole, &next} { // two half lives of 100 bytes a second
		if f := m.Flows("web")[0]; math.Abs(f.BytesPerSecond-75) > 1e-6 || f.Bytes != 360000 || f.Connections != 60 {
			t.Errorf("got %+v", f)
		}
	}
}

func TestMeter_KeepsTheLargestFlows(t *testing.T) {
	var m schedule.Meter
	for i := range 10 * schedule.MaxFlows {
		m.Add("web", schedule.Flow{Machine: fmt.Sprint(i), BytesPerSecond: float64(i % (5 * schedule.MaxFlows))})
	}
	if list := m.Flows("web"); len(list) != schedule.MaxFlows || slices.ContainsFunc(list, func(f schedule.Flow) bool { return f.BytesPerSecond < 4*schedule.MaxFlows }) {
		t.Errorf("got %v", list)
	}
}

func TestParsePrices_NamesTheWrongLine(t *testing.T) {
	p := prices("# ours\n\nHost a/a1 $0,07 can-be-taken # spot\nsite\ta 1e-1\ntraffic b a 0,020€\ntraffic a b 0.02")
	if p.Of("a1", "a") != (schedule.Price{PerHour: 0.07, Spot: true}) || p.Of("a2", "a").PerHour != 0.1 || p.Traffic("a", "b") != 0.02 {
		t.Errorf("got %+v", p)
	}
	for _, line := range []string{"host a1", "host a1 cheap", "host a1 -1", "host a1 NaN", "host a1 1,000", "host a1 1 spot", "site a 2", "traffic a a 1", "rack r 1"} {
		if _, err := schedule.ParsePrices("site a 1\n" + line); err == nil || !strings.Contains(err.Error(), "line 2") {
			t.Errorf("%q: %v", line, err)
		}
	}
}

func FuzzParsePrices(f *testing.F) {
	f.Add("host a1 0.07 can-be-taken\nsite b 1\ntraffic a b 0.02")
	f.Fuzz(func(t *testing.T, text string) {
		w := world()
		w.Prices, _ = schedule.ParsePrices(text)
		if c := schedule.Decide(w).Cost; !(c.Hosts+c.Traffic+c.Moves < math.MaxFloat64) {
			t.Errorf("cost %+v", c)
		}
	})
}

func FuzzParseHours(f *testing.F) {
	for _, text := range []string{"22-6", "0-24", " 08:30 – 17.00 UTC", "6h-7h"} {
		if _, err := schedule.ParseHours(text); err != nil {
			f.Error(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		h, err := schedule.ParseHours(text)
		if again, _ := schedule.ParseHours(schedule.FormatHours(h)); err == nil && again != h {
			t.Errorf("%q is %v, and then %v", text, h, again)
		}
	})
}
