package health

import (
	"fmt"
	"slices"
	"strings"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// survival says the loss of which single site leaves a majority in every group, by the voters that answer now.
func survival(st cluster.Status) (out api.Survival) {
	hosts, sites := map[meta.DiskID]cluster.HostStatus{}, []meta.SiteID{}
	for _, h := range st.Hosts {
		if hosts[h.Disk] = h; h.State != meta.HostRemoved && !slices.Contains(sites, h.Site) {
			sites = append(sites, h.Site)
		}
	}
	slices.Sort(sites)
	out.Sites, out.Not = []string{}, []string{}
	var silent []string
	for _, site := range sites {
		if slices.ContainsFunc(st.Groups, func(g cluster.GroupStatus) bool {
			left := 0
			for _, d := range g.Voters {
				if h := hosts[d]; !h.Reachable {
					silent = append(silent, h.Name)
				} else if h.Site != site {
					left++
				}
			}
			return 2*left <= len(g.Voters)
		}) {
			out.Not = append(out.Not, string(site))
		} else {
			out.Sites = append(out.Sites, string(site))
		}
	}
	slices.Sort(silent)
	switch {
	case len(out.Not) == 0:
	case len(silent) > 0:
		out.Advice = fmt.Sprintf("start host %s, or replace it", strings.Join(slices.Compact(silent), " and "))
	case len(sites) == 1:
		out.Advice = "add a second site, and a witness at a third: scstore serve --witness"
	case len(sites) == 2:
		out.Advice = "add a third site; a witness will do: scstore serve --witness"
	default:
		out.Advice = "three sites need an active host without --spot, and a moment to give them a vote"
	}
	return out
}
