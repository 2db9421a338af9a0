// Package leaders knows which host leads each group and which one should, and transfers the lead.
//
// Invariants:
//
//   - The preferred leader of a group is one of its voters, and one that keeps its vote if there is any.
//   - The preference for a volume group follows only from replicated state, so hosts that have applied the same entries agree on it.
//   - A group counts as lost only after it has had no leader for longer than an election takes, and never while it has one.
//
// Concurrency: a Manager is safe for concurrent use, and starts no goroutines. Manager.mu is a leaf.
package leaders

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

// lostAfter is how long a group has no leader before that is taken for more than an election, which takes 2 to 4 s.
const lostAfter = 5 * time.Second

// Raft is this host's replicas of the groups; see consensus.Cluster.
type Raft interface {
	Leader(g meta.GroupID) (consensus.Leader, error)
	Voters(g meta.GroupID) (map[consensus.ReplicaID]scstore.StoreID, error)
	View(g meta.GroupID, f func(*meta.State)) error
	Prefer(g meta.GroupID, leader scstore.StoreID) error
	TransferLeader(ctx context.Context, g meta.GroupID, to scstore.StoreID) error
}

// Net sends requests to other hosts; see quicnet.Net.
type Net interface {
	Request(ctx context.Context, to scstore.StoreID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error)
}

// Options are what a Manager needs.
type Options struct {
	Self   meta.HostID
	Raft   Raft
	Net    Net
	View   func() *view.View
	Calls  func(map[meta.HostID]meta.Host) map[meta.SiteID]int // counts the namespace's recent commands by the sites of some hosts
	Logger *slog.Logger
}

// Manager is what one host knows and does about the leaders of all groups.
type Manager struct {
	o Options

	mu         sync.Mutex
	leaderless map[meta.GroupID]time.Time // since when this host has known no leader
}

// New returns a Manager for which no group is lost yet.
func New(o Options) *Manager { return &Manager{o: o, leaderless: map[meta.GroupID]time.Time{}} }

// Leader returns the host that leads a group, as far as this host knows.
func (m *Manager) Leader(g meta.GroupID) (meta.HostID, bool) {
	l, err := m.o.Raft.Leader(g)
	if err != nil || !l.Known() || l.Disk == (scstore.StoreID{}) {
		return "", false
	}
	return l.Disk.Disk(), true
}

// Voters returns the hosts with a vote in a group, as this host has applied them, in ascending order. It returns none while it does
// not know them.
func (m *Manager) Voters(g meta.GroupID) []meta.HostID {
	replicas, err := m.o.Raft.Voters(g)
	if err != nil {
		return nil
	}
	return groups.Hosts(replicas)
}

// HasMajority reports whether this host knows a leader of a group. It does not during an election.
func (m *Manager) HasMajority(g meta.GroupID) bool {
	l, err := m.o.Raft.Leader(g)
	return err == nil && l.Known()
}

// Observe records since when the groups have had no leader. Call it about once a second.
func (m *Manager) Observe() {
	for _, g := range groups.All() {
		hasLeader := m.HasMajority(g)
		m.mu.Lock()
		if hasLeader {
			delete(m.leaderless, g)
		} else if m.leaderless[g].IsZero() {
			m.leaderless[g] = time.Now()
		}
		m.mu.Unlock()
	}
}

// Lost reports whether a group has had no leader for longer than an election takes.
func (m *Manager) Lost(g meta.GroupID) bool {
	m.mu.Lock()
	since, leaderless := m.leaderless[g]
	m.mu.Unlock()
	return leaderless && time.Since(since) >= lostAfter && !m.HasMajority(g)
}
