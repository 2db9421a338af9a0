package reuse

import (
	"math/rand/v2"
	"slices"
	"testing"

	"scstore"
)

func TestIndex_KeepsOnePlaceForEachProject(t *testing.T) {
	var x Index
	last := scstore.BlockIndex(scstore.MaxVolumeBytes/scstore.BlockSize - 1)
	x.Adder(scstore.VolumeID{1}, "shop")(7, last)
	x.Adder(scstore.VolumeID{2}, "shop")(7, 2)
	x.Adder(scstore.VolumeID{3}, "lab")(7, 3)
	want := []Place{{scstore.VolumeID{1}, last}, {scstore.VolumeID{3}, 3}}
	if got := x.find(nil, 7); !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
	x.forget(7, want[0])
	if got := x.find(nil, 7); !slices.Equal(got, want[1:]) {
		t.Errorf("found %v, want %v", got, want[1:])
	}
}

func TestIndex_StaysWithinItsMemory(t *testing.T) {
	x := Index{Entries: 1 << 15}
	add := x.Adder(scstore.VolumeID{1}, "")
	for _, c := range []struct{ added, found int }{{x.Entries / 4, x.Entries / 4 * 99 / 100}, {10 * x.Entries, x.Entries * 9 / 10}} {
		keys := rand.New(rand.NewPCG(uint64(c.added), 1))
		for n := range c.added {
			add(keys.Uint64(), scstore.BlockIndex(n))
		}
		keys, found := rand.New(rand.NewPCG(uint64(c.added), 1)), 0
		for range c.added {
			found += len(x.find(nil, keys.Uint64()))
		}
		if found < c.found || x.Bytes() > 12*x.Entries {
			t.Errorf("of %d blocks %d are found, in %d bytes", c.added, found, x.Bytes())
		}
	}
}

func TestGetter_StopsAskingWhileNothingIsFound(t *testing.T) {
	var g Getter
	asks := func(requests int) (n int) {
		for range requests {
			if g.worth(256) {
				n++
			}
		}
		return n
	}
	if first, later := asks(64), asks(80); first != 64 || later != 80/probeEvery {
		t.Errorf("%d of the first 64 requests ask, and %d of 80 later ones", first, later)
	}
	if g.found(256); asks(64) != 64 {
		t.Error("a find does not make it ask again")
	}
}
