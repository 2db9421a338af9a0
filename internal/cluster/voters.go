package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
)

// errUnsettled says that a group does not have the recorded voters yet.
var errUnsettled = fmt.Errorf("the voters are changing: %w", scstore.ErrBusy)

// Votes returns the groups in which a host votes, as far as this host knows, or is recorded to get a vote. The host
// can be switched off without changing any majority once there are none. A group whose voters this host does not know
// at the moment counts too. Votes sends no requests.
func (c *Cluster) Votes(disk meta.HostID) []meta.GroupID {
	recorded := c.view.Load().Votes(disk)
	return slices.DeleteFunc(groups.All(), func(g meta.GroupID) bool {
		voters := c.leaders.Voters(g)
		return !recorded && len(voters) > 0 && !slices.Contains(voters, disk)
	})
}

// candidates returns the hosts of a view for chooseVoters.
func (c *Cluster) candidates(v *view.View) []candidate {
	voters, linked := c.leaders.Voters(meta.GroupNamespace), c.reach.Connected()
	var list []candidate
	for _, h := range v.BySeniority() {
		list = append(list, candidate{Host: h, votes: v.Votes(h.Disk) && slices.Contains(voters, h.Disk), silent: !linked[h.Disk]})
	}
	return list
}

// recordVoters records in the namespace which hosts should vote. The leaders of all groups follow that record. The
// sites change in one entry, so that no leader acts on half of a change.
func (c *Cluster) recordVoters(ctx context.Context, v *view.View) error {
	if len(c.voterChanges(v)) == 0 {
		return nil
	}
	v = &view.View{} // a stale view would bring back a site that was removed
	if err := c.raft.Read(ctx, meta.GroupNamespace, v.Read); err != nil {
		return err
	}
	ops := c.voterChanges(v)
	if len(ops) == 0 {
		return nil
	}
	try, cancel := c.client.LimitTry(ctx, meta.GroupNamespace)
	defer cancel()
	_, err := c.ProposeAll(try, meta.GroupNamespace, ops)
	return err
}

// voterChanges returns the commands that record the chosen voters. The record stays if no host may vote.
func (c *Cluster) voterChanges(v *view.View) (ops []meta.Op) {
	chosen := chooseVoters(c.candidates(v), v.First)
	for _, site := range v.Sites {
		here := slices.DeleteFunc(slices.Clone(chosen), func(d meta.HostID) bool { return v.Hosts[d].Site != site.Name })
		if len(chosen) > 0 && !slices.Equal(here, site.Voters) {
			ops = append(ops, meta.SetSite{Site: meta.Site{Name: site.Name, Voters: here}})
		}
	}
	return ops
}

// wanted returns the recorded voters. exact is false if the record breaks the rule: it is out of date, or an earlier
// release has written it. Then the result is the best part of it, and no host may lose its vote.
func wanted(v *view.View, voters []meta.HostID) (want []meta.HostID, exact bool) {
	var recorded []candidate
	for _, h := range v.BySeniority() {
		if v.Votes(h.Disk) {
			recorded = append(recorded, candidate{Host: h, votes: slices.Contains(voters, h.Disk)})
		}
	}
	want = chooseVoters(recorded, v.First)
	return want, len(want) > 0 && len(want) == len(recorded)
}

// without returns the disks that are not among others.
func without(disks []meta.HostID, others ...meta.HostID) []meta.HostID {
	return slices.DeleteFunc(slices.Clone(disks), func(d meta.HostID) bool { return slices.Contains(others, d) })
}

// steward moves the votes of one group while this host leads it.
type steward struct {
	c      *Cluster
	g      meta.GroupID
	paired time.Time // since when the group has had two voters in place of one; zero: it has not
	shared bool      // the group had several voters at the last step
}

// settle takes the next step towards the recorded voters: hosts get their votes before others lose theirs. It returns
// nil only if nothing is left to do.
func (s *steward) settle(ctx context.Context, v *view.View, m consensus.Members) error {
	c, voters := s.c, groups.Hosts(m.Voters)
	shrunk := s.shared && len(voters) == 1
	if s.shared = len(voters) > 1; shrunk {
		if err := c.raft.Reelect(ctx, s.g); err != nil {
			return err
		}
	}
	if want, exact := wanted(v, voters); len(without(want, voters...)) == 0 && (!exact || len(want) == len(voters)) {
		s.paired = time.Time{}
		return c.promote(ctx, s.g, m, nil)
	}
	v = &view.View{} // this host may lag in the namespace
	if err := c.raft.Read(ctx, meta.GroupNamespace, v.Read); err != nil {
		return err
	}
	want, exact := wanted(v, voters)
	missing, surplus := without(want, voters...), without(voters, want...)
	var err error
	switch {
	case len(missing) > 0:
		err = s.add(ctx, m, missing, len(surplus) > 0, exact)
	case !exact || len(surplus) == 0:
	case !s.mayBeRemoval(v, voters):
		err = s.drop(ctx, v, m, surplus)
	}
	if err != nil {
		return err
	}
	return errUnsettled
}

// add gives hosts a vote, if all of them answer: a voter that is down could cost the group its majority.
func (s *steward) add(ctx context.Context, m consensus.Members, missing []meta.HostID, replaces, exact bool) error {
	c := s.c
	if len(without(missing, groups.Hosts(m.NonVoting)...)) > 0 || len(c.answering(ctx, missing)) < len(missing) {
		return errUnsettled
	}
	even := (len(m.Voters)+len(missing))%2 == 0 // worse than before, unless a vote can go afterwards
	if replaces && (!exact || even && !c.TryRaise(ctx, meta.GroupNamespace, meta.LevelVoters)) {
		return errUnsettled
	}
	return c.promote(ctx, s.g, m, missing)
}

// mayBeRemoval reports whether RemoveHost may be passing on the only vote. It promotes an heir before the record
// changes, and the heir must keep that vote.
func (s *steward) mayBeRemoval(v *view.View, voters []meta.HostID) bool {
	if len(voters) != 2 || slices.ContainsFunc(v.BySeniority(), func(h meta.Host) bool { return h.Mark.Kind == meta.MarkLeaving }) {
		return false
	}
	if s.paired.IsZero() {
		s.paired = time.Now()
	}
	return time.Since(s.paired) < settlePeriod
}

// drop takes the vote of one host, unless the rest would have no majority that answers. Hosts that are down go first,
// then those that leave. The leader passes the lead on before it loses its own vote.
func (s *steward) drop(ctx context.Context, v *view.View, m consensus.Members, surplus []meta.HostID) error {
	c, voters := s.c, groups.Hosts(m.Voters)
	up := c.answering(ctx, voters)
	if heirs := without(up, surplus...); slices.Contains(surplus, c.disk) && len(heirs) > 0 {
		return c.Lead(ctx, s.g, c.leaders.NearWriters(s.g, v, heirs))
	}
	d := slices.MinFunc(surplus, func(a, b meta.HostID) int {
		return cmp.Or(order.TrueFirst(!slices.Contains(up, a), !slices.Contains(up, b)), order.TrueFirst(v.Hosts[a].Mark.Kind == meta.MarkLeaving, v.Hosts[b].Mark.Kind == meta.MarkLeaving))
	})
	if d == c.disk || 2*len(without(up, d)) <= len(voters)-1 || !c.TryRaise(ctx, meta.GroupNamespace, meta.LevelVoters) {
		return errUnsettled
	}
	return c.demote(ctx, s.g, m, d)
}

// demote replaces a voter with a member without a vote on the same disk. The new replica id is recorded first, so that
// the next leader adds it if this one stops halfway.
func (c *Cluster) demote(ctx context.Context, g meta.GroupID, m consensus.Members, d meta.HostID) error {
	disk, err := d.Store()
	if err != nil {
		return err
	}
	old, _ := m.Has(disk)
	r, err := c.client.ProposeRetrying(ctx, meta.GroupNamespace, meta.RenewReplica{Group: g, Disk: d, Old: uint64(old)})
	if err != nil {
		return err
	}
	if err := c.raft.RemoveMember(ctx, g, old); err != nil {
		return err
	}
	return c.raft.AddNonVoting(ctx, g, consensus.ReplicaID(r.Number), disk)
}

// answering returns the disks whose hosts answer now.
func (c *Cluster) answering(ctx context.Context, disks []meta.HostID) []meta.HostID {
	up := make([]meta.HostID, len(disks))
	var asked sync.WaitGroup
	for i, d := range disks {
		asked.Go(func() {
			if c.Answers(ctx, d) {
				up[i] = d
			}
		})
	}
	asked.Wait()
	return without(up, "")
}

// mindReplicas replaces the replicas of this host that have lost their vote, until Close.
func (c *Cluster) mindReplicas() {
	for {
		select {
		case <-c.raft.Superseded():
		case <-c.ctx.Done():
			return
		}
		for _, g := range groups.All() {
			next, ok := c.raft.Successor(g)
			if !ok {
				continue
			}
			if err := c.rejoin(g, next); err != nil && c.ctx.Err() == nil && !errors.Is(err, scstore.ErrClosed) {
				c.fail(scstore.Hint(err, "restart this host"))
			}
		}
	}
}

// rejoin starts this host's next replica of a group. cluster.json has its id first (I1), and permits a new log only
// until there is one (I2).
func (c *Cluster) rejoin(g meta.GroupID, next consensus.ReplicaID) error {
	facts := clusterfile.Group{Group: g, Replica: uint64(next), NonVoting: true, Rejoins: true}
	if err := c.file.SetGroup(facts); err != nil {
		return err
	}
	if err := c.raft.Rejoin(c.ctx, g, next); err != nil {
		return err
	}
	c.log.Info("this host has given up its vote", "group", uint64(g))
	facts.Rejoins = false
	return c.file.SetGroup(facts)
}
