package core

import (
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

const self, other = meta.DiskID("self"), meta.DiskID("other")

func at(f scstore.Fence, e scstore.Epoch) scstore.Position {
	return scstore.Position{Fence: f, Epoch: e}
}

// volume is a view of a volume under fence 2, which began at 1.5. A report of this start, the
// third, was applied.
func volume(holder meta.DiskID) View {
	return View{
		Disk: self, Site: "here", Boot: 3, ID: scstore.VolumeID{1}, Reported: 3 << 32, Known: true, Live: true,
		Record: meta.Record{Kind: meta.KindVolume, Life: meta.Live, Head: at(1, 5), Fence: 2},
		Tenure: meta.Tenure{Holder: holder, Fence: 2, Phase: meta.PhaseNormal}, Start: at(1, 5),
		History: []meta.Point{{Position: at(1, 4)}, {Position: at(1, 5)}},
		Roots:   []meta.Root{{Kind: meta.RootHead, Position: at(1, 5)}},
		Grants:  []meta.Grant{{Fence: 1, Holder: other}, {Fence: 2, Holder: holder, Start: at(1, 5)}},
	}
}

func TestNext_IsTheStepThatTheStateAsksFor(t *testing.T) {
	revoked := volume("")
	revoked.Tenure.Phase = meta.PhaseRevoked
	revoked.Forks = []meta.Fork{{Fence: 1, Owner: self, Waiting: true}}
	renewed := volume(self)
	renewed.Grants[0].Holder = self
	old := volume(self)
	old.Reported = 2 << 32
	removed := volume("")
	removed.Live, removed.Record.Life = false, meta.Tombstone
	owner := Facts{Floor: 1, Fence: 1, Head: at(1, 5)}
	here := []scstore.Position{{}, at(1, 5)}
	for name, c := range map[string]struct {
		view  View
		facts Facts
		doing Doing
		marks []scstore.Position
		want  Step
	}{
		"a floor that is too low":                {view: volume(other), want: Refuse},
		"an owner whose fence went on":           {view: volume(other), facts: owner, want: Yield},
		"an owner whom a promote waits for":      {view: revoked, facts: owner, want: Surrender},
		"an owner that hands over":               {view: volume(other), facts: owner, doing: Doing{Source: true}, want: Stay},
		"an owner in doubt":                      {view: revoked, facts: Facts{Floor: 1, Fence: 1, Draining: &Draining{}}, want: Stay},
		"an owner that got the next fence, too":  {view: renewed, facts: owner, doing: Doing{Table: true}, marks: here, want: Adopt},
		"a copy that gets the fence":             {view: volume(self), facts: Facts{Floor: 1}, doing: Doing{Table: true}, marks: here, want: Adopt},
		"a copy that gets it, and is older":      {view: volume(self), facts: Facts{Floor: 1}, doing: Doing{Table: true}, marks: here[:1], want: Learn},
		"one that learns already":                {view: volume(self), facts: Facts{Floor: 1}, doing: Doing{Learning: 2}, want: Stay},
		"a fence that this host refuses":         {view: volume(self), facts: Facts{Floor: 2}, doing: Doing{Table: true}, marks: here, want: Stay},
		"nothing is here, and the state is old":  {view: old, facts: Facts{Floor: 1}, want: Stay},
		"a branch comes first":                   {view: volume(self), facts: Facts{Floor: 1, Left: []Leftover{{}}}, doing: Doing{Table: true}, marks: here, want: Stay},
		"facts in doubt":                         {view: volume(other), doing: Doing{Doubtful: true}, want: Stay},
		"a removed volume":                       {view: removed, facts: Facts{Floor: 2}, doing: Doing{Table: true}, want: Bury},
		"a removed volume with a fence that was": {view: removed, facts: Facts{Floor: 1}, want: Refuse},
	} {
		h := Here{Facts: &c.facts, Doing: c.doing, Role: RoleOf(&c.facts, c.doing), Marks: c.marks}
		if got := Next(&c.view, &h); got != c.want {
			t.Errorf("%s: step %d, want %d", name, got, c.want)
		}
	}
}
