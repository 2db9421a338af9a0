package voters

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
)

// CountWithout returns how many hosts of a view would vote after the removal of one.
func (m *Manager) CountWithout(v *view.View, host meta.HostID) int {
	rest := slices.DeleteFunc(m.candidates(v), func(h candidate) bool { return h.Disk == host })
	return max(len(choose(rest, v.First)), 1)
}

// Remove removes a host from a group's members, after passing on its lead, and its vote if that is the only one. It can be repeated.
// Errors: ErrBusy if no other host can vote instead; those of Raft.
func (m *Manager) Remove(ctx context.Context, g meta.GroupID, host meta.HostID) error {
	if err := m.replaceVoter(ctx, g, host); err != nil {
		return err
	}
	return waitFor(ctx, g, func(ctx context.Context) error { return m.removeMember(ctx, g, host) })
}

// replaceVoter ensures that a group has a voter, and a leader, other than the host.
func (m *Manager) replaceVoter(ctx context.Context, g meta.GroupID, host meta.HostID) error {
	var members consensus.Members
	err := waitFor(ctx, g, func(ctx context.Context) (err error) {
		members, err = m.o.Raft.Members(ctx, g)
		return err
	})
	if err != nil {
		return err
	}
	voters := groups.Hosts(members.Voters)
	if !slices.Contains(voters, host) {
		return nil
	}
	others := slices.DeleteFunc(voters, func(o meta.HostID) bool { return o == host })
	if len(others) == 0 {
		heir, err := m.heir(g, host, groups.Hosts(members.NonVoting))
		if err != nil {
			return err
		}
		if err := waitFor(ctx, g, func(ctx context.Context) error { return m.letVote(ctx, g, heir) }); err != nil {
			return err
		}
		others = []meta.HostID{heir}
	}
	if leader, ok := m.o.Leaders.Leader(g); ok && leader == host {
		if err := m.o.Leaders.Lead(ctx, g, others...); err != nil {
			m.o.Logger.Info("the leader is removed without a transfer", "group", uint64(g), "err", err)
		}
	}
	return nil
}

// letVote promotes a member, unless it has a vote already.
func (m *Manager) letVote(ctx context.Context, g meta.GroupID, host meta.HostID) error {
	members, err := m.o.Raft.Members(ctx, g)
	if err != nil || slices.Contains(groups.Hosts(members.Voters), host) {
		return err
	}
	store, err := host.Store()
	if err != nil {
		return err
	}
	replica, ok := members.Has(store)
	if !ok {
		return fmt.Errorf("host %s is not a member of group %d: %w", m.o.View().HostName(host), g, scstore.ErrNotFound)
	}
	return m.o.Raft.Promote(ctx, g, replica)
}

// heir returns the replacement for a group's last voter.
func (m *Manager) heir(g meta.GroupID, last meta.HostID, members []meta.HostID) (meta.HostID, error) {
	v := m.o.View()
	rest := slices.DeleteFunc(m.candidates(v), func(h candidate) bool { return h.Disk == last || !slices.Contains(members, h.Disk) })
	if chosen := choose(rest, v.First); len(chosen) > 0 {
		return chosen[0], nil
	}
	return "", scstore.Hint(fmt.Errorf("it is the only voter of group %d, and no other host is ready: %w", g, scstore.ErrBusy),
		"let another host join, or wait until one is active")
}

// removeMember removes a host from a group's members. It succeeds if the host is no member.
func (m *Manager) removeMember(ctx context.Context, g meta.GroupID, host meta.HostID) error {
	store, err := host.Store()
	if err != nil {
		return err
	}
	members, err := m.o.Raft.Members(ctx, g)
	if err != nil {
		return err
	}
	replica, is := members.Has(store)
	if !is {
		return nil
	}
	err = m.o.Raft.RemoveMember(ctx, g, replica)
	if errors.Is(err, scstore.ErrNotFound) { // Another host was faster.
		return nil
	}
	return err
}

// waitFor calls f, repeatedly if necessary, until the group has a leader for it.
func waitFor(ctx context.Context, g meta.GroupID, f func(context.Context) error) error {
	return retry.Do(ctx, retry.Leader(uint64(g)), retry.Repeatable, f)
}
