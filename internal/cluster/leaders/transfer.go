package leaders

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/propagate/quicnet"
)

// RequestBytes is the length of a request of quicnet.KindLead: 8 bytes of group and 16 of disk.
const RequestBytes = 24

// Lead makes one of the hosts lead a group, unless one of them does already. It chooses the
// first one with a vote; the voter of its site stands in for a host without one. Proposals
// are refused during the change.
//
// Errors: ErrNotFound if none of their sites has a vote; ErrNoMajority, ErrUnreachable,
// ErrIndeterminate: the leader may have changed or not; ctx's cause.
func (m *Manager) Lead(ctx context.Context, g meta.GroupID, hosts ...meta.HostID) error {
	voters, v := m.Voters(g), m.o.View()
	var fit []meta.HostID
	for _, d := range hosts {
		for _, voter := range voters {
			if voter == d || !slices.Contains(voters, d) && v.Hosts[d].Site != "" && v.Hosts[d].Site == v.Hosts[voter].Site {
				fit = append(fit, voter)
			}
		}
	}
	leader, known := m.Leader(g)
	switch {
	case len(fit) == 0:
		return fmt.Errorf("lead group %d: none of %v has a vote: %w", g, hosts, scstore.ErrNotFound)
	case known && slices.Contains(fit, leader):
		return nil
	case slices.Contains(voters, m.o.Self):
		to, err := fit[0].Store()
		if err != nil {
			return err
		}
		return m.o.Raft.TransferLeader(ctx, g, to)
	case !known:
		return fmt.Errorf("lead group %d: it has no leader: %w", g, scstore.ErrNoMajority)
	}
	return m.askToLead(ctx, g, leader, fit[0])
}

// PassLead gives a host the lead of a group, if this one has it and the group prefers that one now. The caller knows
// that the host is fit. Errors: those of Lead.
func (m *Manager) PassLead(ctx context.Context, g meta.GroupID, to meta.HostID) error {
	if leader, _ := m.Leader(g); leader != m.o.Self || m.preferred(g, m.o.View()) != to {
		return nil
	}
	return m.Lead(ctx, g, to)
}

// askToLead asks the leader to transfer the lead to another host. Only voters can do that.
func (m *Manager) askToLead(ctx context.Context, g meta.GroupID, leader, next meta.HostID) error {
	at, err := leader.Store()
	if err != nil {
		return err
	}
	to, err := next.Store()
	if err != nil {
		return err
	}
	request := append(binary.BigEndian.AppendUint64(nil, uint64(g)), to[:]...)
	if _, err := m.o.Net.Request(ctx, at, quicnet.ClassRaft, quicnet.KindLead, request); err != nil {
		return fmt.Errorf("lead group %d: %w", g, err)
	}
	return nil
}

// ParseRequest parses a request of quicnet.KindLead. Errors: ErrInvalid.
func ParseRequest(b []byte) (scstore.GroupID, scstore.StoreID, error) {
	if len(b) != RequestBytes {
		return 0, scstore.StoreID{}, fmt.Errorf("request of %d bytes, want %d: %w", len(b), RequestBytes, scstore.ErrInvalid)
	}
	g := binary.BigEndian.Uint64(b)
	if g == 0 || g > math.MaxInt64 {
		return 0, scstore.StoreID{}, fmt.Errorf("group %d: %w", g, scstore.ErrInvalid)
	}
	return scstore.GroupID(g), scstore.StoreID(b[8:]), nil
}
