package host

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
)

// wantMeant restores the volume v by its name, and compares it.
func (f *fleet) wantMeant(cluster string, want []byte) {
	f.t.Helper()
	out := sure(f.any().RestoreBackup(f.t.Context(), api.RestoreBackup{Name: "v", Target: "nas", Cluster: cluster, As: rand.Text()}))(f.t)
	if !bytes.Equal(f.readAll("a1", out.Name), want) {
		f.t.Errorf("it has restored another backup: %+v", out)
	}
}

// wantCandidates checks that a restore of v by its name is refused, and offers some backups.
func (f *fleet) wantCandidates(list ...api.BackupOutcome) {
	f.t.Helper()
	_, err := f.any().RestoreBackup(f.t.Context(), api.RestoreBackup{Name: "v", Target: "nas", As: rand.Text()})
	if !errors.Is(err, scstore.ErrInvalid) || slices.ContainsFunc(list, func(b api.BackupOutcome) bool { return !strings.Contains(err.Error(), "--id "+b.ID) }) {
		f.t.Errorf("got %v, want a choice of %v", err, list)
	}
}

func TestBackups_ARehearsalIsNotTakenForProduction(t *testing.T) {
	t.Parallel()
	ctx, production, standby, empty := t.Context(), newFleet(t, "a1"), newFleet(t, "a1"), newFleet(t, "a1")
	empty.addTarget(standby.addTarget(production.addTarget(t.TempDir())))
	production.noisyVolume("v", 1<<20)
	production.backUp("v")
	sure(standby.any().RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas"}))(t)
	production.write("v", 1, 1)
	genuine, want := production.backUp("v"), production.readAll("a1", "v")
	standby.write("v", 2, 2)
	rehearsed := standby.backUp("v")

	production.wantMeant("", want)
	standby.wantCandidates(genuine, rehearsed)
	standby.wantMeant(api.ThisCluster, standby.readAll("a1", "v"))
	standby.awaitBackups()
	sure(standby.any().Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Force: true}))(t)
	for _, f := range []*fleet{standby, empty} {
		f.wantCandidates(genuine, rehearsed)
		f.wantMeant(api.ShortClusterID(genuine.Cluster), want)
	}

	cleanUp := api.RemoveBackups{Name: "v", Target: "nas", All: true}
	if _, err := standby.any().RemoveBackups(ctx, cleanUp); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("the removal of both clusters' backups: %v", err)
	}
	cleanUp.Cluster = api.ThisCluster
	sure(standby.any().RemoveBackups(ctx, cleanUp))(t)
	empty.wantMeant("", want)
}

func TestBackups_AReadOnlyTargetIsNotChanged(t *testing.T) {
	t.Parallel()
	ctx, production, standby := t.Context(), newFleet(t, "a1"), newFleet(t, "a1")
	h, folder, want := standby.any(), production.addTarget(t.TempDir()), production.noisyVolume("v", 1<<20)
	production.backupPolicy("/", time.Hour, time.Hour)
	production.backUp("")
	production.off("a1")
	state := func() string {
		return string(sure(exec.CommandContext(ctx, "find", folder, "-printf", "%p %s %T@\n").Output())(t))
	}
	before, settings := state(), api.RestoreBackup{Name: api.SettingsName, Target: "nas"}

	sure(h.AddBackupTarget(ctx, api.AddBackupTarget{Name: "nas", URL: folder, Key: backupKey, ReadOnly: new(true)}))(t)
	sure(h.RestoreBackup(ctx, settings))(t)
	standby.wantMeant("", want)
	standby.awaitBackups()
	sure(h.VerifyBackups(ctx, api.VerifyBackups{}, nil))(t)
	_, backup := h.BackUp(ctx, api.BackUp{Settings: true, Target: "nas"}, nil)
	_, removal := h.RemoveBackups(ctx, api.RemoveBackups{Name: "v", Target: "nas", All: true})
	_, policy := h.SetBackupPolicy(ctx, api.SetBackupPolicy{Name: "/", Target: "nas", KeepMs: 1000})
	for _, err := range []error{backup, removal, policy} {
		if !errors.Is(err, scstore.ErrReadOnly) {
			t.Errorf("a change: %v", err)
		}
	}
	if after := state(); after != before {
		t.Errorf("the target was\n%s\nand is\n%s", before, after)
	}

	if out := sure(h.SetBackupTarget(ctx, "nas", api.SetBackupTarget{ReadOnly: new(false)}))(t); !strings.Contains(fmt.Sprint(out.Warnings), "test copies") {
		t.Errorf("it does not tell of the restored volume: %v", out.Warnings)
	}
	sure(h.RestoreBackup(ctx, settings))(t)
	sure(h.BackUp(ctx, api.BackUp{Settings: true}, nil))(t) // by the restored policy
}

func TestBackups_ARepeatedRestoreOfTheSettingsHasTheSameSource(t *testing.T) {
	t.Parallel()
	ctx, lost, f := t.Context(), newFleet(t, "a1", "b1"), newFleet(t, "a1")
	f.addTarget(lost.addTarget(t.TempDir()))
	sure(lost.any().SetDefault(ctx, api.SetDefault{Folder: "safe/", Placement: &api.Placement{Sites: []string{"a", "b"}, Mode: "sync"}}))(t)
	lost.backupPolicy("/", time.Hour, time.Hour)
	lost.backUp("")
	restore := func() api.Restored {
		return sure(f.any().RestoreBackup(ctx, api.RestoreBackup{Name: api.SettingsName, Target: "nas"}))(t)
	}
	if out := restore(); !strings.Contains(fmt.Sprint(out.Warnings), "add site b") {
		t.Errorf("without the second site: %+v", out)
	}
	f.backUp("")
	f.join("b1")
	f.settle()
	restore()
	f.noisyVolume("safe/v", 1<<20)
	if mode := sure(f.any().Placement(ctx, "safe/v"))(t).Mode; mode != "sync" {
		t.Errorf("a new volume has the mode %q", mode)
	}
	if out := restore(); out.OtherCluster {
		t.Errorf("the lost cluster's settings are still preferred when nothing is left of them: %+v", out)
	}
}

func TestBackups_AnAbandonedTimelineIsNotRestoredByName(t *testing.T) {
	t.Parallel()
	f, elsewhere, archived := newFleet(t, "a1"), newFleet(t, "a1"), filepath.Join(t.TempDir(), "archive")
	elsewhere.addTarget(f.addTarget(t.TempDir()))
	dir := f.any().o.Dir
	f.noisyVolume("v", 1<<20)
	common := f.backUp("v")
	f.off("a1")
	f.try(exec.CommandContext(t.Context(), "cp", "-a", "--sparse=always", dir, archived).Run())
	f.serve(Options{Dir: dir, Name: "a1"})
	f.settle()
	f.write("v", 1, 1)
	abandoned := f.backUp("v")
	elsewhere.wantMeant("", f.readAll("a1", "v"))
	f.off("a1")

	f.serve(Options{Dir: archived, Name: "a1"})
	f.settle()
	f.wantCandidates(common, abandoned)
	f.write("v", 2, 2)
	present := f.backUp("v")
	f.wantMeant("", f.readAll("a1", "v"))
	elsewhere.wantCandidates(present, abandoned)
}

func TestBackups_OfVolumesThatHaveSwappedNames(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	h := f.any()
	f.addTarget(t.TempDir())
	want := f.noisyVolume("v", 1<<20)
	f.noisyVolume("w", 2<<20)
	f.backupPolicy("v", time.Hour, time.Hour)
	f.backUp("w")
	before := f.backUp("v")
	then := time.Now().Add(time.Millisecond)
	for _, names := range [][2]string{{"v", "x"}, {"w", "v"}, {"x", "w"}} {
		sure(h.Rename(ctx, api.KindVolume, names[0], names[1]))(t)
	}
	f.backUp("w")
	f.backUp("v")
	f.wantMeant("", f.readAll("a1", "v"))
	if _, err := h.RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "old", At: then.Format(time.RFC3339Nano)}); !strings.Contains(fmt.Sprint(err), "was called w then") {
		t.Errorf("a restore from before the swap: %v", err)
	}
	sure(h.RemoveBackups(ctx, api.RemoveBackups{Name: "v", Target: "nas", All: true}))(t)
	f.wantRestored(before.Backup, want)
}
