package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"time"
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

// Step is how a VM leaves its host.
type Step struct {
	Machine string
	To      []string // hosts that could take it, the best first; empty: see Reason
	Live    bool     // else it is shut down, if it runs
	Takes   time.Duration
	Reason  string
	Ranking Ranking // of which To has the names
}

// Leave plans for all VMs of a host, whatever their modes: the highest priority first, and of equal ones the
// smallest. Each moves live if that fits into the time that the ones before have left. The hosts are those of
// Place with Evacuate.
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
		step.Ranking = x.placeAndBook(m, &Request{Purpose: Evacuate})
		for _, h := range step.Ranking.Hosts {
			step.To = append(step.To, h.Host)
		}
		switch takes := liveStart + sending(resent*float64(m.UsedBytes)); {
		case len(step.To) == 0:
			step.Reason = "no other host can take it: " + step.Ranking.Why()
		case !m.Runs:
			step.Reason = "it is stopped"
		case takes <= left:
			step.Live, step.Takes, left = true, takes, left-takes
			step.Reason = fmt.Sprintf("its %d MiB of memory fit into the time", m.UsedBytes>>20)
		default:
			step.Reason = fmt.Sprintf("its %d MiB of memory need %v, and %v are left", m.UsedBytes>>20, takes.Round(time.Second), max(0, left).Round(time.Second))
		}
		steps = append(steps, step)
	}
	return steps
}
