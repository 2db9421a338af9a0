package openstack

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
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
}

// protocols has scstore's word for each one that a rule can name.
var protocols = map[string]string{"": "all", "any": "all", "0": "all", "tcp": "tcp", "6": "tcp", "udp": "udp", "17": "udp", "icmp": "icmp", "1": "icmp"}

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

func getGroup(c *call, id string) (group, error) { return seen(c, "Security Group", c.allGroups(), id) }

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
	return shown(c, where(c.allGroups(), func(g group) bool { return g.Revision > 0 || g.Project == cmp.Or(asked, c.project) }), c.describeGroup), nil
}

func showGroup(c *call, id string) (any, error) {
	g, err := getGroup(c, id)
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
	return ruleBody{c.standard(r.head), g.ID, direction, "IPv4", orNull(r.Protocol), orNull(r.Low), orNull(r.High), orNull(r.Peer), orNull(r.Group)}
}

func listRules(c *call) (list []any, err error) {
	for _, g := range where(c.allGroups(), func(g group) bool { return c.sees(g.Project) }) {
		list = append(list, convert(g.Rules, func(r rule) any { return c.describeRule(g, r) })...)
	}
	return list, nil
}

func getRule(c *call, id string) (group, rule, error) {
	for _, g := range c.allGroups() {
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
	m = match{Out: req.Direction == "egress", Group: req.Remote}
	if req.Protocol != nil {
		m.Protocol = strings.ToLower(fmt.Sprint(req.Protocol))
	}
	if a, err := netip.ParseAddr(req.Peer); err == nil {
		m.Peer = netip.PrefixFrom(a, a.BitLen())
	} else if m.Peer, _ = netip.ParsePrefix(req.Peer); req.Peer != "" && !m.Peer.IsValid() {
		return m, bad("Invalid input for remote_ip_prefix: %.50q.", req.Peer)
	}
	switch {
	case !m.Out && req.Direction != "ingress":
		return m, bad("The direction is ingress or egress.")
	case !strings.EqualFold(cmp.Or(req.Ethertype, "IPv4"), "IPv4") || m.Peer.Addr().Is6():
		return m, bad("The ethertype must be IPv4: a port with security groups has no IPv6.")
	case protocols[m.Protocol] == "":
		return m, bad("The rules of scstore know the protocols tcp, udp and icmp, or all together.")
	case req.Peer != "" && req.Remote != "":
		return m, bad("Only remote_ip_prefix or remote_group_id may be provided.")
	case req.Low == nil && req.High == nil:
		return m, nil
	}
	m.Low, m.High = int(*cmp.Or(req.Low, new(number))), int(*cmp.Or(req.High, new(number)))
	return m, m.checkPorts(req.Low != nil)
}

// checkPorts has the sentences of Neutron, which clients look for.
func (m match) checkPorts(hasLow bool) error {
	for _, p := range []int{m.Low, m.High} {
		if p < 0 || p >= 1<<16 {
			return bad("Invalid value for port %d.", p)
		}
	}
	switch icmp := protocols[m.Protocol] == "icmp"; {
	case icmp && m.Low > 255:
		return bad("Invalid value for ICMP type (port-range-min).")
	case icmp && m.High > 255:
		return bad("Invalid value for ICMP code (port-range-max).")
	case icmp && !hasLow:
		return bad("ICMP type (port-range-min) is missing.")
	case icmp:
		return bad("scstore cannot tell the types of ICMP apart. Allow all of ICMP, or none.")
	case protocols[m.Protocol] == "all":
		return bad("Ports need the protocol tcp or udp.")
	case m.Low == 0 || m.Low > m.High:
		return bad("For TCP/UDP protocols, port_range_min must be <= port_range_max, and not 0.")
	}
	return nil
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
		err = c.changes(g.Project)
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
