package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/propagate/quicnet"
)

// view is what this host knows about the members, copied from the namespace's state. It is
// never modified, only replaced with a newer one (I4). After a restart, the state may be
// older than cluster.json.
type view struct {
	applied uint64 // of the state from which the hosts were copied
	hosts   map[meta.HostID]meta.Host
	sites   []meta.Site
	first   meta.SiteID // see meta.State.FirstSite
	members map[meta.GroupID][]meta.Member
}

// newView returns the view saved in cluster.json.
func newView(k clusterfile.Known) *view {
	v := &view{applied: k.Applied, hosts: map[meta.HostID]meta.Host{}}
	for _, h := range k.Hosts {
		state := meta.HostActive
		switch {
		case h.Removed:
			state = meta.HostRemoved
		case h.Joining:
			state = meta.HostJoining
		}
		v.hosts[h.Disk] = meta.Host{Disk: h.Disk, Name: h.Name, Site: h.Site, State: state, Boots: h.Boots, Addresses: h.Addresses}
	}
	return v
}

// read copies the members from a state.
func (v *view) read(s *meta.State) {
	v.applied, v.sites, v.first = s.Applied(), s.Sites(), s.FirstSite()
	v.hosts, v.members = map[meta.HostID]meta.Host{}, map[meta.GroupID][]meta.Member{}
	for _, h := range s.Hosts() {
		v.hosts[h.Disk] = h
	}
	for _, g := range groups.All() {
		v.members[g] = s.Members(g)
	}
}

// known returns the part of the view to save in cluster.json.
func (v *view) known() clusterfile.Known {
	k := clusterfile.Known{Applied: v.applied}
	for _, h := range v.hosts {
		host := knownOf(h)
		host.Voter = v.votes(h.Disk)
		k.Hosts = append(k.Hosts, host)
	}
	slices.SortFunc(k.Hosts, func(a, b clusterfile.KnownHost) int { return cmp.Compare(a.Disk, b.Disk) })
	return k
}

// knownOf returns the part of a host to save in cluster.json.
func knownOf(h meta.Host) clusterfile.KnownHost {
	return clusterfile.KnownHost{
		Disk: h.Disk, Name: h.Name, Site: h.Site, Joining: h.State == meta.HostJoining, Removed: h.State == meta.HostRemoved,
		Boots: h.Boots, Addresses: h.Addresses,
	}
}

// replica returns a disk's replica id in a group, or 0.
func (v *view) replica(g meta.GroupID, d meta.HostID) uint64 {
	for _, m := range v.members[g] {
		if m.Disk == d {
			return m.Replica
		}
	}
	return 0
}

// bySeniority returns the hosts that were not removed, in the order in which they joined or last lost
// their vote.
func (v *view) bySeniority() []meta.Host {
	list := slices.DeleteFunc(slices.Collect(maps.Values(v.hosts)), func(h meta.Host) bool { return h.State == meta.HostRemoved })
	slices.SortFunc(list, func(a, b meta.Host) int {
		return cmp.Or(
			cmp.Compare(v.replica(meta.GroupNamespace, a.Disk), v.replica(meta.GroupNamespace, b.Disk)), cmp.Compare(a.Disk, b.Disk))
	})
	return list
}

// votes reports whether a disk is recorded as a voter.
func (v *view) votes(d meta.HostID) bool {
	return slices.ContainsFunc(v.sites, func(s meta.Site) bool { return slices.Contains(s.Voters, d) })
}

// keepsKey reports whether a host should have the authority's key: each voter, and the oldest host without Spot at a
// site that has none. So every site can admit hosts, and recover the cluster.
func (v *view) keepsKey(d meta.HostID) bool {
	site := v.hosts[d].Site
	if slices.ContainsFunc(v.sites, func(s meta.Site) bool { return s.Name == site && len(s.Voters) > 0 }) {
		return v.votes(d)
	}
	for _, h := range v.bySeniority() {
		if h.Site == site && h.State == meta.HostActive && !h.Spot {
			return h.Disk == d
		}
	}
	return false
}

// byName returns the host with this name. It returns a removed one only if there is no
// other.
func (v *view) byName(name string) (meta.Host, bool) {
	var found meta.Host
	for _, h := range v.hosts {
		if h.Name == name && (found.Disk == "" || h.State != meta.HostRemoved || found.State == meta.HostRemoved && h.RemovedAt > found.RemovedAt) {
			found = h
		}
	}
	return found, found.Disk != ""
}

// refresh updates the view from the namespace's state that this host has applied.
func (c *Cluster) refresh() error {
	c.refreshing.Lock()
	defer c.refreshing.Unlock()
	next, old := &view{}, c.view.Load()
	if err := c.raft.View(meta.GroupNamespace, next.read); err != nil {
		return err
	}
	if next.applied < old.applied {
		next.applied, next.hosts = old.applied, old.hosts
	}
	c.view.Store(next)
	c.mu.Lock()
	close(c.changed)
	c.changed = make(chan struct{})
	c.mu.Unlock()
	for d, h := range next.hosts {
		if h.State == meta.HostRemoved && old.hosts[d].State != meta.HostRemoved {
			c.part(h)
		}
	}
	return nil
}

// part disconnects a host that was removed. If it is this one, this host ends.
func (c *Cluster) part(h meta.Host) {
	if h.Disk == c.disk {
		c.fail(scstore.Hint(errRemoved(h), "join again with an empty folder"))
		return
	}
	c.forgetPast(h.Disk)
	if disk, err := h.Disk.Store(); err == nil {
		c.net.Disconnect(disk, errRemoved(h))
	}
}

func errRemoved(h meta.Host) error {
	return fmt.Errorf("host %s was removed from the cluster: %w", h.Name, scstore.ErrFenced)
}

// change returns a channel that is closed when there is a new view.
func (c *Cluster) change() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// follow keeps the view up to date until ctx ends.
func (c *Cluster) follow(ctx context.Context, w *consensus.Watcher) {
	defer w.Close()
	for {
		e, err := w.Next(ctx)
		if err != nil {
			return
		}
		c.callers.note(e.Command.ID.Client)
		if !e.Changes(meta.ChangesMembers) {
			continue
		}
		if err := c.refresh(); err != nil {
			c.log.Debug("members not read", "err", err)
		}
	}
}

// resolve returns the addresses of a host.
func (c *Cluster) resolve(_ context.Context, disk scstore.StoreID) ([]string, error) {
	h, ok := c.view.Load().hosts[disk.Disk()]
	if !ok {
		return nil, fmt.Errorf("disk %s is not a host of the cluster: %w", disk, scstore.ErrNotFound)
	}
	if h.State == meta.HostRemoved {
		return nil, fmt.Errorf("host %s: %w", h.Name, scstore.ErrRemoved)
	}
	return c.addressesOf(h), nil
}

// allowed returns an error for a host that may not connect to this one (I4). An unknown
// host is allowed, because it may have just joined.
func (c *Cluster) allowed(p quicnet.Peer) error {
	h, ok := c.view.Load().hosts[p.Disk.Disk()]
	switch {
	case !ok:
		return nil
	case h.State == meta.HostRemoved:
		return errRemoved(h)
	case p.Boot < h.Boots:
		return fmt.Errorf("host %s says it is start %d of its disk, start %d is registered: %w", h.Name, p.Boot, h.Boots, scstore.ErrFenced)
	}
	return nil
}

// owner returns an error if a disk may not send for a replica.
func (c *Cluster) owner(shard, replica uint64, disk scstore.StoreID) error {
	for _, m := range c.view.Load().members[meta.GroupID(shard)] {
		if m.Replica == replica && m.Disk != disk.Disk() {
			return fmt.Errorf("replica %d of group %d is of host %s: %w", replica, shard, c.HostName(m.Disk), scstore.ErrInvalid)
		}
	}
	return nil
}

// mayHoldKey reports whether a host may have the authority's key.
func (c *Cluster) mayHoldKey(p quicnet.Peer) bool {
	return c.view.Load().keepsKey(p.Disk.Disk())
}

// keyHolders returns the other hosts that should have the authority's key.
func (c *Cluster) keyHolders() []scstore.StoreID {
	v := c.view.Load()
	var list []scstore.StoreID
	for _, h := range v.bySeniority() {
		if disk, err := h.Disk.Store(); err == nil && v.keepsKey(h.Disk) && h.Disk != c.disk {
			list = append(list, disk)
		}
	}
	return list
}
