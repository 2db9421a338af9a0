package host

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/vmm"
)

var anHour = api.HistoryPolicy{KeepMs: time.Hour.Milliseconds()}

// keepHistory sets the policy of a volume or a VM, and returns its history once that has begun.
func (f *fleet) keepHistory(host, name string, p api.HistoryPolicy) (h api.History) {
	f.t.Helper()
	testkit.Eventually(f.t, "the history of "+name+" has begun", func() bool {
		change := sure(f.hosts[host].SetHistory(f.t.Context(), api.SetHistory{Name: name, Policy: &p}))(f.t)
		h = f.history(name)
		return len(h.Points) > 0 && !strings.Contains(strings.Join(change.Warnings, ""), "has not begun")
	})
	return h
}

func (f *fleet) history(name string) api.History {
	f.t.Helper()
	return sure(f.any().History(f.t.Context(), api.HistoryQuery{Name: name}))(f.t)
}

// pointAfter makes one write, and returns the restore point that has it.
func (f *fleet) pointAfter(name string, write func()) (p api.RestorePoint) {
	f.t.Helper()
	before := f.history(name).Points
	write()
	testkit.Eventually(f.t, name+" has another restore point", func() bool {
		points := f.history(name).Points
		p = points[len(points)-1]
		return p.Name != before[len(before)-1].Name
	})
	return p
}

// hasBlock is wantBlock for other goroutines than the test's.
func (r running) hasBlock(ctx context.Context, export string, block int, value byte) bool {
	c, err := r.tryDial(ctx, export)
	if err != nil {
		return false
	}
	defer func() { _ = c.Close() }() // it was only read
	got := make([]byte, scstore.BlockSize)
	return c.ReadAt(ctx, got, int64(block)*scstore.BlockSize) == nil && bytes.Equal(got, fill(value, scstore.BlockSize))
}

func (f *fleet) awaitProblem(host, text string, there bool) {
	f.t.Helper()
	testkit.Eventually(f.t, fmt.Sprintf("the problem %q is there: %v", text, there), func() bool {
		status := sure(f.hosts[host].Status(f.t.Context()))(f.t)
		problems := []string{status.Cluster.Problem} // it names only the first, which may be a host that is down
		for _, alert := range status.Alerts {
			problems = append(problems, alert.Message)
		}
		return strings.Contains(strings.Join(problems, "\n"), text) == there
	})
}

func fromTrash(kind api.Subject, name string) api.Undelete {
	return api.Undelete{Kind: kind, Name: name}
}

//test:slow
func TestHistory_SurvivesAnOutageOfTheCopyAMoveAndALostOwner(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	sure(f.any().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: diskBytes}))(t)
	sure(f.any().SetPlacement(ctx, "v", api.Placement{Sites: []string{"b"}}))(t)
	points, dir := f.keepHistory("c1", "v", anHour).Points, f.hosts["b1"].o.Dir
	f.awaitCopies(2, "v")
	f.off("b1")
	for value := range byte(10) { // more than a copy fetches one by one
		points = append(points, f.pointAfter("v", func() { f.write("v", 1, value+1) }))
	}
	f.serve(Options{Dir: dir, Name: "b1"})
	f.settle()
	sure(f.any().Move(ctx, "v", api.Move{To: "c"}, func(int64, int64) {}))(t)
	testkit.Eventually(t, "the copy and the new owner have all points", func() bool {
		return !slices.ContainsFunc(f.history("v").Points, func(p api.RestorePoint) bool {
			return !slices.Contains(p.Hosts, "b/b1") || !slices.Contains(p.Hosts, "c/c1")
		})
	})
	f.wantBlock("c1", "v@"+points[3].Name, 1, 3)
	f.off("c1")
	f.settle()
	sure(f.hosts["b1"].Promote(ctx, "v", api.Promote{To: "b"}))(t)
	for i, p := range points {
		if f.wantBlock("b1", "v@"+p.Name, 1, byte(i)); i > 0 && p.ChangedBytes != scstore.BlockSize {
			t.Errorf("point %d has changed %d bytes", i, p.ChangedBytes)
		}
	}
	sure(f.hosts["b1"].Rollback(ctx, "v@"+points[2].Name, api.RemoveOptions{}, nil))(t)
	f.wantBlock("b1", "v", 1, 2)
}

func TestHistory_KeepsToItsCapAndSaysSo(t *testing.T) {
	t.Parallel()
	for name, lockMs := range map[string]int64{"oldest first": 0, "locked": anHour.KeepMs} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, f := t.Context(), newFleet(t, "a1")
			sure(f.any().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}))(t)
			c := f.any().dial(t, "v")
			write(t, c, fill(1, 1<<20), 0)
			f.keepHistory("a1", "v", api.HistoryPolicy{KeepMs: anHour.KeepMs, MaxBytes: 5 << 19, LockMs: lockMs})
			good := f.pointAfter("v", func() { f.write("v", 1, 2) })
			for value := range byte(5) {
				f.pointAfter("v", func() { write(t, c, fill(100+value, 1<<20), 0) })
			}
			testkit.Eventually(t, "the history is within its cap, and uses it", func() bool {
				return sure(f.any().Space(ctx, api.SpaceQuery{Name: "v"}))(t).Volumes[0].Use.HistoryBytes>>20 == 2
			})
			if f.awaitProblem("a1", "for lack of space", true); f.any().hasBlock(ctx, "v@"+good.Name, 1, 2) != (lockMs > 0) {
				t.Errorf("the point before the flood should stay only under a lock: %+v", f.history("v").Points)
			}
		})
	}
}

func TestHistory_TheCapSparesThePointThatUndoesARollback(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	h := f.any()
	sure(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 2 << 20}))(t)
	sure(h.CreateSnapshot(ctx, "v@empty", nil))(t)
	write(t, h.dial(t, "v"), fill(1, 2<<20), 0)
	f.keepHistory("a1", "v", api.HistoryPolicy{KeepMs: anHour.KeepMs, MaxBytes: 1 << 20})
	undo := sure(h.Rollback(ctx, "v@empty", api.RemoveOptions{Force: true}, nil))(t).Undo
	c := h.dial(t, "v")
	for value := range byte(3) {
		f.pointAfter("v", func() { write(t, c, fill(100+value, 2<<20), 0) })
	}
	f.awaitProblem("a1", "for lack of space", true)
	f.wantBlock("a1", "v@"+undo, 1, 1)
}

func TestHistory_AClonesHardwareIsThatOfItsMoment(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	f.vm("a1", api.CreateVM{Name: "m"})
	sure(f.any().SetHistory(ctx, api.SetHistory{Name: "/", Policy: &anHour}))(t)
	testkit.Eventually(t, "its history has begun", func() bool { return len(f.history("m").Points) > 0 })
	first := f.history("m").Points[0]
	sure(f.any().CreateVolume(ctx, api.CreateVolume{Name: "data", SizeBytes: diskBytes}))(t)
	f.keepHistory("a1", "data", api.HistoryPolicy{KeepMs: 1000})
	second := f.pointAfter("m", func() {
		sure(f.any().ChangeVM(ctx, "m", api.ChangeVM{Attach: []string{"data"}, MemoryBytes: 2 << 20}))(t)
	})
	if p := f.history("m").Policy; *p != anHour {
		t.Errorf("the attached disk has shortened the policy to %+v", p)
	}
	for i, p := range []api.RestorePoint{first, second} {
		clone := sure(f.any().CreateVM(ctx, api.CreateVM{Name: fmt.Sprint("c", i), From: "m", Snapshot: p.Name}))(t)
		if len(clone.Disks) != i+1 || clone.MemoryBytes != int64(i+1)<<20 {
			t.Errorf("the clone of point %d has %d bytes of memory and %+v", i, clone.MemoryBytes, clone.Disks)
		}
	}
}

//test:slow
func TestTrash_PreventsNoRemovalAndOutlastsADrain(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	h, image := f.hosts["c1"], f.image("c1", "base")
	sure(h.CreateVolume(ctx, api.CreateVolume{Name: "parent", From: "base"}))(t)
	f.write("parent", 1, 1)
	sure(h.CreateSnapshot(ctx, "parent@s", nil))(t)
	for _, name := range []string{"kept", "plain"} {
		sure(h.CreateVolume(ctx, api.CreateVolume{Name: name, From: "parent@s"}))(t)
	}
	f.keepHistory("c1", "kept", anHour)
	f.write("kept", 2, 2)
	for _, name := range []string{"kept", "plain", "parent@s", "parent"} {
		sure(f.any().Remove(ctx, api.KindVolume, name, api.RemoveOptions{Purge: name == "parent"}))(t)
	}
	sure(f.any().Remove(ctx, api.KindImage, "base", api.RemoveOptions{}))(t)
	sure(h.GC(ctx, func(int64, int64) {}))(t)
	if list := sure(h.ListRemoved(ctx))(t); len(list) != 1 || list[0].Name != "kept" {
		t.Fatalf("after gc the trash has %+v", list)
	}
	f.drain("c1")
	f.off("c1")
	sure(f.any().RemoveHost(ctx, "c1", api.RemoveOptions{}))(t)
	sure(f.any().Undelete(ctx, fromTrash(api.SubjectVolume, "kept")))(t)
	owner := sure(f.any().Promote(ctx, "kept", api.Promote{}))(t).To
	copy(image[scstore.BlockSize:], slices.Concat(fill(1, scstore.BlockSize), fill(2, scstore.BlockSize)))
	if !bytes.Equal(f.read(owner, "kept"), image) {
		t.Error("the volume has come back with another content")
	}
	sure(f.any().Remove(ctx, api.KindVolume, "kept", api.RemoveOptions{Purge: true}))(t)
	testkit.Eventually(t, "its bases are gone too", func() bool { return len(f.hosts["a1"].blocks.Tables())+len(f.hosts["b1"].blocks.Tables()) == 0 })
}

//test:slow
func TestTrash_TakesTheFirstRemovalWhileAHostIsDown(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	h, dir := f.hosts["a1"], f.hosts["c1"].o.Dir
	sure(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: diskBytes}))(t)
	f.write("v", 1, 7)
	testkit.Eventually(t, "the dry run promises the trash, since the host was asked before it went down", func() bool {
		f.off("c1")
		f.settle()
		if sure(h.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{DryRun: true}))(t).Trash != nil {
			return true
		}
		f.serve(Options{Dir: dir, Name: "c1"})
		f.settle()
		return false
	})
	sure(h.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{}))(t)
	sure(h.Undelete(ctx, fromTrash(api.SubjectVolume, "v")))(t)
	f.wantBlock("a1", "v", 1, 7)
}

func TestTrash_ExpiresAndNeedsNoInode(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	h := f.any()
	v := sure(h.CreateVolume(ctx, api.CreateVolume{Name: "dir/v", SizeBytes: diskBytes}))(t)
	f.keepHistory("a1", "dir/v", anHour)
	f.write("dir/v", 1, 7)
	for _, name := range []string{"dir/v", "dir"} {
		sure(h.Remove(ctx, api.KindVolume, name, api.RemoveOptions{}))(t)
	}
	// This ends the inode at once, as its lease would after a minute.
	f.try(h.names.Link(ctx, v.ID, scstore.RootFolder, "x"))
	sure(h.cluster.Propose(ctx, meta.GroupNamespace, meta.Unlink{Folder: scstore.RootFolder, Name: "x"}))(t)
	sure(h.Undelete(ctx, fromTrash(api.SubjectVolume, "dir/v")))(t)
	if f.wantBlock("a1", "dir/v", 1, 7); f.history("dir/v").Policy == nil {
		t.Error("it has lost its policy")
	}
	f.keepHistory("a1", "dir/v", api.HistoryPolicy{KeepMs: 1000})
	sure(h.Remove(ctx, api.KindVolume, "dir/v", api.RemoveOptions{}))(t)
	testkit.Eventually(t, "its data are deleted", func() bool { return len(h.blocks.Tables()) == 0 })
}

//test:slow
func TestDrill_AFailureIsAProblemUntilOnePasses(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	sure(f.any().SetDefault(ctx, api.SetDefault{Folder: "/", Placement: &api.Placement{Sites: []string{"a", "b"}}}))(t)
	sure(f.any().SetHistory(ctx, api.SetHistory{Name: "/", Policy: &api.HistoryPolicy{KeepMs: anHour.KeepMs, LockMs: anHour.KeepMs}}))(t)
	f.vm("a1", api.CreateVM{Name: "m"})
	f.keepHistory("a1", "m", anHour)
	past := f.pointAfter("m", func() { f.write("m", 1, 1) })
	f.pointAfter("m", func() { f.write("m", 1, 2) })
	f.awaitCopies(2, "m")
	f.drilled.Store("m", func(host string, s vmm.Spec) bool { return f.hosts[host].hasBlock(ctx, s.Disks[0].Export, 1, 1) })
	if r := sure(f.hosts["c1"].Drill(ctx, "m", api.Drill{WithinMs: 1}))(t); r.Passed || r.Verdicts[0].Host != "b/b1" {
		t.Fatalf("the guest cannot boot from the present, and: %+v", r)
	}
	f.awaitProblem("c1", "the last drill of m has failed", true)
	f.off("a1")
	f.settle()
	if r := sure(f.hosts["c1"].Drill(ctx, "m", api.Drill{At: past.Name}))(t); !r.Passed || len(r.Warnings) > 0 {
		t.Fatalf("without the owner: %+v", r)
	}
	f.awaitProblem("c1", "drill", false)
	testkit.Eventually(t, "only the copy is left", func() bool { return len(f.hosts["b1"].blocks.Tables()) == 1 })
	if vms := sure(f.hosts["b1"].VMs(ctx))(t); len(vms) != 1 {
		t.Errorf("the VMs are %+v", vms)
	}
}

//test:slow
func TestDrill_RunsOnAScheduleOrIsOverdue(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	f.vm("a1", api.CreateVM{Name: "m"})
	sure(f.any().SetPlacement(t.Context(), "m", api.Placement{Sites: []string{"b"}}))(t)
	f.write("m", 1, 1)
	f.awaitCopies(2, "m")
	f.drilled.Store("m", func(host string, s vmm.Spec) bool {
		return host == "b1" && f.hosts[host].hasBlock(t.Context(), s.Disks[0].Export, 1, 1)
	})
	f.keepHistory("a1", "m", api.HistoryPolicy{KeepMs: anHour.KeepMs, DrillEveryMs: anHour.KeepMs})
	testkit.Eventually(t, "a drill has passed", func() bool { last := f.history("m").LastDrill; return last != nil && last.Passed })

	// The host that would begin the next drill is down, and a day passes.
	last := f.history("m").LastDrill
	last.At = last.At.Add(-24 * time.Hour)
	f.off("a1")
	f.settle()
	_, g, _ := f.any().Disks.Find(t.Context(), "m")
	sure(f.any().cluster.Propose(t.Context(), g, meta.SetMemo{ID: f.any().mustGet(t, "m").ID, Memo: meta.MemoDrill, Text: string(sure(json.Marshal(last))(t))}))(t)
	f.awaitProblem("c1", "the drill of m is overdue", true)
}
