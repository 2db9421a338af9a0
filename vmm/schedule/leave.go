package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"scstore/consensus/meta"
)

const (
	// A live move takes liveStart, and sends changed memory again.
	liveStart = 2 * time.Second
	resent    = 1.25
	// maxReserve is the longest time at the end of a notice that is kept for shutdowns.
	maxReserve = 2 * time.Minute
)

// Budget divides the time of a notice. Live moves must end within live. A guest that has not shut down within
// grace loses its power, which leaves time to hand over its disks.
func Budget(left time.Duration) (live, grace time.Duration) {
	reserve := min(left/3, maxReserve)
	return left - reserve, left - reserve/2
}

// Notice says that a host leaves.
type Notice struct {
	Host           string
	Live           time.Duration // what is left for live moves
	BytesPerSecond int64         // that the host can send
	OnlyBytes      int64         // data that no other host has: they come before any memory
}

// Step is how a machine leaves its host.
type Step struct {
	Machine string
	To      []string // hosts that could take it, the best first; empty: see Reason
	Live    bool     // else it is shut down, if it runs
	Takes   time.Duration
	Reason  string
}

// Leave plans for all machines of a host, whatever their modes: the highest priority first, and of equal ones the
// smallest. Each moves live if that fits into the time that the ones before have left. A machine goes to no
// site that its rules forbid. Near and Apart give way if there is no other place.
func Leave(w *World, n Notice) (steps []Step) {
	x := newIndex(w)
	x.makeSets()
	list := slices.DeleteFunc(slices.Clone(x.machines), func(m *machine) bool { return m.at == nil || m.Host != n.Host })
	slices.SortStableFunc(list, func(a, b *machine) int {
		return cmp.Or(cmp.Compare(b.Rules.Priority, a.Rules.Priority), cmp.Compare(a.UsedBytes, b.UsedBytes))
	})
	sending := func(bytes float64) time.Duration {
		return time.Duration(min(bytes/float64(max(n.BytesPerSecond, 1)), 1e9) * float64(time.Second))
	}
	left := n.Live - sending(float64(n.OnlyBytes))
	for _, m := range list {
		step := Step{Machine: m.Name}
		for _, h := range x.refuges(m) {
			step.To = append(step.To, h.Name)
		}
		switch takes := liveStart + sending(resent*float64(m.UsedBytes)); {
		case len(step.To) == 0:
			step.Reason = "no other host at a site that its rules allow has room for it"
		case !m.Runs:
			step.Reason = "it is stopped"
		case takes <= left:
			step.Live, step.Takes, left = true, takes, left-takes
			step.Reason = fmt.Sprintf("its %d MiB of memory fit into the time", m.UsedBytes>>20)
		default:
			step.Reason = fmt.Sprintf("its %d MiB of memory need %v, and %v are left", m.UsedBytes>>20, takes.Round(time.Second), max(0, left).Round(time.Second))
		}
		if steps = append(steps, step); len(step.To) > 0 {
			m.planAt(x.hosts[step.To[0]])
		}
	}
	return steps
}

// refuges returns the other hosts that could take a machine, the best first.
func (x *index) refuges(m *machine) (list []*host) {
	for _, s := range x.sites {
		for _, h := range s.hosts {
			if h != m.at && h.Mark != meta.MarkLeaving && m.Rules.Allows(s.name) && m.lacks(h) == "" {
				list = append(list, h)
			}
		}
	}
	apart := func(h *host) bool {
		return !slices.ContainsFunc(m.apart, func(o *machine) bool { return x.together(h, o.planned) })
	}
	beside := func(h *host) bool {
		return slices.ContainsFunc(m.set.members, func(o *machine) bool { return o.planned != nil && o.planned != m.at && o.planned.site == h.site })
	}
	ms := make([]float64, len(x.sites))
	for i, s := range x.sites {
		ms[i] = m.set.trafficAt(s).ms
	}
	slices.SortStableFunc(list, func(a, b *host) int {
		return cmp.Or(before(a.Mark == 0, b.Mark == 0), before(apart(a), apart(b)), before(beside(a), beside(b)), before(m.hasCopy(a), m.hasCopy(b)),
			before(!a.Spot, !b.Spot), cmp.Compare(ms[a.site.number], ms[b.site.number]),
			cmp.Compare(m.at.site.ms[a.site.number], m.at.site.ms[b.site.number]), m.compare(a, b))
	})
	return list
}
