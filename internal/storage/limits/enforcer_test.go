package limits_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/controltest"
	"scstore/internal/storage/limits"
)

// enforcerWith returns an Enforcer for a root folder with these fields, from the lowest rank on.
func enforcerWith(t *testing.T, values ...string) *limits.Enforcer {
	t.Helper()
	c := controltest.NewCluster(t, "a1")
	for i, value := range values {
		field := meta.Setting{Tag: meta.TagLimit + meta.SettingTag(i), Value: value}
		c.Apply(meta.GroupNamespace, meta.SetSetting{Of: scstore.RootFolder, Field: field})
	}
	return limits.NewEnforcer(c.PolicyLog(), noDraft, prometheus.NewRegistry())
}

const tenASecond = `{"iops":10,"burst_ms":1000}`

func TestEnforcer_TheHighestRankHoldsAndANewConnectionGetsNoBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, begun := enforcerWith(t, `{"iops":1000,"burst_ms":1000}`, "", tenASecond, `{"of_a_later_release":1}`), time.Now()
		for range 60 {
			throttle, done := e.Open(scstore.VolumeID{1})
			_ = throttle.Wait(0, nil, nil) // only leave can fail
			done()
		}
		if got := time.Since(begun).Round(time.Millisecond); got != 5*time.Second {
			t.Errorf("60 requests took %v, want 5s", got)
		}
	})
}

func TestEnforcer_WaiversEndWithTheCreditOfTheirVM(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, vm := enforcerWith(t, tenASecond), &meta.VM{ID: meta.VMID{1}, Disks: []meta.VMDisk{{Volume: scstore.VolumeID{1}}}}
		disk, _ := e.Open(scstore.VolumeID{1})
		other, _ := e.Open(scstore.VolumeID{2})
		want := func(after time.Duration, limited bool, what string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if disk.Limited() != limited || !other.Limited() {
				t.Fatalf("%s: the disk is limited: %v; another volume: %v", what, disk.Limited(), other.Limited())
			}
		}
		first, second := e.Waive(vm), e.Waive(vm)
		first()
		first()
		want(limits.MaxWaiver/2, false, "one of two waivers has ended")
		second()
		want(0, true, "both have ended")
		defer e.Waive(vm)()
		want(limits.MaxWaiver/2-time.Second, false, "within the credit")
		want(time.Second, true, "the credit is used up")
		defer e.Waive(vm)()
		want(0, true, "one more waiver")
		time.Sleep(limits.WaiverPeriod / 2)
		defer e.Waive(vm)()
		want(limits.MaxWaiver/2-time.Second, false, "half of the credit is back")
		want(time.Second, true, "and no more")
	})
}
