package view

import (
	"slices"

	"scstore/consensus/meta"
	"scstore/internal/cluster/listing"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

// standing looks up the keys that a peer has proved.
//
// Hosts of earlier releases change their keys without notice, and cannot tell this host about new members. Their own identities, and
// unknown ones, therefore need only the authority's signature for as long as there is such a host. It accepts that signature anyway.
func (v *View) standing(id authority.Identity, keys []authority.KeyID) quicnet.Standing {
	h, known := v.Hosts[id.Disk.Disk()]
	l, listed := listing.Of(h)
	switch {
	case known && h.Name != id.Host:
		return quicnet.KeyUnlisted
	case listed && slices.ContainsFunc(keys, func(key authority.KeyID) bool { return listing.KeyOf(key) == l.Key }):
		return quicnet.KeyListed
	case known && !listed, !known && len(v.Untracked()) > 0:
		return quicnet.KeyUntracked
	}
	return quicnet.KeyUnlisted
}

// Untracked returns the members that last ran a release without listings.
func (v *View) Untracked() []meta.Host {
	return slices.DeleteFunc(v.BySeniority(), func(h meta.Host) bool {
		_, listed := listing.Of(h)
		return listed
	})
}
