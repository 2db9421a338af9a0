package voters

import (
	"context"
	"errors"
	"log/slog"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
)

// Replicas replaces this host's replicas; see consensus.Cluster.
type Replicas interface {
	Superseded() <-chan struct{}
	Successor(g meta.GroupID) (consensus.ReplicaID, bool)
	Rejoin(ctx context.Context, g meta.GroupID, next consensus.ReplicaID) error
}

// Rejoiner replaces the replicas of this host that have lost their vote.
type Rejoiner struct {
	Replicas Replicas
	SetGroup func(clusterfile.Group) error // records a replica durably
	Fail     func(error)                   // ends this host
	Logger   *slog.Logger
}

// Run replaces replicas until ctx ends.
func (r Rejoiner) Run(ctx context.Context) {
	for {
		select {
		case <-r.Replicas.Superseded():
		case <-ctx.Done():
			return
		}
		for _, g := range groups.All() {
			next, ok := r.Replicas.Successor(g)
			if !ok {
				continue
			}
			err := r.rejoin(ctx, g, next)
			if err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrClosed) {
				r.Fail(scstore.Hint(err, "restart this host"))
			}
		}
	}
}

// rejoin starts this host's next replica of a group. cluster.json has its id first, and permits a new log only until there is one.
func (r Rejoiner) rejoin(ctx context.Context, g meta.GroupID, next consensus.ReplicaID) error {
	facts := clusterfile.Group{Group: g, Replica: uint64(next), NonVoting: true, Rejoins: true}
	if err := r.SetGroup(facts); err != nil {
		return err
	}
	if err := r.Replicas.Rejoin(ctx, g, next); err != nil {
		return err
	}
	r.Logger.Info("this host has given up its vote", "group", uint64(g))
	facts.Rejoins = false
	return r.SetGroup(facts)
}
