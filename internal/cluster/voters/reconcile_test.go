package voters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
)

func storeOf(n int) scstore.StoreID { return scstore.StoreID{15: byte(n)} }

// fake is a cluster of one site, whose hosts are numbered from 1. Host 1 leads. It lists the changes that it is asked for.
type fake struct {
	t       *testing.T
	state   *meta.State
	members consensus.Members
	down    []meta.HostID
	alone   bool
	changes []string
}

// newFake returns a cluster in which the first hosts vote. Each host's replica id is its number.
func newFake(t *testing.T, hosts, voting int) *fake {
	t.Helper()
	f := &fake{t: t, state: meta.NewGroup(meta.GroupNamespace), alone: voting == 1}
	f.members = consensus.Members{Voters: map[consensus.ReplicaID]scstore.StoreID{}, NonVoting: map[consensus.ReplicaID]scstore.StoreID{}}
	f.apply(meta.SetLevel{Level: meta.MaxLevel})
	f.apply(meta.SetSite{Name: "a"})
	for n := 1; n <= hosts; n++ {
		id := storeOf(n).Disk()
		f.apply(meta.AddHost{Disk: id, Name: fmt.Sprint("host-", n), Site: "a"})
		f.apply(meta.UpdateHost{Disk: id, Active: true})
		f.apply(meta.AllocReplica{Group: meta.GroupNamespace, Disk: id})
		if n <= voting {
			f.members.Voters[consensus.ReplicaID(n)] = storeOf(n)
		} else {
			f.members.NonVoting[consensus.ReplicaID(n)] = storeOf(n)
		}
	}
	return f
}

func hostsOf(numbers ...int) (hosts []meta.HostID) {
	for _, n := range numbers {
		hosts = append(hosts, storeOf(n).Disk())
	}
	return hosts
}

func (f *fake) apply(op meta.Op) meta.Result {
	f.t.Helper()
	r := f.state.Apply(meta.Command{Op: op})
	if err := r.Err(); err != nil {
		f.t.Fatalf("%T: %v", op, err)
	}
	return r
}

func (f *fake) record(voters ...int) {
	f.t.Helper()
	f.apply(meta.SetSite{Name: "a", Voters: hostsOf(voters...)})
}

func (f *fake) change(format string, args ...any) error {
	f.changes = append(f.changes, fmt.Sprintf(format, args...))
	return nil
}

// want checks the changes since the last call.
func (f *fake) want(when string, changes ...string) {
	f.t.Helper()
	if !slices.Equal(f.changes, changes) {
		f.t.Errorf("%s: got %q, want %q", when, f.changes, changes)
	}
	f.changes = nil
}

func (f *fake) manager() *Manager {
	return New(Options{
		Self: storeOf(1).Disk(), Raft: f, Log: fakeLog{f: f}, Leaders: f, Peers: f, Logger: slog.New(slog.DiscardHandler),
		TryRaise: func(context.Context, meta.GroupID, meta.Level) bool { return true },
		View: func() *view.View {
			v := &view.View{}
			v.Read(f.state)
			return v
		},
		SetAlone: func(_ meta.GroupID, alone bool) error {
			if alone == f.alone {
				return nil
			}
			f.alone = alone
			return f.change("alone %v", alone)
		},
	})
}

// fakeLog has the one method of Log that a Reconciler calls.
type fakeLog struct {
	Log
	f *fake
}

func (l fakeLog) ProposeRetrying(_ context.Context, _ meta.GroupID, op meta.Op) (meta.Result, error) {
	return l.f.apply(op), l.f.change("propose")
}

func (f *fake) Read(_ context.Context, _ meta.GroupID, read func(*meta.State)) error {
	read(f.state)
	return nil
}

func (f *fake) Members(context.Context, meta.GroupID) (consensus.Members, error) {
	return consensus.Members{Voters: maps.Clone(f.members.Voters), NonVoting: maps.Clone(f.members.NonVoting)}, nil
}

func (f *fake) AddNonVoting(_ context.Context, _ meta.GroupID, replica consensus.ReplicaID, store scstore.StoreID) error {
	f.members.NonVoting[replica] = store
	return f.change("add %d", replica)
}

func (f *fake) Promote(_ context.Context, _ meta.GroupID, replica consensus.ReplicaID) error {
	f.members.Voters[replica] = f.members.NonVoting[replica]
	delete(f.members.NonVoting, replica)
	return f.change("promote %d", replica)
}

func (f *fake) RemoveMember(_ context.Context, _ meta.GroupID, replica consensus.ReplicaID) error {
	delete(f.members.Voters, replica)
	delete(f.members.NonVoting, replica)
	return f.change("remove %d", replica)
}

func (f *fake) Reelect(context.Context, meta.GroupID) error { return f.change("reelect") }

func (f *fake) Leader(meta.GroupID) (meta.HostID, bool) { return storeOf(1).Disk(), true }

func (f *fake) Voters(meta.GroupID) []meta.HostID { return groups.Hosts(f.members.Voters) }

func (f *fake) NearWriters(_ meta.GroupID, _ *view.View, voters []meta.HostID) meta.HostID {
	return voters[0]
}

func (f *fake) Lead(_ context.Context, _ meta.GroupID, hosts ...meta.HostID) error {
	store, err := hosts[0].Store()
	if err != nil {
		return err
	}
	return f.change("lead %d", store[15])
}

func (f *fake) Connected() map[meta.HostID]bool {
	connected := map[meta.HostID]bool{}
	for _, host := range without(groups.Hosts(f.members.Voters, f.members.NonVoting), f.down...) {
		connected[host] = true
	}
	return connected
}

func (f *fake) Answers(_ context.Context, host meta.HostID) bool {
	return !slices.Contains(f.down, host)
}

func TestStep_PromotesOnlyIfAllNewVotersAnswer(t *testing.T) {
	f := newFake(t, 3, 1)
	r := f.manager().Reconciler(meta.GroupNamespace)
	f.record(1, 2, 3)
	f.down = hostsOf(3)
	r.Step(t.Context())
	f.want("one is down")
	f.down = nil
	r.Step(t.Context())
	f.want("all answer", "alone false", "promote 2", "promote 3")
}

func TestStep_TakesAVoteLastAndOnlyIfAMajorityRemains(t *testing.T) {
	f := newFake(t, 4, 3)
	r := f.manager().Reconciler(meta.GroupNamespace)
	f.record(1, 2, 4)
	r.Step(t.Context())
	f.want("first", "promote 4")
	f.down = hostsOf(2, 4)
	r.Step(t.Context())
	f.want("two of the remaining voters are down")
	f.down = hostsOf(2)
	r.Step(t.Context())
	f.want("one is down", "propose", "remove 3", "add 5")
	r.Step(t.Context())
	f.want("afterwards")
}

func TestStep_TheLeaderPassesTheLeadOnBeforeItsVote(t *testing.T) {
	f := newFake(t, 4, 4)
	f.record(2, 3, 4)
	f.manager().Reconciler(meta.GroupNamespace).Step(t.Context())
	f.want("the leader is not recorded", "lead 2")
}

func TestStep_AnHeirKeepsItsVoteForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, 2, 2)
		r := f.manager().Reconciler(meta.GroupNamespace)
		f.record(1)
		r.Step(t.Context())
		f.want("a removal may be running")
		time.Sleep(removalGrace)
		r.Step(t.Context())
		r.Step(t.Context())
		f.want("there was no removal", "propose", "remove 2", "add 3", "reelect", "alone true")
	})
}

func TestRemove_TheOnlyVoterNeedsAnHeir(t *testing.T) {
	f := newFake(t, 2, 1)
	f.record(1)
	f.down = hostsOf(2)
	if err := f.manager().Remove(t.Context(), meta.GroupNamespace, storeOf(1).Disk()); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("the other host is down: %v", err)
	}
	f.down = nil
	if err := f.manager().Remove(t.Context(), meta.GroupNamespace, storeOf(1).Disk()); err != nil {
		t.Error(err)
	}
	f.want("the other host answers", "promote 2", "lead 2", "remove 1")
}

// superseded has lost its vote in group 2, and cannot start the next replica.
type superseded struct{ signal chan struct{} }

func (s superseded) Superseded() <-chan struct{} { return s.signal }

func (superseded) Successor(g meta.GroupID) (consensus.ReplicaID, bool) { return 9, g == 2 }

func (superseded) Rejoin(context.Context, meta.GroupID, consensus.ReplicaID) error {
	return scstore.ErrNoSpace
}

func TestRejoiner_AFailedStartCanBeContinued(t *testing.T) {
	ctx, fail := context.WithCancelCause(t.Context())
	defer fail(nil)
	replicas := superseded{make(chan struct{}, 1)}
	replicas.signal <- struct{}{}
	var saved clusterfile.Group
	save := func(g clusterfile.Group) error {
		saved = g
		return nil
	}
	Rejoiner{Replicas: replicas, SetGroup: save, Fail: fail, Logger: slog.New(slog.DiscardHandler)}.Run(ctx)
	want := clusterfile.Group{Group: 2, Replica: 9, NonVoting: true, Rejoins: true}
	if err := context.Cause(ctx); saved != want || !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("saved %+v and failed with %v, want %+v", saved, err, want)
	}
}
