package network

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// The rules that scstore net rule add has given a port are shown in a member of the port, and among the rules of
// security groups. There they belong to a group that cannot be changed here, and whose description has those that deny.
// No port and no list names that group: Terraform would try to remove it.

// nativeRules returns the rules of a network that this API has not made, by the name of their port.
func nativeRules(n api.Network) map[string][]api.NetRule {
	groups, ports := map[string][]api.NetRule{}, map[string][]api.NetRule{}
	for _, r := range seq.Where(n.Rules, func(r api.NetRule) bool { return r.Port == "" && !managed(r) }) {
		groups[r.Group] = append(groups[r.Group], r)
	}
	for _, r := range seq.Where(n.Rules, func(r api.NetRule) bool { return r.Port != "" }) {
		if r.Group == "" {
			ports[r.Port] = append(ports[r.Port], r)
		} else {
			ports[r.Port] = append(ports[r.Port], groups[r.Group]...)
		}
	}
	return ports
}

// nativeGroup returns the group that stands for the native rules of a port.
func nativeGroup(p Port) SecurityGroup {
	g := SecurityGroup{ID: cloud.DerivedID("native rules", p.ID), Project: p.Project, Name: "scstore-" + p.Native.Name,
		Created: cloud.Epoch, Updated: cloud.Epoch}
	notes := []string{"The rules of scstore net rule ls"}
	for _, r := range p.nativeRules {
		switch {
		case r.Direction == api.RuleSource:
			notes = append(notes, "may send from "+r.Peer)
		case r.Deny:
			notes = append(notes, fmt.Sprintf("denies %s %s %s", r.Direction, r.Traffic, r.Peer))
		default:
			g.Rules = append(g.Rules, rule{cloud.Head{ID: cloud.DerivedID(g.ID, fmt.Sprint(r)), Created: cloud.Epoch, Updated: cloud.Epoch}, matchOf(r)})
		}
	}
	g.Description = strings.Join(notes, "; ")
	return g
}

// matchOf is the reverse of match.in.
func matchOf(r api.NetRule) match {
	m := match{Out: r.Direction == api.RuleOut}
	m.Peer, _ = netip.ParsePrefix(r.Peer) // scstore has written it
	switch name, rest, more := strings.Cut(r.Traffic, "/"); {
	case name == "all":
	case name == "ip":
		m.Protocol = rest
	case name == "icmp" && more:
		kind, code, _ := strings.Cut(rest, "/")
		m.Protocol, m.Type = name, kind+"/"+code
	default:
		low, high, isRange := strings.Cut(rest, "-")
		if m.Protocol = name; !isRange {
			high = low
		}
		m.Low, _ = strconv.Atoi(low) // 0 without ports
		m.High, _ = strconv.Atoi(high)
	}
	return m
}

// shownGroups returns the groups of all projects (I1), and those that stand for native rules.
func shownGroups(c *cloud.Call) []SecurityGroup {
	ports, _ := allPorts(c) // without them there are only the records
	return append(AllGroups(c), seq.Map(seq.Where(ports, func(p Port) bool { return len(p.nativeRules) > 0 }), nativeGroup)...)
}
