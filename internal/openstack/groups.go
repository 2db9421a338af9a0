package openstack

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
)

// Limits of security groups.
const (
	MaxGroups = 16  // of a port
	MaxRules  = 256 // of a group
)

// group is the record of a security group.
type group struct {
	head
	Rules []rule
}

// rule allows connections.
type rule struct {
	head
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

// defaultGroup returns the group that every project has. It gets a record when it is first changed.
func (c *cloud) defaultGroup(project string) group {
	id := derivedID("default group", c.projectID(project))
	if g, found := c.groups.lookup(id); found {
		return g
	}
	at := func(id string) head { return head{ID: id, Project: project, Created: epoch, Updated: epoch} }
	g := group{at(id), []rule{{at(derivedID(id, "out")), match{Out: true}}, {at(derivedID(id, "in")), match{Group: id}}}}
	g.Name, g.Description = "default", "Default security group"
	return g
}

// allGroups returns the groups of all projects (I1).
func (c *cloud) allGroups() []group {
	list := slices.Clone(c.groups.all())
	for _, project := range c.projectNames() {
		if g := c.defaultGroup(project); g.Revision == 0 {
			list = append(list, g)
		}
	}
	return list
}

// getGroup returns a group that can be changed, and that ports can join.
func getGroup(c *call, id string) (group, error) {
	g, err := seen(c, "Security Group", c.allGroups(), id)
	if err == nil {
		return g, nil
	} else if _, unknown := seen(c, "Security Group", c.shownGroups(), id); unknown == nil {
		err = fail(http.StatusForbidden, "This group stands for the native rules of a port. scstore net rule changes them.")
	}
	return g, err
}

// groupNamed returns the group of a project with a name or an id, as Nova's requests have them.
func (c *call) groupNamed(project, name string) (group, error) {
	list := where(c.allGroups(), func(g group) bool { return g.Project == cmp.Or(project, c.project) && (g.ID == name || g.Name == name) })
	if len(list) > 1 {
		return group{}, conflict("Several security groups have the name %.80s. Use an id.", name)
	} else if len(list) == 0 {
		return group{}, missing("Security Group", name)
	}
	return list[0], nil
}

type groupBody struct {
	standard
	Stateful bool  `json:"stateful"`
	Shared   bool  `json:"shared"`
	Rules    []any `json:"security_group_rules"`
}

func (c *call) describeGroup(g group) any {
	return groupBody{standard: c.standard(g.head), Stateful: true, Rules: convert(g.Rules, func(r rule) any { return c.describeRule(g, r) })}
}

// listGroups leaves out the untouched default groups of other projects: an admin could not name its own.
func listGroups(c *call) ([]any, error) {
	asked := c.projectName(cmp.Or(c.query.Get("project_id"), c.query.Get("tenant_id")))
	return shown(c, where(c.shownGroups(), func(g group) bool {
		return g.Revision > 0 || g.Name != "default" || g.Project == cmp.Or(asked, c.project)
	}), c.describeGroup), nil
}

func showGroup(c *call, id string) (any, error) {
	g, err := seen(c, "Security Group", c.shownGroups(), id)
	return c.describeGroup(g), err
}

func (c *call) changeGroup(g *group, body json.RawMessage) error {
	req := struct {
		common
		Stateful flag `json:"stateful"`
	}{Stateful: true}
	was := g.Name == "default"
	err := decode(body, &req)
	if err == nil {
		err = req.apply(c, &g.head)
	}
	switch {
	case err != nil:
		return err
	case !bool(req.Stateful):
		return bad("The rules of scstore are stateful.")
	case was != strings.EqualFold(g.Name, "default"):
		return conflict("Default security group already exists, and keeps its name.")
	}
	return nil
}

func createGroup(c *call, body json.RawMessage) (string, error) {
	g := group{head: c.newHead("")}
	if err := c.changeGroup(&g, body); err != nil {
		return "", err
	}
	g.Rules = []rule{{c.newHead(""), match{Out: true}}}
	return g.ID, c.groups.add(c, g)
}

func updateGroup(c *call, body json.RawMessage) error {
	g, err := owned(c, getGroup, c.id())
	if err == nil {
		_, err = c.groups.update(c, g, func(g *group) error { return c.changeGroup(g, body) })
	}
	return err
}

func deleteGroup(c *call, id string) error {
	g, err := owned(c, getGroup, id)
	switch {
	case err != nil:
		return err
	case g.Name == "default" && !c.isAdmin(): // for an admin it begins anew
		return conflict("The default security group stays.")
	case slices.ContainsFunc(c.ports.all(), func(p port) bool { return slices.Contains(p.Groups, id) }):
		return &fault{http.StatusConflict, "SecurityGroupInUse", "Ports are in the security group."}
	}
	names := func(r rule) bool { return r.Group == id }
	for _, other := range where(c.groups.all(), func(o group) bool { return o.ID != id && slices.ContainsFunc(o.Rules, names) }) {
		if _, err := c.groups.update(c, other, func(o *group) error { o.Rules = slices.DeleteFunc(o.Rules, names); return nil }); gone(err) != nil {
			return err
		}
	}
	return c.groups.remove(c, id)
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

func (c *call) describeRule(g group, r rule) any {
	r.Project = g.Project
	direction := map[bool]string{false: "ingress", true: "egress"}[r.Out]
	body := ruleBody{c.standard(r.head), g.ID, direction, "IPv4", orNull(r.Protocol), orNull(r.Low), orNull(r.High), orNull(r.Peer), orNull(r.Group)}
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

func listRules(c *call) (list []any, err error) {
	for _, g := range where(c.shownGroups(), func(g group) bool { return c.sees(g.Project) }) {
		list = append(list, convert(g.Rules, func(r rule) any { return c.describeRule(g, r) })...)
	}
	return list, nil
}

func getRule(c *call, id string) (group, rule, error) {
	for _, g := range c.shownGroups() {
		if r, found := find(g.Rules, func(r rule) bool { return r.ID == id }); found && c.sees(g.Project) {
			return g, r, nil
		}
	}
	return group{}, rule{}, missing("Security Group Rule", id)
}

func showRule(c *call, id string) (any, error) {
	g, r, err := getRule(c, id)
	return c.describeRule(g, r), err
}

type ruleRequest struct {
	common
	GroupID   string  `json:"security_group_id"`
	Direction string  `json:"direction"`
	Ethertype string  `json:"ethertype"`
	Protocol  any     `json:"protocol"` // a name or a number
	Low       *number `json:"port_range_min"`
	High      *number `json:"port_range_max"`
	Peer      string  `json:"remote_ip_prefix"`
	Remote    string  `json:"remote_group_id"`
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
		return m, bad("Invalid input for remote_ip_prefix: %.50q.", req.Peer)
	case !m.Out && req.Direction != "ingress":
		return m, bad("The direction is ingress or egress.")
	case !m.IPv6 && !strings.EqualFold(cmp.Or(req.Ethertype, "IPv4"), "IPv4"):
		return m, bad("The ethertype is IPv4 or IPv6.")
	case m.Peer.IsValid() && m.Peer.Addr().Is6() != m.IPv6:
		return m, bad("Conflicting value ethertype %s for CIDR %s.", cmp.Or(req.Ethertype, "IPv4"), m.Peer)
	case !known:
		return m, bad("Security group rule protocol %.20s not supported. Write a name such as tcp, or a number up to 255.", m.Protocol)
	case req.Peer != "" && req.Remote != "":
		return m, bad("Only remote_ip_prefix or remote_group_id may be provided.")
	case req.Low == nil && req.High == nil:
		return m, nil
	}
	return m, m.setPorts(number, req.Low, req.High)
}

// setPorts has the sentences of Neutron, which clients look for.
func (m *match) setPorts(protocol uint8, first, last *number) error {
	low, high := int(*cmp.Or(first, new(number))), int(*cmp.Or(last, new(number)))
	for _, p := range []int{low, high} {
		if p < 0 || p >= 1<<16 {
			return bad("Invalid value for port %d.", p)
		}
	}
	switch typed := protocol == icmp || protocol == icmpv6 && m.IPv6; {
	case typed && low > 255:
		return bad("Invalid value for ICMP type (port-range-min).")
	case typed && high > 255:
		return bad("Invalid value for ICMP code (port-range-max).")
	case typed && first == nil:
		return bad("ICMP type (port-range-min) is missing.")
	case typed && last == nil:
		m.Type = fmt.Sprint(low, "/")
	case typed:
		m.Type = fmt.Sprint(low, "/", high)
	case protocol != tcp && protocol != udp:
		return bad("Ports need the protocol tcp or udp.")
	case low == 0 || low > high:
		return bad("For TCP/UDP protocols, port_range_min must be <= port_range_max, and not 0.")
	default:
		m.Low, m.High = low, high
	}
	return nil
}

// plain reports whether earlier releases understand a match.
func (m match) plain() bool {
	return !m.IPv6 && m.Type == "" && slices.Contains([]string{"", "any", "0", "tcp", "6", "udp", "17", "icmp", "1"}, m.Protocol)
}

func createRule(c *call, body json.RawMessage) (string, error) {
	var req ruleRequest
	if err := decode(body, &req); err != nil {
		return "", err
	}
	g, err := owned(c, getGroup, req.GroupID)
	if err == nil && req.Remote != "" {
		_, err = getGroup(c, req.Remote)
	}
	m, invalid := req.match()
	r := rule{c.newHead(""), m}
	r.Project = g.Project
	err = cmp.Or(err, invalid)
	if err == nil {
		err = req.apply(c, &r.head)
	}
	if err == nil {
		err = r.check()
	}
	if err == nil && !m.plain() {
		err = c.upgraded(meta.LevelRouting)
	}
	if err != nil {
		return "", err
	}
	_, err = c.groups.update(c, g, func(g *group) error {
		if same, found := find(g.Rules, func(other rule) bool { return other.match == m }); found {
			return &fault{http.StatusConflict, "SecurityGroupRuleExists", "Security group rule already exists. Rule id is " + same.ID + "."}
		}
		if g.Rules = append(g.Rules, r); len(g.Rules) > MaxRules {
			return conflict("A security group has at most %d rules.", MaxRules)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	if err = c.wireGroup(g.ID); err != nil { // a rule that does not hold must not be listed
		c.note("take back a rule", deleteRule(c, r.ID))
	}
	return r.ID, err
}

func deleteRule(c *call, id string) error {
	g, _, err := getRule(c, id)
	if err == nil {
		g, err = owned(c, getGroup, g.ID)
	}
	if err != nil {
		return err
	}
	if _, err = c.groups.update(c, g, func(g *group) error {
		g.Rules = slices.DeleteFunc(g.Rules, func(r rule) bool { return r.ID == id })
		return nil
	}); err != nil {
		return err
	}
	return c.wireGroup(g.ID)
}
