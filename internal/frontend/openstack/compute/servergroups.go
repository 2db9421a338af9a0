package compute

import (
	"net/http"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// MaxServerGroup is how many servers a server group may have.
const MaxServerGroup = 16

// serverGroup is the record of a server group.
type serverGroup struct {
	cloud.Head
	Policy string
	Rules  groupRules `json:",omitzero"`
}

// serverGroupTable has the records.
var serverGroupTable = &cloud.Table[serverGroup]{Kind: "Instance group"}

func (f serverGroup) apart() bool { return strings.HasSuffix(f.Policy, "anti-affinity") }

func (f serverGroup) soft() bool { return strings.HasPrefix(f.Policy, "soft-") }

func serverGroupRoutes(r cloud.Router) {
	r.Get("/os-server-groups", func(c *cloud.Call) (any, error) {
		if all, err := c.Truth("all_projects", false); err != nil {
			return nil, err
		} else if all {
			c.Query.Set("all_tenants", "1")
		}
		return cloud.Searched(c, "server_groups", seq.Map(cloud.Visible(c, serverGroupTable.All(c)), cloud.Bind(c, describeServerGroup)), append(cloud.ByProject, "all_projects")...)
	})
	r.Get("/os-server-groups/{id}", func(c *cloud.Call) (any, error) {
		f, err := serverGroupTable.Get(c, c.ID())
		return cloud.Object{"server_group": describeServerGroup(c, f)}, err
	})
	r.Member("POST /os-server-groups", http.StatusOK, createServerGroup)
	r.Member("DELETE /os-server-groups/{id}", http.StatusNoContent, deleteServerGroup)
}

// membersOf returns the servers of a group.
func membersOf(c *cloud.Call, f serverGroup) []server {
	return seq.Where(serverTable.All(c), func(s server) bool { return s.Family == f.ID && f.ID != "" })
}

type groupRules struct {
	PerHost cloud.Number `json:"max_server_per_host,omitempty"`
}

type serverGroupBody struct {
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

func describeServerGroup(c *cloud.Call, f serverGroup) serverGroupBody {
	ids := seq.Map(membersOf(c, f), func(s server) string { return s.ID })
	body := serverGroupBody{ID: f.ID, Name: f.Name, Members: ids, Project: cloud.Since(c, 13, c.OwnerID(f.Project)), User: cloud.Since(c, 13, f.Metadata["user"])}
	if body.Policy, body.Rules = cloud.Since(c, 64, f.Policy), cloud.Since(c, 64, f.Rules); body.Policy == nil {
		body.Policies, body.Metadata = []string{f.Policy}, &struct{}{}
	}
	return body
}

func createServerGroup(c *cloud.Call) (any, error) {
	var req struct {
		Name     string     `json:"name"`
		Policies []string   `json:"policies"`
		Policy   string     `json:"policy"`
		Rules    groupRules `json:"rules"`
	}
	if err := c.Read("server_group", &req); err != nil {
		return nil, err
	}
	f := serverGroup{c.NewHead(req.Name), strings.Join(req.Policies, ",") + req.Policy, req.Rules}
	if n := f.Rules.PerHost; n != 0 && (n != 1 || f.Policy != "anti-affinity") {
		return nil, cloud.Bad("The only rule is max_server_per_host=1, with the policy anti-affinity.")
	}
	if f.Metadata = map[string]string{"user": c.UserID(c.User)}; !slices.Contains([]string{"affinity", "anti-affinity"}, strings.TrimPrefix(f.Policy, "soft-")) {
		return nil, cloud.Bad("A server group has one policy: affinity, anti-affinity, soft-affinity or soft-anti-affinity.")
	}
	if err := cloud.CheckText("name", f.Name, true); err != nil {
		return nil, err
	}
	return cloud.Object{"server_group": describeServerGroup(c, f)}, serverGroupTable.Add(c, f)
}

func deleteServerGroup(c *cloud.Call) (any, error) {
	f, err := serverGroupTable.Get(c, c.ID())
	if err == nil {
		err = c.Changes(f.Project)
	}
	if err != nil {
		return nil, err
	}
	for _, s := range seq.Where(membersOf(c, f), func(s server) bool { return s.VM != "" && !f.soft() }) {
		if err == nil {
			err = cloud.Gone(setAffinity(c, f, s.Machine, []string{}))
		}
	}
	if err != nil {
		return nil, err
	}
	return nil, serverGroupTable.Remove(c, f.ID)
}

// setAffinity sets the scheduler's rule for a VM of a group.
func setAffinity(c *cloud.Call, f serverGroup, machine string, others []string) error {
	req := api.SetPolicy{Name: machine, Near: &others}
	if f.apart() {
		req.Near, req.Apart = nil, &others
	}
	rights := caller.RightsOf(c.Ctx)
	rights.Lent = true // the group is the project's, whoever adds a server
	_, err := c.Service.SetPolicy(caller.As(c.Ctx, c.User, rights), req)
	return err
}

// joinServerGroup tells the scheduler of a new VM in a group. A soft policy only counts when a server is built.
func joinServerGroup(c *cloud.Call, s *server) error {
	f, found := serverGroupTable.Lookup(c, s.Family)
	others := seq.Where(membersOf(c, f), func(other server) bool { return other.ID != s.ID && other.VM != "" })
	if !found || f.soft() || len(others) == 0 {
		return nil
	}
	return setAffinity(c, f, s.Machine, seq.Map(others, func(other server) string { return other.Machine }))
}
