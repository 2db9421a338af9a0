package meta_test

import (
	"fmt"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

const diskA3, diskB2 meta.DiskID = "disk-a3", "disk-b2"

// inRoom gives volume n some local copies, and asynchronous ones at some sites.
func inRoom(n, local byte, sites ...meta.SiteID) meta.PlaceOnHosts {
	o := automatic(n, meta.ModeAsync, sites...)
	o.Placement.Local, o.Timing.DegradeMs = local, 5000
	return meta.PlaceOnHosts{Place: o}
}

func withExtra(o meta.PlaceVolume, sites ...meta.SiteID) meta.PlaceVolume {
	o.Placement.Extra = sites
	return o
}

// roomGroup has volume 1 at diskA, with a placement, and with its other two hosts of site A in the in-sync set.
func roomGroup(t testing.TB, place meta.Op) *meta.State {
	s := made(t, promisesGroup(t), meta.SetLevel{Level: meta.LevelHosts},
		meta.AdmitDisk{Disk: diskA3, Site: siteA}, meta.AdmitDisk{Disk: diskB2, Site: siteB}, place)
	for _, d := range []meta.DiskID{diskA, diskA2, diskA3, diskB} {
		restart(t, s, d)
	}
	return made(t, s, joinOf(s, diskA2), joinOf(s, diskA3))
}

func TestHosts_NeedTheirLevelAndTheirOperation(t *testing.T) {
	if r := promisesGroup(t).Apply(meta.Command{Op: inRoom(1, 3, siteB)}); r.Code == meta.CodeOK {
		t.Error("a group that earlier releases follow has taken local copies")
	}
	if err := (meta.Command{Op: inRoom(1, 3, siteB).Place}).Validate(); err == nil {
		t.Error("an operation that would drop the local copies is valid")
	}
}

func TestHosts_LocalCopiesFollowTheOwner(t *testing.T) {
	s := roomGroup(t, inRoom(1, 3, siteB))
	want := func(home, standIn meta.SiteID, inSync []meta.SiteID, sites ...meta.SiteID) {
		t.Helper()
		wantPlaced(t, s, fmt.Sprintf("%v %q %v", sites, standIn, inSync))
		if p, _ := reopen(t, s).PlacementOf(volumeID(1)); p.Home != home || p.CopiesAt(home, home) != 2 || p.ModeAt(home) != meta.ModeSync {
			t.Errorf("the placement is %+v, want two more copies in mode sync at %s", p, home)
		}
	}
	want(siteA, siteA, []meta.SiteID{siteA}, siteA, siteB)
	if s.Apply(meta.Command{Op: joinOf(s, diskB)}).Code == meta.CodeOK {
		t.Error("the distant copy has joined the in-sync set")
	}
	handTo(t, s, diskA2, 1)
	want(siteA, siteA, []meta.SiteID{siteA}, siteA, siteB)
	if !replicaAt(s, 1, diskA).Synced || !replicaAt(s, 1, diskA3).Synced {
		t.Errorf("a move within the room has changed the members: %+v", s.Replicas(volumeID(1)))
	}
	handTo(t, s, diskB, 1)
	want(siteB, siteA, nil, siteA, siteB)
	handTo(t, s, diskC, 1)
	want(siteC, siteC, nil, siteB, siteC)
}

func TestHosts_TheLastCopyOfAPlacementThatNeverDegradesStays(t *testing.T) {
	never := inRoom(1, 3, siteB)
	never.Timing.DegradeMs = 0
	s := roomGroup(t, never)
	apply(t, s, syncDisk(s, diskA2, false), meta.CodeOK)
	apply(t, s, syncDisk(s, diskA3, false), meta.CodeLastCopy)

	s = roomGroup(t, inRoom(1, 3, siteB))
	made(t, s, syncDisk(s, diskA2, false), syncDisk(s, diskA3, false))
}

func TestHosts_AFailoverIsRememberedUntilTheVolumeLeavesAgain(t *testing.T) {
	s := roomGroup(t, inRoom(1, 3, siteB))
	want := func(from meta.DiskID) {
		t.Helper()
		if got := reopen(t, s).DisplacedFrom(volumeID(1)); got != from {
			t.Errorf("the volume is displaced from %q, want %q", got, from)
		}
	}
	head := record(s, 1).Head
	promoteTo(t, s, diskB, 1, head)
	want(diskA)
	promoteTo(t, s, diskB2, 1, head)
	want(diskA)
	handTo(t, s, diskB, 1)
	want(diskA)
	handTo(t, s, diskA2, 1)
	want("")
	promoteTo(t, s, diskA3, 1, head)
	want(diskA2)
	handTo(t, s, diskA2, 1)
	want("")
}

func TestHosts_GoAlongToAnotherGroup(t *testing.T) {
	from := made(t, roomGroup(t, inRoom(1, 3, siteB)), meta.Freeze{ID: volumeID(1), To: 3, N: 1})
	exported, _ := from.Export(volumeID(1))
	to := made(t, meta.NewGroup(3), meta.SetLevel{Level: meta.LevelHosts})
	for d, site := range map[meta.DiskID]meta.SiteID{diskA: siteA, diskA2: siteA, diskA3: siteA, diskB: siteB} {
		made(t, to, meta.AdmitDisk{Disk: d, Site: site})
	}
	made(t, to, meta.Import{From: from.Group(), N: 1, Record: exported}, meta.Activate{ID: volumeID(1), N: 1})
	p, _ := reopen(t, to).PlacementOf(volumeID(1))
	if p.Local != 3 || !replicaAt(to, 1, diskA2).Synced || !replicaAt(to, 1, diskA3).Synced {
		t.Errorf("the volume has arrived with %+v and %+v", p, to.Replicas(volumeID(1)))
	}
}

// onHosts is gentle, with placements that count hosts, and with members that join.
func (c *chaos) onHosts() meta.Op {
	switch op := c.gentle().(type) {
	case meta.PlaceVolume:
		if op.Placement.IsZero() {
			return op
		}
		op.Placement.Local, op.Timing.DegradeMs = uint8(c.pick(4)), int64(c.pick(2))*5000
		if c.pick(3) == 0 {
			op.Placement.Extra = []meta.SiteID{c.site()}
		}
		return op.Entry()
	case meta.SyncDisk:
		if r, _ := c.s.Get(op.ID); op.Synced && r.Head != (scstore.Position{}) {
			return meta.JoinMember{ID: op.ID, Fence: op.Fence, Disk: op.Disk, Head: r.Head, OwnerBoot: 1, DiskBoot: 1}
		}
		return op
	default:
		return op
	}
}

func TestChaos_PlacementsOnHostsHoldInEveryState(t *testing.T) {
	seen, first := map[string]int{}, testkit.Seed(t)
	for n := range testkit.Cases(30, uint64(modelChecks/4)) {
		s := roomGroup(t, inRoom(1, 3, siteB))
		addVolume(t, s, 2)
		made(t, s, machine(1, 1, 2), inRoom(2, 3, siteB))
		made(t, s, accept(s, 1), accept(s, 2))
		draw := func(c *chaos) meta.Op {
			for _, r := range c.s.Records() {
				p, _ := c.s.PlacementOf(r.ID)
				isThere := func(copy meta.Replica) bool { return copy.Disk == r.Holder && copy.Site != "" && copy.Site != p.Home }
				if p.Local > 0 && slices.ContainsFunc(c.s.Replicas(r.ID), isThere) {
					t.Fatalf("seed %d: volume %v is at %s, and has the placement %+v", first+n, r.ID, r.Holder, p)
				}
			}
			return c.onHosts()
		}
		if err := historyFrom(t, s, draw, first+n, seen); err != nil {
			t.Fatal(err)
		}
	}
	for _, what := range []string{"volumes.PlaceOnHosts", "volumes.HandOff", "volumes.Succeed", "a copy in sync", "a moment at a copy"} {
		if seen[what] == 0 {
			t.Errorf("no history has %s", what)
		}
	}
}
