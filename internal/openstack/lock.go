package openstack

import (
	"encoding/json"
	"net/http"

	"scstore"
	"scstore/consensus/meta"
)

func (c *call) rank(project string) scstore.Rank { return c.rights.Rank(c.rights.In(project)) }

func lock(on bool) actor {
	return func(c *call, s *instance, _ json.RawMessage) (any, error) {
		return nothing(c.servers.update(c, s.server, func(r *server) error {
			switch rank := c.rank(s.Project); {
			case on:
				r.Locked, r.LockedBy = true, max(r.LockedBy, rank)
			case rank < r.LockedBy:
				return fail(http.StatusForbidden, "A higher role has locked instance %s.", s.ID)
			default:
				r.Locked, r.LockedBy = false, scstore.RankUnknown
			}
			return nil
		}))
	}
}

// unrestricted returns an error if a higher role has restricted a server's VM or ports, which a rebuild replaces.
func (c *call) unrestricted(s *instance) error {
	var by scstore.Rank
	c.namespace(func(state *meta.State) { by = state.Schedules().Policy(s.Machine).By.Highest() })
	for _, k := range where(s.cards, func(k card) bool { return k.real != nil }) {
		by = max(by, k.real.RestrictedBy)
	}
	if by > c.rank(s.Project) {
		return fail(http.StatusForbidden, "A higher role has set a firewall or scheduler rule for instance %s, which this would remove.", s.ID)
	}
	return nil
}
