package limits_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/storage/limits"
)

// namespace is a state that never changes. The tests of package host have a real one.
type namespace struct{ s *meta.State }

func (n namespace) View(_ meta.GroupID, f func(*meta.State)) error {
	f(n.s)
	return nil
}

func (n namespace) Read(_ context.Context, g meta.GroupID, f func(*meta.State)) error {
	return n.View(g, f)
}

func (namespace) Watch(meta.GroupID) (*consensus.Watcher, error) { return nil, scstore.ErrClosed }

// enforcerWith returns an Enforcer for a root folder with these fields, from the lowest rank on.
func enforcerWith(t *testing.T, values ...string) *limits.Enforcer {
	t.Helper()
	s, ops := meta.NewGroup(meta.GroupNamespace), []meta.Op{meta.SetLevel{Level: meta.LevelPromises}}
	for i, value := range values {
		ops = append(ops, meta.SetSetting{Of: scstore.RootFolder, Field: meta.Setting{Tag: meta.TagLimit + meta.SettingTag(i), Value: value}})
	}
	for _, op := range ops {
		if err := s.Apply(meta.Command{Op: op}).Err(); err != nil {
			t.Fatal(err)
		}
	}
	noDraft := func(scstore.VolumeID) (none scstore.VolumeID, ok bool) { return none, false }
	return limits.NewEnforcer(namespace{s}, noDraft, prometheus.NewRegistry())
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
