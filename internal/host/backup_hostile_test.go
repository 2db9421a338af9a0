package host

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

func (f *fleet) capTarget(bytesPerSecond int64) {
	f.t.Helper()
	sure(f.any().SetBackupTarget(f.t.Context(), "nas", api.SetBackupTarget{BytesPerSecond: &bytesPerSecond}))(f.t)
}

// packsIn returns the complete packs of a folder that are not empty.
func packsIn(t *testing.T, folder string) (packs []string) {
	for _, path := range sure(filepath.Glob(folder + "/packs/*/*[0-9a-f]"))(t) {
		if info, err := os.Stat(path); err == nil && info.Size() > 0 {
			packs = append(packs, path)
		}
	}
	return packs
}

// slowBackup begins a backup, and returns when it has stored a first pack and crawls. finish lets it go on at full speed.
func (f *fleet) slowBackup(name, folder string) (finish func() (api.BackupReport, error)) {
	f.t.Helper()
	before, ended := len(packsIn(f.t, folder)), make(chan struct{})
	f.capTarget(16 << 20)
	var report api.BackupReport
	var err error
	go func() {
		defer close(ended)
		report, err = f.any().BackUp(f.t.Context(), api.BackUp{Name: name, Target: "nas"}, nil)
	}()
	testkit.Eventually(f.t, "the backup has stored a pack", func() bool { return len(packsIn(f.t, folder)) > before })
	return func() (api.BackupReport, error) {
		<-ended
		return report, err
	}
}

func (f *fleet) overwrite(name string, content []byte) []byte {
	f.t.Helper()
	for i := range content {
		content[i]++
	}
	c := f.any().dial(f.t, name)
	for offset := 0; offset < len(content); offset += 8 << 20 {
		write(f.t, c, content[offset:min(offset+8<<20, len(content))], int64(offset))
	}
	f.try(c.Close())
	return content
}

// largeVolume creates a volume whose backup has more packs than are sent at once.
func (f *fleet) largeVolume(name string) []byte { return f.noisyVolume(name, 30<<20) }

func TestBackups_AMountThatIsAwayForAMomentLosesNothing(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	folder, want := f.addTarget(filepath.Join(t.TempDir(), "mount")), f.largeVolume("v")
	finish := f.slowBackup("v", folder)
	f.try(errors.Join(os.Rename(folder, folder+".away"), os.Mkdir(folder, 0o700)))
	report, err := finish()
	f.try(errors.Join(os.Remove(folder), os.Rename(folder+".away", folder))) // nothing was written to the bare mount point
	if f.capTarget(0); err == nil {
		f.wantRestored(report.Backups[0].Backup, want)
	} else if !strings.Contains(err.Error(), "not mounted") {
		t.Errorf("the error does not name its cause: %v", err)
	}
	f.wantRestored(f.backUp("v").Backup, f.readAll("a1", "v"))
}

func TestBackups_AnotherTargetAtTheSamePathIsRefused(t *testing.T) {
	t.Parallel()
	f, other := newFleet(t, "a1"), newFleet(t, "a1")
	folder, second := f.addTarget(filepath.Join(t.TempDir(), "mount")), other.addTarget(filepath.Join(t.TempDir(), "second"))
	f.noisyVolume("v", 1<<20)
	f.try(errors.Join(os.Rename(folder, folder+".away"), os.Rename(second, folder)))
	if _, err := f.any().BackUp(t.Context(), api.BackUp{Name: "v", Target: "nas"}, nil); !strings.Contains(fmt.Sprint(err), "replaced by another one") {
		t.Errorf("got %v", err)
	}
}

// Manifests that are moved away look like a listing that has ended early, only more convincing.
func TestBackups_NothingIsDeletedWhileAKeptOneIsOutOfSight(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	folder, aside, content := f.addTarget(t.TempDir()), t.TempDir(), f.noisyVolume("v", 1<<20)
	wanted, list := map[api.Backup][]byte{}, []api.Backup{}
	for range 5 {
		b := f.backUp("v").Backup
		wanted[b], list = f.readAll("a1", "v"), append(list, b)
		f.overwrite("v", content)
	}
	hidden := sure(filepath.Glob(folder + "/backups/*/*" + list[2].ID + "*"))(t)[0]
	f.try(os.Rename(hidden, aside+"/manifest"))
	packs := packsIn(t, folder)

	if _, err := f.any().RemoveBackups(ctx, api.RemoveBackups{Name: "v", Target: "nas", ID: list[0].ID}); !strings.Contains(fmt.Sprint(err), "backup "+list[2].ID+" cannot be read") {
		t.Errorf("the removal: %v", err)
	}
	f.backupPolicy("v", 2*time.Hour, time.Hour)
	f.backUp("v")
	f.backupPolicy("v", time.Hour, time.Hour) // a shorter retention is applied at once
	f.awaitProblem("a1", "give it up with scstore backup rm --from nas --id "+list[2].ID, true)
	for _, pack := range packs {
		sure(os.Stat(pack))(t)
	}

	f.try(os.Rename(aside+"/manifest", hidden))
	f.backUp("v")
	f.awaitProblem("a1", "cannot be deleted", false)
	for _, b := range list[1:] {
		f.wantRestored(b, wanted[b])
	}
}

func TestBackups_ALostLedgerStopsDeletionsUntilItIsRebuilt(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	folder, content := f.addTarget(t.TempDir()), f.noisyVolume("v", 1<<20)
	first := f.backUp("v")
	f.overwrite("v", content)
	second := f.backUp("v")
	f.try(os.WriteFile(sure(filepath.Glob(folder + "/ledgers/*/journal-*"))(t)[0], []byte("damage"), 0o600))
	removal := api.RemoveBackups{Name: "v", Target: "nas", ID: first.ID}
	if _, err := f.any().RemoveBackups(ctx, removal); !strings.Contains(fmt.Sprint(err), "ledger") || len(f.backups("v")) != 2 {
		t.Errorf("the removal: %v", err)
	}
	if out := sure(f.any().VerifyBackups(ctx, api.VerifyBackups{}, nil))(t); !strings.Contains(fmt.Sprint(out.Warnings), "has been rebuilt") {
		t.Errorf("the verification: %+v", out)
	}
	if out := sure(f.any().RemoveBackups(ctx, removal))(t); out.Removed != 1 || out.FreedBytes < 1<<20 {
		t.Errorf("afterwards: %+v", out)
	}
	f.wantRestored(second.Backup, content)
}

// The file server's clock is two days behind, and the other cluster knows nothing of the running backup but its packs.
func TestBackups_ARemovalSparesARunningOneWhateverTheTargetsClockSays(t *testing.T) {
	t.Parallel()
	f, other := newFleet(t, "a1"), newFleet(t, "a1")
	folder, content := other.addTarget(f.addTarget(t.TempDir())), f.largeVolume("v")
	first := f.backUp("v")
	f.write("v", 1, 1)
	f.backUp("v")
	f.overwrite("v", content)
	finish, longAgo := f.slowBackup("v", folder), time.Now().Add(-48*time.Hour)
	for _, pack := range packsIn(t, folder) {
		f.try(os.Chtimes(pack, longAgo, longAgo))
	}
	if out := sure(other.any().RemoveBackups(t.Context(), api.RemoveBackups{Name: "v", Target: "nas", ID: first.ID}))(t); out.Removed != 1 {
		t.Errorf("the removal: %+v", out)
	}
	report := sure(finish())(t)
	f.capTarget(0)
	f.wantRestored(report.Backups[0].Backup, content)
	if sent := f.backupStatus().Targets[0].Traffic.SentBytes; sent > 5*int64(len(content))/2 {
		t.Errorf("%d bytes were sent, so the backup had to begin again", sent)
	}
}

// Each of the backups is a call to the other host, and the seal of one runs while the other asks whether anything has changed.
func TestBackups_NowHasEveryFlushedWriteAtEachTarget(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1", "b1")
	f.addTarget(t.TempDir())
	sure(f.any().AddBackupTarget(ctx, api.AddBackupTarget{Name: "cloud", URL: t.TempDir(), Key: backupKey}))(t)
	f.noisyVolume("v", 1<<20)
	f.noisyVolume("w", 1<<20)
	for _, target := range []string{"nas", "cloud"} {
		policy := api.BackupPolicy{Name: "/", Target: target, KeepMs: time.Hour.Milliseconds(), EveryMs: time.Hour.Milliseconds()}
		sure(f.any().SetBackupPolicy(ctx, api.SetBackupPolicy{BackupPolicy: policy}))(t)
	}
	there := api.NewClient(f.hosts["b1"].o.apiAddr)
	for round, name := range []string{"", "v", "v", "v", "", "v"} {
		f.write("v", round, 7)
		for _, b := range sure(there.BackUp(ctx, api.BackUp{Name: name}, nil))(t).Backups {
			if b.Failure != "" {
				t.Fatalf("%+v", b)
			} else if b.Name == "v" {
				f.wantRestored(b.Backup, f.readAll("a1", "v"))
			}
		}
	}
}
