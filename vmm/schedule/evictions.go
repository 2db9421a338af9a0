package schedule

import (
	"fmt"
	"slices"
	"time"
)

const (
	// evictionMemory is how long an eviction counts.
	evictionMemory = 7 * 24 * time.Hour
	// oneEviction is the time within which the VMs that leave a host count as one eviction.
	oneEviction = time.Hour
	// firstBackoff is the stay that a move to a spot host was planned for.
	firstBackoff = spotSavingHours * time.Hour
)

// backoff returns how many evictions of a host count, and for how much longer no VM goes there by choice. The
// time doubles with each one: a host that is taken often is gone again before a move has paid.
func backoff(ages []time.Duration) (count int, left time.Duration) {
	var counted time.Duration
	for _, age := range slices.Sorted(slices.Values(ages)) {
		if age < evictionMemory && (count == 0 || age-counted > oneEviction) {
			count, counted = count+1, age
		}
	}
	if count == 0 {
		return 0, 0
	}
	return count, max(0, min(evictionMemory, firstBackoff<<min(count-1, 8))-slices.Min(ages))
}

// weighCalm is weigh without the spot hosts that have evicted VMs lately, unless the set is there.
func (x *index) weighCalm(s *set, to *site, thrifty bool) option {
	if len(x.Evictions) == 0 {
		return x.weigh(s, to, thrifty)
	}
	all, why := to.hosts, ""
	defer func() { to.hosts = all }()
	to.hosts = slices.DeleteFunc(slices.Clone(all), func(h *host) bool {
		count, left := backoff(x.Evictions[h.Name])
		if left == 0 || !h.Spot || slices.ContainsFunc(s.movable, func(m *machine) bool { return m.at == h }) {
			return false
		}
		why = fmt.Sprintf("host %s is avoided for %v more (evictions within a week: %d)", h.Name, left.Round(time.Minute), count)
		return true
	})
	o := x.weigh(s, to, thrifty)
	if o.hosts == nil && o.why == "" {
		o.why = why
	}
	return o
}
