package network

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/net/filter"
)

// setRule decides about a rule, and returns the rank that is recorded. There is none until all hosts know ranks.
func (n *Networks) setRule(ctx context.Context, op meta.SetRule) (scstore.Rank, error) {
	if op.Rule.Wide() {
		return op.Rule.By, n.decide(ctx, meta.SetRuleWide{SetRule: op})
	}
	ranked := meta.SetRuleBy{SetRule: op}
	if err := (meta.Command{Op: ranked}).Validate(); err != nil {
		return scstore.RankUnknown, err
	}
	if n.o.Cluster.TryRaise(ctx, meta.GroupNamespace, meta.LevelOrigins) {
		return op.Rule.By, n.decide(ctx, ranked)
	}
	op.Rule.By = scstore.RankUnknown
	return op.Rule.By, n.decide(ctx, op)
}

// CopyRules gives a port the rules of a card. It joins the card's groups if it can, and else gets their rules.
func (n *Networks) CopyRules(ctx context.Context, from Card, network, port string) error {
	rules := slices.DeleteFunc(slices.Clone(from.Network.Rules), func(r meta.Rule) bool { return r.Port != from.Port.Name })
	managed := slices.ContainsFunc(rules, func(r meta.Rule) bool { return strings.HasPrefix(r.Group, api.ManagedGroups) })
	joins := network == from.Network.Name && !managed
	if !joins {
		rules = from.Network.RulesByPort()[from.Port.Name]
	}
	for _, r := range slices.DeleteFunc(rules, func(r meta.Rule) bool { return r.Source && !joins }) { // addresses are of one network
		if r.Port, r.Opens = port, r.Opens && caller.NeedCluster(ctx, scstore.RoleAdmin) == nil; !joins {
			r.Group = ""
		}
		if _, err := n.setRule(ctx, meta.SetRule{Network: network, Rule: r}); err != nil {
			return fmt.Errorf("copy the firewall rules of port %q: %w", from.Port.Name, err)
		}
	}
	return nil
}

// restrictedBy returns the highest rank that denies a port something; none for a project's operator.
func restrictedBy(rules []meta.Rule) (rank scstore.Rank) {
	for _, r := range rules {
		if r.Deny && r.By > scstore.RankOperator {
			rank = max(rank, r.By)
		}
	}
	return rank
}

func filterRules(rules []meta.Rule) (list []filter.Rule) {
	for _, r := range rules {
		if r.Source {
			continue
		}
		list = append(list, filter.Rule{Out: r.Out, Deny: r.Deny, Protocol: r.Protocol, Low: r.Low, High: r.High, Peer: r.Peer, Opens: r.Opens, By: r.By})
	}
	return list
}

// trustedRelays returns the relays whose connections pass at all ports. Precondition: every host judges the clients of
// its relays, which earlier releases did not.
func trustedRelays(n *meta.Network) (relays []netip.Addr) {
	for _, p := range n.Ports {
		if p.Kind == meta.PortGateway {
			relays = append(relays, n.Addr(p))
		}
	}
	return relays
}
