package host

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
)

func TestStorage_ReplicatesMovesBacksUpAndRestoresWithoutCompute(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	f := (&fleet{t: t, tune: func(o *Options) { o.withoutCompute = true }}).open([]string{"a1", "b1"})
	if h := f.any(); h.machines != nil || h.scheduling != nil || h.drills != nil || h.libvirt != nil {
		t.Fatal("the host has opened a service of compute")
	}
	f.addTarget(t.TempDir())
	want := f.noisyVolume("v", 1<<20)
	sure(f.any().SetPlacement(ctx, "v", api.Placement{CopyCount: 2}))(t)
	f.awaitCopies(2, "v")
	sure(f.any().Move(ctx, "v", api.Move{To: "b"}, func(int64, int64) {}))(t)
	if owner := f.hosts["b1"].mustGet(t, "v").Where.Owner; owner != "b1" || !bytes.Equal(f.readAll("b1", "v"), want) {
		t.Errorf("after the move its owner is %s, or it has other bytes", owner)
	}
	f.wantRestored(f.backUp("v").Backup, want)
}

func TestPolicies_ADetachOrARenameWarnsOfEachPolicyThatIsLost(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	f.addTarget(t.TempDir())
	f.vm("a1", api.CreateVM{Name: "prod/m"})
	sure(f.any().CreateVolume(ctx, api.CreateVolume{Name: "data", SizeBytes: diskBytes}))(t)
	sure(f.any().ChangeVM(ctx, "prod/m", api.ChangeVM{Attach: []string{"data"}}))(t)
	f.setDefault("/", &api.Placement{CopyCount: 1})
	f.setDefault("prod/", &api.Placement{CopyCount: 2})
	f.backupPolicy("prod/", time.Hour, time.Hour)
	sure(f.any().SetHistory(ctx, api.SetHistory{Name: "prod/", Policy: &anHour}))(t)
	sure(f.any().SetLimit(ctx, api.SetLimit{VM: "prod/m", Rates: &api.Rates{IOPS: 100}}))(t)

	warnings := sure(f.client("a1").ChangeVM(ctx, "prod/m", api.ChangeVM{Detach: []string{"data"}}))(t).Warnings
	wanted := []string{
		"ends the backups of data at target nas", "ends the history of data",
		"ends the limit of VM prod/m for data", "weakens the placement of data",
	}
	for _, want := range wanted {
		if len(warnings) != len(wanted) || !strings.Contains(fmt.Sprint(warnings), want) {
			t.Errorf("got the warnings %q, want one with %q", warnings, want)
		}
	}
	sure(f.any().CreateVolume(ctx, api.CreateVolume{Name: "prod/deep/v", SizeBytes: diskBytes}))(t)
	if got := sure(f.client("a1").Rename(ctx, api.KindVolume, "prod/deep", "deep"))(t).Warnings; len(got) != 3 {
		t.Errorf("a rename of a folder: got the warnings %q, want those of the backups, the history and the placement", got)
	}
}
