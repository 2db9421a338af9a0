package network

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
	"scstore/net/filter"
)

// rule allows connections.
type rule struct {
	cloud.Head
	match
}

// match is the connections of a rule.
type match struct {
	Out       bool         `json:",omitempty"`
	Protocol  string       `json:",omitempty"` // as it was written
	Low, High int          `json:",omitempty"` // ports; 0: all
	Peer      netip.Prefix `json:",omitzero"`
	Group     string       `json:",omitempty"` // whose ports are the peers
	Type      string       `json:",omitempty"` // of ICMP: TYPE/ or TYPE/CODE
	IPv6      bool         `json:",omitempty"`
}

// Protocols of IP.
const (
	icmp   = 1
	tcp    = 6
	udp    = 17
	icmpv6 = 58
)

// protocols has the names that Neutron knows.
var protocols = map[string]uint8{
	"": 0, "any": 0, "hopopt": 0, "ip": 0, "icmp": icmp, "igmp": 2, "ipip": 4, "tcp": tcp, "egp": 8, "udp": udp, "dccp": 33, "ipv6-encap": 41, "ipv6-route": 43,
	"ipv6-frag": 44, "rsvp": 46, "gre": 47, "esp": 50, "ah": 51, "ipv6-icmp": icmpv6, "icmpv6": icmpv6, "ipv6-nonxt": 59, "ipv6-opts": 60, "ospf": 89, "vrrp": 112,
	"pgm": 113, "sctp": 132, "udplite": 136,
}

// protocolNumber reads a name or a number. 0 is all.
func protocolNumber(text string) (uint8, bool) {
	if number, known := protocols[text]; known {
		return number, true
	}
	number, err := strconv.ParseUint(text, 10, 8)
	return uint8(number), err == nil
}

// parsePeer reads an address or a subnet. The result is invalid for another text.
func parsePeer(text string) netip.Prefix {
	if a, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(a, a.BitLen())
	}
	p, _ := netip.ParsePrefix(text)
	return p
}

type ruleBody struct {
	standard
	GroupID   string        `json:"security_group_id"`
	Direction string        `json:"direction"`
	Ethertype string        `json:"ethertype"`
	Protocol  *string       `json:"protocol"`
	Low       *int          `json:"port_range_min"`
	High      *int          `json:"port_range_max"`
	Peer      *netip.Prefix `json:"remote_ip_prefix"`
	Remote    *string       `json:"remote_group_id"`
}

func describeRule(c *cloud.Call, g SecurityGroup, r rule) any {
	r.Project = g.Project
	direction := map[bool]string{false: "ingress", true: "egress"}[r.Out]
	body := ruleBody{standardOf(c, r.Head), g.ID, direction, "IPv4", cloud.OrNull(r.Protocol), cloud.OrNull(r.Low), cloud.OrNull(r.High), cloud.OrNull(r.Peer), cloud.OrNull(r.Group)}
	if r.IPv6 {
		body.Ethertype = "IPv6"
	}
	for i, text := range strings.Split(r.Type, "/") {
		if n, err := strconv.Atoi(text); err == nil {
			*[]**int{&body.Low, &body.High}[i] = &n
		}
	}
	return body
}

// NovaRule is a rule as the compute API shows it.
type NovaRule struct {
	ID       string  `json:"id"`
	Parent   string  `json:"parent_group_id"`
	Protocol *string `json:"ip_protocol"`
	Low      *int    `json:"from_port"`
	High     *int    `json:"to_port"`
	Range    struct {
		CIDR netip.Prefix `json:"cidr,omitzero"`
	} `json:"ip_range"`
	Group struct {
		Name    string `json:"name,omitempty"`
		Project string `json:"tenant_id,omitempty"`
	} `json:"group"`
}

// NovaRules returns the rules of a group for incoming connections. Nova knows no others.
func NovaRules(c *cloud.Call, g SecurityGroup) []NovaRule {
	return seq.Map(seq.Where(g.Rules, func(r rule) bool { return !r.Out }), func(r rule) NovaRule {
		body, _ := describeRule(c, g, r).(ruleBody)
		out := NovaRule{ID: r.ID, Parent: g.ID, Protocol: body.Protocol, Low: body.Low, High: body.High}
		if r.Group == "" {
			out.Range.CIDR = cmp.Or(r.Peer, netip.MustParsePrefix(map[bool]string{false: "0.0.0.0/0", true: "::/0"}[r.IPv6]))
		} else if peer, err := getGroup(c, r.Group); err == nil {
			out.Group.Name, out.Group.Project = peer.Name, c.OwnerID(peer.Project)
		}
		return out
	})
}

func listRules(c *cloud.Call) (list []any, err error) {
	for _, g := range seq.Where(shownGroups(c), func(g SecurityGroup) bool { return c.Sees(g.Project) }) {
		list = append(list, seq.Map(g.Rules, func(r rule) any { return describeRule(c, g, r) })...)
	}
	return list, nil
}

func getRule(c *cloud.Call, id string) (SecurityGroup, rule, error) {
	for _, g := range shownGroups(c) {
		if r, found := seq.Find(g.Rules, func(r rule) bool { return r.ID == id }); found && c.Sees(g.Project) {
			return g, r, nil
		}
	}
	return SecurityGroup{}, rule{}, cloud.Missing("Security Group Rule", id)
}

func showRule(c *cloud.Call, id string) (any, error) {
	g, r, err := getRule(c, id)
	return describeRule(c, g, r), err
}

type ruleRequest struct {
	cloud.Common
	GroupID   string        `json:"security_group_id"`
	Direction string        `json:"direction"`
	Ethertype string        `json:"ethertype"`
	Protocol  any           `json:"protocol"` // a name or a number
	Low       *cloud.Number `json:"port_range_min"`
	High      *cloud.Number `json:"port_range_max"`
	Peer      string        `json:"remote_ip_prefix"`
	Remote    string        `json:"remote_group_id"`
}

// match reads the connections of a rule. It refuses those that scstore cannot tell from others (I2).
func (req *ruleRequest) match() (m match, err error) {
	m = match{Out: req.Direction == "egress", Group: req.Remote, Peer: parsePeer(req.Peer), IPv6: strings.EqualFold(req.Ethertype, "IPv6")}
	if req.Protocol != nil {
		m.Protocol = strings.ToLower(fmt.Sprint(req.Protocol))
	}
	number, known := protocolNumber(m.Protocol)
	switch {
	case req.Peer != "" && !m.Peer.IsValid():
		return m, cloud.Bad("Invalid input for remote_ip_prefix: %.50q.", req.Peer)
	case !m.Out && req.Direction != "ingress":
		return m, cloud.Bad("The direction is ingress or egress.")
	case !m.IPv6 && !strings.EqualFold(cmp.Or(req.Ethertype, "IPv4"), "IPv4"):
		return m, cloud.Bad("The ethertype is IPv4 or IPv6.")
	case m.Peer.IsValid() && m.Peer.Addr().Is6() != m.IPv6:
		return m, cloud.Bad("Conflicting value ethertype %s for CIDR %s.", cmp.Or(req.Ethertype, "IPv4"), m.Peer)
	case !known:
		return m, cloud.Bad("Security group rule protocol %.20s not supported. Write a name such as tcp, or a number up to 255.", m.Protocol)
	case req.Peer != "" && req.Remote != "":
		return m, cloud.Bad("Only remote_ip_prefix or remote_group_id may be provided.")
	case req.Low == nil && req.High == nil:
		return m, nil
	}
	return m, m.setPorts(number, req.Low, req.High)
}

// setPorts has the sentences of Neutron, which clients look for.
func (m *match) setPorts(protocol uint8, first, last *cloud.Number) error {
	low, high := int(*cmp.Or(first, new(cloud.Number))), int(*cmp.Or(last, new(cloud.Number)))
	for _, p := range []int{low, high} {
		if p < 0 || p >= 1<<16 {
			return cloud.Bad("Invalid value for port %d.", p)
		}
	}
	switch typed := protocol == icmp || protocol == icmpv6 && m.IPv6; {
	case typed && low > 255:
		return cloud.Bad("Invalid value for ICMP type (port-range-min).")
	case typed && high > 255:
		return cloud.Bad("Invalid value for ICMP code (port-range-max).")
	case typed && first == nil:
		return cloud.Bad("ICMP type (port-range-min) is missing.")
	case typed && last == nil:
		m.Type = fmt.Sprint(low, "/")
	case typed:
		m.Type = fmt.Sprint(low, "/", high)
	case protocol != tcp && protocol != udp:
		return cloud.Bad("Ports need the protocol tcp or udp.")
	case low == 0 || low > high:
		return cloud.Bad("For TCP/UDP protocols, port_range_min must be <= port_range_max, and not 0.")
	default:
		m.Low, m.High = low, high
	}
	return nil
}

// plain reports whether earlier releases understand a match.
func (m match) plain() bool {
	return !m.IPv6 && m.Type == "" && slices.Contains([]string{"", "any", "0", "tcp", "6", "udp", "17", "icmp", "1"}, m.Protocol)
}

func createRule(c *cloud.Call, body json.RawMessage) (string, error) {
	var req ruleRequest
	if err := cloud.Decode(body, &req); err != nil {
		return "", err
	}
	g, err := cloud.Owned(c, getGroup, req.GroupID)
	if err == nil && req.Remote != "" {
		_, err = getGroup(c, req.Remote)
	}
	m, invalid := req.match()
	r := rule{c.NewHead(""), m}
	r.Project = g.Project
	err = cmp.Or(err, invalid)
	if err == nil {
		err = req.Apply(c, &r.Head)
	}
	if err == nil {
		err = r.Check()
	}
	if err == nil && !m.plain() {
		err = c.Upgraded(meta.LevelRouting)
	}
	if err != nil {
		return "", err
	}
	_, err = groupTable.Update(c, g, func(g *SecurityGroup) error {
		if same, found := seq.Find(g.Rules, func(other rule) bool { return other.match == m }); found {
			return &cloud.Fault{Status: http.StatusConflict, Kind: "SecurityGroupRuleExists", Message: "Security group rule already exists. Rule id is " + same.ID + "."}
		}
		if g.Rules = append(g.Rules, r); len(g.Rules) > MaxRules {
			return cloud.Conflict("A security group has at most %d rules.", MaxRules)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	if err = wireGroup(c, g.ID); err != nil { // a rule that does not hold must not be listed
		c.Note("take back a rule", deleteRule(c, r.ID))
	}
	return r.ID, err
}

func deleteRule(c *cloud.Call, id string) error {
	g, _, err := getRule(c, id)
	if err == nil {
		g, err = cloud.Owned(c, getGroup, g.ID)
	}
	if err != nil {
		return err
	}
	if _, err = groupTable.Update(c, g, func(g *SecurityGroup) error {
		g.Rules = slices.DeleteFunc(g.Rules, func(r rule) bool { return r.ID == id })
		return nil
	}); err != nil {
		return err
	}
	return wireGroup(c, g.ID)
}

// traffic returns the protocol and the ports as scstore writes them.
func (m match) traffic() string {
	number, _ := protocolNumber(m.Protocol) // it was checked
	name := cmp.Or(map[uint8]string{0: "all", icmp: "icmp", tcp: "tcp", udp: "udp"}[number], fmt.Sprint("ip/", number))
	switch {
	case strings.HasPrefix(m.Type, "0/"): // it has no codes
		return name + "/0"
	case m.Type != "":
		return name + "/" + strings.TrimSuffix(m.Type, "/")
	case m.Low == 0, m.Low == 1 && m.High == 1<<16-1:
		return name
	case m.Low == m.High:
		return fmt.Sprint(name, "/", m.Low)
	}
	return fmt.Sprintf("%s/%d-%d", name, m.Low, m.High)
}

// in returns the rules of scstore that allow a match in a subnet. No port has IPv6.
func (m match) in(w wiring) []api.NetRule {
	r := api.NetRule{Direction: api.RuleIn, Traffic: m.traffic()}
	if m.Out {
		r.Direction = api.RuleOut
	}
	peer := cmp.Or(m.Peer, everywhere).Masked()
	peers := []netip.Prefix{peer}
	switch {
	case m.IPv6:
		peers = nil
	case m.Group != "":
		peers = nil
		for _, p := range seq.Where(w.near, func(p Port) bool { return p.Native != nil && slices.Contains(p.Groups, m.Group) }) {
			// As in Neutron, a member's address pairs count. So one for all addresses opens the rule to everybody.
			peers = append(append(peers, netip.PrefixFrom(p.Address, 32)), p.sources()...)
		}
	case m.Out && peer.Bits() >= 8 && filter.Private(peer.Addr()) && !w.forwards():
		peers = w.within(peer)
	}
	if i := slices.Index(peers, everywhere); i >= 0 && r.Traffic == "all" { // of two equal rules the one that denies would decide
		peers = slices.Replace(peers, i, i+1, halves...)
	}
	return seq.Map(peers, func(p netip.Prefix) api.NetRule { r.Peer = p.String(); return r })
}
