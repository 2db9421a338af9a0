package protocol

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/testkit"
)

// later is a position that is not committed.
var later = scstore.Position{Fence: 2, Epoch: 6}

func sites(list string) (all []meta.SiteID) {
	for site := range strings.FieldsSeq(list) {
		all = append(all, meta.SiteID(site))
	}
	return all
}

// mirrored is the view of disk a1, which owns a volume with mode sync at 1.5. A copy is its disk and its epoch, then s
// if flushes wait for it, and u if it is unreliable.
func mirrored(placed, inSync, held string) core.View {
	v := *situation{committed: 5}.view("a1")
	v.Tenure.Fence, v.Replicas = 2, nil
	v.Placement, v.InSync = meta.Placement{Mode: meta.ModeSync, Sites: sites(placed)}, sites(inSync)
	for c := range strings.FieldsSeq("a1:5 " + held) {
		has := at(scstore.Epoch(c[3] - '0'))
		v.Replicas = append(v.Replicas, meta.Replica{
			Disk: meta.DiskID(c[:2]), Site: meta.SiteID(c[:1]), Complete: has, Holds: []scstore.Position{has},
			Synced: strings.Contains(c, "s"), Unreliable: strings.Contains(c, "u"),
		})
	}
	return v
}

func TestMirrors_JoinAndLeave(t *testing.T) {
	for name, c := range map[string]struct {
		view core.View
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
		known := copies{view: &c.view}
		if got := fmt.Sprint(known.members(), known.joiners(), known.surplus()); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
	earlier := mirrored("a b", "", "b1:5")
	if earlier.Promises = false; fmt.Sprint(copies{view: &earlier}.joiners()) != "[{a } {b }]" {
		t.Errorf("below its level, %v should join", copies{view: &earlier}.joiners())
	}
}

func TestMayAnswerFlush_WaitsForEachMember(t *testing.T) {
	tethered := mirrored("b", "b", "b1:5s")
	tethered.Tethers, tethered.Replicas[0].Holds = []scstore.Position{at(5)}, nil
	promoted := tethered
	promoted.Forks = []meta.Fork{{Fence: 1}}
	for name, c := range map[string]struct {
		view core.View
		told core.Confirmed
		want bool
	}{
		"by the log":                    {mirrored("b", "b", "b1:5s"), nil, true},
		"by its own word":               {mirrored("b", "b", "b1:4s"), core.Confirmed{"b1": {at(5)}}, true},
		"its word is not committed":     {mirrored("b", "b", "b1:4s"), core.Confirmed{"b1": {at(4), later}}, false},
		"an earlier word is committed":  {mirrored("b", "b", "b1:4s"), core.Confirmed{"b1": {at(5), later}}, true},
		"a neighbour does not count":    {mirrored("b", "b", "b1:4s b2:5"), nil, false},
		"it does in a whole site":       {mirrored("b", "b", "b1:4 b2:5"), nil, true},
		"one of two sites":              {mirrored("b c", "b c", "b1:5s c1:4s"), nil, false},
		"within the owner's site":       {mirrored("a", "a", "a2:4s"), nil, false},
		"no member":                     {mirrored("b", "", "b1:4"), nil, true},
		"one site has a part of it":     {tethered, nil, false},
		"there is no other site either": {promoted, nil, true},
	} {
		early := MayAnswerFlush(&c.view, later, core.Confirmed{"b1": {later}}, NoBug)
		if got := MayAnswerFlush(&c.view, at(5), c.told, NoBug); got != c.want || early {
			t.Errorf("%s: got %v; or a flush is answered before its commit", name, got)
		}
	}
}

// Proposals to leave arrive late. So it must not depend on the replies of the moment which member is surplus.
func TestSurplus_LeavesEachOtherSiteAMember(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 3))
	for range 1000 {
		held, disks := "", []meta.DiskID{"b1", "b2", "b3"}
		for _, d := range disks {
			held += fmt.Sprintf("%s:%d%s ", d, 3+random.IntN(3), []string{"", "s", "u", "su"}[random.IntN(4)])
		}
		v := mirrored("b", "b", held)
		left := copies{view: &v}.members()
		for _, d := range disks {
			known := copies{&v, core.Confirmed{d: {later}}}
			left = slices.DeleteFunc(left, func(m Mirror) bool { return slices.Contains(known.surplus(), m) })
			joiners := known.joiners()
			if len(left) == 0 || len(joiners) > 1 || len(joiners) == 1 && slices.Contains(known.members(), joiners[0]) {
				t.Fatalf("of %s, %v stay and %v join", held, left, joiners)
			}
		}
	}
}
