// Package view is what this host knows about the members of its cluster, and which hosts it therefore accepts.
//
// Invariants:
//
//   - A View that a Tracker has published is never modified, so readers need no lock.
//   - The hosts of a Tracker's view never get older. After a restart they are those of cluster.json, until the namespace's state has
//     caught up with that file.
//   - A host that was removed, or that runs an earlier start of its disk, is refused.
//   - Once all members have a listing, a peer is accepted only with the key in its listing, or with one that this key has signed.
//
// Concurrency: a Tracker is safe for concurrent use. Tracker.refreshing is held while the state is read and while removals are
// reported. Tracker.mu is a leaf.
package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/listing"
)

// maxToldHosts bounds the hosts in the reply to a joining one. They are enough to find the cluster; its replicated state has the rest.
const maxToldHosts = 512

// View is what this host knows about the members, copied from the namespace's state.
type View struct {
	Applied uint64 // of the state from which the hosts were copied
	Hosts   map[meta.HostID]meta.Host
	Sites   []meta.Site
	First   meta.SiteID // see meta.State.FirstSite
	Members map[meta.GroupID][]meta.Member

	Authority meta.Authority
}

// FromFile returns the view saved in cluster.json.
func FromFile(k clusterfile.Known) *View {
	v := &View{Applied: k.Applied, Hosts: map[meta.HostID]meta.Host{}}
	for _, h := range k.Hosts {
		state := meta.HostActive
		switch {
		case h.Removed:
			state = meta.HostRemoved
		case h.Joining:
			state = meta.HostJoining
		}
		v.Hosts[h.Disk] = meta.Host{
			Disk: h.Disk, Name: h.Name, Site: h.Site, State: state, Boots: h.Boots, Addresses: h.Addresses,
			Fingerprint: meta.Fingerprint(h.Fingerprint),
		}
	}
	return v
}

// Read fills a new view from the namespace's state.
func (v *View) Read(s *meta.State) {
	v.Applied, v.Sites, v.First, v.Authority = s.Applied(), s.Sites(), s.FirstSite(), s.Authority()
	v.Hosts, v.Members = map[meta.HostID]meta.Host{}, map[meta.GroupID][]meta.Member{}
	for _, h := range s.Hosts() {
		v.Hosts[h.Disk] = h
	}
	for _, g := range groups.All() {
		v.Members[g] = s.Members(g)
	}
}

// Known returns the part of the view to save in cluster.json.
func (v *View) Known() clusterfile.Known {
	k := clusterfile.Known{Applied: v.Applied}
	for _, h := range v.Hosts {
		host := knownOf(h)
		host.Voter = v.Votes(h.Disk)
		k.Hosts = append(k.Hosts, host)
	}
	slices.SortFunc(k.Hosts, func(a, b clusterfile.KnownHost) int { return cmp.Compare(a.Disk, b.Disk) })
	return k
}

// knownOf returns the part of a host to save in cluster.json.
func knownOf(h meta.Host) clusterfile.KnownHost {
	return clusterfile.KnownHost{
		Disk: h.Disk, Name: h.Name, Site: h.Site, Joining: h.State == meta.HostJoining, Removed: h.State == meta.HostRemoved,
		Boots: h.Boots, Addresses: h.Addresses, Fingerprint: clusterfile.Fingerprint(h.Fingerprint),
	}
}

// Replica returns a disk's replica id in a group, or 0.
func (v *View) Replica(g meta.GroupID, d meta.HostID) uint64 {
	for _, m := range v.Members[g] {
		if m.Disk == d {
			return m.Replica
		}
	}
	return 0
}

// BySeniority returns the hosts that were not removed, in the order in which they joined or last lost
// their vote.
func (v *View) BySeniority() []meta.Host {
	list := slices.DeleteFunc(slices.Collect(maps.Values(v.Hosts)), func(h meta.Host) bool { return h.State == meta.HostRemoved })
	slices.SortFunc(list, func(a, b meta.Host) int {
		return cmp.Or(
			cmp.Compare(v.Replica(meta.GroupNamespace, a.Disk), v.Replica(meta.GroupNamespace, b.Disk)), cmp.Compare(a.Disk, b.Disk))
	})
	return list
}

// Votes reports whether a disk is recorded as a voter.
func (v *View) Votes(d meta.HostID) bool {
	return slices.ContainsFunc(v.Sites, func(s meta.Site) bool { return slices.Contains(s.Voters, d) })
}

// KeepsKey reports whether a host should have the authority's key: each voter, and the oldest host without Spot at a
// site that has none. So every site can admit hosts, and recover the cluster.
func (v *View) KeepsKey(d meta.HostID) bool {
	site := v.Hosts[d].Site
	if slices.ContainsFunc(v.Sites, func(s meta.Site) bool { return s.Name == site && len(s.Voters) > 0 }) {
		return v.Votes(d)
	}
	for _, h := range v.BySeniority() {
		if h.Site == site && h.State == meta.HostActive && !h.Spot {
			return h.Disk == d
		}
	}
	return false
}

// ByName returns the host with this name. It returns a removed one only if there is no
// other.
func (v *View) ByName(name string) (meta.Host, bool) {
	var found meta.Host
	for _, h := range v.Hosts {
		removedLater := found.State == meta.HostRemoved && h.RemovedAt > found.RemovedAt
		if h.Name == name && (found.Disk == "" || h.State != meta.HostRemoved || removedLater) {
			found = h
		}
	}
	return found, found.Disk != ""
}

// ForJoiner returns the hosts to tell a joining one: the voters first, without removed ones.
func (v *View) ForJoiner() clusterfile.Known {
	k := clusterfile.Known{Applied: v.Applied}
	hosts := v.BySeniority()
	slices.SortStableFunc(hosts, func(a, b meta.Host) int { return order.TrueFirst(v.Votes(a.Disk), v.Votes(b.Disk)) })
	for _, h := range hosts[:min(len(hosts), maxToldHosts)] {
		k.Hosts = append(k.Hosts, knownOf(h))
	}
	return k
}

// HostName returns the name and the site of a host for messages, or its id if the view does not have it.
func (v *View) HostName(id meta.HostID) string {
	if h, ok := v.Hosts[id]; ok {
		return fmt.Sprintf("%s of site %s", h.Name, h.Site)
	}
	return string(id)
}

// KeyHolders returns the hosts other than self that should have the authority's key, or that say they may.
func (v *View) KeyHolders(self meta.HostID) []scstore.StoreID {
	var list []scstore.StoreID
	for _, h := range v.BySeniority() {
		l, _ := listing.Of(h)
		if store, err := h.Disk.Store(); err == nil && (l.MayHoldAuthority || v.KeepsKey(h.Disk)) && h.Disk != self {
			list = append(list, store)
		}
	}
	return list
}
