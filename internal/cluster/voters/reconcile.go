package voters

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
)

const (
	recheckPeriod = 10 * time.Second // between checks of a group's members if nothing changed
	removalGrace  = 10 * time.Second // for Manager.Remove to finish after it has promoted an heir
	stepTimeout   = 10 * time.Second // for one step
)

// errChanging says that a group does not have the recorded voters yet.
var errChanging = fmt.Errorf("the voters are changing: %w", scstore.ErrBusy)

// Reconciler makes the members of one group match the namespace, while this host leads that group.
type Reconciler struct {
	m *Manager
	g meta.GroupID

	matched   *view.View // the view that the members matched at the last step; nil: none
	matchedAt time.Time
	paired    time.Time // since when the group has had two voters instead of one; zero: it has not
	several   bool      // the group had several voters at the last step
}

// Reconciler returns a Reconciler for a group. Use only one for each group.
func (m *Manager) Reconciler(g meta.GroupID) *Reconciler { return &Reconciler{m: m, g: g} }

// Step makes the next changes, if this host leads the group. Call it about once a second, and when there is a new view. The next call
// repeats what has failed.
func (r *Reconciler) Step(ctx context.Context) {
	o := &r.m.o
	leader, ok := o.Leaders.Leader(r.g)
	v := o.View()
	if !ok || leader != o.Self {
		r.matched, r.paired = nil, time.Time{}
		return
	}
	if v == r.matched && time.Since(r.matchedAt) < recheckPeriod {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if err := r.changeMembers(ctx, v); err != nil {
		if ctx.Err() == nil {
			o.Logger.Debug("members not changed", "group", uint64(r.g), "err", err)
		}
		return
	}
	r.matched, r.matchedAt = v, time.Now()
}

// changeMembers adds hosts that joined, removes those that were removed, and moves the votes.
func (r *Reconciler) changeMembers(ctx context.Context, v *view.View) error {
	raft := r.m.o.Raft
	members, err := raft.Members(ctx, r.g)
	if err != nil {
		return err
	}
	for _, h := range v.BySeniority() {
		replica := consensus.ReplicaID(v.Replica(r.g, h.Disk))
		store, err := h.Disk.Store()
		if err != nil || replica == 0 {
			continue
		}
		_, gone := members.Removed[replica]
		if _, is := members.Has(store); is || gone {
			continue
		}
		if err := raft.AddNonVoting(ctx, r.g, replica, store); err != nil {
			return err
		}
	}
	for _, host := range groups.Hosts(members.Voters, members.NonVoting) {
		if v.Hosts[host].State != meta.HostRemoved {
			continue
		}
		if err := r.m.removeMember(ctx, r.g, host); err != nil {
			return err
		}
	}
	members, err = raft.Members(ctx, r.g)
	if err != nil {
		return err
	}
	return r.moveVotes(ctx, v, members)
}

// moveVotes takes the next step towards the recorded voters: hosts get their votes before others lose theirs. It returns nil only if
// nothing is left to do.
func (r *Reconciler) moveVotes(ctx context.Context, v *view.View, members consensus.Members) error {
	raft, voters := r.m.o.Raft, groups.Hosts(members.Voters)
	shrunk := r.several && len(voters) == 1
	r.several = len(voters) > 1
	if shrunk {
		if err := raft.Reelect(ctx, r.g); err != nil {
			return err
		}
	}
	if want, exact := wanted(v, voters); len(without(want, voters...)) == 0 && (!exact || len(want) == len(voters)) {
		r.paired = time.Time{}
		return r.promote(ctx, members, nil)
	}
	v = &view.View{} // This host may lag in the namespace.
	if err := raft.Read(ctx, meta.GroupNamespace, v.Read); err != nil {
		return err
	}
	want, exact := wanted(v, voters)
	missing, surplus := without(want, voters...), without(voters, want...)
	var err error
	switch {
	case len(missing) > 0:
		err = r.add(ctx, members, missing, len(surplus) > 0, exact)
	case exact && len(surplus) > 0:
		err = r.drop(ctx, v, members, surplus)
	}
	if err != nil {
		return err
	}
	return errChanging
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
	want = choose(recorded, v.First)
	return want, len(want) > 0 && len(want) == len(recorded)
}

// add gives hosts a vote, if all of them answer: a voter that is down could cost the group its majority.
func (r *Reconciler) add(ctx context.Context, members consensus.Members, missing []meta.HostID, replaces, exact bool) error {
	if len(without(missing, groups.Hosts(members.NonVoting)...)) > 0 {
		return errChanging
	}
	up := r.answering(ctx, missing)
	if len(up) < len(missing) || replaces && !exact {
		return errChanging
	}
	even := (len(members.Voters)+len(missing))%2 == 0
	if replaces && even { // An even number is worse than before, unless a vote can go afterwards.
		canDemote := r.m.o.TryRaise(ctx, meta.GroupNamespace, meta.LevelVoters)
		if !canDemote {
			return errChanging
		}
	}
	return r.promote(ctx, members, missing)
}

// drop takes the vote of one host, unless the rest would have no majority that answers. Hosts that are down go first, then those that
// leave. The leader passes the lead on before it loses its own vote.
func (r *Reconciler) drop(ctx context.Context, v *view.View, members consensus.Members, surplus []meta.HostID) error {
	o, voters := &r.m.o, groups.Hosts(members.Voters)
	if mayBeRemoval(v, voters) {
		if r.paired.IsZero() {
			r.paired = time.Now()
		}
		if time.Since(r.paired) < removalGrace {
			return errChanging
		}
	}
	up := r.answering(ctx, voters)
	if heirs := without(up, surplus...); slices.Contains(surplus, o.Self) && len(heirs) > 0 {
		return o.Leaders.Lead(ctx, r.g, o.Leaders.NearWriters(r.g, v, heirs))
	}
	host := slices.MinFunc(surplus, func(a, b meta.HostID) int {
		return cmp.Or(order.TrueFirst(!slices.Contains(up, a), !slices.Contains(up, b)),
			order.TrueFirst(isLeaving(v.Hosts[a]), isLeaving(v.Hosts[b])))
	})
	if host == o.Self || 2*len(without(up, host)) <= len(voters)-1 {
		return errChanging
	}
	canDemote := o.TryRaise(ctx, meta.GroupNamespace, meta.LevelVoters)
	if !canDemote {
		return errChanging
	}
	return r.demote(ctx, members, host)
}

// mayBeRemoval reports whether Manager.Remove may be passing on the only vote. It promotes an heir before the record changes, and the
// heir must keep that vote.
func mayBeRemoval(v *view.View, voters []meta.HostID) bool {
	return len(voters) == 2 && !slices.ContainsFunc(v.BySeniority(), isLeaving)
}

func isLeaving(h meta.Host) bool { return h.Mark.Kind == meta.MarkLeaving }

// promote gives members of a group a vote. It first records whether this host stays the only voter, because such a replica
// elects itself at once after a restart.
func (r *Reconciler) promote(ctx context.Context, members consensus.Members, hosts []meta.HostID) error {
	voters := groups.Hosts(members.Voters)
	alone := len(hosts) == 0 && len(voters) == 1 && voters[0] == r.m.o.Self
	if err := r.m.o.SetAlone(r.g, alone); err != nil {
		return err
	}
	for _, host := range hosts {
		store, err := host.Store()
		if err != nil {
			return err
		}
		replica, _ := members.Has(store)
		if err := r.m.o.Raft.Promote(ctx, r.g, replica); err != nil {
			return err
		}
	}
	return nil
}

// demote replaces a voter with a member without a vote on the same disk. The new replica id is recorded first, so that
// the next leader adds it if this one stops halfway.
func (r *Reconciler) demote(ctx context.Context, members consensus.Members, host meta.HostID) error {
	store, err := host.Store()
	if err != nil {
		return err
	}
	old, _ := members.Has(store)
	renewed, err := r.m.o.Log.ProposeRetrying(ctx, meta.GroupNamespace, meta.RenewReplica{Group: r.g, Disk: host, Old: uint64(old)})
	if err != nil {
		return err
	}
	if err := r.m.o.Raft.RemoveMember(ctx, r.g, old); err != nil {
		return err
	}
	return r.m.o.Raft.AddNonVoting(ctx, r.g, consensus.ReplicaID(renewed.Number), store)
}

// answering returns the hosts that answer now.
func (r *Reconciler) answering(ctx context.Context, hosts []meta.HostID) []meta.HostID {
	up := make([]meta.HostID, len(hosts))
	var asked sync.WaitGroup
	for i, host := range hosts {
		asked.Go(func() {
			if r.m.o.Peers.Answers(ctx, host) {
				up[i] = host
			}
		})
	}
	asked.Wait()
	return without(up, "")
}
