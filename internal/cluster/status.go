package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
)

// Status describes the cluster as known to this host.
type Status struct {
	Cluster     meta.ClusterID
	Incarnation uint64
	Disk        meta.HostID
	Host        string
	Site        meta.SiteID
	Boot        uint64
	Listen      string // UDP, between hosts; empty without a port
	Sites       []meta.Site
	Hosts       []HostStatus  // by name
	Groups      []GroupStatus // by number
	Notice      string        // another cluster searches for one of its hosts here
	Authority   error         // why this host does not use the cluster's certificate authority yet, or lacks its key
}

// HostStatus describes a host as known to this one.
type HostStatus struct {
	meta.Host
	Here      bool // it is this one
	Reachable bool // a connection is open
	Quiet     bool // it is open, and even the packets that keep it alive have stopped
	TCP       bool // UDP does not reach it
	RTT       time.Duration
	Heard     bool          // there is a recent reading of its clock
	Skew      time.Duration // how far its clock is ahead of this one
	Strayed   bool          // its history differs from this host's: see consensus.Fingerprint
	Sent      uint64        // bytes sent to it, in packets with their overhead
	Received  uint64
	LastErr   error // of the last attempt to connect
}

// Answers reports whether the host is connected, and has sent a packet lately.
func (h HostStatus) Answers() bool { return h.Reachable && !h.Quiet }

// GroupStatus describes a group as known to this host.
type GroupStatus struct {
	Group     meta.GroupID
	Leader    meta.HostID // empty if none is known
	Preferred meta.HostID
	Voters    []meta.HostID
	Majority  bool // this host knows a leader
	Applied   uint64
	Err       error // why this host does not follow the group
}

// Status describes the cluster. It sends no requests and works without a majority.
func (c *Cluster) Status() Status {
	p, v := c.file.Get(), c.view.Load()
	s := Status{
		Cluster: meta.ClusterID(p.Cluster), Incarnation: p.Incarnation, Disk: c.disk, Host: p.Host, Site: p.Site, Boot: p.Boot.N,
		Listen: c.Addr(), Sites: v.Sites, Authority: c.trust.Problem(),
	}
	c.mu.Lock()
	s.Notice = c.notice
	c.mu.Unlock()
	links := map[meta.HostID]HostStatus{}
	for _, peer := range c.net.Status() {
		d := peer.Disk.Disk()
		links[d] = HostStatus{
			Reachable: peer.Links > 0, Quiet: c.reach.Quiet(peer), TCP: peer.TCP, RTT: peer.RTT,
			Sent: peer.SentBytes, Received: peer.ReceivedBytes, LastErr: peer.LastErr, Skew: peer.Skew, Heard: peer.Heard,
		}
	}
	for d, host := range v.Hosts {
		h := links[d]
		h.Host, h.Here = host, d == c.disk
		h.Reachable, h.Strayed = h.Reachable || h.Here, c.divergence.Diverged(d)
		s.Hosts = append(s.Hosts, h)
	}
	slices.SortFunc(s.Hosts, func(a, b HostStatus) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Disk, b.Disk)) })
	for _, g := range groups.All() {
		s.Groups = append(s.Groups, c.groupStatus(g))
	}
	return s
}

func (c *Cluster) groupStatus(g meta.GroupID) GroupStatus {
	st, err := c.raft.Status(g)
	s := GroupStatus{
		Group: g, Voters: c.leaders.Voters(g), Majority: st.HasMajority(), Applied: st.Applied, Err: errors.Join(err, st.Halted),
	}
	if st.Preferred != (scstore.StoreID{}) {
		s.Preferred = st.Preferred.Disk()
	}
	s.Leader, _ = c.Leader(g)
	return s
}

// Hears is HostStatus.Answers for one other host. It takes no lock of the log.
func (c *Cluster) Hears(host meta.HostID) bool { return c.reach.Hears(host) }

// Answers reports whether a host answers now. Status only knows when it was last heard.
func (c *Cluster) Answers(ctx context.Context, host meta.HostID) bool {
	return c.reach.Answers(ctx, host)
}

// Votes returns the groups in which a host votes, as far as this host knows, or is recorded to get a vote. The host
// can be switched off without changing any majority once there are none. A group whose voters this host does not know
// at the moment counts too. Votes sends no requests.
func (c *Cluster) Votes(host meta.HostID) []meta.GroupID {
	return c.voters.Votes(host)
}
