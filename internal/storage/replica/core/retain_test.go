package core

import (
	"math/rand/v2"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

type positions = []scstore.Position

var (
	plenty = Pressure{}
	scarce = Pressure{Spare: true}
)

// history returns a view of a volume with the positions 1.1 to 1.5, and a host that has marks of all of them.
func history(holder meta.DiskID) (View, Here) {
	v, h := volume(holder), Here{Facts: &Facts{}, Table: true, Marks: positions{{}}}
	v.History = nil
	for epoch := range scstore.Epoch(5) {
		v.History, h.Holds, h.Marks = append(v.History, meta.Point{Position: at(1, epoch+1)}), append(h.Holds, at(1, epoch+1)), append(h.Marks, at(1, epoch+1))
	}
	if holder == self {
		h.Fence, h.Head = 2, at(1, 5)
	}
	h.Role = RoleOf(h.Facts, h.Doing)
	return v, h
}

func deaf(meta.DiskID) bool { return false }

func TestRetain_KeepsWhatAnythingNeeds(t *testing.T) {
	v, h := history(other)
	v.Roots = append([]meta.Root{{Kind: meta.RootSnapshot, Position: at(1, 1)}}, v.Roots...)
	h.Using, h.Reading = positions{at(1, 3)}, positions{at(1, 4)}
	if got := Retain(&v, &h, plenty).Unmark; !slices.Equal(got, positions{at(1, 2)}) {
		t.Errorf("got %v, want 1.2: 1.1 is a snapshot, 1.3 is in a transfer, 1.4 is read, 1.5 is the newest", got)
	}
	h.UnderWay = positions{at(1, 2)}
	if got := Retain(&v, &h, plenty).Unmark; len(got) > 0 {
		t.Errorf("got %v, and a report that names it is under way", got)
	}
	h.UnderWay, v.Reported = nil, 2<<32
	if got := Retain(&v, &h, scarce).Unmark; len(got) > 0 {
		t.Errorf("got %v by a state that may be old", got)
	}
}

func TestRetain_AFormerOwnerDoesNotKeepItsLastPositionForEver(t *testing.T) {
	v, h := history(other)
	h.Head = at(1, 2)
	if got := Retain(&v, &h, plenty).Unmark; !slices.Contains(got, at(1, 2)) {
		t.Errorf("only %v go", got)
	}
}

func TestRetain_ThePositionOfAnotherCopyGoesOnlyIfThatDoesNotFollow(t *testing.T) {
	there, elsewhere := []meta.SiteID{"here", "there"}, []meta.SiteID{"here"}
	for name, c := range map[string]struct {
		sites          []meta.SiteID
		silent, synced bool
		space          Pressure
		goes           bool
	}{
		"it follows":                         {sites: there, space: scarce},
		"it is off, and there is space":      {sites: there, silent: true, space: plenty},
		"it is off":                          {sites: there, silent: true, space: scarce, goes: true},
		"it is off, and flushes wait for it": {sites: there, silent: true, synced: true, space: scarce},
		"it is off, and not placed any more": {sites: elsewhere, silent: true, space: plenty, goes: true},
		"it was the owner":                   {space: plenty},
		"it was the owner, without space":    {space: scarce, goes: true},
	} {
		v, h := history(self)
		v.Replicas = []meta.Replica{{Disk: other, Site: "there", Complete: at(1, 2), Holds: positions{at(1, 2)}, Synced: c.synced}}
		if v.Placement.Sites = c.sites; c.sites != nil {
			v.Placement.Mode = meta.ModeAsync
		}
		if c.silent {
			h.Hears = deaf
		}
		if got := slices.Contains(Retain(&v, &h, c.space).Unmark, at(1, 2)); got != c.goes {
			t.Errorf("%s: the position goes: %v, want %v", name, got, c.goes)
		}
	}
}

func TestRetain_EvictsNoBlockOfACompletePosition(t *testing.T) {
	v, h := history(other)
	v.Placement = meta.Placement{Mode: meta.ModeLazy, Sites: []meta.SiteID{"here"}}
	h.Holds, h.Partial = positions{at(1, 3)}, at(1, 5)
	if got := Retain(&v, &h, scarce).Evict; !slices.Equal(got, positions{at(1, 5), at(1, 4)}) {
		t.Errorf("got %v, want the maps after 1.3, which may show blocks of all earlier ones", got)
	}
	h.Bases = positions{at(1, 5)}
	if got := Retain(&v, &h, scarce).Evict; len(got) > 0 {
		t.Errorf("got %v, and a clone here needs all blocks", got)
	}
}

// randomHost returns a host with random roots, copies, uses and placement.
func randomHost(rng *rand.Rand) (View, Here) {
	some := func() scstore.Position { return at(1, scstore.Epoch(1+rng.IntN(5))) }
	v, h := history([]meta.DiskID{self, other}[rng.IntN(2)])
	v.Placement = meta.Placement{Mode: []meta.Mode{meta.ModeAsync, meta.ModeLazy, meta.ModeSync}[rng.IntN(3)], Sites: []meta.SiteID{"here", "there"}[:rng.IntN(3)]}
	if v.Follows("here") && v.Placement.Mode != meta.ModeLazy {
		v.Choices = []meta.DiskID{self}
	}
	for range rng.IntN(4) {
		v.Roots = append(v.Roots, meta.Root{Kind: meta.RootKind(2 + rng.IntN(8)), Position: some(), Disk: []meta.DiskID{"", self, "third"}[rng.IntN(3)]})
	}
	slices.SortFunc(v.Roots, func(a, b meta.Root) int { return a.Position.Compare(b.Position) })
	v.Replicas = []meta.Replica{{Disk: other, Site: "there", Complete: at(1, 5), Holds: positions{at(1, 5)}}, {Disk: "third", Site: "far", Partial: some()}}
	h.Holds = slices.DeleteFunc(h.Holds, func(scstore.Position) bool { return rng.IntN(3) == 0 })
	h.Reading = positions{some()}[:rng.IntN(2)]
	h.Hears = func(d meta.DiskID) bool { return d == other }
	return v, h
}

func TestRetain_NoShortageTakesWhatGuestsUseOrPlacementsPromise(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 5000 {
		v, h := randomHost(rng)
		before, after := Retain(&v, &h, plenty), Retain(&v, &h, scarce)
		for _, k := range before.Keeps {
			if k.Priority > PrioritySpare && (!slices.Contains(after.Keeps, k) || slices.Contains(after.Unmark, k.At) || slices.Contains(after.Revoke, k.At)) {
				t.Fatalf("%+v goes: %+v\nview %+v\nhere %+v", k, after, v, h)
			}
		}
		if promised := h.Fence != 0 || PlacedWhole(&v, &h); promised && (!after.Wanted || len(after.Release)+len(after.Evict) > 0) {
			t.Fatalf("a promised copy goes: %+v\nview %+v\nhere %+v", after, v, h)
		}
		if len(h.Reading) > 0 && slices.Contains(after.Release, h.Reading[0]) {
			t.Fatalf("%s is read, and is released", h.Reading[0])
		}
	}
}

func TestRetain_AMomentThatAnotherCopyLacksGoesOnlyForAWriteThatHasWaited(t *testing.T) {
	overdue := scarce
	overdue.Lagging = true
	for name, c := range map[string]struct {
		space Pressure
		also  []meta.Root
		goes  bool
	}{
		"no write has waited":     {space: scarce},
		"a write has waited":      {space: overdue, goes: true},
		"it is the latest moment": {space: overdue, also: []meta.Root{{Kind: meta.RootMoment, Position: at(1, 2)}}},
		"a snapshot names it":     {space: overdue, also: []meta.Root{{Kind: meta.RootSnapshot, Position: at(1, 2)}}},
		"the copy has a lease":    {space: overdue, also: []meta.Root{{Kind: meta.RootJump, Position: at(1, 2), Disk: other}}},
	} {
		v, h := history(self)
		v.Roots = slices.Concat([]meta.Root{{Kind: meta.RootMoment, Position: at(1, 2), Disk: other}}, c.also, v.Roots)
		if got := slices.Contains(Retain(&v, &h, c.space).Revoke, at(1, 2)); got != c.goes {
			t.Errorf("%s: the moment goes: %v, want %v", name, got, c.goes)
		}
	}
}
