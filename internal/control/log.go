package control

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
)

// ProposeTimeout limits a proposal that no command waits for. The next run of its task repeats it.
const ProposeTimeout = 10 * time.Second

// Membership is this host's part in the cluster. *cluster.Cluster is one, and says more about the methods.
type Membership interface {
	cluster.Log
	Status() cluster.Status
	Leader(g meta.GroupID) (meta.HostID, bool)
	HostName(meta.HostID) string
}

// Groups returns the namespace and the groups of volumes.
func Groups() []meta.GroupID {
	return append([]meta.GroupID{meta.GroupNamespace}, cluster.VolumeGroupIDs()...)
}

// View reads a group as this host has applied it. If the group has been closed because the host is stopping, it does not
// call read. Callers then see nothing, and can propose nothing either.
func View(log cluster.State, g meta.GroupID, read func(*meta.State)) {
	_ = log.View(g, read) // a closed group is its only error
}

// CatchUp returns when this host has applied all decisions so far. Errors: ErrNoMajority.
func CatchUp(ctx context.Context, log cluster.State) error {
	var all errgroup.Group
	for _, g := range Groups() {
		all.Go(func() error { return log.Read(ctx, g, func(*meta.State) {}) })
	}
	return all.Wait()
}

// Propose proposes an operation within ProposeTimeout, and returns its refusal as an error.
func Propose(ctx context.Context, log cluster.Log, g meta.GroupID, op meta.Op) error {
	ctx, cancel := context.WithTimeout(retry.Ensure(ctx), ProposeTimeout)
	defer cancel()
	result, err := log.Propose(ctx, g, op)
	if err != nil {
		return err
	}
	return meta.Refusal(op, result)
}

// RaiseAll lets all groups follow a level. Errors: those of cluster.Log.Raise.
func RaiseAll(ctx context.Context, log cluster.Log, level meta.Level) error {
	for _, g := range Groups() {
		if _, err := log.Raise(ctx, g, level); err != nil {
			return err
		}
	}
	return nil
}
