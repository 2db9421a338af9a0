package consensus

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/lni/dragonboat/v4"

	"scstore"
)

// Members lists the members of a group.
type Members struct {
	Change    uint64 // index of the last entry that changed the members; each change refers to the one before
	Voters    map[ReplicaID]scstore.StoreID
	NonVoting map[ReplicaID]scstore.StoreID
	Removed   map[ReplicaID]struct{} // never reused
}

// Has returns the replica id of a disk.
func (m Members) Has(disk scstore.StoreID) (ReplicaID, bool) {
	for _, of := range []map[ReplicaID]scstore.StoreID{m.Voters, m.NonVoting} {
		for replica, d := range of {
			if d == disk {
				return replica, true
			}
		}
	}
	return 0, false
}

// Members returns a group's members, linearizably. Errors: those of Read.
func (c *Cluster) Members(ctx context.Context, id scstore.GroupID) (Members, error) {
	m, err := c.members(ctx, id)
	if err != nil {
		return Members{}, fmt.Errorf("read members of group %d: %w", id, err)
	}
	return m, nil
}

func (c *Cluster) members(ctx context.Context, id scstore.GroupID) (Members, error) {
	g, err := c.group(id)
	if err != nil {
		return Members{}, err
	}
	bounded, cancel := c.bounded(ctx)
	defer cancel()
	var got *dragonboat.Membership
	err = c.ask(bounded, id, func() error {
		if err := g.checkJoined(); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(bounded, c.attempt(bounded))
		defer cancel()
		return c.call(func(host *dragonboat.NodeHost) (err error) {
			got, err = host.SyncGetShardMembership(attempt, uint64(id))
			return err
		})
	})
	if err != nil {
		if bounded.Err() != nil {
			return Members{}, c.waited(ctx, scstore.ErrNoMajority)
		}
		return Members{}, g.restarts(err)
	}
	m := Members{Change: got.ConfigChangeID, Removed: map[ReplicaID]struct{}{}}
	for replica := range got.Removed {
		m.Removed[ReplicaID(replica)] = struct{}{}
	}
	voters, err1 := parseTargets(got.Nodes)
	others, err2 := parseTargets(got.NonVotings)
	m.Voters, m.NonVoting = voters, others
	return m, errors.Join(err1, err2)
}

func parseTargets(targets map[uint64]string) (map[ReplicaID]scstore.StoreID, error) {
	disks := map[ReplicaID]scstore.StoreID{}
	for replica, target := range targets {
		disk, err := scstore.DiskID(target).Store()
		if err != nil {
			return nil, err
		}
		disks[ReplicaID(replica)] = disk
	}
	return disks, nil
}

// AddVoter adds a disk to a group as a voter. Its host then starts the replica with
// Group.Join. To replace a disk, remove the old one first, then add the new one under a new
// replica id. Until the new voter has caught up, a majority is harder to reach.
// AddNonVoting and Promote avoid that.
//
// Errors: ErrExists if the disk is a member; ErrInvalid for a replica id that is or was in
// use; ErrBusy if the members changed meanwhile (nothing was done); ErrNoMajority;
// ErrIndeterminate: check Members.
func (c *Cluster) AddVoter(ctx context.Context, id scstore.GroupID, replica ReplicaID, disk scstore.StoreID) error {
	return c.changeVoters(ctx, id, fmt.Sprintf("add voter %d", replica), func(host *dragonboat.NodeHost, m Members) (*dragonboat.RequestState, error) {
		if err := m.admits(replica, disk); err != nil {
			return nil, err
		}
		return host.RequestAddReplica(uint64(id), uint64(replica), disk.String(), m.Change, c.options.Timeout)
	})
}

// AddNonVoting adds a disk to a group as a member that receives the log but does not vote.
// Its host then starts the replica with Group.Join and Group.NonVoting. Errors: those of
// AddVoter.
func (c *Cluster) AddNonVoting(ctx context.Context, id scstore.GroupID, replica ReplicaID, disk scstore.StoreID) error {
	return c.change(ctx, id, fmt.Sprintf("add non-voting %d", replica), func(host *dragonboat.NodeHost, m Members) (*dragonboat.RequestState, error) {
		if err := m.admits(replica, disk); err != nil {
			return nil, err
		}
		return host.RequestAddNonVoting(uint64(id), uint64(replica), disk.String(), m.Change, c.options.Timeout)
	})
}

// Promote makes a non-voting member a voter. Errors: ErrNotFound if it is not one;
// otherwise those of AddVoter.
func (c *Cluster) Promote(ctx context.Context, id scstore.GroupID, replica ReplicaID) error {
	return c.changeVoters(ctx, id, fmt.Sprintf("promote %d", replica), func(host *dragonboat.NodeHost, m Members) (*dragonboat.RequestState, error) {
		disk, ok := m.NonVoting[replica]
		if !ok {
			return nil, fmt.Errorf("not a non-voting member: %w", scstore.ErrNotFound)
		}
		return host.RequestAddReplica(uint64(id), uint64(replica), disk.String(), m.Change, c.options.Timeout)
	})
}

// RemoveMember removes a member from a group for good: its replica id is never reused. Its
// host stops the replica when it learns of the removal. Errors: ErrNotFound if there is no
// such member; ErrInvalid for the last voter; otherwise those of AddVoter.
func (c *Cluster) RemoveMember(ctx context.Context, id scstore.GroupID, replica ReplicaID) error {
	return c.change(ctx, id, fmt.Sprintf("remove %d", replica), func(host *dragonboat.NodeHost, m Members) (*dragonboat.RequestState, error) {
		_, votes := m.Voters[replica]
		_, follows := m.NonVoting[replica]
		switch {
		case !votes && !follows:
			return nil, fmt.Errorf("not a member: %w", scstore.ErrNotFound)
		case votes && len(m.Voters) == 1:
			return nil, fmt.Errorf("the last voter: %w", scstore.ErrInvalid)
		}
		return host.RequestDeleteReplica(uint64(id), uint64(replica), m.Change, c.options.Timeout)
	})
}

// admits returns an error unless a disk may become a member under this replica id.
func (m Members) admits(replica ReplicaID, disk scstore.StoreID) error {
	if other, ok := m.Has(disk); ok {
		return fmt.Errorf("disk %v is replica %d: %w", disk, other, scstore.ErrExists)
	}
	_, removed := m.Removed[replica]
	_, votes := m.Voters[replica]
	_, follows := m.NonVoting[replica]
	if replica == 0 || disk == (scstore.StoreID{}) || removed || votes || follows {
		return fmt.Errorf("replica id %d is or was in use: %w", replica, scstore.ErrInvalid)
	}
	return nil
}

// changeVoters is change for a group that gets another voter.
func (c *Cluster) changeVoters(ctx context.Context, id scstore.GroupID, what string,
	request func(*dragonboat.NodeHost, Members) (*dragonboat.RequestState, error),
) error {
	g, err := c.group(id)
	if err == nil {
		err = g.lengthen(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s of group %d: %w", what, id, err)
	}
	return c.change(ctx, id, what, request)
}

// change makes one change to the current members.
func (c *Cluster) change(ctx context.Context, id scstore.GroupID, what string,
	request func(*dragonboat.NodeHost, Members) (*dragonboat.RequestState, error),
) error {
	if err := c.tryChange(ctx, id, request); err != nil {
		return fmt.Errorf("%s of group %d: %w", what, id, err)
	}
	c.logger.Info("members changed", "group", id, "change", what)
	return nil
}

func (c *Cluster) tryChange(ctx context.Context, id scstore.GroupID,
	request func(*dragonboat.NodeHost, Members) (*dragonboat.RequestState, error),
) error {
	if err := c.space.check(false); err != nil {
		return err
	}
	m, err := c.members(ctx, id)
	if err != nil {
		return err
	}
	var state *dragonboat.RequestState
	err = c.call(func(host *dragonboat.NodeHost) (err error) {
		state, err = request(host, m)
		return err
	})
	if err != nil {
		return err
	}
	bounded, cancel := c.bounded(ctx)
	defer cancel()
	select {
	case r := <-state.AppliedC():
		state.Release()
		switch {
		case r.Completed():
			return nil
		case r.Rejected():
			return fmt.Errorf("the members changed meanwhile: %w", scstore.ErrBusy)
		case r.Dropped():
			return fmt.Errorf("no leader: %w", scstore.ErrNoMajority)
		}
		return fmt.Errorf("no answer from the log: %w", scstore.ErrIndeterminate)
	case <-bounded.Done():
		return fmt.Errorf("%v: %w", c.waited(ctx, scstore.ErrNoMajority), scstore.ErrIndeterminate)
	}
}

// Voters returns the voters of a group, as this host has applied them. Errors: ErrNotFound,
// ErrClosed; ErrBusy while the replica restarts.
func (c *Cluster) Voters(id scstore.GroupID) (map[ReplicaID]scstore.StoreID, error) {
	g, err := c.group(id)
	if err != nil {
		return nil, err
	}
	voters, err := c.localVoters(id)
	maps.DeleteFunc(voters, func(replica ReplicaID, disk scstore.StoreID) bool { // a new replica replays the time of its predecessor
		return disk == c.options.Disk && replica < g.self()
	})
	return voters, g.restarts(err)
}

// localVoters returns the voters of a group as this host has applied them.
func (c *Cluster) localVoters(id scstore.GroupID) (map[ReplicaID]scstore.StoreID, error) {
	leave, err := c.enter()
	if err != nil {
		return nil, err
	}
	defer leave()
	info := c.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true})
	for _, shard := range info.ShardInfoList {
		if shard.ShardID == uint64(id) {
			return parseTargets(maps.Clone(shard.Replicas))
		}
	}
	return nil, fmt.Errorf("group %d is not here: %w", id, scstore.ErrNotFound)
}
