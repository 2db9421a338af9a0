package cluster

import (
	"time"

	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
)

// lostAfter is how long a group has no leader before that is taken for more than an election, which takes 2 to 4 s.
const lostAfter = 5 * time.Second

// noteLeaders records since when the groups have had no leader.
func (c *Cluster) noteLeaders() {
	for _, g := range groups.All() {
		if c.HasMajority(g) {
			c.leaderless.Delete(g)
		} else {
			c.leaderless.LoadOrStore(g, time.Now())
		}
	}
}

// HasMajority reports whether this host knows a leader of a group. It does not during an election.
func (c *Cluster) HasMajority(g meta.GroupID) bool {
	l, err := c.raft.Leader(g)
	return err == nil && l.Known()
}

// Lost reports whether a group has had no leader for longer than an election takes.
func (c *Cluster) Lost(g meta.GroupID) bool {
	since, none := c.leaderless.Load(g)
	return none && time.Since(since.(time.Time)) >= lostAfter && !c.HasMajority(g)
}
