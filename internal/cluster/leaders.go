package cluster

import (
	"context"

	"scstore/consensus/meta"
)

// Leader returns the host that leads a group, as far as this host knows.
func (c *Cluster) Leader(g meta.GroupID) (meta.HostID, bool) { return c.leaders.Leader(g) }

// HasMajority reports whether this host knows a leader of a group. It does not during an election.
func (c *Cluster) HasMajority(g meta.GroupID) bool { return c.leaders.HasMajority(g) }

// Voters returns the hosts that vote in a group, as far as this host knows.
func (c *Cluster) Voters(g meta.GroupID) []meta.HostID { return c.leaders.Voters(g) }

// Lost reports whether a group has had no leader for longer than an election takes.
func (c *Cluster) Lost(g meta.GroupID) bool { return c.leaders.Lost(g) }

// PickGroup returns the group for a new volume of this host; see leaders.Manager.PickGroup.
func (c *Cluster) PickGroup() meta.GroupID { return c.leaders.PickGroup(c.Site()) }

// Lead makes one of the hosts lead a group, unless one of them does already; see leaders.Manager.Lead.
func (c *Cluster) Lead(ctx context.Context, g meta.GroupID, hosts ...meta.HostID) error {
	return c.leaders.Lead(ctx, g, hosts...)
}

// PassLead gives a host the lead of a group, if this one has it and the group prefers that one now.
func (c *Cluster) PassLead(ctx context.Context, g meta.GroupID, to meta.HostID) error {
	return c.leaders.PassLead(ctx, g, to)
}
