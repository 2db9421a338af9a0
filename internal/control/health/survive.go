package health

import (
	"fmt"
	"slices"
	"strings"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
)

// survival says the loss of which single site, and of which single host, leaves a majority in every group, by the
// voters that answer now.
func survival(st cluster.Status) api.Survival {
	out := api.Survival{Sites: []string{}, Not: []string{}, Hosts: []string{}, NotHosts: []string{}}
	hosts := map[meta.DiskID]cluster.HostStatus{}
	var sites []meta.SiteID
	var silent, drained []string
	for _, h := range st.Hosts {
		hosts[h.Disk] = h
	}
	survives := func(lost func(cluster.HostStatus) bool) bool {
		return !slices.ContainsFunc(st.Groups, func(g cluster.GroupStatus) bool {
			left := slices.DeleteFunc(slices.Clone(g.Voters), func(d meta.DiskID) bool { return !hosts[d].Answers() || lost(hosts[d]) })
			return !g.Majority || 2*len(left) <= len(g.Voters)
		})
	}
	for _, h := range st.Hosts {
		if h.State == meta.HostRemoved {
			continue
		}
		sites = append(sites, h.Site)
		if h.Mark.Kind == meta.MarkLeaving {
			drained = append(drained, h.Name)
		}
		if !h.Answers() && slices.ContainsFunc(st.Groups, func(g cluster.GroupStatus) bool { return slices.Contains(g.Voters, h.Disk) }) {
			silent = append(silent, h.Name)
		}
		if survives(func(o cluster.HostStatus) bool { return o.Disk == h.Disk }) {
			out.Hosts = append(out.Hosts, h.Name)
		} else {
			out.NotHosts = append(out.NotHosts, h.Name)
		}
	}
	slices.Sort(sites)
	sites = slices.Compact(sites)
	for _, site := range sites {
		if survives(func(o cluster.HostStatus) bool { return o.Site == site }) {
			out.Sites = append(out.Sites, string(site))
		} else {
			out.Not = append(out.Not, string(site))
		}
	}
	forSites, forHosts := survivalAdvice(len(sites), silent, drained)
	if len(silent) == 0 && slices.ContainsFunc(st.Groups, func(g cluster.GroupStatus) bool { return !g.Majority }) {
		forSites, forHosts = noQuorumAdvice, noQuorumAdvice
	}
	if len(out.Not) > 0 {
		out.Advice = forSites
	}
	if len(out.NotHosts) > 0 {
		out.HostAdvice = forHosts
	}
	return out
}

// noQuorumAdvice is for the seconds in which a host has lost the quorum, but does not know yet which voters are silent.
const noQuorumAdvice = "restore the quorum first"

// survivalAdvice says how to survive the loss of any site, and of any host. silent are the voters that do not answer.
func survivalAdvice(sites int, silent, drained []string) (forSites, forHosts string) {
	forHosts = "you need three active hosts that are neither spot hosts nor being drained"
	if len(drained) > 0 {
		forHosts = fmt.Sprintf("host %s does not vote while it is drained: add another host, "+
			"or end the drain with scstore host drain %s --cancel", strings.Join(drained, " and "), shell.Operand(drained[0]))
	}
	witness := shell.Host().Command("--witness --join TOKEN")
	switch {
	case len(silent) > 0:
		forHosts = fmt.Sprintf("start host %s, or replace it", strings.Join(silent, " and "))
		if len(silent) > 1 {
			forHosts = fmt.Sprintf("start hosts %s, or replace them", strings.Join(silent, ", "))
		}
		return forHosts, forHosts
	case sites == 1:
		return "add a second site, and a witness at a third: " + witness, forHosts
	case sites == 2:
		return "add a third site; a witness will do: " + witness, forHosts
	case len(drained) > 0:
		return forHosts, forHosts
	}
	return "three sites each need an active host that is not a spot host; a new site takes a moment to get its vote", forHosts
}
