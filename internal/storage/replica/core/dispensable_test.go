package core_test

import (
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

func TestDispensable_OnlyOnceAnotherHostHasTakenThePart(t *testing.T) {
	type disks = []meta.DiskID
	head := scstore.Position{Fence: 2, Epoch: 5}
	for name, c := range map[string]struct {
		sites           []meta.SiteID
		choices, silent disks
		want            bool
	}{
		"not placed here":                 {[]meta.SiteID{"b"}, nil, disks{"next"}, true},
		"no holder of the head answers":   {[]meta.SiteID{"b"}, nil, disks{"owner", "next"}, false},
		"a neighbour has its part":        {[]meta.SiteID{"a"}, disks{"next"}, nil, true},
		"that neighbour is silent":        {[]meta.SiteID{"a"}, disks{"next"}, disks{"next"}, false},
		"the owner counts for the site":   {[]meta.SiteID{"a", "b"}, disks{"owner"}, nil, true},
		"the owner would be the only one": {[]meta.SiteID{"a"}, disks{"owner"}, nil, false},
	} {
		v := core.View{Disk: "me", Site: "a", Choices: c.choices, Placement: meta.Placement{Sites: c.sites}}
		v.Record.Head, v.Tenure.Holder = head, "owner"
		v.Replicas = []meta.Replica{{Disk: "me"}, {Disk: "next", Holds: []scstore.Position{head}}, {Disk: "owner", Holds: []scstore.Position{head}}}
		if got := v.Dispensable(func(d meta.DiskID) bool { return !slices.Contains(c.silent, d) }); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
