package compute

import (
	"encoding/json"
	"net/http"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

func rankIn(c *cloud.Call, project string) scstore.Rank { return c.Rights.Rank(c.Rights.In(project)) }

func setLock(on bool) serverAction {
	return func(c *cloud.Call, s *instance, _ json.RawMessage) (any, error) {
		return cloud.Nothing(serverTable.Update(c, s.server, func(r *server) error {
			switch rank := rankIn(c, s.Project); {
			case on:
				r.Locked, r.LockedBy = true, max(r.LockedBy, rank)
			case rank < r.LockedBy:
				return cloud.Fail(http.StatusForbidden, "A higher role has locked instance %s.", s.ID)
			default:
				r.Locked, r.LockedBy = false, scstore.RankUnknown
			}
			return nil
		}))
	}
}

// unrestricted returns an error if a higher role has restricted a server's VM or ports, which a rebuild replaces.
func unrestricted(c *cloud.Call, s *instance) error {
	var by scstore.Rank
	c.Namespace(func(state *meta.State) { by = state.Schedules().Policy(s.Machine).By.Highest() })
	for _, k := range seq.Where(s.cards, func(k attachedPort) bool { return k.Native != nil }) {
		by = max(by, k.Native.RestrictedBy)
	}
	if by > rankIn(c, s.Project) {
		return cloud.Fail(http.StatusForbidden, "A higher role has set a firewall or scheduler rule for instance %s, which this would remove.", s.ID)
	}
	return nil
}
