package view

import (
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/listing"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

func TestStanding_NeedsTheListedKeyUnlessAnEarlierReleaseIsAMember(t *testing.T) {
	member := authority.Identity{Disk: scstore.StoreID{1}, Host: "member"}
	earlier := authority.Identity{Disk: scstore.StoreID{2}, Host: "earlier"}
	unknown := authority.Identity{Disk: scstore.StoreID{3}, Host: "unknown"}
	renamed := authority.Identity{Disk: member.Disk, Host: "renamed"}
	listed, other := authority.KeyID{1}, authority.KeyID{2}
	for _, c := range []struct {
		id           authority.Identity
		keys         []authority.KeyID
		alike, mixed quicnet.Standing // after the host of the earlier release was removed, and before
	}{
		{member, []authority.KeyID{listed}, quicnet.KeyListed, quicnet.KeyListed},
		{member, []authority.KeyID{other, listed}, quicnet.KeyListed, quicnet.KeyListed},
		{member, []authority.KeyID{other}, quicnet.KeyUnlisted, quicnet.KeyUnlisted},
		{renamed, []authority.KeyID{listed}, quicnet.KeyUnlisted, quicnet.KeyUnlisted},
		{unknown, []authority.KeyID{listed}, quicnet.KeyUnlisted, quicnet.KeyUntracked},
		{earlier, []authority.KeyID{other}, quicnet.KeyUntracked, quicnet.KeyUntracked}, // Allowed refuses it once it is removed.
	} {
		for state, want := range map[meta.HostState]quicnet.Standing{meta.HostRemoved: c.alike, meta.HostActive: c.mixed} {
			v := &View{Hosts: map[meta.HostID]meta.Host{}}
			for _, h := range []meta.Host{
				{Disk: member.Disk.Disk(), Name: member.Host, State: meta.HostActive, Fingerprint: listing.Admitted(meta.Host{}, listed)},
				{Disk: earlier.Disk.Disk(), Name: earlier.Host, State: state, Fingerprint: meta.Fingerprint{7}},
			} {
				v.Hosts[h.Disk] = h
			}
			if got := FromFile(v.Known()).standing(c.id, c.keys); got != want {
				t.Errorf("%s with %d keys, beside an earlier release in state %d: got %d, want %d", c.id.Host, len(c.keys), state, got,
					want)
			}
		}
	}
}
