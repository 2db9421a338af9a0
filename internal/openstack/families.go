package openstack

import (
	"net/http"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/asker"
)

// MaxFamily is how many servers a server group may have.
const MaxFamily = 16

// family is the record of a server group.
type family struct {
	head
	Policy string
	Rules  groupRules `json:",omitzero"`
}

func (f family) apart() bool { return strings.HasSuffix(f.Policy, "anti-affinity") }
func (f family) soft() bool  { return strings.HasPrefix(f.Policy, "soft-") }

func familyRoutes(r router) {
	r.get("/os-server-groups", func(c *call) (any, error) {
		if isTrue(c.query.Get("all_projects")) {
			c.query.Set("all_tenants", "1")
		}
		return searched(c, "server_groups", convert(visible(c, c.families.all()), c.describeFamily), append(byProject, "all_projects")...)
	})
	r.get("/os-server-groups/{id}", func(c *call) (any, error) {
		f, err := c.families.get(c, c.id())
		return object{"server_group": c.describeFamily(f)}, err
	})
	r.member("POST /os-server-groups", http.StatusOK, createFamily)
	r.member("DELETE /os-server-groups/{id}", http.StatusNoContent, deleteFamily)
}

// membersOf returns the servers of a group.
func (c *cloud) membersOf(f family) []server {
	return where(c.servers.all(), func(s server) bool { return s.Family == f.ID && f.ID != "" })
}

type groupRules struct {
	PerHost number `json:"max_server_per_host,omitempty"`
}

type familyBody struct {
	ID       string      `json:"id"`
	Name     string      `json:"name"`
	Policies []string    `json:"policies,omitempty"`
	Members  []string    `json:"members"`
	Metadata *struct{}   `json:"metadata,omitempty"`
	Policy   *string     `json:"policy,omitempty"`
	Rules    *groupRules `json:"rules,omitempty"`
	Project  *string     `json:"project_id,omitempty"`
	User     *string     `json:"user_id,omitempty"`
}

func (c *call) describeFamily(f family) familyBody {
	ids := convert(c.membersOf(f), func(s server) string { return s.ID })
	body := familyBody{ID: f.ID, Name: f.Name, Members: ids, Project: since(c, 13, c.ownerID(f.Project)), User: since(c, 13, f.Metadata["user"])}
	if body.Policy, body.Rules = since(c, 64, f.Policy), since(c, 64, f.Rules); body.Policy == nil {
		body.Policies, body.Metadata = []string{f.Policy}, &struct{}{}
	}
	return body
}

func createFamily(c *call) (any, error) {
	var req struct {
		Name     string     `json:"name"`
		Policies []string   `json:"policies"`
		Policy   string     `json:"policy"`
		Rules    groupRules `json:"rules"`
	}
	if err := c.read("server_group", &req); err != nil {
		return nil, err
	}
	f := family{c.newHead(req.Name), strings.Join(req.Policies, ",") + req.Policy, req.Rules}
	if n := f.Rules.PerHost; n != 0 && (n != 1 || f.Policy != "anti-affinity") {
		return nil, bad("The only rule is max_server_per_host=1, with the policy anti-affinity.")
	}
	if f.Metadata = map[string]string{"user": c.userID(c.user)}; !slices.Contains([]string{"affinity", "anti-affinity"}, strings.TrimPrefix(f.Policy, "soft-")) {
		return nil, bad("A server group has one policy: affinity, anti-affinity, soft-affinity or soft-anti-affinity.")
	}
	if err := checkText("name", f.Name, true); err != nil {
		return nil, err
	}
	return object{"server_group": c.describeFamily(f)}, c.families.add(c, f)
}

func deleteFamily(c *call) (any, error) {
	f, err := c.families.get(c, c.id())
	if err == nil {
		err = c.changes(f.Project)
	}
	if err != nil {
		return nil, err
	}
	for _, s := range where(c.membersOf(f), func(s server) bool { return s.VM != "" && !f.soft() }) {
		if err == nil {
			err = gone(c.relate(f, s.Machine, []string{}))
		}
	}
	if err != nil {
		return nil, err
	}
	return nil, c.families.remove(c, f.ID)
}

// relate sets the scheduler's rule for a machine of a group.
func (c *call) relate(f family, machine string, others []string) error {
	req := api.SetPolicy{Name: machine, Near: &others}
	if f.apart() {
		req.Near, req.Apart = nil, &others
	}
	rights := asker.RightsOf(c.ctx)
	rights.Lent = true // the group is the project's, whoever adds a server
	_, err := c.Service.SetPolicy(asker.As(c.ctx, c.user, rights), req)
	return err
}

// join tells the scheduler of a new machine in a group. A soft policy only counts when a server is built.
func (c *call) join(s *server) error {
	f, found := c.families.lookup(s.Family)
	others := where(c.membersOf(f), func(other server) bool { return other.ID != s.ID && other.VM != "" })
	if !found || f.soft() || len(others) == 0 {
		return nil
	}
	return c.relate(f, s.Machine, convert(others, func(other server) string { return other.Machine }))
}
