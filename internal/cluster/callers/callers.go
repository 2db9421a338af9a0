// Package callers counts the recent commands of each host, by the ids of their sessions.
//
// The leader of the namespace follows the site that changes names: a command from there takes one round trip, and one from any other
// site two. Each host counts the same applied commands, so all of them prefer the same leader.
//
// Invariant: the second half of a session's id is the second half of its host's id, or zero if its commands count for no host. These
// ids are in the log, where hosts of other releases read them, so that layout cannot change.
//
// Concurrency: a Counter is safe for concurrent use. Counter.mu is a leaf.
package callers

import (
	"crypto/rand"
	"sync"

	"scstore/consensus/meta"
)

// tag is the part of a session's id that says which host has it.
type tag = [8]byte

func tagOf(id [16]byte) tag { return tag(id[8:]) }

// NewClient returns the id of a new session whose commands count for a host. They count for none if host is empty.
func NewClient(host meta.HostID) (client meta.ClientID) {
	rand.Read(client[:8])
	if store, err := host.Store(); err == nil {
		copy(client[8:], store[8:])
	}
	return client
}

// Counter counts the recent commands of each host.
type Counter struct {
	mu     sync.Mutex
	recent map[tag]int
}

// NewCounter returns a counter that has seen no command.
func NewCounter() *Counter { return &Counter{recent: map[tag]int{}} }

// Add counts an applied command of a session.
func (c *Counter) Add(client meta.ClientID) {
	if client == (meta.ClientID{}) {
		return // A command without a session is a report of a host, for which nobody waits.
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent[tagOf(client)]++
}

// Decay makes earlier commands count half as much.
func (c *Counter) Decay() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for host, n := range c.recent {
		if n < 2 {
			delete(c.recent, host)
		} else {
			c.recent[host] = n / 2
		}
	}
}

// BySite returns the counts of the sites of some hosts.
func (c *Counter) BySite(hosts map[meta.HostID]meta.Host) map[meta.SiteID]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	count := map[meta.SiteID]int{}
	for id, h := range hosts {
		if store, err := id.Store(); err == nil {
			count[h.Site] += c.recent[tagOf(store)]
		}
	}
	return count
}
