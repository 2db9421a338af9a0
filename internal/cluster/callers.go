package cluster

import (
	"crypto/rand"
	"sync"

	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
)

// The leader of the namespace follows the site that changes names: a command from there takes one
// round trip, and one from any other site two. Each host counts the same applied commands, so all of
// them prefer the same leader.

// minCalls is how many more recent commands another site needs to get the leader.
const minCalls = 16

// half is the part of a session's id that says which host has it.
type half = [8]byte

func halfOf(id [16]byte) half { return half(id[8:]) }

// newClient returns the id of a new session of a host.
func newClient(disk meta.HostID) (client meta.ClientID) {
	rand.Read(client[:8])
	if d, err := disk.Store(); err == nil {
		copy(client[8:], d[8:])
	}
	return client
}

// callers counts the recent commands of each host.
type callers struct {
	mu     sync.Mutex
	recent map[half]int
}

func (c *callers) note(client meta.ClientID) {
	if client == (meta.ClientID{}) {
		return // a report of a host, for which nobody waits
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent[halfOf(client)]++
}

// age makes earlier commands count half as much.
func (c *callers) age() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for h, n := range c.recent {
		if c.recent[h] = n / 2; n < 2 {
			delete(c.recent, h)
		}
	}
}

// bySite returns the counts of the sites.
func (c *callers) bySite(v *view.View) map[meta.SiteID]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	count := map[meta.SiteID]int{}
	for d, h := range v.Hosts {
		if disk, err := d.Store(); err == nil {
			count[h.Site] += c.recent[halfOf(disk)]
		}
	}
	return count
}
