package reuse

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"scstore"
)

// places returns those of all entries of a key.
func (x *Index) places(key uint64) (list []Place) {
	for _, l := range x.find(key) {
		list = append(list, l.places...)
	}
	return list
}

func TestIndex_KeepsOneEntryForEachProject(t *testing.T) {
	var x Index
	last := scstore.BlockIndex(scstore.MaxVolumeBytes/scstore.BlockSize - 1)
	want := []Place{{scstore.VolumeID{1}, last}, {scstore.VolumeID{2}, 2}, {scstore.VolumeID{3}, 3}}
	for i, project := range []string{"shop", "shop", "lab"} {
		x.Adder(want[i].Volume, project)(7, want[i].Block)
	}
	if got := x.places(7); !slices.Equal(got, want) || len(x.find(7)) != 2 {
		t.Errorf("found %v in %d entries, want %v", got, len(x.find(7)), want)
	}
	if x.Remove(want[0].Volume); !slices.Equal(x.places(7), want[1:]) {
		t.Errorf("found %v, want %v", x.places(7), want[1:])
	}
	if x.forget(7, x.find(7)[0].entry); !slices.Equal(x.places(7), want[2:]) {
		t.Errorf("found %v, want %v", x.places(7), want[2:])
	}
}

func TestIndex_AVolumeOutlivesAnyNumberOfRemovedOnes(t *testing.T) {
	var x Index
	stays := Place{scstore.VolumeID{0, 0, 1}, 5}
	for n := 1; n < 2*MaxVolumes; n++ {
		id := scstore.VolumeID{byte(n), byte(n >> 8)}
		x.Adder(id, "")(7, scstore.BlockIndex(n))
		if n == 1 {
			x.Adder(stays.Volume, "")(7, stays.Block)
		}
		x.Remove(id)
	}
	if got := x.places(7); !slices.Equal(got, []Place{stays}) {
		t.Errorf("found %v", got)
	}
}

func TestIndex_GrowsWithTheVolumesThatExist(t *testing.T) {
	var x Index
	keys, stays := rand.New(rand.NewPCG(1, 1)), scstore.VolumeID{0, 1}
	x.Adder(stays, "")(7, 0)
	first := 0
	for n := range byte(40) {
		id := scstore.VolumeID{n + 1}
		add := x.Adder(id, "")
		for block := range scstore.BlockIndex(10_000) {
			add(keys.Uint64(), block)
		}
		x.Remove(id)
		first = cmp.Or(first, x.Bytes())
	}
	if x.Bytes() > 4*first {
		t.Errorf("the index has %d bytes after one volume that came and went, and %d after forty", first, x.Bytes())
	}
	if x.Remove(stays); x.Bytes() != 0 {
		t.Errorf("the index has %d bytes without any volume", x.Bytes())
	}
}

func TestIndex_ABusyVolumeReplacesItsOwnEntries(t *testing.T) {
	x := Index{Entries: 1 << 14}
	image, busy := x.Adder(scstore.VolumeID{1}, ""), x.Adder(scstore.VolumeID{2}, "")
	keys, list := rand.New(rand.NewPCG(1, 1)), make([]uint64, x.Entries/8)
	for n := range list {
		list[n] = keys.Uint64()
		image(list[n], scstore.BlockIndex(n))
	}
	for n := range 10 * x.Entries {
		busy(keys.Uint64(), scstore.BlockIndex(n))
	}
	if lost := slices.DeleteFunc(list, func(key uint64) bool { return len(x.places(key)) > 0 }); len(lost) > x.Entries/8/20 {
		t.Errorf("%d blocks of the image are lost", len(lost))
	}
}

func TestTwins_AreRunsAndStayWithinTheirLimits(t *testing.T) {
	var all twins
	stays := func(uint16) bool { return false }
	for b := range scstore.BlockIndex(4 * groupBlocks) {
		all.link(spot{1, b}, spot{2, b + 3}, stays)
		all.link(spot{1, b}, spot{2, b + 3}, stays)
		all.link(spot{3, 0}, spot{4, b}, stays) // one block, again and again
	}
	if all.count != 4+twinsPerVolume {
		t.Errorf("%d runs", all.count)
	}
	for b := range scstore.BlockIndex(MaxTwins + 1000) {
		all.link(spot{5, 16 * b}, spot{6, b}, stays)
	}
	count := 0
	for _, list := range all.groups {
		count += len(list)
	}
	if count != all.count || count > MaxTwins || count < MaxTwins/2 {
		t.Errorf("%d runs, of which %d are counted", count, all.count)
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
			found += len(x.find(keys.Uint64()))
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
			if g.asking.worth(256, maxMissed) {
				n++
			}
		}
		return n
	}
	if first, later := asks(64), asks(80); first != 64 || later != 80/probeEvery {
		t.Errorf("%d of the first 64 requests ask, and %d of 80 later ones", first, later)
	}
	if g.asking.count(0, 256, maxMissed); asks(64) != 64 {
		t.Error("a find does not make it ask again")
	}
}
