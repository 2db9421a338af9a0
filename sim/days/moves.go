package days

import (
	"slices"
	"time"
)

// What a move does to a VM.
const (
	moveStart   = 2 * time.Second
	resent      = 1.25 // memory that changes is sent again
	disturbMs   = 300  // that clients wait longer while it is sent
	livePause   = 100 * time.Millisecond
	restartTime = time.Minute // from the shutdown until it serves again
)

// takes returns how long a live move needs its host's link.
func (w *world) takes(m int) time.Duration {
	seconds := resent * float64(w.machines[m].memoryBytes) / float64(w.link)
	return moveStart + time.Duration(min(seconds, 2*MaxDays*24*3600)*float64(time.Second))
}

// harm returns what sending for some time adds to the waits of a VM's clients at their mean demand. Its unit
// is milliseconds for one step.
func (w *world) harm(m int, sending time.Duration) float64 {
	return disturbMs * w.mean[m] * float64(sending) / float64(step)
}

// transfer is a live move that has not ended.
type transfer struct {
	machine, to int
	left        time.Duration
}

// mover carries out what a policy wants, as fast as the links allow, and adds the cost to a result.
type mover struct {
	*world
	result *Result
	queue  []transfer // at most one for each VM; a host sends one at a time
}

func newMover(w *world, r *Result) *mover { return &mover{world: w, result: r} }

// advance changes the places at for a step, and returns the harm to clients. A VM that is being sent does not
// follow other wishes.
func (v *mover) advance(t int, at, wanted []int) (harm float64) {
	gone := func(site int) bool { _, taken := v.taken(site, t); return taken }
	v.queue = slices.DeleteFunc(v.queue, func(f transfer) bool { return gone(at[f.machine]) || gone(f.to) })
	for site := range v.sites {
		if n, taken := v.taken(site, t); taken && slices.Contains(at, site) {
			harm += v.evict(t, n, at, wanted)
		}
	}
	for m, to := range wanted {
		sent := slices.ContainsFunc(v.queue, func(f transfer) bool { return f.machine == m })
		switch {
		case gone(at[m]):
			v.result.DownMinutes += step.Minutes()
		case to != at[m] && !sent && !gone(to) && v.fits(m, to, at):
			v.queue = append(v.queue, transfer{m, to, v.takes(m)})
		}
	}
	return harm + v.send(at)
}

// evict moves VMs off a host that is taken: live if that fits into the notice, else with a restart.
func (v *mover) evict(t int, n notice, at, wanted []int) (harm float64) {
	for _, s := range v.leave(v.known(t, at), n) {
		m := v.number(s.Machine)
		switch to := wanted[m]; {
		case to == n.site || !v.fits(m, to, at):
			continue
		case s.Live:
			harm += v.charge(m, at[m], to, v.takes(m))
			v.arrive(m, to, at, livePause)
		default:
			v.result.Restarts++
			v.arrive(m, to, at, restartTime)
		}
	}
	return harm
}

// send uses each host's link for one step.
func (v *mover) send(at []int) (harm float64) {
	used := make([]time.Duration, len(v.sites))
	for i := range v.queue {
		f := &v.queue[i]
		from := at[f.machine]
		sending := min(f.left, step-used[from])
		used[from], f.left = used[from]+sending, f.left-sending
		if harm += v.charge(f.machine, from, f.to, sending); f.left == 0 {
			v.arrive(f.machine, f.to, at, livePause)
		}
	}
	v.queue = slices.DeleteFunc(v.queue, func(f transfer) bool { return f.left == 0 })
	return harm
}

// charge adds the price of sending a VM's memory for some time, and returns the harm.
func (v *mover) charge(m, from, to int, sending time.Duration) float64 {
	v.result.PricePerDay += resent * float64(v.machines[m].memoryBytes) * v.perByte(from, to) * float64(sending) / float64(v.takes(m))
	return v.harm(m, sending)
}

func (v *mover) arrive(m, to int, at []int, down time.Duration) {
	at[m] = to
	v.result.MovesPerDay++
	v.result.DownMinutes += down.Minutes()
}

// fits reports whether a site has memory for a VM, beside those that are there or on their way.
func (v *mover) fits(m, site int, at []int) bool {
	free := v.sites[site].memoryBytes
	for other, there := range at {
		if there == site {
			free -= v.machines[other].memoryBytes
		}
	}
	for _, f := range v.queue {
		if f.to == site {
			free -= v.machines[f.machine].memoryBytes
		}
	}
	return v.machines[m].memoryBytes <= free
}
