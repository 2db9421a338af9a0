package limits_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/control/controltest"
	"scstore/internal/storage/limits"
)

func noDraft(scstore.VolumeID) (none scstore.VolumeID, ok bool) { return none, false }

// serviceOf returns the limits of a host, whose task is running.
func serviceOf(t *testing.T, c *controltest.Cluster) *limits.Service {
	enforcer := limits.NewEnforcer(c.PolicyLog(), noDraft, prometheus.NewRegistry())
	controltest.NewHost().Run(t, c, enforcer.Task())
	ready := func(ctx context.Context, _ string) (context.Context, error) { return ctx, nil }
	return &limits.Service{Log: c, Enforcer: enforcer, Ready: ready}
}

func set(t *testing.T, sv *limits.Service, req api.SetLimit, iops int64) {
	t.Helper()
	req.Rates = &api.Rates{IOPS: iops}
	if _, err := sv.SetLimit(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

// measure returns the requests a second that an open volume gets once its burst is used up; 0 without a limit.
func measure(t *testing.T, sv *limits.Service, id scstore.VolumeID) func() int64 {
	throttle, done := sv.Enforcer.Open(id)
	t.Cleanup(done)
	return func() int64 {
		synctest.Wait()
		var begun time.Time
		for range 2 {
			begun = time.Now()
			for range 1000 {
				if err := throttle.Wait(0, nil, nil); err != nil {
					t.Fatal(err)
				}
			}
		}
		if time.Since(begun) == 0 {
			return 0
		}
		return int64(1000/time.Since(begun).Seconds() + 0.5)
	}
}

func TestLimits_TheLowestOfAllThatApplyHolds(t *testing.T) {
	for _, row := range []struct{ root, folder, vm, own, want int64 }{
		{want: 0},
		{root: 50, folder: 100, own: 200, want: 50},
		{root: 200, folder: 50, own: 100, want: 50},
		{folder: 200, vm: 50, own: 100, want: 50},
		{folder: 200, vm: 100, own: 50, want: 50},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := controltest.NewCluster(t, "a1")
			id := c.CreateVolume("prod/db/v", "a1")
			c.CreateVM("m", "prod/db/v")
			here, elsewhere := serviceOf(t, c), serviceOf(t, c)
			rate := measure(t, here, id)
			for req, iops := range map[api.SetLimit]int64{
				{Folder: "/"}: row.root, {Folder: "prod/"}: row.folder, {VM: "m"}: row.vm, {Volume: "prod/db/v"}: row.own,
				{Folder: "product/"}: 10, {Volume: "prod/db/v", DryRun: true}: 10,
			} {
				if iops > 0 {
					set(t, elsewhere, req, iops)
				}
			}
			if got := rate(); got != row.want {
				t.Errorf("%+v: got %d requests a second", row, got)
			}
		})
	}
}

func TestLimits_AnOpenVolumeFollowsItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := controltest.NewCluster(t, "a1")
		sv := serviceOf(t, c)
		rate := measure(t, sv, c.CreateVolume("v", "a1"))
		set(t, sv, api.SetLimit{Folder: "slow/"}, 20)
		for _, step := range []struct {
			from, to string
			want     int64
		}{{"v", "slow/v", 20}, {"slow", "slower", 20}, {"slower/v", "v", 0}} {
			c.Rename(step.from, step.to)
			if got := rate(); got != step.want {
				t.Errorf("%+v: got %d requests a second", step, got)
			}
		}
	})
}
