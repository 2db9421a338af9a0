// Package voters decides which hosts vote, and changes the members of the groups accordingly.
//
// The namespace's leader records which hosts should vote (Manager.Record), and each group's leader follows that record (Reconciler).
// A host loses its vote by leaving the group and rejoining it under a new replica id (Rejoiner).
//
// Invariants of a Reconciler:
//
//   - Hosts get their votes before others lose theirs, and only if all of them answer.
//   - A host that was not removed loses its vote only after a linearizable read of the record, and only if the remaining voters have a
//     majority that answers.
//   - The end of this host's time as a group's only voter is durable before it lets another host vote.
//   - A new replica id is in the namespace before the old replica is removed. A Rejoiner makes it durable before that replica starts.
//
// Concurrency: the package has no lock. A Manager never changes, and is safe for concurrent use. A Reconciler belongs to one
// goroutine. Goroutines that a call starts end before it returns.
package voters

import (
	"context"
	"log/slog"
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
)

// Raft is this host's replicas of the groups; see consensus.Cluster.
type Raft interface {
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	Members(ctx context.Context, g meta.GroupID) (consensus.Members, error)
	AddNonVoting(ctx context.Context, g meta.GroupID, replica consensus.ReplicaID, store scstore.StoreID) error
	Promote(ctx context.Context, g meta.GroupID, replica consensus.ReplicaID) error
	RemoveMember(ctx context.Context, g meta.GroupID, replica consensus.ReplicaID) error
	Reelect(ctx context.Context, g meta.GroupID) error
}

// Log proposes commands; see logclient.Client.
type Log interface {
	ProposeAll(ctx context.Context, g meta.GroupID, ops []meta.Op) ([]meta.Result, error)
	ProposeRetrying(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	LimitTry(ctx context.Context, g meta.GroupID) (context.Context, context.CancelFunc)
}

// Leaders knows and changes the leaders of the groups; see leaders.Manager.
type Leaders interface {
	Leader(g meta.GroupID) (meta.HostID, bool)
	Voters(g meta.GroupID) []meta.HostID
	NearWriters(g meta.GroupID, v *view.View, voters []meta.HostID) meta.HostID
	Lead(ctx context.Context, g meta.GroupID, hosts ...meta.HostID) error
}

// Peers are the other hosts; see reach.Monitor.
type Peers interface {
	Connected() map[meta.HostID]bool
	Answers(ctx context.Context, host meta.HostID) bool
}

// Options are what a Manager needs.
type Options struct {
	Self     meta.HostID
	Raft     Raft
	Log      Log
	Leaders  Leaders
	Peers    Peers
	View     func() *view.View
	TryRaise func(context.Context, meta.GroupID, meta.Level) bool // reports whether the group has the level afterwards
	SetAlone func(g meta.GroupID, alone bool) error               // records durably whether this host is the only voter
	Logger   *slog.Logger
}

// Manager records the voters, and removes hosts from the groups.
type Manager struct{ o Options }

// New returns the Manager of a host.
func New(o Options) *Manager { return &Manager{o} }

// Votes returns the groups in which a host votes, as far as this host knows, or is recorded to get a vote. A group whose voters this
// host does not know at the moment counts too.
func (m *Manager) Votes(host meta.HostID) []meta.GroupID {
	recorded := m.o.View().Votes(host)
	return slices.DeleteFunc(groups.All(), func(g meta.GroupID) bool {
		voters := m.o.Leaders.Voters(g)
		return !recorded && len(voters) > 0 && !slices.Contains(voters, host)
	})
}

// candidates returns the hosts of a view for choose.
func (m *Manager) candidates(v *view.View) []candidate {
	voters, connected := m.o.Leaders.Voters(meta.GroupNamespace), m.o.Peers.Connected()
	var list []candidate
	for _, h := range v.BySeniority() {
		list = append(list, candidate{Host: h, votes: v.Votes(h.Disk) && slices.Contains(voters, h.Disk), silent: !connected[h.Disk]})
	}
	return list
}

// Record records in the namespace which hosts should vote. The leaders of all groups follow that record. The
// sites change in one entry, so that no leader acts on half of a change.
func (m *Manager) Record(ctx context.Context, v *view.View) error {
	if len(m.changes(v)) == 0 {
		return nil
	}
	v = &view.View{} // A stale view would bring back a site that was removed.
	if err := m.o.Raft.Read(ctx, meta.GroupNamespace, v.Read); err != nil {
		return err
	}
	ops := m.changes(v)
	if len(ops) == 0 {
		return nil
	}
	try, cancel := m.o.Log.LimitTry(ctx, meta.GroupNamespace)
	defer cancel()
	_, err := m.o.Log.ProposeAll(try, meta.GroupNamespace, ops)
	return err
}

// changes returns the commands that record the chosen voters. The record stays if no host may vote.
func (m *Manager) changes(v *view.View) (ops []meta.Op) {
	chosen := choose(m.candidates(v), v.First)
	for _, site := range v.Sites {
		here := slices.DeleteFunc(slices.Clone(chosen), func(host meta.HostID) bool { return v.Hosts[host].Site != site.Name })
		if len(chosen) > 0 && !slices.Equal(here, site.Voters) {
			ops = append(ops, meta.SetSite{Name: site.Name, Voters: here})
		}
	}
	return ops
}

// without returns the hosts that are not among others.
func without(hosts []meta.HostID, others ...meta.HostID) []meta.HostID {
	return slices.DeleteFunc(slices.Clone(hosts), func(host meta.HostID) bool { return slices.Contains(others, host) })
}
