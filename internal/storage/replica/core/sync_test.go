package core

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

func sites(list string) (all []meta.SiteID) {
	for site := range strings.FieldsSeq(list) {
		all = append(all, meta.SiteID(site))
	}
	return all
}

// mirrored is the view of disk a1, which owns a volume with mode sync at 1.5. A copy is its disk and its epoch, then s
// if flushes wait for it, and u if it is unreliable.
func mirrored(placed, inSync, copies string) View {
	v := volume("a1")
	v.Disk, v.Site, v.Promises = "a1", "a", true
	v.Placement, v.InSync = meta.Placement{Mode: meta.ModeSync, Sites: sites(placed)}, sites(inSync)
	for c := range strings.FieldsSeq("a1:5 " + copies) {
		has := at(1, scstore.Epoch(c[3]-'0'))
		v.Replicas = append(v.Replicas, meta.Replica{
			Disk: meta.DiskID(c[:2]), Site: meta.SiteID(c[:1]), Complete: has, Holds: []scstore.Position{has},
			Synced: strings.Contains(c, "s"), Unreliable: strings.Contains(c, "u"),
		})
	}
	return v
}

func TestMirrors_JoinAndLeave(t *testing.T) {
	for name, c := range map[string]struct {
		view View
		want string // the members, those that should join, and those that should leave
	}{
		"no copy yet":                  {mirrored("b", "", ""), "[] [] []"},
		"the newest copy joins":        {mirrored("b", "", "b1:4 b2:5"), "[] [{b b2}] []"},
		"a member stays":               {mirrored("b", "b", "b1:4s b2:5"), "[{b b1}] [] []"},
		"a neighbour joins first":      {mirrored("b", "b", "b1:5su b2:4"), "[{b b1}] [{b b2}] []"},
		"then the dead one leaves":     {mirrored("b", "b", "b1:5su b2:5s"), "[{b b1} {b b2}] [] [{b b1}]"},
		"a whole site gets a disk":     {mirrored("b", "b", "b1:5"), "[{b }] [{b b1}] []"},
		"the owner's site is its own":  {mirrored("a b", "", "a2:5 b1:5"), "[] [{a } {b b1}] []"},
		"one site needs a neighbour":   {mirrored("a", "a", "a2:5"), "[] [{a a2}] []"},
		"two sites need no neighbours": {mirrored("a b", "a b", "a2:5s b1:5s"), "[{a a2} {b b1}] [] [{a a2}]"},
	} {
		if got := fmt.Sprint(c.view.Mirrors(), c.view.Joiners(nil), c.view.Surplus(nil)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
	earlier := mirrored("a b", "", "b1:5")
	if earlier.Promises = false; fmt.Sprint(earlier.Joiners(nil)) != "[{a } {b }]" {
		t.Errorf("below its level, %v should join", earlier.Joiners(nil))
	}
}

func TestFlushed_WaitsForEachMember(t *testing.T) {
	borrows := mirrored("b", "b", "b1:5s")
	borrows.Tethers, borrows.Replicas[0].Holds = []scstore.Position{at(1, 5)}, nil
	promoted := borrows
	promoted.Forks = []meta.Fork{{Fence: 1}}
	for name, c := range map[string]struct {
		view View
		told Confirmed
		want bool
	}{
		"by the log":                    {mirrored("b", "b", "b1:5s"), nil, true},
		"by its own word":               {mirrored("b", "b", "b1:4s"), Confirmed{"b1": {at(1, 5)}}, true},
		"its word is not committed":     {mirrored("b", "b", "b1:4s"), Confirmed{"b1": {at(1, 4), at(2, 6)}}, false},
		"an earlier word is committed":  {mirrored("b", "b", "b1:4s"), Confirmed{"b1": {at(1, 5), at(2, 6)}}, true},
		"a neighbour does not count":    {mirrored("b", "b", "b1:4s b2:5"), nil, false},
		"it does in a whole site":       {mirrored("b", "b", "b1:4 b2:5"), nil, true},
		"one of two sites":              {mirrored("b c", "b c", "b1:5s c1:4s"), nil, false},
		"within the owner's site":       {mirrored("a", "a", "a2:4s"), nil, false},
		"no member":                     {mirrored("b", "", "b1:4"), nil, true},
		"one site has a part of it":     {borrows, nil, false},
		"there is no other site either": {promoted, nil, true},
	} {
		if got := c.view.Flushed(at(1, 5), c.told); got != c.want || c.view.Flushed(at(2, 6), Confirmed{"b1": {at(2, 6)}}) {
			t.Errorf("%s: got %v; or a flush is answered before its commit", name, got)
		}
	}
}

func TestConfirmed_KeepsTheNewestCommittedAnswerAndLaterOnes(t *testing.T) {
	told := Confirmed{}
	for _, epoch := range []scstore.Epoch{2, 8, 4, 6, 3, 8} {
		told.Add("b1", at(1, epoch), at(1, 5))
	}
	if want := []scstore.Position{at(1, 4), at(1, 6), at(1, 8)}; !slices.Equal(told["b1"], want) {
		t.Errorf("got %v, want %v", told["b1"], want)
	}
}

// Proposals to leave arrive late. So it must not depend on the replies of the moment which member is surplus.
func TestSurplus_LeavesEachOtherSiteAMember(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 3))
	for range 1000 {
		copies, disks := "", []meta.DiskID{"b1", "b2", "b3"}
		for _, d := range disks {
			copies += fmt.Sprintf("%s:%d%s ", d, 3+random.IntN(3), []string{"", "s", "u", "su"}[random.IntN(4)])
		}
		v := mirrored("b", "b", copies)
		left := v.Mirrors()
		for _, d := range disks {
			told := Confirmed{d: {at(2, 6)}}
			left = slices.DeleteFunc(left, func(m Mirror) bool { return slices.Contains(v.Surplus(told), m) })
			if joiners := v.Joiners(told); len(left) == 0 || len(joiners) > 1 || len(joiners) == 1 && slices.Contains(v.Mirrors(), joiners[0]) {
				t.Fatalf("of %s, %v stay and %v join", copies, left, joiners)
			}
		}
	}
}
