package meta_test

import (
	"cmp"
	"testing"

	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

func tie(holder meta.DiskID, volumes ...byte) meta.Tie {
	o := meta.Tie{Holder: holder}
	for _, n := range volumes {
		o.Volumes = append(o.Volumes, volumeID(n))
	}
	return o
}

// tiedState is sealedVM with a tie in place of the VM.
func tiedState(t testing.TB) *meta.State {
	return made(t, sealedVM(t), meta.RemoveVM{ID: vmID(1)}, meta.SetLevel{Level: meta.LevelTies}, tie(diskA, 1, 2))
}

func TestTie_HoldsUntilAVolumeLeavesTheOthers(t *testing.T) {
	s := reopen(t, tiedState(t))
	apply(t, s, tie(diskB, 1), meta.CodeHeld)
	apply(t, s, momentOf(s, 1), meta.CodeStale)
	sealAll(t, s, 1, 2)
	if handTo(t, s, diskB, 1, 2); len(s.Together(volumeID(1))) != 2 {
		t.Error("a move of both volumes has ended the tie")
	}
	if handTo(t, s, diskC, 2); s.Tied(volumeID(1)) != nil {
		t.Error("volumes at two hosts are tied")
	}
}

// tying is gentle with ties and the trash.
func (c *chaos) tying() meta.Op {
	switch c.pick(20) {
	case 0:
		volumes := [][]byte{{1}, {1, 2}, {1, 2}, {2, 3}, {1, 2, 3}}[c.pick(5)]
		return tie(cmp.Or(record(c.s, volumes[0]).Holder, diskA), volumes...)
	case 1:
		return c.past()
	}
	return c.gentle()
}

func TestChaos_PromisesHoldForTiedVolumes(t *testing.T) {
	seen, first := map[string]int{}, testkit.Seed(t)
	for n := range testkit.Cases(30, uint64(modelChecks/4)) {
		if err := historyFrom(t, tiedState(t), (*chaos).tying, first+n, seen); err != nil {
			t.Fatal(err)
		}
	}
	if seen["volumes.Tie"] == 0 || seen["a moment at a copy"] == 0 {
		t.Errorf("the histories have only %v", seen)
	}
}
