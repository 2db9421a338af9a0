package leaders

import (
	"cmp"
	"slices"

	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
)

// MinCalls is how many more recent commands another site needs to get the leader.
const MinCalls = 16

// Prefer sets the preferred leader of a group.
func (m *Manager) Prefer(g meta.GroupID, v *view.View) {
	store, err := m.preferred(g, v).Store()
	if err != nil {
		return
	}
	if err := m.o.Raft.Prefer(g, store); err != nil {
		m.o.Logger.Debug("no preference", "group", uint64(g), "err", err)
	}
}

// preferred returns the voter that should lead a group, or "".
func (m *Manager) preferred(g meta.GroupID, v *view.View) meta.HostID {
	voters := m.Voters(g)
	if len(voters) == 0 {
		return ""
	}
	if staying := slices.DeleteFunc(slices.Clone(voters), func(d meta.HostID) bool { return !v.Votes(d) }); len(staying) > 0 {
		voters = staying
	}
	if g == meta.GroupNamespace {
		now, _ := m.Leader(g)
		calls := m.o.Calls(v.Hosts)
		best := busiest(v, voters, calls)
		if (now == "" || slices.Contains(voters, now)) && calls[v.Hosts[best].Site] < 2*calls[v.Hosts[now].Site]+MinCalls {
			return now
		}
		return best
	}
	return m.NearWriters(g, v, voters)
}

// NearWriters returns the one of some voters whose site owns most volumes of a group. There must be at least one voter.
func (m *Manager) NearWriters(g meta.GroupID, v *view.View, voters []meta.HostID) meta.HostID {
	return busiest(v, voters, writersBySite(v, m.writers(g)))
}

// writers counts the volumes of a group by owner. There are none if the group is not here.
func (m *Manager) writers(g meta.GroupID) map[meta.HostID]int {
	var count map[meta.HostID]int
	if err := m.o.Raft.View(g, func(s *meta.State) { count = s.Writers() }); err != nil {
		return nil
	}
	return count
}

func writersBySite(v *view.View, writers map[meta.HostID]int) map[meta.SiteID]int {
	count := map[meta.SiteID]int{}
	for d, n := range writers {
		count[v.Hosts[d].Site] += n
	}
	return count
}

// busiest returns the voter whose site has the highest count. Of equal ones it returns
// the site with the lowest name, and there the oldest host.
func busiest(v *view.View, voters []meta.HostID, count map[meta.SiteID]int) meta.HostID {
	return slices.MinFunc(voters, func(a, b meta.HostID) int {
		x, y := v.Hosts[a].Site, v.Hosts[b].Site
		return cmp.Or(cmp.Compare(count[y], count[x]), cmp.Compare(x, y),
			cmp.Compare(v.Replica(meta.GroupNamespace, a), v.Replica(meta.GroupNamespace, b)), cmp.Compare(a, b))
	})
}

// PickGroup returns the group for a new volume at a site: one that this site already
// leads because of its volumes, else the one in which other sites own least. A group that
// has no room for another machine comes last.
func (m *Manager) PickGroup(site meta.SiteID) meta.GroupID {
	v := m.o.View()
	type option struct {
		group       meta.GroupID
		led, full   bool
		here, there int
	}
	var options []option
	for _, g := range groups.Volumes() {
		o := option{group: g}
		for s, n := range writersBySite(v, m.writers(g)) {
			if s == site {
				o.here += n
			} else {
				o.there += n
			}
		}
		o.led = v.Hosts[m.preferred(g, v)].Site == site
		o.full = m.isFull(g)
		options = append(options, o)
	}
	if roomy := slices.DeleteFunc(slices.Clone(options), func(o option) bool { return o.full }); len(roomy) > 0 {
		options = roomy
	}
	best := slices.MinFunc(options, func(a, b option) int {
		if a.led != b.led {
			return order.TrueFirst(a.led, b.led)
		}
		if a.led {
			return cmp.Or(cmp.Compare(b.here, a.here), cmp.Compare(a.there, b.there), cmp.Compare(a.group, b.group))
		}
		return cmp.Or(cmp.Compare(a.there, b.there), cmp.Compare(b.here, a.here), cmp.Compare(a.group, b.group))
	})
	return best.group
}

// isFull reports whether a group has no room for another machine. A group that is not here has room.
func (m *Manager) isFull(g meta.GroupID) bool {
	full := false
	err := m.o.Raft.View(g, func(s *meta.State) { full = s.CountVMs() >= meta.MaxVMs })
	return err == nil && full
}
