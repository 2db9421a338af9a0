package filter_test

import (
	"net/netip"
	"testing"

	"scstore"
	"scstore/net/filter"
)

func TestAllows_NoLowerRankOverridesADeny(t *testing.T) {
	const admin, tenant, unknown = scstore.RankClusterAdmin, scstore.RankOperator, scstore.RankUnknown
	subnet, peer := netip.MustParsePrefix("10.0.0.0/24"), netip.MustParseAddr("10.0.0.9")
	for _, c := range []struct {
		denies, allows scstore.Rank
		want           bool
	}{{admin, tenant, false}, {admin, admin, true}, {tenant, admin, true}, {tenant, tenant, true}, {unknown, tenant, true}, {admin, unknown, true}} {
		p := filter.Policy{Subnet: subnet, Protected: &filter.Protected{}, Rules: []filter.Rule{
			{Deny: true, Peer: subnet, By: c.denies}, {Peer: netip.PrefixFrom(peer, 32), By: c.allows},
		}}
		if got := p.Allows(false, 6, 22, peer); got != c.want {
			t.Errorf("%q denies a subnet, %q allows one address: %v", c.denies, c.allows, got)
		}
	}
}
