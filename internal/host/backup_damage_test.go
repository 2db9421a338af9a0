package host

import (
	"os"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

func TestBackups_NoCloneBuildsOnADamagedImage(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	h, folder, want := f.any(), f.addTarget(t.TempDir()), f.noisyVolume("base", 1<<20)
	sure(h.CreateSnapshot(ctx, "base@s", nil))(t)
	for _, name := range []string{"removed", "sibling", "new"} {
		sure(h.CreateVolume(ctx, api.CreateVolume{Name: name, From: "base@s"}))(t)
	}
	f.backUp("removed")
	f.backUp("sibling")
	sure(h.Remove(ctx, api.KindVolume, "removed", api.RemoveOptions{Purge: true}))(t)
	for _, pack := range packsIn(t, folder) {
		if sure(os.Stat(pack))(t).Size() > 1<<20 {
			f.flipBit(pack, 100)
		}
	}
	if out := sure(h.VerifyBackups(ctx, api.VerifyBackups{Name: "removed"}, nil))(t); out.DamagedBackups != 1 {
		t.Fatalf("the verification: %+v", out)
	}
	f.wantRestored(f.backUp("new").Backup, want)
	f.wantRestored(f.backUp("sibling").Backup, want)
}

func TestBackups_DamageIsFoundAndReplacedWithoutAPerson(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1")
	folder, want := f.addTarget(t.TempDir()), f.noisyVolume("v", 1<<20)
	f.backupPolicy("v", time.Hour, time.Hour)
	first := f.backUp("v")
	f.flipBit(packsIn(t, folder)[0], 100)
	if target := f.backupStatus().Targets[0]; target.VerifyEveryMs != (24*time.Hour).Milliseconds() || target.VerifiedAt != nil {
		t.Errorf("a new target: %+v", target)
	}
	sure(f.any().SetBackupTarget(ctx, "nas", api.SetBackupTarget{VerifyEveryMs: new(int64(1000))}))(t)
	f.awaitProblem("b1", "are damaged; the last of them is "+first.ID, true)
	testkit.Eventually(t, "there is another backup", func() bool { return len(f.backups("v")) > 1 && f.backupStatus().Targets[0].VerifiedAt != nil })
	f.wantRestored(f.backups("v")[1], want)

	sure(f.any().SetBackupTarget(ctx, "nas", api.SetBackupTarget{VerifyEveryMs: new(time.Hour.Milliseconds())}))(t)
	if out := sure(f.any().VerifyBackups(ctx, api.VerifyBackups{SamplePercent: new(0.0)}, nil))(t); out.DamagedBackups != 1 {
		t.Errorf("another sample has forgotten the damage: %+v", out)
	}
	f.awaitBackups()
	sure(f.any().RemoveBackups(ctx, api.RemoveBackups{Name: "v", Target: "nas", ID: first.FullID}))(t)
	f.awaitProblem("b1", "are damaged", false)
}

func TestBackups_AllDamageThatARestoreMeetsIsReplaced(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	folder, want := f.addTarget(t.TempDir()), f.largeVolume("v")
	f.backUp("v")
	for _, pack := range packsIn(t, folder)[:6] {
		f.flipBit(pack, 100)
	}
	sure(f.any().RestoreBackup(t.Context(), api.RestoreBackup{Name: "v", Target: "nas", As: "hurt"}))(t)
	testkit.Eventually(t, "the restore has met the damage", func() bool { return f.backupStatus().Restores[0].Damaged })
	f.wantRestored(f.backUp("v").Backup, want)
}

func TestBackups_NoneBuildsOnAnIndexThatARestoreCouldNotRead(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	folder := f.addTarget(t.TempDir())
	f.noisyVolume("v", 1<<20)
	f.backUp("v")
	f.try(os.Truncate(packsIn(t, folder)[0], 0))
	if _, err := f.any().RestoreBackup(t.Context(), api.RestoreBackup{Name: "v", Target: "nas", As: "hurt"}); err == nil {
		t.Fatal("it was restored without an index")
	}
	f.write("v", 1, 7)
	f.wantRestored(f.backUp("v").Backup, f.readAll("a1", "v"))
}
