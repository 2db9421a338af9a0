package meta_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/settings"
)

// diskA2 is a neighbour of disk a.
const diskA2 = meta.DiskID("disk-d")

// automatic gives volume n automatic failover that may lose 8 s.
func automatic(n byte, mode meta.Mode, sites ...meta.SiteID) meta.PlaceVolume {
	o := meta.PlaceVolume{Protect: protect(n, 5000)}
	o.Placement.Mode, o.Placement.Sites, o.Timing.MaxLossMs = mode, sites, 8000
	return o
}

func withTerms(o meta.PlaceVolume, terms meta.PlacementTerms) meta.PlaceVolume {
	o.Terms = terms
	return o
}

func setting(n byte, tag settings.Tag, value string) meta.SetSetting {
	return meta.SetSetting{Of: volumeID(n), Tag: tag, Value: value}
}

// promiseOps has one operation of each kind.
var promiseOps = map[string]meta.Op{
	"place":     withTerms(automatic(1, meta.ModeSync, siteA, siteB), meta.PlacementTerms{Inherited: true, Copies: 2, StandIn: siteA}),
	"sync_disk": meta.SyncDisk{ID: volumeID(1), Fence: 2, Disk: diskB, Synced: true},
	"bound_lag": meta.BoundLag{ID: volumeID(1), Fence: 2, Disk: diskB, WithinMs: 4000, Revision: 3, Renewal: 7},
	"seal_moment": meta.SealMoment{Volumes: []meta.Sealed{
		{ID: volumeID(1), Fence: 1, Position: pos(1, 1)}, {ID: volumeID(2), Fence: 2, Position: pos(1, 3)},
	}},
	"take_over_if": meta.TakeOverIf{TakeOver: meta.TakeOver{ID: volumeID(1), Fence: 2, N: 7}, Words: 0xfedc_ba98_7654_3210},
	"mark_away":    meta.MarkAway{Disk: diskB, Away: true},
	"maintain":     meta.Maintain{Disk: diskA, Maintenance: meta.Maintenance{ForMs: 600_000, UntilMs: 1_800_000_600_000}},
	"flatten":      meta.Flatten{ID: volumeID(2), Fence: 1},
	"set_setting":  setting(2, meta.TagPlacement, `{"copies":2}`),

	"count_snapshots": accounts.CountSnapshots{Project: "prod", Counted: true},
}

// promisesGroup is volumeGroup at meta.LevelPromises, with a second disk at site a.
func promisesGroup(t testing.TB) *meta.State {
	return made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelPromises}, meta.AdmitDisk{Disk: diskA2, Site: siteA})
}

// promisesState has every field that meta.LevelPromises adds to a group of volumes.
func promisesState(t testing.TB) *meta.State {
	s := sealedVM(t)
	sealAll(t, s, 1, 2)
	fetch(t, s, diskB, 1, 2)
	write(t, s, 1, 2)
	sealAll(t, s, 1, 2)
	bound(t, s, 1, diskB, 4000)
	addVolume(t, s, 3)
	made(t, s, withTerms(automatic(3, meta.ModeSync, siteB), meta.PlacementTerms{Inherited: true, Copies: 2}))
	handTo(t, s, diskB, 3)
	return made(t, s, meta.MarkAway{Disk: diskC, Away: true}, promiseOps["maintain"])
}

// settingsState is a namespace in which a folder has two settings.
func settingsState(t testing.TB) *meta.State {
	return made(t, namesState(t), meta.SetLevel{Level: meta.LevelPromises}, setting(2, 7, "later"), promiseOps["set_setting"])
}

func record(s *meta.State, n byte) meta.Record {
	r, _ := s.Get(volumeID(n))
	return r
}

func replicaAt(s *meta.State, n byte, d meta.DiskID) meta.Replica {
	for _, r := range s.Replicas(volumeID(n)) {
		if r.Disk == d {
			return r
		}
	}
	return meta.Replica{}
}

// write commits one more epoch of each volume.
func write(t testing.TB, s *meta.State, volumes ...byte) {
	t.Helper()
	for _, n := range volumes {
		r := record(s, n)
		apply(t, s, commit(n, uint64(r.Fence), r.Head, uint64(r.Head.Epoch)+1), meta.CodeOK)
	}
}

// has reports that a disk has a position of volume n.
func has(t testing.TB, s *meta.State, d meta.DiskID, n byte, at scstore.Position) {
	t.Helper()
	apply(t, s, meta.Complete{Disk: d, Seq: s.Reported(d) + 1, ID: volumeID(n), Position: at}, meta.CodeOK)
}

// fetch reports that a disk has the heads of some volumes.
func fetch(t testing.TB, s *meta.State, d meta.DiskID, volumes ...byte) {
	t.Helper()
	for _, n := range volumes {
		has(t, s, d, n, record(s, n).Head)
	}
}

// handTo moves volumes without another epoch.
func handTo(t testing.TB, s *meta.State, to meta.DiskID, volumes ...byte) {
	t.Helper()
	move := intent(byte(s.Applied()), record(s, volumes[0]).Holder, to, volumes...)
	o := meta.HandOff{ID: move.ID, To: to}
	for _, n := range volumes {
		r := record(s, n)
		o.Volumes = append(o.Volumes, meta.Handed{ID: r.ID, Fence: r.Fence, Parent: r.Parent, Final: r.Head, Digest: r.Digest})
	}
	apply(t, s, move, meta.CodeOK)
	apply(t, s, o, meta.CodeOK)
}

// promoteTo gives volume n to a disk without the help of its owner.
func promoteTo(t testing.TB, s *meta.State, to meta.DiskID, n byte, at scstore.Position) {
	t.Helper()
	if r := record(s, n); r.Phase != meta.PhaseRevoked {
		apply(t, s, meta.Revoke{ID: r.ID, Fence: r.Fence}, meta.CodeOK)
	}
	apply(t, s, meta.Promote{ID: volumeID(n), Fence: record(s, n).Fence, Position: at, Holder: to}, meta.CodeOK)
}

func boundOf(s *meta.State, n byte, d meta.DiskID, withinMs int64) meta.BoundLag {
	r := record(s, n)
	return meta.BoundLag{ID: r.ID, Fence: r.Fence, Disk: d, WithinMs: withinMs, Revision: s.ProtectionOf(r.ID).Revision, Renewal: s.Session(r.Holder)}
}

func bound(t testing.TB, s *meta.State, n byte, d meta.DiskID, withinMs int64) {
	t.Helper()
	apply(t, s, boundOf(s, n, d, withinMs), meta.CodeOK)
}

func syncDisk(s *meta.State, d meta.DiskID, synced bool) meta.SyncDisk {
	return meta.SyncDisk{ID: volumeID(1), Fence: record(s, 1).Fence, Disk: d, Synced: synced}
}

// wantPlaced compares the sites of volume 1, its stand-in, and its in-sync set.
func wantPlaced(t *testing.T, s *meta.State, want string) {
	t.Helper()
	p, inSync := reopen(t, s).PlacementOf(volumeID(1))
	if got := fmt.Sprintf("%v %q %v", p.Sites, s.TermsOf(volumeID(1)).StandIn, inSync); got != want {
		t.Errorf("sites, stand-in and in-sync set: got %s, want %s", got, want)
	}
}

func TestPromises_NeedTheirLevel(t *testing.T) {
	for _, op := range promiseOps {
		for _, s := range []*meta.State{volumeGroup(t), namesState(t)} {
			apply(t, made(t, s, meta.SetLevel{Level: meta.LevelPromises - 1}), op, meta.CodeWrongGroup)
		}
	}
	s := made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelPromises - 1}, automatic(1, meta.ModeSync, siteB).Protect)
	handTo(t, s, diskB, 1)
	wantPlaced(t, s, `[ber] "" []`)
}

func TestStandIn_IsTheSiteThatAVolumeLeaves(t *testing.T) {
	for name, c := range map[string]struct {
		sites []meta.SiteID
		path  []meta.DiskID
		want  string
	}{
		"to the copy":           {[]meta.SiteID{siteB}, []meta.DiskID{diskB}, `[ams ber] "ams" []`},
		"there and back":        {[]meta.SiteID{siteB}, []meta.DiskID{diskB, diskA}, `[ber] "" []`},
		"back to a neighbour":   {[]meta.SiteID{siteB}, []meta.DiskID{diskB, diskA2}, `[ber] "" []`},
		"on to a third site":    {[]meta.SiteID{siteB}, []meta.DiskID{diskB, diskC}, `[ber] "" []`},
		"through a third site":  {[]meta.SiteID{siteB}, []meta.DiskID{diskC, diskB}, `[ber cph] "cph" []`},
		"between named sites":   {[]meta.SiteID{siteB, siteC}, []meta.DiskID{diskB, diskC}, `[ams ber cph] "ams" []`},
		"the owner's was named": {[]meta.SiteID{siteA, siteB}, []meta.DiskID{diskC, diskB}, `[ams ber] "" []`},
	} {
		for _, forced := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", forced), func(t *testing.T) {
				s := made(t, promisesGroup(t), automatic(1, meta.ModeAsync, c.sites...))
				for _, to := range c.path {
					if fetch(t, s, to, 1); forced {
						promoteTo(t, s, to, 1, pos(1, 1))
					} else {
						handTo(t, s, to, 1)
					}
				}
				wantPlaced(t, s, c.want)
			})
		}
	}
}

func TestStandIn_EndsWithTheLastDiskOfItsSite(t *testing.T) {
	for _, removedFirst := range []bool{false, true} {
		s := made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteB))
		fetch(t, s, diskB, 1)
		if removedFirst {
			made(t, s, meta.RemoveDisk{Disk: diskA}, meta.RemoveDisk{Disk: diskA2})
		}
		if promoteTo(t, s, diskB, 1, pos(1, 1)); !removedFirst {
			wantPlaced(t, made(t, s, meta.RemoveDisk{Disk: diskA}), `[ams ber] "ams" []`)
			made(t, s, meta.RemoveDisk{Disk: diskA2})
		}
		wantPlaced(t, s, `[ber] "" []`)
	}
}

func TestStandIn_FollowsAPromoteThatARecoveryHasInterrupted(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeAsync, siteB))
	fetch(t, s, diskB, 1)
	meta.Reincarnate(made(t, s, meta.Revoke{ID: volumeID(1), Fence: 1}), diskB)
	promoteTo(t, s, diskB, 1, pos(1, 1))
	wantPlaced(t, s, `[ams ber] "ams" []`)
}

func TestPlace_ADefaultYieldsToAPlacementOfItsOwn(t *testing.T) {
	s, inherited := promisesGroup(t), withTerms(automatic(1, meta.ModeAsync, siteB), meta.PlacementTerms{Inherited: true})
	if !s.Undecided(volumeID(1)) || made(t, s, inherited, inherited).CountUndecided() != 0 || !s.Inherits(volumeID(1)) {
		t.Errorf("%d volumes are undecided, and the terms are %+v", s.CountUndecided(), s.TermsOf(volumeID(1)))
	}
	apply(t, made(t, s, protect(1, 5000)), inherited, meta.CodeStale)
	none := meta.PlaceVolume{Terms: meta.PlacementTerms{Copies: 1},
		ID: volumeID(1)}
	apply(t, made(t, s, none), inherited, meta.CodeStale)
	if s = reopen(t, s); s.CountUndecided()+len(s.Promised()) != 0 || s.ProtectionOf(none.ID).LeaseMs != 0 {
		t.Errorf("with one copy: %d undecided, %v promised, %+v", s.CountUndecided(), s.Promised(), s.ProtectionOf(none.ID))
	}
}

func TestRegroup_TakesTheTermsAlong(t *testing.T) {
	id, o := volumeID(1), withTerms(automatic(1, meta.ModeAsync, siteB), meta.PlacementTerms{Inherited: true, Copies: 2})
	o.Placement.Failover, o.Timing = meta.FailoverManual, meta.Timing{}
	from, to := made(t, promisesGroup(t), o), thirdGroup(t)
	handTo(t, from, diskB, 1)
	exported, _ := made(t, from, meta.Freeze{ID: id, To: 3, N: 1}).Export(id)
	arrive := meta.Import{From: 2, N: 1, Record: exported}
	apply(t, to, arrive, meta.CodeInvalid) // it could not keep them yet
	made(t, to, meta.SetLevel{Level: meta.LevelPromises})
	apply(t, to, meta.Import{From: 2, N: 1, Record: strings.TrimSuffix(exported, "ams\x00") + "xyz\x00"}, meta.CodeInvalid)
	to = reopen(t, made(t, to, arrive, arrive, meta.Activate{ID: id, N: 1}))
	if got, want := to.TermsOf(id), (meta.PlacementTerms{Inherited: true, Copies: 2, StandIn: siteA}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestSyncDisk_NamesACopyThatHasTheHead(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteB))
	fetch(t, s, diskC, 1)
	apply(t, s, syncDisk(s, diskC, true), meta.CodeNotPlaced)
	fetch(t, s, diskB, 1)
	write(t, s, 1)
	apply(t, s, syncDisk(s, diskB, true), meta.CodeIncomplete)
	fetch(t, s, diskB, 1)
	wantPlaced(t, made(t, s, syncDisk(s, diskB, true)), `[ber] "" [ber]`)
	write(t, s, 1)
	apply(t, s, meta.Release{Disk: diskB, Seq: 9, ID: volumeID(1)}, meta.CodeLastCopy)
	wantPlaced(t, made(t, s, syncDisk(s, diskB, false)), `[ber] "" []`)
}

func TestHandOff_KeepsTheSourceInSyncOnlyIfItHasTheHead(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteA, siteB, siteC))
	handTo(t, s, diskB, 1)
	if wantPlaced(t, s, `[ams ber cph] "" [ams]`); !replicaAt(s, 1, diskA).Synced {
		t.Error("flushes do not wait for the source")
	}
	fetch(t, s, diskB, 1)
	made(t, s, meta.JoinInSync{ID: volumeID(1), Fence: 2, Site: siteB})
	write(t, s, 1)
	fetch(t, s, diskA, 1)
	made(t, s, meta.Snapshot{ID: volumeID(1), Name: "s", Position: pos(2, 2)})
	handTo(t, s, diskC, 1)
	write(t, s, 1)
	handTo(t, s, diskA, 1) // c has never had all of it
	wantPlaced(t, s, `[ams ber cph] "" [ams ber]`)

	s = made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteA, siteB))
	fetch(t, s, diskA2, 1)
	write(t, s, 1)
	made(t, s, meta.JoinInSync{ID: volumeID(1), Fence: 1, Site: siteA})
	handTo(t, s, diskA2, 1)
	made(t, s, syncDisk(s, diskA, false))
	write(t, s, 1)
	handTo(t, s, diskB, 1) // both disks of site a lack the last epoch, which may have been flushed
	wantPlaced(t, s, `[ams ber] "" []`)
}

func TestRemoveDisk_LeavesNoStaleNeighbourInSync(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteA, siteB), meta.JoinInSync{ID: volumeID(1), Fence: 1, Site: siteA})
	fetch(t, s, diskA2, 1)
	write(t, s, 1)
	wantPlaced(t, made(t, reopen(t, s), meta.RemoveDisk{Disk: diskA2}), `[ams ber] "" [ams]`)
	wantPlaced(t, made(t, s, meta.RemoveDisk{Disk: diskA}), `[ams ber] "" []`)
}

func TestBoundLag_IsLoweredOnlyBeforeTheNextRenewal(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeAsync, siteB), meta.Renew{Disk: diskA, N: 1})
	apply(t, s, boundOf(s, 1, diskB, 4000), meta.CodeIncomplete)
	fetch(t, s, diskB, 1)
	apply(t, s, boundOf(s, 1, diskB, 8001), meta.CodeNotAuto)
	low, high := boundOf(s, 1, diskB, 4000), boundOf(s, 1, diskB, 8000)
	made(t, s, low, meta.Renew{Disk: diskA, N: 2}, high)
	apply(t, s, low, meta.CodeRenewed)
	bound(t, s, 1, diskB, 0)
	apply(t, s, high, meta.CodeRenewed)
	old := boundOf(s, 1, diskB, 4000)
	apply(t, made(t, s, automatic(1, meta.ModeAsync, siteB)), old, meta.CodeStale)
}

func TestTakeOverIf_LeavesTheVolumeToAnOwnerThatHasTakenItsWordBack(t *testing.T) {
	for mode, say := range map[meta.Mode]func(s *meta.State, given bool){
		meta.ModeAsync: func(s *meta.State, given bool) { bound(t, s, 1, diskB, map[bool]int64{true: 4000}[given]) },
		meta.ModeSync:  func(s *meta.State, given bool) { made(t, s, syncDisk(s, diskB, given)) },
	} {
		s := made(t, promisesGroup(t), automatic(1, mode, siteB), meta.Renew{Disk: diskA, N: 1})
		made(t, s, meta.AcceptLease{ID: volumeID(1), Fence: 1, Revision: s.ProtectionOf(volumeID(1)).Revision})
		fetch(t, s, diskB, 1)
		say(s, true)
		decided := meta.TakeOverIf{TakeOver: takeOver(s, 1), Words: s.DigestWords(volumeID(1))}
		say(s, false)
		if apply(t, s, decided, meta.CodeStale); record(s, 1).Holder != diskA {
			t.Errorf("mode %v: the volume has lost its owner: %+v", mode, record(s, 1))
		}
		say(s, true)
		if s = made(t, reopen(t, s), decided); record(s, 1).Phase != meta.PhaseRevoked {
			t.Errorf("mode %v: the word holds again, and the volume is not taken: %+v", mode, record(s, 1))
		}
	}
}

// The digest is in the log, so hosts of different releases have to agree on it.
func TestTakeOverIf_KeepsItsDigest(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteB), meta.Renew{Disk: diskA, N: 1})
	fetch(t, s, diskB, 1)
	bound(t, made(t, s, syncDisk(s, diskB, true)), 1, diskB, 4000)
	if got := s.DigestWords(volumeID(1)); got != 0xeeb2837a46e1b562 {
		t.Errorf("the digest is %#x", got)
	}
}

func TestBoundLag_EndsWithWhatItIsAbout(t *testing.T) {
	for name, end := range map[string]func(*meta.State){
		"a placement": func(s *meta.State) { made(t, s, automatic(1, meta.ModeAsync, siteB)) },
		"a hand-off":  func(s *meta.State) { handTo(t, s, diskC, 1) },
		"a promote":   func(s *meta.State) { promoteTo(t, s, diskC, 1, pos(1, 2)) },
		"a recovery":  func(s *meta.State) { meta.Reincarnate(s, diskB) },
		"a loss": func(s *meta.State) {
			made(t, s, meta.Release{Disk: diskB, Seq: 9, ID: volumeID(1), Position: pos(1, 2), Lost: true})
		},
		"a release": func(s *meta.State) {
			made(t, s, meta.Release{Disk: diskB, Seq: 9, ID: volumeID(1), Position: pos(1, 2)})
		},
	} {
		s := made(t, promisesGroup(t), automatic(1, meta.ModeAsync, siteB), snapshotAt1("s"))
		fetch(t, s, diskB, 1)
		write(t, s, 1)
		fetch(t, s, diskB, 1)
		write(t, s, 1)
		bound(t, s, 1, diskB, 4000)
		if end(s); replicaAt(s, 1, diskB).WithinMs != 0 {
			t.Errorf("after %s: %+v", name, replicaAt(s, 1, diskB))
		}
	}
}

func TestMaintain_SuspendsTakeoversUntilItsLeaseEnds(t *testing.T) {
	s := made(t, promisesGroup(t), automatic(1, meta.ModeSync, siteB))
	made(t, s, accept(s, 1), promiseOps["maintain"], meta.Maintain{Disk: diskB, ForMs: 3_600_000})
	var timer meta.LeaseTimer
	timer.Due(s, 1, 0)
	late := meta.Expire{Lapses: timer.Due(s, 1, 10*time.Minute)}
	made(t, s, promiseOps["maintain"], late) // it was prolonged meanwhile
	apply(t, s, takeOver(s, 1), meta.CodeNotAuto)
	s = reopen(t, s)
	timer.Due(s, 2, 0)
	made(t, s, meta.Expire{Lapses: timer.Due(s, 2, 10*time.Minute)}, takeOver(s, 1))
	if got := s.MaintenanceOf(diskB).ForMs; got != 2_400_000 {
		t.Errorf("%d ms are left of another host's hour", got)
	}
}

func TestSettings_OfAVMEndWithItsName(t *testing.T) {
	set := meta.SetSetting{Of: meta.SettingsOfVM("prod/web1"), Tag: meta.TagLimit, Value: "a"}
	s := reopen(t, made(t, vmNames(t), meta.SetLevel{Level: meta.LevelPromises}, set))
	if got := s.Settings().Machines(); len(got) != 1 || got[set.Of] != "prod/web1" {
		t.Errorf("the VMs with settings: %v", got)
	}
	made(t, s, meta.UnnameVM{Name: "prod/web1", ID: vmID(1)})
	if got := s.Settings().Having(meta.TagLimit); len(got) != 0 {
		t.Errorf("%v are left", got)
	}
	apply(t, s, set, meta.CodeNoInode)
}

func TestSettings_ChangeOneFieldAndEndWithTheirInode(t *testing.T) {
	s, folder := made(t, settingsState(t), makeFolder(6, "test"), setting(6, meta.TagPlacement, "a"), setting(2, meta.TagPlacement, "")), volumeID(6)
	apply(t, s, setting(9, 1, "a"), meta.CodeNoInode)
	if got := s.Settings().Having(meta.TagPlacement); !slices.Equal(got, []scstore.VolumeID{folder}) || s.Settings().Value(volumeID(2), 7) != "later" {
		t.Errorf("%v have a placement, and the other field is %q", got, s.Settings().Value(volumeID(2), 7))
	}
	for tag := range settings.Tag(settings.MaxFields) {
		made(t, s, setting(6, tag+1, "b"))
	}
	apply(t, s, setting(6, 99, "b"), meta.CodeLimit)
	s = reopen(t, s)
	made(t, s, meta.Unlink{Folder: scstore.RootFolder, Name: "test", IsDir: true}, makeFolder(6, "test"))
	if got := s.Settings().Value(folder, meta.TagPlacement); got != "" {
		t.Errorf("a new folder has the setting %q", got)
	}
}

func TestCountSnapshots_LastsAsLongAsItsProject(t *testing.T) {
	project := accounts.SetProject{ID: accounts.ID{7}, Name: "prod"}
	s := made(t, settingsState(t), project, promiseOps["count_snapshots"], project)
	apply(t, s, accounts.CountSnapshots{Project: "none"}, meta.CodeNoName)
	s = reopen(t, s)
	if p, _ := s.Accounts().Project("prod"); !p.CountsSnapshots {
		t.Error("a change of the project, or a restart, has ended it")
	}
	made(t, s, accounts.RemoveProject{Name: "prod"}, project)
	if p, _ := s.Accounts().Project("prod"); p.CountsSnapshots {
		t.Error("a new project has it")
	}
}
