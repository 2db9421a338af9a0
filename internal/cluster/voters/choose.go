package voters

import (
	"cmp"
	"slices"

	"scstore/consensus/meta"
	"scstore/internal/base/order"
)

// Max is the most voters of a group.
const Max = 7

// minVoters is the smallest number of voters that survives the loss of one.
const minVoters = 3

// roomVoters survive the loss of two hosts at one site, as three copies there do.
const roomVoters = 5

// candidate is a host as choose sees it.
type candidate struct {
	meta.Host
	votes  bool // it has a vote now
	silent bool // it does not answer
}

// mayVote reports whether a host may get or keep a vote. A voter that is down keeps its vote, because it may only be
// restarting, but no host gets one while it is down.
func (h candidate) mayVote() bool {
	return h.State == meta.HostActive && !h.Spot && h.Mark.Kind != meta.MarkLeaving && (h.votes || !h.silent)
}

// choose returns the hosts that should vote, in ascending order; none if no host may. hosts are in the order of
// seniority, and first is the cluster's first site. docs/decisions/057-voters-by-site-then-host.md has the rule.
func choose(hosts []candidate, first meta.SiteID) []meta.HostID {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h candidate) bool { return !h.mayVote() })
	slices.SortStableFunc(hosts, func(a, b candidate) int {
		return cmp.Or(order.TrueFirst(a.votes, b.votes), order.TrueFirst(!a.silent, !b.silent))
	})
	if len(hosts) == 0 {
		return nil
	}
	if len(hosts) < minVoters { // two voters would stop at the loss of either
		return []meta.HostID{slices.MinFunc(hosts, func(a, b candidate) int {
			return cmp.Or(order.TrueFirst(!a.silent, !b.silent), order.TrueFirst(!a.Witness, !b.Witness),
				order.TrueFirst(a.Site == first, b.Site == first))
		}).Disk}
	}
	sites := bySite(hosts)
	if len(sites) == 2 {
		slices.SortStableFunc(sites, func(a, b []candidate) int {
			return cmp.Or(order.TrueFirst(a[0].Site == first, b[0].Site == first),
				order.TrueFirst(len(a) > 1 && a[1].votes, len(b) > 1 && b[1].votes))
		})
	}
	want := max(minVoters, min(len(sites), Max))
	if hasRoomForFive(sites, len(hosts)) {
		want = roomVoters
	}
	want -= 1 - want%2
	var voters []meta.HostID
	for round := 0; len(voters) < want; round++ {
		for _, site := range sites {
			if round < len(site) && len(voters) < want {
				voters = append(voters, site[round].Disk)
			}
		}
	}
	slices.Sort(voters)
	return voters
}

// hasRoomForFive reports whether one or two sites can have five voters, and leave the majority at the site where three voters have it. With
// more sites, one voter at each survives the loss of any hosts of one site already.
func hasRoomForFive(sites [][]candidate, hosts int) bool {
	return hosts >= roomVoters && len(sites) <= 2 && len(sites[0]) != 2
}

// bySite groups hosts by site, and keeps their order.
func bySite(hosts []candidate) (sites [][]candidate) {
	for _, h := range hosts {
		if i := slices.IndexFunc(sites, func(s []candidate) bool { return s[0].Site == h.Site }); i >= 0 {
			sites[i] = append(sites[i], h)
		} else {
			sites = append(sites, []candidate{h})
		}
	}
	return sites
}
