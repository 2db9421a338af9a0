package network

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Limits of security groups.
const (
	MaxGroups = 16  // of a port
	MaxRules  = 256 // of a group
)

// SecurityGroup is the record of a security group.
type SecurityGroup struct {
	cloud.Head
	Rules []rule
}

// groupTable has the records.
var groupTable = &cloud.Table[SecurityGroup]{Kind: "Security Group"}

// defaultGroup returns the group that every project has. It gets a record when it is first changed.
func defaultGroup(c *cloud.Call, project string) SecurityGroup {
	id := cloud.DerivedID("default group", c.ProjectID(project))
	if g, found := groupTable.Lookup(c, id); found {
		return g
	}
	at := func(id string) cloud.Head {
		return cloud.Head{ID: id, Project: project, Created: cloud.Epoch, Updated: cloud.Epoch}
	}
	g := SecurityGroup{at(id), []rule{{at(cloud.DerivedID(id, "out")), match{Out: true}}, {at(cloud.DerivedID(id, "in")), match{Group: id}}}}
	g.Name, g.Description = "default", "Default security group"
	return g
}

// AllGroups returns the groups of all projects (I1).
func AllGroups(c *cloud.Call) []SecurityGroup {
	list := slices.Clone(groupTable.All(c))
	for _, project := range c.ProjectNames() {
		if g := defaultGroup(c, project); g.Revision == 0 {
			list = append(list, g)
		}
	}
	return list
}

// getGroup returns a group that can be changed, and that ports can join.
func getGroup(c *cloud.Call, id string) (SecurityGroup, error) {
	g, err := cloud.Seen(c, "Security Group", AllGroups(c), id)
	if err == nil {
		return g, nil
	} else if _, unknown := cloud.Seen(c, "Security Group", shownGroups(c), id); unknown == nil {
		err = cloud.Fail(http.StatusForbidden, "This group stands for the native rules of a port. scstore net rule changes them.")
	}
	return g, err
}

// GroupNamed returns the group of a project with a name or an id, as Nova's requests have them.
func GroupNamed(c *cloud.Call, project, name string) (SecurityGroup, error) {
	list := seq.Where(AllGroups(c), func(g SecurityGroup) bool {
		return g.Project == cmp.Or(project, c.Project) && (g.ID == name || g.Name == name)
	})
	if len(list) > 1 {
		return SecurityGroup{}, cloud.Conflict("Several security groups have the name %.80s. Use an id.", name)
	} else if len(list) == 0 {
		return SecurityGroup{}, cloud.Missing("Security Group", name)
	}
	return list[0], nil
}

type groupBody struct {
	standard
	Stateful bool  `json:"stateful"`
	Shared   bool  `json:"shared"`
	Rules    []any `json:"security_group_rules"`
}

func describeGroup(c *cloud.Call, g SecurityGroup) any {
	return groupBody{standard: standardOf(c, g.Head), Stateful: true, Rules: seq.Map(g.Rules, func(r rule) any { return describeRule(c, g, r) })}
}

// listGroups leaves out the untouched default groups of other projects, because an admin could not name its own, and
// the groups for native rules. A query that names their project or their id finds them.
func listGroups(c *cloud.Call) ([]any, error) {
	if !cloud.Unset(c.Query["id"]) {
		return shown(c, shownGroups(c), cloud.Bind(c, describeGroup)), nil
	}
	asked := seq.Map(slices.Concat(c.Query["project_id"], c.Query["tenant_id"]), c.ProjectName)
	return shown(c, seq.Where(AllGroups(c), func(g SecurityGroup) bool {
		return g.Revision > 0 || g.Project == c.Project || slices.Contains(asked, g.Project)
	}), cloud.Bind(c, describeGroup)), nil
}

func showGroup(c *cloud.Call, id string) (any, error) {
	g, err := cloud.Seen(c, "Security Group", shownGroups(c), id)
	return describeGroup(c, g), err
}

func changeGroup(c *cloud.Call, g *SecurityGroup, body json.RawMessage) error {
	req := struct {
		cloud.Common
		Stateful cloud.Flag `json:"stateful"`
	}{Stateful: true}
	was := g.Name == "default"
	err := cloud.Decode(body, &req)
	if err == nil {
		err = req.Apply(c, &g.Head)
	}
	switch {
	case err != nil:
		return err
	case !bool(req.Stateful):
		return cloud.Bad("The rules of scstore are stateful.")
	case was != strings.EqualFold(g.Name, "default"):
		return cloud.Conflict("Default security group already exists, and keeps its name.")
	}
	return nil
}

func createGroup(c *cloud.Call, body json.RawMessage) (string, error) {
	g := SecurityGroup{Head: c.NewHead("")}
	if err := changeGroup(c, &g, body); err != nil {
		return "", err
	}
	g.Rules = []rule{{c.NewHead(""), match{Out: true}}}
	return g.ID, groupTable.Add(c, g)
}

func updateGroup(c *cloud.Call, body json.RawMessage) error {
	g, err := cloud.Owned(c, getGroup, c.ID())
	if err == nil {
		_, err = groupTable.Update(c, g, func(g *SecurityGroup) error { return changeGroup(c, g, body) })
	}
	return err
}

func deleteGroup(c *cloud.Call, id string) error {
	g, err := cloud.Owned(c, getGroup, id)
	switch {
	case err != nil:
		return err
	case g.Name == "default" && !c.IsAdmin(): // for an admin it begins anew
		return cloud.Conflict("The default security group stays.")
	case slices.ContainsFunc(PortTable.All(c), func(p Port) bool { return slices.Contains(p.Groups, id) }):
		return &cloud.Fault{Status: http.StatusConflict, Kind: "SecurityGroupInUse", Message: "Ports are in the security group."}
	}
	names := func(r rule) bool { return r.Group == id }
	for _, other := range seq.Where(groupTable.All(c), func(o SecurityGroup) bool { return o.ID != id && slices.ContainsFunc(o.Rules, names) }) {
		if _, err := groupTable.Update(c, other, func(o *SecurityGroup) error { o.Rules = slices.DeleteFunc(o.Rules, names); return nil }); cloud.Gone(err) != nil {
			return err
		}
	}
	return groupTable.Remove(c, id)
}
