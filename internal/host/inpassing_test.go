package host

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// client returns the API of a host as its users have it, with the comparison of protections.
func (f *fleet) client(host string) *api.Client {
	c := api.NewClient(f.hosts[host].o.apiAddr)
	f.t.Cleanup(c.Close)
	return c
}

func neverDegrading(sites ...string) api.Placement {
	return api.Placement{Sites: sites, Mode: "sync", DegradeAfterMs: api.Never}
}

// flushPatience is how long a flush gets that must not be answered. A slow machine can only hide a fault.
const flushPatience = 2 * time.Second

// flushWaits writes a block at a host, and reports whether its flush stays unanswered.
func (f *fleet) flushWaits(host, name string) bool {
	c := f.hosts[host].dial(f.t, name)
	defer func() { _ = c.Close() }() // a request is open
	ctx, cancel := context.WithTimeout(f.t.Context(), flushPatience)
	defer cancel()
	return errors.Join(c.WriteAt(ctx, fill(99, scstore.BlockSize), 15*scstore.BlockSize, 0), c.Flush(ctx)) != nil && ctx.Err() != nil
}

// weakenings returns the events that say that a protection was weakened.
func (f *fleet) weakenings() (list []api.Event) {
	f.t.Helper()
	f.try(f.any().Events(f.t.Context(), api.EventFilter{}, func(e api.Event) error {
		if e.Fields["weakened"] != "" {
			list = append(list, e)
		}
		return nil
	}))
	return list
}

func (f *fleet) awaitWeakening(subject, text string) {
	f.t.Helper()
	testkit.Eventually(f.t, "an event about "+subject+" says "+text, func() bool {
		return slices.ContainsFunc(f.weakenings(), func(e api.Event) bool { return e.Subject == subject && strings.Contains(e.Text, text) })
	})
}

//test:slow
func TestInPassing_AnAttachedDiskStaysSynchronous(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	f.setDefault("db/", new(neverDegrading("b")))
	f.setDefault("cheap/", &api.Placement{Sites: []string{"b"}})
	disks := map[string]string{"plain": "db/one", "cheap/vm": "db/two", "guarded": "db/three"}
	for vm, disk := range disks {
		f.volume("a1", disk, api.Placement{})
		f.vmApartFrom(vm, disk)
	}
	sure(f.any().SetPlacement(ctx, "guarded", asyncWithFailover("b")))(t)
	f.off("b1")
	for vm, disk := range disks {
		said, err := f.client("c1").ChangeVM(ctx, vm, api.ChangeVM{Attach: []string{disk}, DryRun: true})
		if err != nil || strings.Contains(strings.Join(said.Warnings, ""), "weakens") {
			t.Errorf("the dry run for %s: %q, %v", vm, said.Warnings, err)
		}
	}
	done := make(chan error, len(disks))
	for vm, disk := range disks { // these wait for the copy in the end
		go func() { done <- errOf(f.client("a1").ChangeVM(ctx, vm, api.ChangeVM{Attach: []string{disk}})) }()
	}
	for vm, disk := range disks {
		testkit.Eventually(t, disk+" is attached", func() bool { return len(sure(f.any().VM(ctx, vm))(t).Disks) == 2 })
	}
	time.Sleep(3 * time.Second) // the owner has looked at the placements by then
	for _, disk := range disks {
		if !f.flushWaits("a1", disk) {
			t.Errorf("a flush of %s was answered without its copy", disk)
		}
	}
}

//test:slow
func TestInPassing_ACopyStaysUntilItsReplacementIsComplete(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "d1").grow("c1")
	a := f.hosts["a1"]
	f.volume("a1", "own", neverDegrading("b"))
	f.volume("a1", "async", api.Placement{Sites: []string{"b"}})
	f.volume("a1", "fewer", neverDegrading("b", "c"))
	f.setDefault("db/", new(neverDegrading("b")))
	f.volume("a1", "db/v", api.Placement{})
	names := []string{"own", "async", "db/v"}
	f.awaitCopies(2, names...)
	f.awaitCopies(3, "fewer")

	cBack := f.offAndBack("c1")
	p := sure(a.SetPlacement(ctx, "own", neverDegrading("c")))(t)
	if !slices.Equal(p.Sites, []string{"c"}) || !slices.Equal(p.LeavingSites, []string{"b"}) {
		t.Errorf("got the placement %+v", p)
	}
	sure(a.SetPlacement(ctx, "async", api.Placement{Sites: []string{"c"}}))(t)
	f.setDefault("db/", new(neverDegrading("c")))
	sure(a.SetPlacement(ctx, "fewer", neverDegrading("b")))(t)
	f.flush("a1", "fewer", 1, 2)
	f.awaitProblem("a1", "volume db/v keeps its copy at b", true)

	f.offAndBack("a1")()
	time.Sleep(3 * time.Second) // the owner has looked at the placements by then
	for _, name := range names {
		f.flush("a1", name, 1, 2)
	}
	f.awaitCopies(2, names...)
	bBack := f.offAndBack("b1")
	if !f.flushWaits("a1", "own") || !f.flushWaits("a1", "db/v") {
		t.Error("a flush was answered without any copy")
	}
	bBack()
	cBack()
	for _, name := range names {
		testkit.Eventually(t, name+" has moved its copy", func() bool {
			return len(sure(f.any().Placement(ctx, name))(t).LeavingSites) == 0 && slices.Equal(f.holders(name), []string{"a1", "c1"})
		})
		f.flush("a1", name, 2, 3)
	}
	f.awaitCopies(2, names...)
	f.off("a1")
	for _, name := range names {
		sure(f.hosts["c1"].Promote(ctx, name, api.Promote{To: "c"}))(t)
		f.wantBlock("c1", name, 2, 3)
	}
}

//test:slow
func TestInPassing_AnAttachedDiskKeepsItsCopy(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "d1").grow("c1")
	f.setDefault("old/", &api.Placement{Sites: []string{"b"}})
	f.setDefault("new/", &api.Placement{Sites: []string{"c"}})
	f.vm("a1", api.CreateVM{Name: "new/vm"})
	f.vm("b1", api.CreateVM{Name: "old/vm"}) // it has no copy, because it is at the site of its placement
	f.volume("a1", "old/replaced", api.Placement{})
	f.volume("a1", "old/moved", api.Placement{})
	f.awaitCopies(2, "new/vm", "old/replaced", "old/moved")
	sure(f.any().Move(ctx, "old/moved", api.Move{To: "b"}, nil))(t)
	sure(f.client("b1").ChangeVM(ctx, "old/vm", api.ChangeVM{Attach: []string{"old/moved"}}))(t)
	cBack := f.offAndBack("c1")
	sure(f.client("a1").ChangeVM(ctx, "new/vm", api.ChangeVM{Attach: []string{"old/replaced"}}))(t)
	testkit.Eventually(t, "the disk waits for its new copy", func() bool {
		return slices.Equal(sure(f.any().Placement(ctx, "old/replaced"))(t).LeavingSites, []string{"b"})
	})
	time.Sleep(3 * time.Second) // the owners have looked at the placements by then
	f.flush("a1", "old/replaced", 1, 2)
	f.flush("b1", "old/moved", 1, 3)
	f.awaitCopies(2, "old/replaced", "old/moved")
	cBack()
	testkit.Eventually(t, "the copy is replaced", func() bool { return slices.Equal(f.holders("old/replaced"), []string{"a1", "c1"}) })
}

// The disks of a VM with automatic failover are taken over together, so the strictest of their times has to hold for all.
//
//test:slow
func TestInPassing_NoFlushIsLostWhenTheHostOfAnAttachedDiskDies(t *testing.T) {
	t.Parallel()
	for name, way := range map[string]func(*fleet){
		"attach": func(f *fleet) {
			sure(f.client("a1").ChangeVM(f.t.Context(), "vm", api.ChangeVM{Attach: []string{"db/data"}}))(f.t)
		},
		"undelete": func(f *fleet) {
			c, ctx := f.client("a1"), f.t.Context()
			f.volume("a1", "kept", api.Placement{})
			sure(c.ChangeVM(ctx, "vm", api.ChangeVM{Attach: []string{"db/data", "kept"}}))(f.t)
			sure(c.RemoveVM(ctx, "vm", api.RemoveOptions{}))(f.t)
			sure(c.SetPlacement(ctx, "kept", neverDegrading("b")))(f.t)
			sure(c.Undelete(ctx, fromTrash(api.SubjectVM, "vm")))(f.t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, strict := newFleet(t, "a1", "b1", "c1"), guardedAt("b")
			strict.DegradeAfterMs = api.Never
			f.setDefault("db/", &strict)
			f.volume("a1", "db/data", api.Placement{})
			f.vmApartFrom("vm", "db/data")
			lax := api.Placement{Sites: []string{"b"}, Failover: "auto", LeaseMs: anHour.KeepMs, MaxLossMs: anHour.KeepMs}
			sure(f.any().SetPlacement(t.Context(), "vm", lax))(t)
			way(f)
			f.awaitSuccessor("db/data", "b1")
			f.flush("a1", "db/data", 1, 2)
			f.off("a1")
			f.awaitOwner("db/data", "b1")
			f.wantBlock("b1", "db/data", 1, 2)
		})
	}
}

func TestInPassing_AVMThatInheritsByItsNameIsNotForgotten(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	c, m := f.client("a1"), mountAt(t, f.any())
	f.addTarget(t.TempDir())
	for _, folder := range []string{"command", "mount", "removed"} {
		f.folderPolicies(folder+"/", time.Hour)
		f.volume("a1", folder+"-disk", api.Placement{})
		f.vm("a1", api.CreateVM{Name: folder + "/vm", Volumes: []string{folder + "-disk"}})
	}
	wantWarning(t, sure(c.Rename(ctx, api.KindVolume, "command", "command2"))(t).Warnings, "ends the backups of command/vm")
	f.try(m.Rename(ctx, m.Root(), "mount", m.Root(), "mount2", fusefs.RenameReplace))
	f.awaitWeakening("mount2", "ends the history of mount/vm")
	f.try(m.Remove(ctx, m.Root(), "removed", true))
	f.awaitWeakening("removed", "ends the history of removed/vm")
	f.awaitWeakening("removed", "these policies: backup, history")

	locked := api.HistoryPolicy{KeepMs: anHour.KeepMs, LockMs: anHour.KeepMs}
	sure(c.SetHistory(ctx, api.SetHistory{Name: "locked/", Policy: &locked}))(t)
	removal := m.Remove(ctx, m.Root(), "locked", true)
	replacement := m.Rename(ctx, m.Root(), "mount2", m.Root(), "locked", fusefs.RenameReplace)
	for _, err := range []error{removal, replacement} {
		if !errors.Is(err, scstore.ErrDenied) {
			t.Errorf("the end of a folder with a locked policy: got %v", err)
		}
	}
}

func TestInPassing_CommandsWarnOfWhatOnlyMattersLater(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1")
	c := f.client("a1")
	f.addTarget(t.TempDir())
	f.folderPolicies("tmp/", briefest)
	f.volume("a1", "plain", api.Placement{})
	wantWarning(t, sure(c.Rename(ctx, api.KindVolume, "plain", "tmp/plain"))(t).Warnings, "would stay in the trash to 1s")

	f.folderPolicies("prod/", time.Hour)
	f.volume("a1", "prod/v", api.Placement{})
	f.backUp("prod/v")
	sure(c.Remove(ctx, api.KindVolume, "prod/v", api.RemoveOptions{}))(t)
	sure(c.Rename(ctx, api.KindVolume, "prod", "live"))(t)
	wantWarning(t, sure(c.Undelete(ctx, fromTrash(api.SubjectVolume, "prod/v")))(t).Warnings, "no policy continues the backups of prod/v")

	f.setDefault("sync/", new(neverDegrading("b")))
	f.volume("a1", "bare", api.Placement{})
	sure(c.Remove(ctx, api.KindVolume, "bare", api.RemoveOptions{}))(t)
	sure(c.Undelete(ctx, api.Undelete{Kind: api.SubjectVolume, Name: "bare", As: "sync/bare"}))(t)
	if got := f.holders("sync/bare"); len(got) != 2 {
		t.Errorf("right after its undelete, a volume with a sync placement is at %q", got)
	}

	f.setDefault("strict/", &api.Placement{Sites: []string{"b"}, Mode: "sync", Failover: "auto", DegradeAfterMs: 60_000})
	f.setDefault("lax/", &api.Placement{Sites: []string{"b"}, Mode: "sync", Failover: "auto", LeaseMs: 60_000, MaxLossMs: 60_000})
	f.volume("a1", "strict/v", api.Placement{})
	const lost = "a shorter degrade timeout and a larger maximum loss and a longer lease"
	wantWarning(t, sure(c.Rename(ctx, api.KindVolume, "strict/v", "lax/v"))(t).Warnings, lost)
}

// The state of an idle time is the newest one when its host stops, so its restore point does not say for how long it lasts.
//
//test:slow
func TestInPassing_TheStateOfAnIdleTimeOutlivesARestartAndAMove(t *testing.T) {
	t.Parallel()
	const idleValue = 7
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	f.addTarget(t.TempDir())
	f.setDefault("/", &api.Placement{Sites: []string{"a", "b"}})
	f.folderPolicies("/", longRetention)
	names := []string{"restarted", "moved"}
	for _, name := range names {
		f.volume("a1", name, api.Placement{})
		f.age(name)
		f.write(name, 3, idleValue)
		f.backUp(name)
	}
	time.Sleep(40 * time.Second) // this is longer than the periods of the first minutes
	idle := time.Now()
	sure(f.any().Move(ctx, "moved", api.Move{To: "b"}, nil))(t)
	f.offAndBack("a1")()
	f.settle()
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); {
		for _, name := range names {
			f.age(name)
		}
	}
	at := idle.UTC().Format(time.RFC3339Nano)
	for _, name := range names {
		point := sure(f.any().History(ctx, api.HistoryQuery{Name: name, At: at}))(t).Points[0]
		f.wantBlock("b1", name+"@"+point.Name, 3, idleValue)
		sure(f.any().RestoreBackup(ctx, api.RestoreBackup{Name: name, Target: "nas", At: at, As: name + "-back"}))(t)
		f.wantBlock("a1", name+"-back", 3, idleValue)
	}
}

func TestInPassing_TheFirstPlacementOfAClusterIsReplacedWhileAHostIsDown(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	f.volume("a1", "v", api.Placement{Sites: []string{"b"}})
	f.awaitCopies(2, "v")
	back := f.offAndBack("c1")
	p := sure(f.any().SetPlacement(ctx, "v", api.Placement{Sites: []string{"c"}}))(t)
	if wantWarning(t, p.Warnings, "the copy at b stays until the one at c is complete"); len(p.LeavingSites) != 1 {
		t.Fatalf("got the placement %+v", p)
	}
	f.write("v", 1, 2)
	f.awaitCopies(2, "v")
	back()
	testkit.Eventually(t, "c has the copy instead of b", func() bool { return slices.Equal(f.holders("v"), []string{"a1", "c1"}) })
}

// past has the names of the restore points of a volume, and the ids of its backups.
type past struct{ points, backups []string }

func (f *fleet) pastOf(name string, backedUpAs ...string) (p past) {
	f.t.Helper()
	for _, point := range sure(f.any().History(f.t.Context(), api.HistoryQuery{Name: name, Of: api.SubjectVolume}))(f.t).Points {
		p.points = append(p.points, point.Name)
	}
	for _, each := range slices.Compact(append(backedUpAs, name)) {
		list, _ := f.any().ListBackups(f.t.Context(), api.BackupQuery{Name: each}) // a name may have none
		for _, s := range list.Series {
			for _, b := range s.Backups {
				p.backups = append(p.backups, b.ID)
			}
		}
	}
	return p
}

// lostIn returns what a later past lacks.
func (p past) lostIn(later past) []string {
	return slices.DeleteFunc(slices.Concat(p.points, p.backups), func(name string) bool {
		return slices.Contains(later.points, name) || slices.Contains(later.backups, name)
	})
}

// briefest is the shortest retention that a policy can have.
const briefest = time.Second

// age gives a volume three further states, each of which lasts longer than briefest, and backs each of them up.
func (f *fleet) age(name string) {
	f.t.Helper()
	for value := range byte(3) {
		f.write(name, 3, 10+value)
		f.backUp(name)
		time.Sleep(briefest + 200*time.Millisecond)
	}
}

// folderPolicies gives a folder a history and backups with one retention.
func (f *fleet) folderPolicies(folder string, keep time.Duration) {
	f.t.Helper()
	sure(f.any().SetHistory(f.t.Context(), api.SetHistory{Name: folder, Policy: &api.HistoryPolicy{KeepMs: keep.Milliseconds()}}))(f.t)
	f.backupPolicy(folder, keep, time.Hour)
}

//test:slow
func TestInPassing_WhatExistsKeepsItsRetention(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	c, m := f.client("a1"), mountAt(t, f.any())
	f.addTarget(t.TempDir())
	f.folderPolicies("prod/", 30*24*time.Hour)
	f.folderPolicies("tmp/", briefest)
	for name, way := range map[string]struct {
		from   string
		change func(from, to string) (warnings []string)
	}{
		"undelete": {"prod/undelete", func(from, to string) []string {
			sure(c.Remove(ctx, api.KindVolume, from, api.RemoveOptions{}))(t)
			return sure(c.Undelete(ctx, api.Undelete{Kind: api.SubjectVolume, Name: from, As: to}))(t).Warnings
		}},
		"rename":    {"prod/rename", func(from, to string) []string { return sure(c.Rename(ctx, api.KindVolume, from, to))(t).Warnings }},
		"requested": {"requested", func(from, to string) []string { return sure(c.Rename(ctx, api.KindVolume, from, to))(t).Warnings }},
		"mount": {"prod/mount", func(string, string) []string {
			f.try(m.Rename(ctx, inodeIn(t, m, "prod"), "mount", inodeIn(t, m, "tmp"), "mount", fusefs.RenameReplace))
			return []string{"at target nas"}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			to := "tmp/" + name
			f.volume("a1", way.from, api.Placement{})
			f.age(way.from)
			before := f.pastOf(way.from)
			wantWarning(t, way.change(way.from, to), "at target nas")
			f.awaitWeakening(to, "at target nas")
			f.age(to)
			first := f.pastOf(to).backups
			f.age(to)
			if lost := before.lostIn(f.pastOf(to, way.from)); len(lost) > 0 {
				t.Errorf("of %+v it has lost %q", before, lost)
			}
			if later := f.pastOf(to).backups; !slices.ContainsFunc(first, func(id string) bool { return !slices.Contains(later, id) }) {
				t.Errorf("the new retention has expired none of the later backups %q", first)
			}

			f.keepHistory("a1", to, api.HistoryPolicy{KeepMs: briefest.Milliseconds()})
			f.backupPolicy(to, briefest, time.Hour)
			testkit.Eventually(t, "the retention that a user has set holds for all", func() bool {
				return len(before.lostIn(f.pastOf(to, way.from))) == len(before.points)+len(before.backups)
			})
		})
	}
}

func TestInPassing_AFileKeepsItsPoliciesWhenAProgramSavesIt(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1")
	m := mountAt(t, f.any())
	f.addTarget(t.TempDir())
	f.volume("a1", "notes", neverDegrading("b"))
	f.keepHistory("a1", "notes", anHour)
	f.backupPolicy("notes", time.Hour, time.Second)
	f.volume("a1", "notes.new", api.Placement{})
	f.write("notes.new", 1, 7)
	f.try(m.Rename(ctx, m.Root(), "notes.new", m.Root(), "notes", fusefs.RenameReplace))
	testkit.Eventually(t, "the new file has a restore point and a backup", func() bool {
		status := f.backupStatus().Subjects
		return len(f.history("notes").Points) > 0 && len(status) == 1 && status[0].State == api.BackupCurrent
	})

	f.try(m.SetXattr(ctx, inodeIn(t, m, "notes"), "user.scstore.placement", []byte("b"), 0))
	if p := sure(f.any().Placement(ctx, "notes"))(t); p.DegradeAfterMs != api.Never {
		t.Errorf("after the attribute was set, the placement is %+v", p)
	}
}

//test:slow
func TestInPassing_ADrainWaitsForAReaderOfAVersionThatOnlyItHas(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	f.volume("a1", "west/v", api.Placement{})
	f.rule(api.SetPolicy{Name: "west/", Sites: &[]string{"a", "b"}}) // Measured round trips would decide between b and c.
	f.write("west/v", 12, pastValue)
	f.hosts["c1"].mustGet(t, "west/v")
	reader := f.hosts["c1"].dial(t, "west/v")
	f.write("west/v", 12, presentValue)

	d := sure(f.hosts["a1"].DrainHost(ctx, "a1", api.DrainHost{WithinMs: 3000}))(t)
	if err := d.Err(); err == nil || !strings.Contains(err.Error(), "reads a version of west/v") {
		t.Errorf("the drain ends with %v: %+v", err, d)
		f.off("a1")
	}
	got := make([]byte, scstore.BlockSize)
	if f.try(reader.ReadAt(ctx, got, 12*scstore.BlockSize)); got[0] != pastValue {
		t.Errorf("the reader has got %d", got[0])
	}
	f.try(reader.Close())
	f.drain("a1")
}
