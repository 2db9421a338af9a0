package schedule

import (
	"fmt"
	"slices"

	"scstore/consensus/meta/schedules"
)

// reserveBytes stay free on a host's disk after a VM has arrived.
const reserveBytes = 1 << 30

// option is one way to place a set.
type option struct {
	site    *site
	hosts   []*host // of its movable VMs; nil: see why
	why     string
	ms      float64
	perHour float64
	bytes   int64   // that the moves send
	price   float64 // of these
	spot    bool    // a VM goes to a host that can be taken
}

// traffic is the sum of a set's flows at certain places.
type traffic struct {
	rate    float64 // bytes a second, without those between its VMs at one site now
	ms      float64 // mean round trip
	perHour float64
}

// trafficAt adds up the flows of a set whose movable VMs are at a site, or where they are if that is nil.
// Other VMs count where they are: their planned moves may be advice that nobody follows.
func (s *set) trafficAt(to *site) (t traffic) {
	place := func(m *machine) *site {
		if to != nil && m.set == s && m.Rules.Mode != schedules.Off {
			return to
		}
		return m.at.site
	}
	for _, m := range s.movable {
		here := place(m)
		for _, c := range m.clients {
			t.rate, t.ms = t.rate+c.rate, t.ms+c.rate*(c.accessMs+here.ms[c.site.number])
			t.perHour += c.rate * here.perByte[c.site.number]
		}
		for _, p := range m.peers {
			inside := p.set == s && p.Rules.Mode != schedules.Off
			if inside && (p.Name < m.Name || p.at.site == m.at.site) {
				continue
			}
			there := place(p.machine).number
			t.rate, t.ms, t.perHour = t.rate+p.rate, t.ms+p.rate*here.ms[there], t.perHour+p.rate*here.perByte[there]
		}
	}
	if t.perHour *= 3600; t.rate > 0 {
		t.ms /= t.rate
	}
	return t
}

// present returns the option that moves nothing.
func (s *set) present() option {
	t := s.trafficAt(nil)
	o := option{site: s.movable[0].at.site, ms: t.ms, perHour: t.perHour}
	for _, m := range s.movable {
		o.hosts, o.perHour = append(o.hosts, m.at), o.perHour+m.share(m.at)
	}
	return o
}

// weigh returns the option of moving a set to a site. VMs that are there keep their hosts, unless thrifty.
func (x *index) weigh(s *set, to *site, thrifty bool) option {
	t := s.trafficAt(to)
	o := option{site: to, ms: t.ms, perHour: t.perHour, why: x.barred(s, to)}
	for _, m := range s.movable {
		var h *host
		if o.why == "" {
			h, o.why = x.pick(m, to, thrifty)
		}
		if h == nil {
			o.hosts = nil
			break
		}
		m.planAt(h) // so that the next one finds less room
		bytes := m.bytesTo(h)
		o.hosts, o.perHour, o.spot = append(o.hosts, h), o.perHour+m.share(h), o.spot || h != m.at && h.Spot
		o.bytes, o.price = o.bytes+bytes, o.price+float64(bytes)*m.at.site.perByte[to.number]
	}
	for _, m := range s.movable {
		m.planAt(m.at)
	}
	return o
}

// barred returns why a set cannot be at a site, whichever hosts that has.
func (x *index) barred(s *set, to *site) string {
	fixed, beside := "", false
	for _, m := range s.members {
		switch off := m.Rules.Mode == schedules.Off; {
		case m.at == nil:
		case off:
			fixed, beside = m.Name, beside || m.at.site == to
		case !m.Rules.Allows(to.name):
			return m.Name + " may not be there"
		case m.at.site.ms[to.number] == unknownMs:
			return "the round trip to it is not measured"
		default:
			if i := slices.IndexFunc(m.near, func(o *machine) bool { return o.Rules.Mode == schedules.Off && o.at != nil && o.at.site != to }); i >= 0 {
				return fmt.Sprintf("%s must be near %s, which is not scheduled", m.Name, m.near[i].Name)
			}
		}
	}
	if fixed != "" && !beside {
		return fmt.Sprintf("it would be far from %s, which is not scheduled", fixed)
	}
	return ""
}

// pick returns the best host of a site for a VM, or why there is none.
func (x *index) pick(m *machine, at *site, thrifty bool) (best *host, why string) {
	r := x.place(m, &Request{Purpose: Rebalance}, at.hosts)
	switch {
	case !thrifty && slices.ContainsFunc(r.Hosts, func(c Candidate) bool { return c.Host == m.Host }):
		return m.at, ""
	case len(r.Hosts) > 0:
		return x.hosts[r.Hosts[0].Host], ""
	case len(r.Rejected) > 0:
		return nil, r.Why()
	}
	return nil, ""
}
