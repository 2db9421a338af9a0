package host

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

var backupKey = strings.Repeat("5c", 32)

// addTarget adds a folder as the target nas.
func (f *fleet) addTarget(folder string) string {
	f.t.Helper()
	sure(f.any().AddBackupTarget(f.t.Context(), api.AddBackupTarget{Name: "nas", URL: folder, Key: backupKey}))(f.t)
	return folder
}

func (f *fleet) backupPolicy(name string, keep, every time.Duration) {
	f.t.Helper()
	p := api.BackupPolicy{Name: name, Target: "nas", KeepMs: keep.Milliseconds(), EveryMs: every.Milliseconds()}
	sure(f.any().SetBackupPolicy(f.t.Context(), api.SetBackupPolicy{BackupPolicy: p}))(f.t)
}

func (f *fleet) backUp(name string) api.BackupOutcome {
	f.t.Helper()
	return sure(f.any().BackUp(f.t.Context(), api.BackUp{Name: name, Target: "nas"}, nil))(f.t).Backups[0]
}

func (f *fleet) backups(name string) (list []api.Backup) {
	f.t.Helper()
	for _, s := range sure(f.any().ListBackups(f.t.Context(), api.BackupQuery{Name: name}))(f.t).Series {
		list = append(list, s.Backups...)
	}
	return list
}

func (f *fleet) backupStatus() api.BackupStatus {
	f.t.Helper()
	return sure(f.any().BackupStatus(f.t.Context()))(f.t)
}

func (f *fleet) awaitBackups() {
	f.t.Helper()
	testkit.Eventually(f.t, "all backups are up to date, and all restores complete", func() bool {
		status := f.backupStatus()
		return len(status.Restores) == 0 && !slices.ContainsFunc(status.Subjects, func(s api.BackupSubject) bool { return s.KeepMs > 0 && s.State != api.BackupCurrent })
	})
}

func (f *fleet) readAll(host, name string) []byte {
	f.t.Helper()
	got := make([]byte, sure(f.hosts[host].Get(f.t.Context(), api.KindVolume, name))(f.t).SizeBytes)
	c := f.hosts[host].dial(f.t, name)
	f.try(errors.Join(c.ReadAt(f.t.Context(), got, 0), c.Close()))
	return got
}

// wantRestored restores a backup of a volume under a new name, and compares it.
func (f *fleet) wantRestored(b api.Backup, want []byte) {
	f.t.Helper()
	out := sure(f.any().RestoreBackup(f.t.Context(), api.RestoreBackup{Name: b.Name, Target: b.Target, ID: b.ID, As: "restored/" + b.ID}))(f.t)
	if !bytes.Equal(f.readAll(f.on()[0], out.Name), want) {
		f.t.Errorf("the backup of %s at %v has other bytes", b.Name, b.At)
	}
}

// noisyVolume creates a volume whose content does not compress.
func (f *fleet) noisyVolume(name string, size int) []byte {
	f.t.Helper()
	content := make([]byte, size)
	sure(rand.NewChaCha8([32]byte{1}).Read(content))(f.t)
	sure(f.any().CreateVolume(f.t.Context(), api.CreateVolume{Name: name, SizeBytes: int64(size)}))(f.t)
	c := f.any().dial(f.t, name)
	write(f.t, c, content, 0)
	f.try(c.Close())
	return content
}

//test:slow
func TestBackups_SendOnlyChangesAfterARestartAMoveAndALostOwner(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	f.addTarget(t.TempDir())
	f.noisyVolume("v", 2<<20)
	sure(f.any().SetPlacement(ctx, "v", api.Placement{Sites: []string{"b"}}))(t)
	wanted, dirOfA, dirOfB := map[api.Backup][]byte{}, f.hosts["a1"].o.Dir, f.hosts["b1"].o.Dir
	wanted[f.backUp("v").Backup] = f.readAll("a1", "v")
	after := func(what, owner string) {
		f.write("v", len(wanted), 7)
		b := f.backUp("v")
		if wanted[b.Backup] = f.readAll(owner, "v"); b.ReadBytes > 8*scstore.BlockSize {
			t.Errorf("after %s it has read %d bytes", what, b.ReadBytes)
		}
	}
	f.off("a1")
	f.serve(Options{Dir: dirOfA, Name: "a1"})
	f.settle()
	after("a restart", "a1")
	f.write("v", 100, 7)
	sure(f.any().Move(ctx, "v", api.Move{To: "c"}, func(int64, int64) {}))(t)
	after("a move", "c1")

	testkit.Eventually(t, "the copy is current", func() bool { return slices.Contains(f.holders("v"), "b1") })
	f.off("b1")
	f.settle()
	after("the loss of the copy", "c1")
	after("a backup that the copy lacks", "c1")
	f.off("c1")
	f.serve(Options{Dir: dirOfB, Name: "b1"})
	f.settle()
	sure(f.hosts["b1"].Promote(ctx, "v", api.Promote{To: "b"}))(t)
	after("a promote that has gone back behind the last backup", "b1")
	if list := f.backups("v"); len(list) != len(wanted) {
		t.Errorf("these are listed: %v", list)
	}
	for b, want := range wanted {
		f.wantRestored(b, want)
	}
}

// Each step may change what lies beneath the volume, or what its marks mean.
func TestBackups_FollowClonesRollbacksAndFlattening(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	h := f.any()
	f.addTarget(t.TempDir())
	f.noisyVolume("base", 1<<20)
	discard := func(name string, block int64) {
		c := h.dial(t, name)
		f.try(errors.Join(c.Trim(ctx, block*scstore.BlockSize, 8*scstore.BlockSize, 0), c.Close()))
	}
	clone := func(of, name string) {
		sure(h.CreateVolume(ctx, api.CreateVolume{Name: name, From: of + "@s"}))(t)
		discard(name, int64(10*len(name)))
		f.write(name, len(name), 9)
		sure(h.CreateSnapshot(ctx, name+"@s", nil))(t)
	}
	compare := func(name string) api.BackupOutcome {
		b := f.backUp(name)
		f.wantRestored(b.Backup, f.readAll("a1", name))
		return b
	}
	sure(h.CreateSnapshot(ctx, "base@s", nil))(t)
	clone("base", "template")
	for _, name := range []string{"v", "ww", "xxx"} {
		clone("template", name)
	}
	if compare("v"); compare("ww").SentBytes > 4*scstore.BlockSize {
		t.Error("the second clone has sent its bases again")
	}
	sure(h.Flatten(ctx, "xxx", api.FlattenOptions{}, nil))(t)
	compare("xxx")
	for _, step := range []func(){
		func() { discard("v", 100); f.write("v", 120, 3) },
		func() { sure(h.Rollback(ctx, "v@s", api.RemoveOptions{Force: true}, nil))(t) },
		func() { discard("v", 150); sure(h.Flatten(ctx, "v", api.FlattenOptions{}, nil))(t) },
		func() { sure(h.Resize(ctx, "v", 2<<20))(t) },
		func() { f.write("v", 400, 4); discard("v", 200) },
	} {
		step()
		compare("v")
	}
}

func TestBackups_APolicyThinsThemAndIsSilentWhileNothingChanges(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	f.addTarget(t.TempDir())
	f.vm("a1", api.CreateVM{Name: "prod/m"})
	f.backupPolicy("prod/", time.Second, time.Second)
	f.awaitBackups()
	first := f.backups("prod/m")[0]
	for value := byte(1); slices.Contains(f.backups("prod/m"), first); value++ {
		f.write("prod/m", 1, value)
		if f.awaitBackups(); value == 20 {
			t.Fatal("the first backup does not expire")
		}
	}
	newest := f.backUp("prod/m") // it waits for the pruner
	before := *f.backupStatus().Targets[0].Traffic
	time.Sleep(3 * time.Second) // three intervals
	if after := *f.backupStatus().Targets[0].Traffic; after != before || !newest.Unchanged {
		t.Errorf("an idle VM: %+v, and then %+v", before, after)
	}
	f.wantRestored(newest.Backup, f.readAll("a1", "prod/m"))
}

//test:slow
func TestBackups_ATargetThatIsGoneIsAProblemUntilItReturns(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1")
	folder := f.addTarget(filepath.Join(t.TempDir(), "mount"))
	f.noisyVolume("v", 1<<20)
	f.backupPolicy("v", time.Hour, time.Second)
	first := f.backUp("v")
	f.try(errors.Join(os.Rename(folder, folder+".away"), os.Mkdir(folder, 0o700)))
	f.write("v", 1, 1)
	f.awaitProblem("b1", "backup of v at target nas: it is late", true)
	verdict := sure(f.hosts["b1"].WhatIf(ctx, "a"))(t)[0]
	if !verdict.Backup.At.Equal(first.At) || !strings.Contains(verdict.Text, "it is late") {
		t.Errorf("the verdict: %+v", verdict)
	}
	f.try(errors.Join(os.Remove(folder), os.Rename(folder+".away", folder))) // nothing was written to the bare mount point
	f.awaitProblem("b1", "it is late", false)
	if sent := f.backupStatus().Targets[0].Traffic.SentBytes; sent > 5<<18 {
		t.Errorf("%d bytes were sent", sent)
	}
	f.wantRestored(f.backups("v")[1], f.readAll("a1", "v"))
}

func TestBackups_DamageIsNamedAndReplaced(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	h, folder, want := f.any(), f.addTarget(t.TempDir()), f.noisyVolume("v", 12<<20)
	f.backUp("v")
	pack := sure(filepath.Glob(folder + "/packs/*/*0"))(t)[0]
	flip := func() {
		content := sure(os.ReadFile(pack))(t)
		content[100] ^= 1
		f.try(os.WriteFile(pack, content, 0o600))
	}
	flip()
	sure(h.RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "hurt"}))(t)
	c, got := h.dial(t, "hurt"), make([]byte, 11<<20)
	if f.try(c.ReadAt(ctx, got, 1<<20)); !bytes.Equal(got, want[1<<20:]) || c.ReadAt(ctx, got[:512], 0) == nil {
		t.Error("only the damaged MiB should fail")
	}
	f.awaitProblem("a1", filepath.Base(pack)+" is damaged", true)
	if report := sure(h.VerifyBackups(ctx, api.VerifyBackups{}, nil))(t); len(report.Damage) != 1 || !strings.HasSuffix(pack, report.Damage[0].Object) || !report.Damage[0].Replaced {
		t.Fatalf("the verification: %+v", report)
	}
	second := f.backUp("v")
	if f.wantRestored(second.Backup, want); second.ReadBytes > 5<<20 {
		t.Errorf("%d bytes were read to replace one pack", second.ReadBytes)
	}
	flip()
	if f.awaitBackups(); !bytes.Equal(f.readAll("a1", "hurt"), want) {
		t.Error("the restore has not gone on")
	}

	manifest := sure(filepath.Glob(folder + "/backups/*/*" + second.ID + "*"))(t)[0]
	f.try(os.Remove(manifest))
	if _, err := h.RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "older"}); !strings.Contains(fmt.Sprint(err), filepath.Base(manifest)+" is missing") {
		t.Errorf("without the newest manifest: %v", err)
	}
	f.wantRestored(f.backUp("v").Backup, want)
}

// A copy of the host's folder goes on beside the original, with the same ids and the same positions.
func TestBackups_ATwinDamagesNothing(t *testing.T) {
	t.Parallel()
	f, dirOfTwin := newFleet(t, "a1"), filepath.Join(t.TempDir(), "twin")
	f.addTarget(t.TempDir())
	wanted, dir := map[api.Backup][]byte{}, f.any().o.Dir
	content := f.noisyVolume("v", 1<<20)
	f.backupPolicy("v", time.Second, time.Hour)
	wanted[f.backUp("v").Backup] = content
	f.off("a1")
	f.try(exec.CommandContext(t.Context(), "cp", "-a", "--sparse=always", dir, dirOfTwin).Run())
	for round, dir := range []string{dir, dirOfTwin, dir, dirOfTwin} { // in turns, since they have the same port
		f.serve(Options{Dir: dir, Name: "a1"})
		f.settle()
		for i := range 2 {
			time.Sleep(time.Duration(i) * time.Second) // so that the earlier ones expire
			f.write("v", 2*round+i, 7)
			wanted[f.backUp("v").Backup] = f.readAll("a1", "v")
		}
		if round < 3 {
			f.off("a1")
		}
	}
	list := f.backups("v")
	if f.awaitProblem("a1", "a copy of this cluster", true); len(list) != 4 {
		t.Errorf("each should have its last two: %v", list)
	}
	for _, b := range list {
		f.wantRestored(b, wanted[b])
	}
}

//test:slow
func TestBackups_ARestoredVolumeIsUsedMovedAndCopiedLikeAnyOther(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1", "c1")
	f.addTarget(t.TempDir())
	h, want := f.any(), f.noisyVolume("v", 24<<20)
	f.backUp("v")
	sure(h.SetBackupTarget(ctx, "nas", api.SetBackupTarget{BytesPerSecond: new(int64(100_000))}))(t)
	sure(h.SetDefault(ctx, api.SetDefault{Folder: "safe/", Placement: &api.Placement{Sites: []string{"a", "b"}, Mode: "sync"}}))(t)
	sure(h.RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "safe/v"}))(t)
	testkit.Eventually(t, "it has inherited its placement", func() bool { return sure(h.Placement(ctx, "safe/v"))(t).Mode == "sync" })
	c := h.dial(t, "safe/v")
	write(t, c, []byte("within a block"), 20<<20+5)
	copy(want[20<<20+5:], "within a block")
	if f.try(errors.Join(c.Flush(ctx), c.Close())); len(f.backupStatus().Restores) != 1 {
		t.Fatal("the flush has waited for the whole restore")
	}
	_, removal := h.RemoveBackupTarget(ctx, "nas")
	_, promote := f.hosts["b1"].Promote(ctx, "safe/v", api.Promote{To: "b"})
	if out := sure(h.RemoveBackups(ctx, api.RemoveBackups{Name: "v", Target: "nas", All: true}))(t); out.InUse != 1 || removal == nil || promote == nil {
		t.Errorf("during the restore: %+v, %v, %v", out, removal, promote)
	}
	sure(h.SetBackupTarget(ctx, "nas", api.SetBackupTarget{BytesPerSecond: new(int64(10 << 20))}))(t)
	sure(h.Move(ctx, "safe/v", api.Move{To: "b"}, func(int64, int64) {}))(t)
	if f.awaitCopies(2, "safe/v"); !bytes.Equal(f.readAll("b1", "safe/v"), want) {
		t.Error("it has other bytes at the other site")
	}
}

// Each file of the mount is such a volume. A guest often discards its free space soon after it has booted.
func TestBackups_TheHolesOfAHugeVolumeCostNothing(t *testing.T) {
	t.Parallel()
	const pieces, apart = 7000, scstore.MaxVolumeBytes / 8192
	ctx, f := t.Context(), newFleet(t, "a1")
	h := f.any()
	f.addTarget(t.TempDir())
	sure(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: scstore.MaxVolumeBytes}))(t)
	c := h.dial(t, "v")
	for i := range int64(pieces) {
		f.try(c.WriteAt(ctx, fill(7, scstore.BlockSize), i*apart, 0))
	}
	f.backUp("v")
	sure(h.RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "w"}))(t)
	f.try(h.dial(t, "w").Trim(ctx, pieces*apart, 1<<30, 0))
	f.awaitBackups()
	f.try(c.Close())
	if !h.hasBlock(ctx, "w", (pieces-1)*apart/scstore.BlockSize, 7) || h.blocks.Stats().LiveBytes > 3*pieces*scstore.BlockSize {
		t.Errorf("its last block is wrong, or it takes too much: %+v", h.blocks.Stats())
	}
}

func TestBackups_TheNameOfAVolumeLeadsToItsLastState(t *testing.T) {
	t.Parallel()
	ctx, f, next := t.Context(), newFleet(t, "a1"), newFleet(t, "a1")
	next.addTarget(f.addTarget(t.TempDir()))
	restore := func(as string) api.Restored {
		return sure(next.any().RestoreBackup(ctx, api.RestoreBackup{Name: "data", Target: "nas", As: as}))(t)
	}
	f.noisyVolume("data", diskBytes)
	f.backUp("data")
	f.vm("a1", api.CreateVM{Name: "m"})
	sure(f.any().ChangeVM(ctx, "m", api.ChangeVM{Attach: []string{"data"}}))(t)
	f.write("data", 1, 7)
	f.backUp("data")
	if out := restore("attached"); out.VM || len(out.Volumes) != 1 || !bytes.Equal(next.readAll("a1", "attached"), f.readAll("a1", "data")) {
		t.Errorf("it is not the disk as the VM has it: %+v", out)
	}
	sure(f.any().ChangeVM(ctx, "m", api.ChangeVM{Detach: []string{"data"}}))(t)
	f.backUp("m")
	if out := restore("detached"); !strings.Contains(out.Warnings[0], "see also the backups of m") {
		t.Errorf("an older state comes without a word: %+v", out)
	}
	if out := sure(next.any().RemoveBackups(ctx, api.RemoveBackups{Name: "data", Target: "nas", All: true, DryRun: true}))(t); out.Removed+out.InUse != 1 {
		t.Errorf("the backups of the VM would go with it: %+v", out)
	}
}
