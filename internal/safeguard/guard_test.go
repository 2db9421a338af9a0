package safeguard_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup"
	"scstore/internal/control"
	"scstore/internal/control/controltest"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/safeguard"
	"scstore/internal/storage/history"
	"scstore/internal/storage/limits"
	"scstore/internal/storage/protection"
)

// world is a replicated state with a guard. As an api.Service, it changes that state and nothing else.
type world struct {
	api.Service
	*controltest.Host
	t       *testing.T
	cluster *controltest.Cluster
	limits  *limits.Service
	guarded api.Service
	refusal error
	during  func() // is called when a change is about to happen
}

func newWorld(t *testing.T) *world {
	c := controltest.NewCluster(t, "a1", "b1", "c1")
	w := &world{Host: controltest.NewHost(), t: t, cluster: c, during: func() {}}
	planner := protection.New(protection.Options{Log: c, MakeFolder: c.MakeFolder, Problems: w.Board}).Planner
	noDraft := func(scstore.VolumeID) (scstore.VolumeID, bool) { return scstore.VolumeID{}, false }
	ready := func(ctx context.Context, _ string) (context.Context, error) { return ctx, nil }
	w.limits = &limits.Service{Log: c, Enforcer: limits.NewEnforcer(c.PolicyLog(), noDraft, prometheus.NewRegistry()), Ready: ready}
	guard := &safeguard.Guard{
		Log: c, Placements: planner, Limits: w.limits, Tell: w.Tell, Logger: w.Logger,
		Histories: history.New(history.Options{Log: c, MakeFolder: c.MakeFolder}).Policies,
		Backups:   backup.New(backup.Options{Log: c, MakeFolder: c.MakeFolder, Problems: w.Board}).Policies,
	}
	w.guarded = guard.Wrap(w)
	return w
}

func (w *world) Events(context.Context, api.EventFilter, func(api.Event) error) error { return nil }

func (w *world) PreviewRename(context.Context, api.Kind, string, string) (api.Volume, error) {
	return api.Volume{}, w.refusal
}

func (w *world) Rename(_ context.Context, _ api.Kind, from, to string) (api.Volume, error) {
	if w.during(); w.refusal == nil {
		w.cluster.Rename(from, to)
	}
	return api.Volume{}, w.refusal
}

func (w *world) ChangeVM(_ context.Context, name string, req api.ChangeVM) (api.VM, error) {
	vm, err := family.Finder{Log: w.cluster}.Named(name, api.SubjectVM)
	if err == nil && !req.DryRun {
		disks := slices.DeleteFunc(slices.Clone(vm.Paths), func(disk string) bool { return slices.Contains(req.Detach, disk) })
		w.cluster.SetDisks(vm.Paths[0], append(disks, req.Attach...)...)
	}
	return api.VM{}, err
}

// set stores a policy of a folder as its feature does.
func (w *world) set(folder string, tag meta.SettingTag, format string, args ...any) {
	w.t.Helper()
	store := policy.NewStore[string](w.cluster.PolicyLog(), tag, nil)
	if err := store.Set(w.t.Context(), policy.Folder(folder), fmt.Sprintf(format, args...)); err != nil {
		w.t.Fatal(err)
	}
}

const hourMs = int64(time.Hour / time.Millisecond)

// want runs a change after its dry run. Both must warn alike, and an event must have what was lost. "" wants no warning.
func (w *world) want(want string, change func(dryRun bool) ([]string, error)) {
	w.t.Helper()
	events := len(w.Host.Events())
	foreseen, _ := change(true)
	got, err := change(false)
	if err != nil || !slices.Equal(got, foreseen) {
		w.t.Errorf("got %q and %v, after the dry run has said %q", got, err, foreseen)
	}
	told := fmt.Sprint(w.Host.Events()[events:])
	if !strings.Contains(fmt.Sprint(got), want) || !strings.Contains(told, want) || want == "" && (len(got) > 0 || told != "[]") {
		w.t.Errorf("got the warnings %q and the events %s, want %q", got, told, want)
	}
}

func (w *world) rename(from, to, want string) {
	w.t.Helper()
	w.want(want, func(dryRun bool) ([]string, error) {
		rename := map[bool]func(context.Context, api.Kind, string, string) (api.Volume, error){
			true: w.guarded.PreviewRename, false: w.guarded.Rename,
		}
		v, err := rename[dryRun](w.t.Context(), api.KindVolume, from, to)
		return v.Warnings, err
	})
}

func (w *world) detach(vm, disk, want string) {
	w.t.Helper()
	w.want(want, func(dryRun bool) ([]string, error) {
		out, err := w.guarded.ChangeVM(w.t.Context(), vm, api.ChangeVM{Detach: []string{disk}, DryRun: dryRun})
		return out.Warnings, err
	})
}

func TestRename_SaysWhatAHistoryLoses(t *testing.T) {
	w := newWorld(t)
	w.cluster.CreateVolume("long/v", "a1")
	w.set("long/", meta.TagHistory, `{"policy":{"keep_ms":%d}}`, 9*hourMs)
	w.set("long/short/", meta.TagHistory, `{"policy":{"keep_ms":%d}}`, 2*hourMs)
	w.set("small/", meta.TagHistory, `{"policy":{"keep_ms":%d,"max_bytes":1048576}}`, 9*hourMs)
	w.rename("long", "kept", "")
	w.rename("kept/v", "kept/short/v", "this weakens the history policy of kept/short/v")
	w.rename("kept/short/v", "kept/v", "")
	w.rename("kept/v", "small/v", "this weakens the history policy of small/v")
	w.rename("small/v", "v", "this ends the history of v")
}

func TestRename_SaysWhatBackupsLose(t *testing.T) {
	w := newWorld(t)
	w.cluster.CreateVolume("prod/db/v", "a1")
	for folder, hours := range map[string]int64{"prod/": 2, "brief/": 1, "rare/": 3} {
		w.set(folder, meta.TagBackup, `{"nas":{"keep_ms":%d,"every_ms":%d}}`, hours*hourMs, max(hours-1, 1)*hourMs)
	}
	w.rename("prod/db/v", "prod/db/w", "")
	w.rename("prod", "live", "")
	w.rename("live/db", "brief/db", "shortens the retention of brief/db/w at target nas")
	w.rename("brief/db/w", "rare/w", "lengthens the interval between the backups of rare/w at target nas")
	w.rename("rare/w", "w", "ends the backups of w at target nas")
}

func TestRename_SaysWhatAPlacementOrALimitLoses(t *testing.T) {
	w := newWorld(t)
	w.cluster.CreateVolume("strict/v", "a1")
	w.set("strict/", meta.TagPlacement, `{"sites":["b","c"],"mode":3,"failover":1}`)
	w.set("safe/", meta.TagPlacement, `{"sites":["b","c"],"mode":3,"failover":1,"degrade_ms":5000}`)
	w.set("cheap/", meta.TagPlacement, `{"sites":["b"],"mode":2,"failover":1}`)
	w.set("near/", meta.TagPlacement, `{"sites":["a"],"mode":2,"failover":1}`)
	if _, err := w.limits.SetLimit(t.Context(), api.SetLimit{Folder: "near/", Rates: &api.Rates{IOPS: 20}}); err != nil {
		t.Fatal(err)
	}
	w.rename("strict/v", "safe/v", "because the default of safe/ has a degrade timeout")
	w.rename("safe/v", "cheap/v", "of cheap/v, because the default of cheap/ has fewer copies and no sync mode")
	w.rename("cheap/v", "near/v", "because the default of near/ has fewer copies")
	w.rename("near", "nearer", "")
	w.rename("nearer/v", "strict/v", "this ends the limit of nearer/ for strict/v")
}

func TestDetach_SaysWhatTheDiskAndTheVMLose(t *testing.T) {
	w := newWorld(t)
	disks := []string{"prod/os", "prod/data", "prod/logs", "scratch"}
	for _, disk := range disks {
		w.cluster.CreateVolume(disk, "a1")
	}
	w.cluster.CreateVM("prod/m", disks...)
	w.set("prod/", meta.TagHistory, `{"policy":{"keep_ms":%d}}`, 9*hourMs)
	w.detach("prod/m", "prod/logs", "")
	w.detach("prod/m", "scratch", "this ends the history of scratch")
	w.detach("prod/m", "prod/os", "this ends the earlier restore points of prod/m")
}

func TestRename_RecordsTheFormerRetentionFirstAndTakesItBackAfterARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.cluster.CreateVolume("long/v", "a1")
		w.cluster.AddPoint("long/v")
		w.set("long/", meta.TagHistory, `{"policy":{"keep_ms":%d}}`, 9*hourMs)
		stored := func() (text string) {
			control.View(w.cluster, meta.GroupNamespace, func(s *meta.State) { text = s.Settings().Value(id, meta.TagFormerHistory) })
			return text
		}
		w.during = func() {
			if stored() == "" {
				t.Error("a crash now would cost the restore points")
			}
		}
		for _, step := range []struct {
			refusal error
			stays   bool
		}{{scstore.ErrExists, false}, {scstore.ErrIndeterminate, true}} {
			w.refusal = step.refusal
			if _, err := w.guarded.Rename(t.Context(), api.KindVolume, "long/v", "v"); err == nil || (stored() != "") != step.stays {
				t.Errorf("after %v, the former retention is %q", err, stored())
			}
		}
	})
}
