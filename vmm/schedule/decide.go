package schedule

import (
	"cmp"
	"fmt"
	"slices"

	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/base/order"
)

// What a move must gain.
const (
	MinGainMs = 10
	MinGain   = 0.1 // of the round trip, or of the price
	// minRate is the traffic below which a set has no clients to follow, in bytes a second.
	minRate = 100

	// While a VM moves, its clients are taken to wait disturbMs longer. The gain must make up for that
	// within paybackHours.
	disturbMs    = 300
	moveRate     = 25e6 // bytes a second
	paybackHours = 4

	// A saving must pay twice for the move, until the next one is expected.
	savingHours     = 24
	spotSavingHours = 4
)

// choice is the decision about a set.
type choice struct {
	option // where it should be
	now    option
	cause  schedules.Cause // 0: it stays
	reason string
}

// Decide plans the places of all VMs.
func Decide(w *World) Plan {
	x := newIndex(w)
	plan, verdicts := Plan{Streaks: map[string]Streak{}}, map[*machine]Verdict{}
	for _, s := range x.byGain(x.makeSets()) {
		c := x.choose(s, &plan)
		set := Set{Cause: c.cause, Reason: c.reason, Blocked: x.blocker(s, &c) != nil}
		wait := x.wait(s, &c, &plan)
		for _, m := range s.members {
			v := m.verdict(&c, wait)
			if verdicts[m] = v; v.To != "" {
				m.planAt(x.hosts[v.To])
				set.Moves = append(set.Moves, v)
			}
		}
		if len(set.Moves) == 0 {
			continue
		}
		if plan.Sets = append(plan.Sets, set); wait == "" {
			plan.Due = &set
		}
	}
	for _, m := range x.machines {
		v := verdicts[m]
		v.Advice, plan.Cost.Moves = x.advice(m), plan.Cost.Moves+v.Price
		plan.Verdicts = append(plan.Verdicts, v)
	}
	x.addCost(&plan.Cost)
	return plan
}

// byGain orders sets: those that move by themselves first, then by what all their clients would gain.
func (x *index) byGain(sets []*set) []*set {
	gains := make(map[*set]float64, len(sets))
	for _, s := range sets {
		now := s.trafficAt(nil)
		gain := 0.0
		for _, to := range x.sites {
			gain = max(gain, (now.ms-s.trafficAt(to).ms)*now.rate)
		}
		gains[s] = gain
	}
	slices.SortStableFunc(sets, func(a, b *set) int {
		return cmp.Or(order.TrueFirst(a.adviser() == nil, b.adviser() == nil), cmp.Compare(gains[b], gains[a]))
	})
	return sets
}

// adviser returns a VM of the set that does not move by itself, or nil.
func (s *set) adviser() *machine {
	if i := slices.IndexFunc(s.movable, func(m *machine) bool { return m.Rules.Mode != schedules.Auto }); i >= 0 {
		return s.movable[i]
	}
	return nil
}

// choose decides where a set should be.
func (x *index) choose(s *set, plan *Plan) choice {
	if len(s.movable) == 0 {
		return choice{}
	}
	c := choice{now: s.present()}
	c.option = c.now
	broken, cause := x.broken(s)
	weigh := x.weighCalm
	if cause != 0 { // a move that must be made takes any host
		weigh = x.weigh
	}
	options := make([]option, 0, len(x.sites)+1)
	for _, to := range x.sites {
		options = append(options, weigh(s, to, false))
	}
	if m := x.named[x.Explain]; m != nil && m.set == s {
		plan.Options = s.explain(m, options)
	}
	if c.reason = s.unknown(); c.reason != "" {
		return c
	}
	if x.priced {
		options = append(options, weigh(s, c.now.site, true))
	}
	ideal := slices.MinFunc(options, byLatency)
	possible := slices.DeleteFunc(options, func(o option) bool { return o.hosts == nil })
	switch {
	case len(possible) == 0 && cause != 0:
		c.reason = fmt.Sprintf("%s, but no place fits; at %s: %s", broken, ideal.site.name, ideal.why)
	case len(possible) == 0:
		c.reason = "no other place fits: " + ideal.why
	case cause != 0:
		c.option, c.cause, c.reason = c.cheapest(possible), cause, broken
	default:
		c.improve(s, possible, ideal)
	}
	return c
}

// unknown returns why nothing can be planned for a set, or "".
func (s *set) unknown() string {
	for _, m := range s.movable {
		switch {
		case m.at.Mark == meta.MarkLeaving:
			return fmt.Sprintf("host %s is leaving, and moves its VMs itself", m.at.Name)
		case m.at.Stale:
			return fmt.Sprintf("host %s has no fresh measurements", m.at.Name)
		case m.Busy:
			return m.Name + " is starting, stopping or moving"
		}
	}
	return ""
}

func byLatency(a, b option) int { return cmp.Compare(a.ms, b.ms) }

// enough returns the least gain for which a set moves.
func enough(nowMs float64) float64 { return max(MinGainMs, MinGain*nowMs) }

// cheapest returns the cheapest of the options that are about as fast as the fastest. The margin is half of
// enough, so that a move for money is not taken back for latency.
func (c *choice) cheapest(possible []option) option {
	fastest := slices.MinFunc(possible, byLatency).ms
	slow := func(o option) bool { return o.ms > fastest+enough(fastest)/2 }
	return slices.MinFunc(possible, func(a, b option) int {
		return cmp.Or(order.TrueFirst(!slow(a), !slow(b)), cmp.Compare(a.perHour, b.perHour), byLatency(a, b), order.TrueFirst(!a.spot, !b.spot), cmp.Compare(a.bytes, b.bytes))
	})
}

// improve moves a set that may stay, if that is worth it. ideal is the fastest option, possible or not.
func (c *choice) improve(s *set, possible []option, ideal option) {
	rate, cheap, fast := s.trafficAt(nil).rate, c.cheapest(possible), slices.MinFunc(possible, byLatency)
	gains := func(o option) bool { return rate >= minRate && c.now.ms-o.ms >= enough(c.now.ms) }
	for _, o := range []option{cheap, fast} {
		if harmMs := disturbMs * float64(o.bytes) / moveRate / (paybackHours * 3600); gains(o) && c.now.ms-o.ms >= harmMs {
			c.option, c.cause = o, schedules.ForLatency
			c.reason = fmt.Sprintf("its clients wait %.0f ms at %s instead of %.0f ms", o.ms, o.site.name, c.now.ms)
			return
		}
	}
	saving, hours := c.now.perHour-cheap.perHour, float64(savingHours)
	if cheap.spot {
		hours = spotSavingHours
	}
	saves := saving > 0 && saving >= MinGain*c.now.perHour && !gains(fast)
	switch {
	case saves && saving*hours > 2*cheap.price:
		c.option, c.cause = cheap, schedules.ForCost
		c.reason = fmt.Sprintf("it costs %.3g an hour at %s instead of %.3g", cheap.perHour, cheap.hosts[0].Name, c.now.perHour)
	case saves:
		c.reason = fmt.Sprintf("saving %.3g an hour at %s does not pay for a move that costs %.3g", saving, cheap.site.name, cheap.price)
	case gains(fast):
		c.reason = fmt.Sprintf("gaining %.0f ms at %s does not pay for sending %d MiB", c.now.ms-fast.ms, fast.site.name, fast.bytes>>20)
	case gains(ideal):
		c.reason = fmt.Sprintf("%s would be %.0f ms nearer, but %s", ideal.site.name, c.now.ms-ideal.ms, ideal.why)
	case !slices.ContainsFunc(s.movable, func(m *machine) bool { return m.Runs }):
		c.reason = "it is stopped"
	case rate < minRate:
		c.reason = "it has hardly any traffic"
	case c.now.ms-fast.ms >= 1:
		c.reason = fmt.Sprintf("%s is %.0f ms nearer, and a move needs %.0f", fast.site.name, c.now.ms-fast.ms, enough(c.now.ms))
	default:
		c.reason = "it is at the best site"
	}
}

// verdict returns a VM's part of the choice for its set.
func (m *machine) verdict(c *choice, wait string) Verdict {
	v := Verdict{Machine: m.Name, From: m.Host, Reason: c.reason, NowMs: c.now.ms, ThenMs: c.ms}
	for _, o := range m.set.members[:min(len(m.set.members), MaxSet+1)] {
		if o != m {
			v.With = append(v.With, o.Name)
		}
	}
	switch i := slices.Index(m.set.movable, m); {
	case m.at == nil:
		v.Reason = "no host owns all of its disks"
	case i < 0:
		v.Reason = "it is not scheduled"
	case c.hosts[i] != m.at:
		v.To, v.Cause, v.Wait, v.Bytes = c.hosts[i].Name, c.cause, wait, m.bytesTo(c.hosts[i])
		v.Price = float64(v.Bytes) * m.at.site.perByte[c.site.number]
	case c.cause != 0:
		v.Reason = "the other VMs of its set come to it"
	}
	return v
}

// explain returns the options for one VM of the set.
func (s *set) explain(m *machine, options []option) (list []Option) {
	for _, o := range options {
		out := Option{Site: o.site.name, Why: o.why, Ms: o.ms}
		if i := slices.Index(s.movable, m); o.hosts != nil && i >= 0 {
			out.Host, out.PerHour = o.hosts[i].Name, o.perHour
		}
		list = append(list, out)
	}
	return list
}

// advice says if a VM's data is only at hosts that can be taken.
func (x *index) advice(m *machine) string {
	stays := func(h *host) bool { return h != nil && !h.Spot && h.Mark == 0 }
	if m.at == nil || stays(m.at) || slices.ContainsFunc(m.Copies, func(name string) bool { return stays(x.hosts[name]) }) {
		return ""
	}
	return fmt.Sprintf("host %s can be taken, and no host that stays has a copy of its disks", m.at.Name)
}

// addCost adds what the cluster costs at the present and at the planned places.
func (x *index) addCost(c *Cost) {
	now, then := map[*host]bool{}, map[*host]bool{}
	perHour := func(m *machine, place func(*machine) *host) (sum float64) {
		prices := place(m).site.perByte
		for _, f := range m.clients {
			sum += f.rate * prices[f.site.number]
		}
		for _, p := range m.peers {
			sum += p.rate * prices[place(p.machine).site.number] / 2
		}
		return sum * 3600
	}
	for _, m := range x.machines {
		if m.at != nil && m.Runs {
			now[m.at], then[m.planned] = true, true
			c.Machines, c.MachinesThen = c.Machines+m.share(m.at), c.MachinesThen+m.share(m.planned)
			c.Traffic += perHour(m, func(m *machine) *host { return m.at })
			c.TrafficThen += perHour(m, func(m *machine) *host { return m.planned })
		}
	}
	for _, s := range x.sites {
		for _, h := range s.hosts {
			if c.Hosts += h.perHour; h.perHour > 0 && now[h] && !then[h] {
				c.Freed = append(c.Freed, h.Name)
			}
		}
	}
}
