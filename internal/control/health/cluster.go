package health

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/listing"
	"scstore/internal/control/problem"
)

// Losses records since when this host has seen groups without a majority. The zero value is ready.
//
// Concurrency: See is safe for concurrent use.
type Losses struct {
	mu    sync.Mutex
	since map[meta.GroupID]time.Time
}

// See records the current state of groups, and returns since when which groups have had no
// majority.
func (l *Losses) See(groups []cluster.GroupStatus, now time.Time) map[meta.GroupID]time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	lost := map[meta.GroupID]time.Time{}
	if l.since == nil {
		l.since = map[meta.GroupID]time.Time{}
	}
	for _, g := range groups {
		if g.Majority {
			delete(l.since, g.Group)
			continue
		}
		if _, known := l.since[g.Group]; !known {
			l.since[g.Group] = now
		}
		lost[g.Group] = l.since[g.Group]
	}
	return lost
}

// hostState returns the API's name of a state.
func hostState(s meta.HostState) string {
	switch s {
	case meta.HostJoining:
		return "joining"
	case meta.HostActive:
		return "active"
	case meta.HostRemoved:
		return "removed"
	}
	return "unknown"
}

// EncryptionOf returns the kind of encryption that a host has recorded for its data directory.
func EncryptionOf(h meta.Host) api.Encryption {
	l, _ := listing.Of(h)
	switch {
	case !l.Own:
	case l.Encryption == listing.NotEncrypted:
		return api.EncryptionNone
	case l.Encryption == listing.Fscrypt:
		return api.EncryptionFscrypt
	case l.Encryption == listing.Device:
		return api.EncryptionDevice
	}
	return api.EncryptionUnknown
}

func describeHost(h cluster.HostStatus, written int) api.Peer {
	p := api.Peer{
		Name: h.Name, ID: string(h.Disk), Site: string(h.Site), Disk: string(h.Disk), State: hostState(h.State), Addresses: h.Addresses,
		Here: h.Here, Reachable: h.Reachable, RTTMs: api.Milliseconds(h.RTT), SkewMs: api.Milliseconds(h.Skew),
		SentBytes: h.Sent, Received: h.Received, Volumes: written, Spot: h.Spot, Witness: h.Witness,
		Encryption: EncryptionOf(h.Host),
	}
	if h.TCP {
		p.Transport = "tcp"
	} else if h.Reachable && !h.Here {
		p.Transport = "udp"
	}
	if mark := (&api.HostNotice{Why: h.Mark.Why, At: time.UnixMilli(h.Mark.ByMs).UTC()}); h.Mark.Kind == meta.MarkLeaving {
		p.Leaving = mark
	} else if h.Mark.Kind == meta.MarkRisk {
		p.AtRisk = mark
	}
	if h.LastErr != nil {
		p.LastError = h.LastErr.Error()
	}
	return p
}

func describeSite(s meta.Site, st cluster.Status, written map[meta.DiskID]int) api.Site {
	out := api.Site{Name: string(s.Name), ID: string(s.Name), Hosts: []string{}}
	for _, h := range st.Hosts {
		if h.Site != s.Name || h.State == meta.HostRemoved {
			continue
		}
		out.Hosts = append(out.Hosts, h.Name)
		out.Volumes += written[h.Disk]
		votes := slices.ContainsFunc(st.Groups, func(g cluster.GroupStatus) bool { return slices.Contains(g.Voters, h.Disk) })
		if votes && out.Voter == "" {
			out.Voter = h.Name
		}
	}
	return out
}

// Cluster describes sites, hosts and groups from the view of this host.
func (h *Health) Cluster(context.Context) (api.Cluster, error) {
	written, err := h.o.Volumes.Writers()
	if err != nil {
		return api.Cluster{}, fmt.Errorf("describe the cluster: %w", err)
	}
	return h.describe(written), nil
}

// describe describes the cluster. written has the number of volumes that each disk owns.
func (h *Health) describe(written map[meta.DiskID]int) api.Cluster {
	st, problems := h.o.Cluster.Status(), h.o.Problems.Current()
	names := map[meta.DiskID]string{}
	for _, p := range st.Hosts {
		names[p.Disk] = p.Name
	}
	out := api.Cluster{
		ID: st.Cluster.String(), Site: string(st.Site), Host: st.Host, Disk: string(st.Disk), Listen: st.Listen,
		Problem: worst(problems), Unusable: unusable(problems),
		Sites: []api.Site{}, Hosts: []api.Peer{}, Groups: []api.Group{}, Majority: true,
		Incarnation: st.Incarnation, Survives: survival(st),
	}
	for _, p := range st.Hosts {
		out.Hosts = append(out.Hosts, describeHost(p, written[p.Disk]))
	}
	for _, s := range st.Sites {
		out.Sites = append(out.Sites, describeSite(s, st, written))
	}
	for _, g := range st.Groups {
		group := api.Group{Number: uint64(g.Group), Leader: names[g.Leader], Preferred: names[g.Preferred], Voters: []string{}, Applied: g.Applied}
		for _, d := range g.Voters {
			group.Voters = append(group.Voters, names[d])
		}
		slices.Sort(group.Voters)
		out.Groups = append(out.Groups, group)
		out.Majority = out.Majority && g.Majority
	}
	return out
}

// summary describes the cluster in one line.
func (h *Health) summary(problems []problem.Problem) api.ClusterSummary {
	st := h.o.Cluster.Status()
	out := api.ClusterSummary{Site: string(st.Site), Host: st.Host, Problem: worst(problems)}
	for _, p := range st.Hosts {
		if p.State != meta.HostRemoved {
			out.HostsKnown++
		}
		if p.State == meta.HostActive {
			out.HostsActive++
		}
	}
	return out
}

// electionLimit is how long doctor waits for a group without a leader. An election takes 2 to 4 s.
const electionLimit = 10 * time.Second

// afterElections returns the status once every group has a leader. The leader follows a volume that moves,
// and until the next one is known a group looks as if it had no majority.
func (h *Health) afterElections(ctx context.Context) (st cluster.Status) {
	retry.Until(ctx, electionLimit, func() bool {
		st = h.o.Cluster.Status()
		return !slices.ContainsFunc(st.Groups, func(g cluster.GroupStatus) bool { return !g.Majority && g.Err == nil })
	})
	return st
}
