package days

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/vmm/schedule"
)

// The policies other than the scheduler plan as if every host had room. A move to one that has none does not take place.

// best returns the site with the least cost, of those whose host is there during a step. If none is, it returns at.
func (w *world) best(t, at int, cost func(site int) float64) int {
	least := math.Inf(1)
	for site := range w.sites {
		if _, taken := w.taken(site, t); !taken && cost(site) < least {
			at, least = site, cost(site)
		}
	}
	return at
}

// fixed keeps VMs at their homes, or at the nearest site while a home is taken.
func (w *world) fixed(homes []int) policy {
	return func(t int, at []int) []int {
		for m, home := range homes {
			at[m] = w.best(t, at[m], func(site int) float64 { return w.ms[home][site] - map[bool]float64{true: 1}[site == home] })
		}
		return at
	}
}

// groupWaits returns the waits of a group's clients during a step if it is at a site.
func (w *world) groupWaits(group []int, t, site int) (sum float64) {
	for _, m := range group {
		sum += w.waits(w.demand[t][m], site)
	}
	return sum
}

// bestFixed returns the homes that would have been best.
func (w *world) bestFixed() []int {
	homes := w.start()
	for _, group := range w.groups {
		sums := make([]float64, len(w.sites))
		for site := range sums {
			for t := range w.demand {
				sums[site] += w.groupWaits(group, t, site)
			}
		}
		for _, m := range group {
			homes[m] = slices.Index(sums, slices.Min(sums))
		}
	}
	return homes
}

// seen returns the demand of the step before t, as it was measured.
func (w *world) seen(r *rand.Rand, t int) [][]float64 {
	list := make([][]float64, len(w.machines))
	for m := range list {
		list[m] = make([]float64, len(w.sites))
		for site := range list[m] {
			if t > 0 && w.demand[t-1][m][site] > 0 {
				list[m][site] = w.demand[t-1][m][site] * math.Exp(r.NormFloat64()*w.noise)
			}
		}
	}
	return list
}

// greedy moves each VM to the best site for what its own clients did last.
func (w *world) greedy(r *rand.Rand) policy {
	return func(t int, at []int) []int {
		for m, rates := range w.seen(r, t) {
			here := at[m]
			at[m] = w.best(t, here, func(site int) float64 { return w.waits(rates, site) + w.ms[here][site]*1e-9 })
		}
		return at
	}
}

// optimum knows the future. It finds the best sequence of sites for each group, backwards from the last step.
func (w *world) optimum() policy {
	next := make([][][]int, len(w.groups)) // by group, step, and the site before that step
	for g, group := range w.groups {
		next[g] = make([][]int, len(w.demand))
		rest, penalty := make([]float64, len(w.sites)), 0.0
		for _, m := range group {
			penalty += w.harm(m, w.takes(m))
		}
		for t := range slices.Backward(w.demand) {
			stay := make([]float64, len(w.sites))
			for site := range stay {
				stay[site] = w.groupWaits(group, t, site) + rest[site]
			}
			for from := range rest {
				cost := func(site int) float64 { return stay[site] + map[bool]float64{true: penalty}[site != from] }
				to := w.best(t, from, cost)
				next[g][t], rest[from] = append(next[g][t], to), cost(to)
			}
		}
	}
	return func(t int, at []int) []int {
		for g, group := range w.groups {
			to := next[g][t][at[group[0]]]
			for _, m := range group {
				at[m] = to
			}
		}
		return at
	}
}

func (w *world) number(name string) int {
	return slices.IndexFunc(w.machines, func(m machine) bool { return m.name == name })
}

func (w *world) siteOf(host string) int {
	return slices.IndexFunc(w.sites, func(s site) bool { return s.name == host })
}

// known returns the cluster before a step, without demand and rests. Its disks have copies everywhere.
func (w *world) known(t int, at []int) *schedule.World {
	known := &schedule.World{Trips: w.trips, Prices: w.prices, Majority: true, Minute: int((time.Duration(t) * step).Minutes()) % schedules.MinutesOfDay}
	for i, s := range w.sites {
		h := schedule.Host{Name: s.name, Site: scstore.SiteID(s.name), CPUs: 1, MemoryBytes: s.memoryBytes, FreeBytes: 1 << 60}
		if _, taken := w.taken(i, t); taken {
			h.Mark = meta.MarkLeaving
		}
		known.Hosts = append(known.Hosts, h)
	}
	for i, m := range w.machines {
		known.Machines = append(known.Machines, schedule.Machine{
			Name: m.name, Host: w.sites[at[i]].name, Runs: true, CPUs: 1, MemoryBytes: m.memoryBytes, UsedBytes: m.memoryBytes,
			Rules: schedules.Rules{Policy: schedules.Policy{Mode: schedules.Auto}},
		})
	}
	return known
}

func (w *world) leave(known *schedule.World, n notice) []schedule.Step {
	live, _ := schedule.Budget(n.left)
	return schedule.Leave(known, schedule.Notice{Host: w.sites[n.site].name, Live: live, BytesPerSecond: w.link})
}

// scheduling is what package scheduler and the log keep between two checks.
type scheduling struct {
	*world
	meter     schedule.Meter
	streaks   map[string]schedule.Streak
	restsTill []int            // step, by VM
	evicted   map[string][]int // steps, by host
}

// scheduler is the real core.
func (w *world) scheduler(r *rand.Rand) policy {
	s := &scheduling{world: w, restsTill: make([]int, len(w.machines)), evicted: map[string][]int{}}
	return func(t int, at []int) []int {
		s.count(w.seen(r, t))
		move := func(name, host string) {
			m := w.number(name)
			at[m], s.restsTill[m] = w.siteOf(host), t+int(schedule.DefaultPeriod.Rest(schedules.ForLatency, 0)/step)
		}
		for site := range w.sites {
			if n, taken := w.taken(site, t); taken {
				for _, step := range w.leave(s.survey(t, at), n) {
					if len(step.To) > 0 {
						move(step.Machine, step.To[0])
						s.evicted[w.sites[site].name] = append(s.evicted[w.sites[site].name], t)
					}
				}
			}
		}
		for check := true; ; check = false {
			known := s.survey(t, at)
			known.Check = check
			plan := schedule.Decide(known)
			if check {
				s.streaks = plan.Streaks
			}
			if plan.Due == nil {
				return at
			}
			for _, v := range plan.Due.Moves {
				move(v.Machine, v.To)
			}
		}
	}
}

func (s *scheduling) count(seen [][]float64) {
	s.meter.Advance(step, schedule.DefaultPeriod.HalfLife())
	bytes := func(rate float64) uint64 { return uint64(min(rate*step.Seconds(), 1e18)) }
	for m, rates := range seen {
		for site, rate := range rates {
			if rate > 0 {
				s.meter.Count(s.machines[m].name, schedule.Flow{Site: scstore.SiteID(s.sites[site].name), Bytes: bytes(rate)})
			}
		}
	}
	for _, a := range s.asks {
		s.meter.Count(s.machines[a.from].name, schedule.Flow{Machine: s.machines[a.to].name, Bytes: bytes(total(seen[a.from]) * a.times * askShare)})
	}
}

func (s *scheduling) survey(t int, at []int) *schedule.World {
	known := s.known(t, at)
	known.Streaks, known.Evictions = s.streaks, map[string][]time.Duration{}
	for host, steps := range s.evicted {
		for _, then := range steps {
			known.Evictions[host] = append(known.Evictions[host], time.Duration(t-then)*step)
		}
	}
	for i := range known.Machines {
		m := &known.Machines[i]
		m.Flows, m.Rest.LeftMs = s.meter.Flows(m.Name), (time.Duration(max(0, s.restsTill[i]-t)) * step).Milliseconds()
	}
	return known
}
