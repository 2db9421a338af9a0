package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/target/targettest"
	"scstore/internal/testkit"
)

func (f *fleet) addBucket(provider *targettest.Mock, settings api.SetBackupTarget) error {
	settings.AccessKey, settings.SecretKey = "a", "s"
	req := api.AddBackupTarget{Name: "nas", URL: "s3://first", Endpoint: provider.Endpoint, Key: backupKey, SetBackupTarget: settings}
	_, err := f.any().AddBackupTarget(f.t.Context(), req)
	return err
}

func refusing(parameter string) func(*http.Request) (int, string) {
	return func(r *http.Request) (int, string) {
		if r.URL.Query().Has(parameter) {
			return http.StatusForbidden, "AccessDenied"
		}
		return 0, ""
	}
}

func TestBackups_ARestoreNeedsNoListingOfVersions(t *testing.T) {
	t.Parallel()
	ctx, f, provider := t.Context(), newFleet(t, "a1"), targettest.NewMock(t, targettest.Google)
	provider.Refuse(refusing("versionId"))
	if err := f.addBucket(provider, api.SetBackupTarget{}); !errors.Is(err, scstore.ErrDenied) {
		t.Errorf("credentials that cannot read versions: %v", err)
	}
	provider.Refuse(nil)
	f.try(f.addBucket(provider, api.SetBackupTarget{}))
	want := f.noisyVolume("v", 1<<20)
	f.backUp("v")
	provider.Refuse(refusing("versions"))
	f.wantMeant("", want)
	out := sure(f.any().RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "w"}))(t)
	if !strings.Contains(fmt.Sprint(out.Warnings), "cannot be listed") {
		t.Errorf("it does not say what it has not seen: %v", out.Warnings)
	}
}

func TestBackups_AMovedTargetIsLockedAgain(t *testing.T) {
	t.Parallel()
	const period = 14 * 24 * time.Hour
	ctx, f, provider := t.Context(), newFleet(t, "a1"), targettest.NewMock(t, targettest.Amazon)
	f.try(f.addBucket(provider, api.SetBackupTarget{LockMs: new(period.Milliseconds()), VerifyEveryMs: new(int64)}))
	content := f.noisyVolume("v", 1<<20)
	f.noisyVolume("gone", 1<<20)
	f.backUp("gone")
	sure(f.any().Remove(ctx, api.KindVolume, "gone", api.RemoveOptions{Force: true, Purge: true}))(t)
	f.backUp("v")
	f.overwrite("v", content)
	f.backUp("v")
	provider.Copy("first", "second")
	sure(f.any().SetBackupTarget(ctx, "nas", api.SetBackupTarget{URL: "s3://second"}))(t)
	f.write("v", 1, 1)
	f.backUp("v")
	testkit.Eventually(t, "the target has no warning", func() bool { return len(f.backupStatus().Targets[0].Warnings) == 0 })
	for _, folder := range []string{"second/packs/", "second/backups/"} {
		locks := provider.Locks(folder)
		for name, until := range locks {
			if time.Until(until) < period-time.Hour || len(locks) < 4 {
				t.Errorf("%s is locked until %v, and one of %d", name, until, len(locks))
			}
		}
	}
}

func TestBackups_ExpireAfterTheirTargetWasRemovedAndAdded(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"nas", "renamed"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, f := t.Context(), newFleet(t, "a1")
			folder, content := f.addTarget(t.TempDir()), f.noisyVolume("v", 1<<20)
			first := f.backUp("v")
			sure(f.any().RemoveBackupTarget(ctx, "nas"))(t)
			sure(f.any().AddBackupTarget(ctx, api.AddBackupTarget{Name: name, URL: folder, Key: backupKey}))(t)
			policy := api.BackupPolicy{Name: "v", Target: name, KeepMs: 1000, EveryMs: 1000}
			sure(f.any().SetBackupPolicy(ctx, api.SetBackupPolicy{BackupPolicy: policy}))(t)
			var last api.BackupReport
			testkit.Eventually(t, "the first backup has expired", func() bool {
				f.overwrite("v", content)
				last = sure(f.any().BackUp(ctx, api.BackUp{Name: "v"}, nil))(t)
				return f.backups("v")[0].ID != first.ID
			})
			f.wantRestored(last.Backups[0].Backup, content)
		})
	}
}

// No job looks after a volume in the trash, so its record is still under the former name when the target comes back.
func TestBackups_OfAnUndeletedVolumeContinueAtATargetThatIsAddedUnderAnotherName(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	folder, content := f.addTarget(t.TempDir()), f.noisyVolume("v", 1<<20)
	f.backUp("v")
	sure(f.any().Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Force: true}))(t)
	sure(f.any().RemoveBackupTarget(ctx, "nas"))(t)
	sure(f.any().AddBackupTarget(ctx, api.AddBackupTarget{Name: "renamed", URL: folder, Key: backupKey}))(t)
	sure(f.any().Undelete(ctx, fromTrash(api.SubjectVolume, "v")))(t)
	f.overwrite("v", content)
	report := sure(f.any().BackUp(ctx, api.BackUp{Name: "v", Target: "renamed"}, nil))(t)
	f.wantRestored(report.Backups[0].Backup, content)
	if series := sure(filepath.Glob(folder + "/backups/*"))(t); len(series) != 1 {
		t.Errorf("the volume has these series, of which only the last would expire: %v", series)
	}
}

func TestBackups_OfTheSettingsContinueAtATargetThatIsAddedUnderAnotherName(t *testing.T) {
	t.Parallel()
	ctx, f, folder := t.Context(), newFleet(t, "a1"), t.TempDir()
	for _, name := range []string{"nas", "renamed", "nas"} {
		sure(f.any().AddBackupTarget(ctx, api.AddBackupTarget{Name: name, URL: folder, Key: backupKey}))(t)
		policy := api.BackupPolicy{Name: "/", Target: name, KeepMs: time.Hour.Milliseconds(), EveryMs: time.Hour.Milliseconds()}
		sure(f.any().SetBackupPolicy(ctx, api.SetBackupPolicy{BackupPolicy: policy}))(t)
		sure(f.any().BackUp(ctx, api.BackUp{}, nil))(t)
		sure(f.any().SetBackupPolicy(ctx, api.SetBackupPolicy{Name: "/", Target: name, Remove: true}))(t)
		sure(f.any().RemoveBackupTarget(ctx, name))(t)
	}
	if series := sure(filepath.Glob(folder + "/backups/*"))(t); len(series) != 1 {
		t.Errorf("the settings have these series, of which only the last would expire: %v", series)
	}
}

func TestBackups_TheDraftOfAPurgedVolumeCanBeDeleted(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	folder := f.addTarget(t.TempDir())
	f.largeVolume("v")
	f.interruptBackup("v", folder)
	sure(f.any().Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Force: true, Purge: true}))(t)
	sure(f.any().RemoveBackups(ctx, api.RemoveBackups{Name: "v", Target: "nas", All: true}))(t)
	if left := append(packsIn(t, folder), sure(filepath.Glob(folder+"/ledgers/*/draft"))(t)...); len(left) > 0 {
		t.Errorf("these are left: %v", left)
	}
}

func TestBackups_ANameMeansTheVolumeThatWasUndeletedLast(t *testing.T) {
	t.Parallel()
	ctx, f, fresh := t.Context(), newFleet(t, "a1"), newFleet(t, "a1")
	fresh.addTarget(f.addTarget(t.TempDir()))
	h := f.any()
	sure(h.SetHistory(ctx, api.SetHistory{Name: "/", Policy: &api.HistoryPolicy{KeepMs: time.Hour.Milliseconds()}}))(t)
	first := f.noisyVolume("v", 1<<20)
	f.backUp("v")
	sure(h.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Force: true}))(t)
	second := f.noisyVolume("v", 2<<20)
	f.backUp("v")
	fresh.wantMeant("", second)
	sure(h.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Force: true, Purge: true}))(t)
	sure(h.Undelete(ctx, fromTrash(api.SubjectVolume, "v")))(t)
	f.backUp("v")
	fresh.wantMeant("", first)
}

//test:slow
func TestBackups_AnInterruptedVerificationContinues(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	folder, size := f.addTarget(t.TempDir()), int64(len(f.noisyVolume("v", 31<<20)))
	f.backUp("v")
	f.capTarget(4 << 20)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if _, err := f.any().VerifyBackups(ctx, api.VerifyBackups{}, func(done, total int64) {
		if done > total*3/4 {
			cancel()
		}
	}); err == nil {
		t.Fatal("it was not interrupted")
	}
	f.capTarget(0)
	f.flipBit(packsIn(t, folder)[len(packsIn(t, folder))-1], 1000)
	out := sure(f.any().VerifyBackups(t.Context(), api.VerifyBackups{}, nil))(t)
	if out.ReadBytes > size-2<<20 || out.DamagedBackups != 1 || !strings.Contains(fmt.Sprint(out.Warnings), "continues") {
		t.Errorf("the repetition: %+v", out)
	}
	if out := sure(f.any().VerifyBackups(t.Context(), api.VerifyBackups{}, nil))(t); out.ReadBytes < size {
		t.Errorf("the next one has read only %d bytes", out.ReadBytes)
	}
}

func TestBackups_ARestoreForgetsItsErrorWhenItsTargetIsCorrected(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	folder := f.addTarget(filepath.Join(t.TempDir(), "old"))
	f.largeVolume("v")
	f.backUp("v")
	f.capTarget(16 << 20)
	sure(f.any().RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "w"}))(t)
	f.try(os.Rename(folder, folder+".new"))
	testkit.Eventually(t, "the restore has stalled", func() bool { return f.backupStatus().Restores[0].Problem != "" })
	sure(f.any().SetBackupTarget(ctx, "nas", api.SetBackupTarget{URL: folder + ".new", BytesPerSecond: new(int64(100_000))}))(t)
	if problem := f.backupStatus().Restores[0].Problem; problem != "" {
		t.Errorf("it still says: %s", problem)
	}
}
