package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

// minCalls is how many more recent commands another site needs to get the leader.
const minCalls = 16

// leadBytes is the length of a request of quicnet.KindLead: 8 bytes of group and 16 of disk.
const leadBytes = 24

// Leader returns the disk that leads a group, as far as this host knows.
func (c *Cluster) Leader(g meta.GroupID) (meta.HostID, bool) {
	l, err := c.raft.Leader(g)
	if err != nil || !l.Known() || l.Disk == (scstore.StoreID{}) {
		return "", false
	}
	return l.Disk.Disk(), true
}

// voters returns the disks with a vote in a group, as this host has applied them, in
// ascending order.
func (c *Cluster) voters(g meta.GroupID) []meta.HostID {
	voters, err := c.raft.Voters(g)
	if err != nil {
		return nil
	}
	return groups.Hosts(voters)
}

// tend sets the preferred leaders and ends expired leases, until Close.
func (c *Cluster) tend() {
	timers := map[meta.GroupID]*meta.LeaseTimer{}
	for _, g := range groups.All() {
		timers[g] = &meta.LeaseTimer{}
	}
	ticker := time.NewTicker(tendPeriod)
	defer ticker.Stop()
	for {
		v := c.view.Load()
		c.callers.Decay()
		for _, g := range groups.All() {
			c.prefer(g, v)
			if l, err := c.raft.Leader(g); err == nil && l.Known() && l.Here {
				c.expire(g, timers[g], l.Term)
			}
		}
		select {
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
	}
}

// prefer sets the preferred leader of a group.
func (c *Cluster) prefer(g meta.GroupID, v *view.View) {
	disk, err := c.preferred(g, v).Store()
	if err != nil {
		return
	}
	if err := c.raft.Prefer(g, disk); err != nil {
		c.log.Debug("no preference", "group", uint64(g), "err", err)
	}
}

// preferred returns the voter that should lead a group, or "".
func (c *Cluster) preferred(g meta.GroupID, v *view.View) meta.HostID {
	voters := c.voters(g)
	if len(voters) == 0 {
		return ""
	}
	if staying := slices.DeleteFunc(slices.Clone(voters), func(d meta.HostID) bool { return !v.Votes(d) }); len(staying) > 0 {
		voters = staying
	}
	if g == meta.GroupNamespace {
		now, _ := c.Leader(g)
		calls := c.callers.BySite(v.Hosts)
		best := siteThatWrites(v, voters, calls)
		if (now == "" || slices.Contains(voters, now)) && calls[v.Hosts[best].Site] < 2*calls[v.Hosts[now].Site]+minCalls {
			return now
		}
		return best
	}
	return siteThatWrites(v, voters, writersBySite(v, c.writers(g)))
}

// writers counts the volumes of a group by owner.
func (c *Cluster) writers(g meta.GroupID) map[meta.HostID]int {
	var count map[meta.HostID]int
	_ = c.View(g, func(s *meta.State) { count = s.Writers() }) // there are none if the group is not here
	return count
}

func writersBySite(v *view.View, writers map[meta.HostID]int) map[meta.SiteID]int {
	count := map[meta.SiteID]int{}
	for d, n := range writers {
		count[v.Hosts[d].Site] += n
	}
	return count
}

// siteThatWrites returns the voter whose site owns most volumes. Of equal ones it returns
// the site with the lowest name, and there the oldest host.
func siteThatWrites(v *view.View, voters []meta.HostID, writers map[meta.SiteID]int) meta.HostID {
	return slices.MinFunc(voters, func(a, b meta.HostID) int {
		x, y := v.Hosts[a].Site, v.Hosts[b].Site
		return cmp.Or(cmp.Compare(writers[y], writers[x]), cmp.Compare(x, y),
			cmp.Compare(v.Replica(meta.GroupNamespace, a), v.Replica(meta.GroupNamespace, b)), cmp.Compare(a, b))
	})
}

// expire ends the expired leases of a group. This host leads the group and has measured
// them itself: neither other hosts' clocks nor any wall clock matters.
func (c *Cluster) expire(g meta.GroupID, timer *meta.LeaseTimer, term uint64) {
	var due []meta.Lapse
	if err := c.View(g, func(s *meta.State) { due = timer.Due(s, term, time.Since(c.begun)) }); err != nil || len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, actTimeout)
	defer cancel()
	if _, err := c.Propose(ctx, g, meta.Expire{Lapses: due}); err != nil && ctx.Err() == nil {
		c.log.Debug("leases not ended", "group", uint64(g), "err", err)
		return
	}
	for _, l := range due {
		if l.Kind == meta.LeaseToken && l.LeftMs == 0 {
			c.log.Info("join token expired", "token", fmt.Sprintf("%x", l.Token[:4]))
		}
	}
}

// PickGroup returns the group for a new volume of this host: one that this site already
// leads because of its volumes, else the one in which other sites own least. A group that
// has no room for another machine comes last.
func (c *Cluster) PickGroup() meta.GroupID {
	v, site := c.view.Load(), c.Site()
	type option struct {
		group       meta.GroupID
		led, full   bool
		here, there int
	}
	var options []option
	for _, g := range VolumeGroupIDs() {
		o := option{group: g}
		for s, n := range writersBySite(v, c.writers(g)) {
			if s == site {
				o.here += n
			} else {
				o.there += n
			}
		}
		o.led = v.Hosts[c.preferred(g, v)].Site == site
		_ = c.View(g, func(s *meta.State) { o.full = s.CountVMs() >= meta.MaxVMs }) // a group that is not here has room
		options = append(options, o)
	}
	if roomy := slices.DeleteFunc(slices.Clone(options), func(o option) bool { return o.full }); len(roomy) > 0 {
		options = roomy
	}
	best := slices.MinFunc(options, func(a, b option) int {
		if a.led != b.led {
			if a.led {
				return -1
			}
			return 1
		}
		if a.led {
			return cmp.Or(cmp.Compare(b.here, a.here), cmp.Compare(a.there, b.there), cmp.Compare(a.group, b.group))
		}
		return cmp.Or(cmp.Compare(a.there, b.there), cmp.Compare(b.here, a.here), cmp.Compare(a.group, b.group))
	})
	return best.group
}

// Lead makes one of the disks lead a group, unless one of them does already. It chooses the
// first one with a vote; the voter of its site stands in for a disk without one. Proposals
// are refused during the change.
//
// Errors: ErrNotFound if none of their sites has a vote; ErrNoMajority, ErrUnreachable,
// ErrIndeterminate: the leader may have changed or not; ctx's cause.
func (c *Cluster) Lead(ctx context.Context, g meta.GroupID, disks ...meta.HostID) error {
	voters, v := c.voters(g), c.view.Load()
	var fit []meta.HostID
	for _, d := range disks {
		for _, voter := range voters {
			if voter == d || !slices.Contains(voters, d) && v.Hosts[d].Site != "" && v.Hosts[d].Site == v.Hosts[voter].Site {
				fit = append(fit, voter)
			}
		}
	}
	leader, known := c.Leader(g)
	switch {
	case len(fit) == 0:
		return fmt.Errorf("lead group %d: none of %v has a vote: %w", g, disks, scstore.ErrNotFound)
	case known && slices.Contains(fit, leader):
		return nil
	case slices.Contains(voters, c.disk):
		disk, err := fit[0].Store()
		if err != nil {
			return err
		}
		return c.raft.TransferLeader(ctx, g, disk)
	case !known:
		return fmt.Errorf("lead group %d: it has no leader: %w", g, scstore.ErrNoMajority)
	}
	return c.askToLead(ctx, g, leader, fit[0])
}

// askToLead asks the leader to transfer the lead to another disk. Only voters can do that.
func (c *Cluster) askToLead(ctx context.Context, g meta.GroupID, leader, disk meta.HostID) error {
	at, err := leader.Store()
	if err != nil {
		return err
	}
	to, err := disk.Store()
	if err != nil {
		return err
	}
	request := append(binary.BigEndian.AppendUint64(nil, uint64(g)), to[:]...)
	if _, err := c.net.Request(ctx, at, quicnet.ClassRaft, quicnet.KindLead, request); err != nil {
		return fmt.Errorf("lead group %d: %w", g, err)
	}
	return nil
}

// answerLead executes the request of askToLead.
func (c *Cluster) answerLead(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	g, disk, err := parseLead(request)
	if err != nil {
		return nil, err
	}
	if !c.open.Load() {
		return nil, fmt.Errorf("%s asks while this host starts: %w", from.Host, scstore.ErrBusy)
	}
	return nil, c.raft.TransferLeader(ctx, g, disk)
}

// parseLead parses a request of quicnet.KindLead. Errors: ErrInvalid.
func parseLead(b []byte) (scstore.GroupID, scstore.StoreID, error) {
	if len(b) != leadBytes {
		return 0, scstore.StoreID{}, fmt.Errorf("request of %d bytes, want %d: %w", len(b), leadBytes, scstore.ErrInvalid)
	}
	g := binary.BigEndian.Uint64(b)
	if g == 0 || g > math.MaxInt64 {
		return 0, scstore.StoreID{}, fmt.Errorf("group %d: %w", g, scstore.ErrInvalid)
	}
	return scstore.GroupID(g), scstore.StoreID(b[8:]), nil
}
