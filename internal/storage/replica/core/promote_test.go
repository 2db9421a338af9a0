package core

import (
	"fmt"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// seal records the heads of both volumes as a moment.
func (g group) seal() {
	g.t.Helper()
	var o meta.SealMoment
	for _, r := range g.Records() {
		o.Volumes = append(o.Volumes, meta.Sealed{ID: r.ID, Fence: r.Fence, Position: r.Head})
	}
	g.do(o)
}

func (g group) revoke(volumes ...byte) {
	g.t.Helper()
	for _, n := range volumes {
		g.do(meta.Revoke{ID: id(n), Fence: g.record(n).Fence})
	}
}

func (g group) promote(n byte, to meta.DiskID, from scstore.Position) {
	g.t.Helper()
	g.do(meta.Promote{ID: id(n), Fence: g.record(n).Fence, Position: from, Holder: to})
}

// strand makes the owner lose the heads, which no other disk has.
func (g group) strand(volumes ...byte) {
	g.t.Helper()
	for _, n := range volumes {
		g.do(meta.Release{Disk: "a1", Seq: g.Reported("a1") + 1, ID: id(n), Position: g.record(n).Head, Lost: true})
	}
}

func TestChoose_GivesAllVolumesOfAMachineOneMoment(t *testing.T) {
	copies, all := []meta.DiskID{"b1", "c1"}, []meta.DiskID{"a1", "b1", "c1"}
	for name, c := range map[string]struct {
		before    func(g group)
		reachable []meta.DiskID
		want      string // for volume 2
	}{
		"the newest moment":                       {func(group) {}, copies, "1.2 true [c1]"},
		"the newest that is reachable":            {func(group) {}, copies[:1], "1.1 true [b1]"},
		"that of the first volume":                {func(g group) { g.revoke(1, 2); g.promote(1, "b1", at(1, 1)) }, copies, "1.1 true [b1]"},
		"none fits the first volume":              {func(g group) { g.revoke(1, 2); g.promote(1, "c1", at(1, 2)) }, copies[:1], "1.3 false [b1]"},
		"the owner is back":                       {func(g group) { g.revoke(1, 2) }, all, "1.4 false [a1]"},
		"the first volume has its head":           {func(g group) { g.revoke(1, 2); g.promote(1, "b1", at(1, 4)) }, all, "1.4 false [a1]"},
		"the owner is back after the first":       {func(g group) { g.revoke(1, 2); g.promote(1, "c1", at(1, 2)) }, all, "1.2 true [c1]"},
		"the owner is stranded":                   {func(g group) { g.strand(1, 2) }, all, "1.2 true [c1]"},
		"the stranded owner has got the first":    {func(g group) { g.strand(1, 2); g.revoke(1); g.promote(1, "a1", at(1, 2)) }, all, "1.2 true [c1]"},
		"the other volume stays at a later state": {func(g group) { g.strand(2) }, all, "1.3 false [b1]"},
	} {
		g := newGroup(t, 2, meta.Timing{LeaseMs: 5000})
		g.seal()
		g.fetch("b1", 1, 2)
		g.write(1, 2)
		g.seal()
		g.fetch("c1", 1, 2)
		g.write(1, 2)
		g.seal()
		g.fetch("b1", 2)
		g.do(meta.MarkAway{Disk: "b1", Away: true}, meta.MarkAway{Disk: "c1", Away: true}) // the owner keeps only its heads
		g.write(1, 2)
		g.seal()
		c.before(g)
		got := Choose(g.State, id(2), c.reachable, []scstore.Position{at(1, 3)})
		if text := fmt.Sprint(got.At, got.Moment, got.Disks); text != c.want || !got.Settled() {
			t.Errorf("%s: got %s, want %s; settled: %v", name, text, c.want, got.Settled())
		}
	}
}

func TestChoose_PrefersCopiesInSyncToAnOlderMoment(t *testing.T) {
	for members, want := range map[byte]string{0: "1.1 true [b1]", 1: "1.1 true [b1]", 2: "1.2 false [a2]"} {
		g := newGroup(t, 2, meta.Timing{LeaseMs: 5000})
		g.do(meta.SetLevel{Level: meta.LevelHosts}, meta.AdmitDisk{Disk: "a2", Site: "a"})
		room := meta.Placement{Sites: []meta.SiteID{"a", "b"}, Mode: meta.ModeAsync, Failover: meta.FailoverManual, Local: 2, Home: "a"}
		for n := byte(1); n <= 2; n++ {
			g.do(meta.PlaceVolume{ID: id(n), Placement: room, Timing: meta.Timing{DegradeMs: 5000}}.Entry())
		}
		g.seal()
		g.fetch("b1", 1, 2)
		g.write(1, 2)
		for n := byte(1); n <= members; n++ {
			const firstStart = 1 << 32 // A report has the number of its host's start in the upper half of its own.
			head, seq := g.record(n).Head, firstStart+uint64(n)
			g.do(meta.Complete{Disk: "a1", Seq: seq, ID: id(n), Position: head})
			g.do(meta.Complete{Disk: "a2", Seq: seq, ID: id(n), Position: head})
			g.do(meta.JoinMember{ID: id(n), Fence: 1, Disk: "a2", Head: head, OwnerBoot: 1, DiskBoot: 1})
		}
		got := Choose(g.State, id(1), []meta.DiskID{"a2", "b1"}, nil)
		if text := fmt.Sprint(got.At, got.Moment, got.Disks); text != want {
			t.Errorf("with %d volumes in sync: got %s, want %s", members, text, want)
		}
	}
}
