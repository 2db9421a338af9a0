package networks

import (
	"fmt"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of rules.
const (
	MaxRules    = 4096    // of a network
	MaxAllRules = 1 << 16 // of all networks
)

// The protocols that any rule can name, by their numbers in IP.
const (
	AnyProtocol = 0
	ICMP        = 1
	TCP         = 6
	UDP         = 17
)

// Rule allows or denies connections of a port, or of all ports in a group. With both Port and Group it
// only says that the port is in the group. Package net/filter says which rule decides.
type Rule struct {
	Port, Group string

	Out       bool // for connections that the port begins
	Deny      bool
	Protocol  uint8
	Low, High uint16       // the destination's ports, for TCP and UDP; for ICMP, 256 * type + code
	Peer      netip.Prefix // IPv4; the other end
	Opens     bool         // it also reaches hosts and private ranges

	// Source says that the port may also send from the addresses of Peer. Such a rule names no connections.
	Source bool

	By scstore.Rank // the highest that has added it; only SetRuleBy records it
}

// SetRule adds a rule to a network, or removes it. Adding can be repeated. Errors: ErrNotFound (the network,
// the port, the group, the rule), ErrInvalid for a network whose frames the kernel carries, ErrNoSpace.
type SetRule struct {
	Network string
	Rule    Rule
	Remove  bool
}

// SetRuleBy is SetRule by a caller with the rank Rule.By. Errors: also ErrDenied for the removal of a rule that Binds
// that rank.
type SetRuleBy struct{ SetRule }

// Kind returns the number of the operation in the log.
func (SetRuleBy) Kind() subject.OpKind { return 136 }

// SetRuleWide is SetRuleBy for a rule that may be Wide.
type SetRuleWide struct{ SetRule }

// Kind returns the number of the operation in the log.
func (SetRuleWide) Kind() subject.OpKind { return 142 }

// Wide reports whether a rule is about sources, types of ICMP, or another protocol than TCP, UDP and ICMP.
func (r Rule) Wide() bool {
	return r.Source || r.Protocol == ICMP && r.High > 0 || !slices.Contains([]uint8{AnyProtocol, ICMP, TCP, UDP}, r.Protocol)
}

func (o SetRule) validate() error {
	if o.Rule.By != scstore.RankUnknown {
		return fmt.Errorf("a rule with a rank needs SetRuleBy: %w", scstore.ErrInvalid)
	}
	return SetRuleBy{o}.validate()
}

func (o SetRuleBy) validate() error {
	if o.Rule.Wide() {
		return fmt.Errorf("such a rule needs SetRuleWide: %w", scstore.ErrInvalid)
	}
	return SetRuleWide(o).validate()
}

func (o SetRuleWide) validate() error {
	return subject.ValidateAll(validateLabel("network", o.Network), o.Rule.validate())
}

func (r Rule) validate() error {
	ports := r.Protocol == TCP || r.Protocol == UDP
	switch {
	case r.By > scstore.RankClusterAdmin:
		return fmt.Errorf("rank %d: %w", r.By, scstore.ErrInvalid)
	case r.Port != "" && r.Group != "":
		if r != (Rule{Port: r.Port, Group: r.Group, By: r.By}) {
			return fmt.Errorf("a rule is for a port or for a group: %w", scstore.ErrInvalid)
		}
		return subject.ValidateAll(validateLabel("port", r.Port), validateLabel("group", r.Group))
	case r.Source && r != (Rule{Port: r.Port, Group: r.Group, Peer: r.Peer, Source: true, By: r.By}):
		return fmt.Errorf("a rule is about sources or about connections: %w", scstore.ErrInvalid)
	case r.Low > r.High, ports && r.Low == 0, !ports && r.Protocol != ICMP && r.High > 0:
		return fmt.Errorf("protocol %d with ports %d to %d: %w", r.Protocol, r.Low, r.High, scstore.ErrInvalid)
	case validateSubnet(r.Peer) != nil:
		return validateSubnet(r.Peer)
	case r.Opens && (r.Deny || !r.Out):
		return fmt.Errorf("only a rule that lets connections out can open hosts: %w", scstore.ErrInvalid)
	case r.Group != "":
		return validateLabel("group", r.Group)
	}
	return validateLabel("port", r.Port)
}

func (o SetRule) apply(s *State) subject.Result {
	n, r := s.networks[o.Network], o.Rule
	if n == nil {
		return subject.Result{Code: subject.CodeNoNetwork}
	}
	i := slices.IndexFunc(n.Rules, func(has Rule) bool { has.Opens, has.By = r.Opens, r.By; return has == r })
	code := subject.CodeOK
	switch {
	case o.Remove && i < 0:
		code = subject.CodeNoRule
	case o.Remove && n.Binds(n.Rules[i], r.By):
		code = subject.CodeRestricted
	case o.Remove:
		n.Rules = slices.Delete(n.Rules, i, i+1)
	case i >= 0:
		n.Rules[i].Opens, n.Rules[i].By = n.Rules[i].Opens || r.Opens, max(n.Rules[i].By, r.By)
	case n.Kernel:
		code = subject.CodeUnfiltered
	case r.Port != "" && !n.hasGuest(r.Port):
		code = subject.CodeNoPort
	case r.Port != "" && r.Group != "" && !slices.ContainsFunc(n.Rules, func(has Rule) bool { return has.Group == r.Group }):
		code = subject.CodeNoGroup
	case len(n.Rules) >= MaxRules || s.rules() >= MaxAllRules:
		code = subject.CodeLimit
	default:
		n.Rules = append(n.Rules, r)
	}
	return subject.Result{Code: code}
}

// Binds reports whether a rule is a restriction that a rank cannot lift: a higher rank has set it, and it denies
// something or puts a port into a group that does.
func (n *Network) Binds(r Rule, rank scstore.Rank) bool {
	denies := func(of Rule) bool { return of.Group == r.Group && of.Deny }
	return r.By > rank && (r.Deny || r.Port != "" && r.Group != "" && slices.ContainsFunc(n.Rules, denies))
}

// hasGuest reports whether the network has a port with a name that is not one of a host.
func (n *Network) hasGuest(name string) bool {
	p, _ := subject.Find(n.Ports, name, comparePort)
	return p != nil && p.Kind != PortGateway
}

// rules returns the number of rules in all networks.
func (s *State) rules() (count int) {
	for _, n := range s.networks {
		count += len(n.Rules)
	}
	return count
}

// RulesByPort returns the rules that hold for each port: its own, and those of its groups.
func (n *Network) RulesByPort() map[string][]Rule {
	groups, ports := map[string][]Rule{}, map[string][]Rule{}
	for _, r := range n.Rules {
		if r.Port == "" {
			groups[r.Group] = append(groups[r.Group], r)
		}
	}
	for _, r := range n.Rules {
		switch {
		case r.Port == "":
		case r.Group == "":
			ports[r.Port] = append(ports[r.Port], r)
		default:
			for _, shared := range groups[r.Group] {
				// Whoever joins a group gains no rank by that, and could leave it.
				if r.By != scstore.RankUnknown && (shared.By > r.By || shared.By == scstore.RankUnknown) {
					shared.By = r.By
				}
				ports[r.Port] = append(ports[r.Port], shared)
			}
		}
	}
	return ports
}

func (n *Network) checkRules() error {
	for _, r := range n.Rules {
		if r.validate() != nil || n.Kernel || r.Port != "" && !n.hasGuest(r.Port) {
			return subject.Corruptf("rule %+v of network %q", r, n.Name)
		}
	}
	return nil
}

func (o SetRule) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Network, MaxLabelBytes)
	o.Rule.wire(c)
	c.Flag(&o.Remove)
	return o
}

func (o SetRuleBy) wire(c *subject.Codec) subject.Op {
	o.SetRule, _ = o.SetRule.wire(c).(SetRule)
	subject.Octet(c, &o.Rule.By)
	return o
}

func (r *Rule) wire(c *subject.Codec) {
	subject.Text(c, &r.Port, MaxLabelBytes)
	subject.Text(c, &r.Group, MaxLabelBytes)
	if r.Port != "" && r.Group != "" {
		return
	}
	c.Flag(&r.Out)
	c.Flag(&r.Deny)
	c.Flag(&r.Opens)
	subject.Octet(c, &r.Protocol)
	subject.Short(c, &r.Low)
	subject.Short(c, &r.High)
	anySubnet(c, &r.Peer)
}

func (o SetRuleWide) wire(c *subject.Codec) subject.Op {
	ranked, _ := SetRuleBy(o).wire(c).(SetRuleBy)
	o.SetRule = ranked.SetRule
	c.Flag(&o.Rule.Source)
	return o
}

// anySubnet is subnet for one that may begin at 0.0.0.0.
func anySubnet(c *subject.Codec, p *netip.Prefix) {
	var first [4]byte
	if p.Addr().Is4() {
		first = p.Addr().As4()
	}
	bits := uint8(max(0, p.Bits()))
	c.Fixed(first[:])
	if subject.Octet(c, &bits); c.Mode == subject.Reading {
		*p = netip.PrefixFrom(netip.AddrFrom4(first), int(bits))
		c.Failed = c.Failed || !p.IsValid()
	}
}
