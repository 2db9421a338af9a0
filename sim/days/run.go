package days

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"scstore"
	"scstore/vmm/schedule"
)

const (
	step = time.Duration(schedule.DefaultPeriod)
	// seeds is how many runs with other errors of measurement are averaged.
	seeds = 10
	// askShare is the size of a question to another VM, as a part of the client's request.
	askShare = 0.1
)

// Result is how one way to place VMs has done.
type Result struct {
	Policy      string  `json:"policy"`
	MeanMs      float64 `json:"mean_ms"` // round trip of a request, with its questions and the harm of moves
	MovesPerDay float64 `json:"moves_per_day"`
	PricePerDay float64 `json:"price_per_day"` // the VMs' share of their hosts, traffic and moves
	Restarts    float64 `json:"restarts"`      // moves that did not fit into a notice, in all days
	DownMinutes float64 `json:"down_minutes"`  // of all VMs in all days: pauses, restarts, and times without a host
}

// world is a scenario with its true demand.
type world struct {
	*Scenario
	demand [][][]float64 // bytes a second by step, VM and site
	ms     [][]float64   // by site and site
	groups [][]int       // VMs that ask each other
	mean   []float64     // demand on the group of each VM
}

// policy returns the places of all VMs for the next step. It may change and return at.
type policy func(step int, at []int) []int

// Run compares the scheduler with the other policies.
func (s *Scenario) Run() []Result {
	w := newWorld(s)
	return []Result{
		w.measure("as it is", 1, func(*rand.Rand) policy { return w.fixed(w.start()) }),
		w.measure("best fixed site", 1, func(*rand.Rand) policy { return w.fixed(w.bestFixed()) }),
		w.measure("greedy, each alone", seeds, w.greedy),
		w.measure("scheduler", seeds, w.scheduler),
		w.measure("offline optimum", 1, func(*rand.Rand) policy { return w.optimum() }),
	}
}

func newWorld(s *Scenario) *world {
	w := &world{Scenario: s, mean: make([]float64, len(s.machines))}
	for _, a := range s.sites {
		row := make([]float64, len(s.sites))
		for i, b := range s.sites {
			row[i], _ = s.trips.Between(scstore.SiteID(a.name), scstore.SiteID(b.name))
		}
		w.ms = append(w.ms, row)
	}
	for t := time.Duration(0); t < time.Duration(s.days)*24*time.Hour; t += step {
		w.demand = append(w.demand, s.demandAt(t))
	}
	w.groups = s.group()
	for _, group := range w.groups {
		sum := 0.0
		for _, now := range w.demand {
			for _, m := range group {
				sum += total(now[m])
			}
		}
		for _, m := range group {
			w.mean[m] = sum / float64(len(w.demand))
		}
	}
	return w
}

func total(rates []float64) (sum float64) {
	for _, rate := range rates {
		sum += rate
	}
	return sum
}

// demandAt returns the demand by VM and site. Between two hours it changes evenly.
func (s *Scenario) demandAt(t time.Duration) [][]float64 {
	now := make([][]float64, len(s.machines))
	for m := range now {
		now[m] = make([]float64, len(s.sites))
	}
	for _, c := range s.clients {
		hour, part := math.Modf(t.Hours() + s.sites[c.site].utc + 24)
		now[c.machine][c.site] += float64(c.rate) * (c.shape[int(hour)%24]*(1-part) + c.shape[int(hour+1)%24]*part)
	}
	for _, c := range s.crowds {
		if c.at <= t && t < c.at+c.lasts {
			now[c.machine][c.site] = min(now[c.machine][c.site]*c.factor, 1e18)
		}
	}
	return now
}

// group returns the VMs that are joined by questions.
func (s *Scenario) group() (groups [][]int) {
	of := make([]int, len(s.machines))
	for m := range of {
		of[m] = m
	}
	for _, a := range s.asks {
		from, to := of[a.from], of[a.to]
		for m := range of {
			if of[m] == from {
				of[m] = to
			}
		}
	}
	groups = make([][]int, len(of))
	for m, g := range of {
		groups[g] = append(groups[g], m)
	}
	return slices.DeleteFunc(groups, func(g []int) bool { return len(g) == 0 })
}

func (w *world) start() []int {
	at := make([]int, len(w.machines))
	for m := range at {
		at[m] = w.machines[m].site
	}
	return at
}

// taken returns the notice by which a site's host is leaving or away during a step.
func (w *world) taken(site, t int) (notice, bool) {
	i := slices.IndexFunc(w.notices, func(n notice) bool {
		return n.site == site && time.Duration(t+1)*step > n.at && time.Duration(t)*step <= n.at+n.left+n.away
	})
	if i < 0 {
		return notice{}, false
	}
	return w.notices[i], true
}

// waits returns the sum of the round trips of some demand with a site.
func (w *world) waits(rates []float64, site int) (sum float64) {
	for from, rate := range rates {
		sum += rate * w.ms[from][site]
	}
	return sum
}

// measure runs a policy, and returns the mean of some runs.
func (w *world) measure(name string, runs int, begin func(*rand.Rand) policy) Result {
	r, waited, demand := Result{Policy: name}, 0.0, 0.0
	for seed := range uint64(runs) {
		next, at := begin(rand.New(rand.NewPCG(seed, 26))), w.start()
		moves := newMover(w, &r)
		for t, now := range w.demand {
			waited += moves.advance(t, at, next(t, slices.Clone(at)))
			for m, rates := range now {
				waited, demand = waited+w.waits(rates, at[m]), demand+total(rates)
			}
			for _, a := range w.asks {
				waited += total(now[a.from]) * a.times * w.ms[at[a.from]][at[a.to]]
			}
			r.PricePerDay += w.price(now, at)
		}
	}
	days := float64(w.days * runs)
	r.MeanMs, r.MovesPerDay, r.PricePerDay = waited/max(demand, 1), r.MovesPerDay/days, r.PricePerDay/days
	r.Restarts, r.DownMinutes = r.Restarts/float64(runs), r.DownMinutes/float64(runs)
	return r
}

func (w *world) perByte(a, b int) float64 {
	return w.prices.Traffic(scstore.SiteID(w.sites[a].name), scstore.SiteID(w.sites[b].name)) / 1e9
}

// price returns what a step costs.
func (w *world) price(now [][]float64, at []int) (sum float64) {
	if w.prices.Hosts == nil {
		return 0
	}
	for m, machine := range w.machines {
		site := w.sites[at[m]]
		sum += step.Hours() * w.prices.Of(site.name, scstore.SiteID(site.name)).PerHour * float64(machine.memoryBytes) / float64(site.memoryBytes)
		for from, rate := range now[m] {
			sum += step.Seconds() * rate * w.perByte(from, at[m])
		}
	}
	for _, a := range w.asks {
		sum += step.Seconds() * total(now[a.from]) * a.times * askShare * w.perByte(at[a.from], at[a.to])
	}
	return sum
}
