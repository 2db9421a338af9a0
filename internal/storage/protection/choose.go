package protection

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
)

// sameDistance is the round trip below which two sites are equally near: less is noise.
const sameDistance = 10 * time.Millisecond

// site is a site that has a host for copies.
type site struct {
	name    meta.SiteID
	hosts   int           // that can hold copies
	answers bool          // a host does whose disk is not full
	gone    bool          // all its hosts have been silent for long
	stable  bool          // it has a host that is neither leaving nor a spot instance
	room    int64         // the most data that one of its hosts can take
	rtt     time.Duration // from the owner's site; 0 if that is not known
}

// choice turns a policy into the placement of one volume.
type choice struct {
	id    scstore.VolumeID // spreads the copies over equal sites
	home  meta.SiteID      // of its owner
	now   placed
	bytes int64  // that a new copy takes; 0 if that is not known
	sites []site // that its rules allow
	// awaited says that a host of its stand-in's site has yet to join, as all must after a recovery.
	awaited bool
	// countsHosts says that all hosts know placements with several copies at one site.
	countsHosts bool
}

// resolve returns the placement for a policy. Where the present one fulfils the policy, it stays as it is.
func (c choice) resolve(p Policy, inherited bool) placed {
	next := placed{Placement: p.placement(p.Sites), timing: p.timing(), terms: meta.PlacementTerms{Inherited: inherited, Copies: p.Copies}}
	standIn, staying := c.now.terms.StandIn, c.now.staying()
	if standIn == c.home { // It is there for local copies, and is added again below if it still is.
		standIn, staying = "", without(staying, c.home)
	}
	hasStandIn := c.awaited || slices.ContainsFunc(c.sites, func(s site) bool { return s.name == standIn })
	switch {
	case p.Copies == 1:
	case p.Copies > 1:
		next.Sites = c.others(int(p.Copies - max(p.Local, 1)))
		if len(staying) > 0 && slices.Equal(next.Sites, without(staying, c.home)) {
			next.Sites, next.terms.StandIn = staying, standIn
		} else if len(next.Sites) == 0 { // a second host of its own site keeps the copy
			next.Sites = []meta.SiteID{c.home}
		}
	case slices.Equal(p.Sites, c.now.named()) && next.Copies() && hasStandIn:
		next.Sites, next.terms.StandIn = staying, standIn
	}
	next.Placement, next.terms.StandIn = next.WithOwnerAt(c.home, next.terms.StandIn)
	if c.countsHosts {
		next.Placement = c.addHosts(next.Placement, int(p.Copies))
	}
	return next
}

// addHosts gives sites further copies until a placement has a total number of them, or every host has one. Copies that exist stay where
// they are. Each other one goes to the site with the fewest, and of equal sites to the owner's, where it needs no WAN.
func (c choice) addHosts(p meta.Placement, total int) meta.Placement {
	has := func(s site) int {
		if s.name == c.home {
			return p.CopiesAt(s.name, c.home) + 1
		}
		return p.CopiesAt(s.name, c.home)
	}
	for former := slices.Clone(c.now.Extra); ; {
		open, placed := []site(nil), 0
		for _, s := range c.sites {
			if placed += min(has(s), s.hosts); has(s) > 0 && has(s) < s.hosts {
				open = append(open, s)
			}
		}
		if placed >= total || len(open) == 0 {
			return p
		}
		best := slices.MinFunc(open, func(a, b site) int {
			return cmp.Or(order.TrueFirst(slices.Contains(former, a.name), slices.Contains(former, b.name)), cmp.Compare(has(a), has(b)),
				order.TrueFirst(a.name == c.home, b.name == c.home), cmp.Compare(a.name, b.name))
		}).name
		if i := slices.Index(former, best); i >= 0 {
			former = slices.Delete(former, i, i+1)
		}
		p.Sites = slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(p.Sites), best))))
		p.Extra = slices.Sorted(slices.Values(append(p.Extra, best)))
	}
}

// others returns at most n sites besides the owner's, ascending. Those that have the copies keep them, unless they are
// gone and another site answers.
func (c choice) others(n int) (names []meta.SiteID) {
	list := slices.DeleteFunc(slices.Clone(c.sites), func(s site) bool { return s.name == c.home })
	has := func(s site) bool { return c.now.Copies() && slices.Contains(c.now.staying(), s.name) }
	slices.SortFunc(list, func(a, b site) int {
		return cmp.Or(order.TrueFirst(has(a) && !a.gone, has(b) && !b.gone), order.TrueFirst(a.answers, b.answers), order.TrueFirst(has(a), has(b)),
			order.TrueFirst(a.room >= c.bytes, b.room >= c.bytes), order.TrueFirst(a.stable, b.stable),
			cmp.Compare(a.rtt/sameDistance, b.rtt/sameDistance), cmp.Compare(c.hash(a), c.hash(b)))
	})
	for _, s := range list[:min(n, len(list))] {
		names = append(names, s.name)
	}
	slices.Sort(names)
	return names
}

func (c choice) hash(s site) uint64 {
	h := fnv.New64a()
	h.Write([]byte(s.name))
	h.Write(c.id[:])
	return h.Sum64() >> 16 // the lowest bits of this hash are poorly mixed
}
