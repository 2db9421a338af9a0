package backup

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control/controltest"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

const hourMs = int64(time.Hour / time.Millisecond)

func TestResolve_InheritsByTheseRules(t *testing.T) {
	keep := func(hours int64) byTarget { return byTarget{"nas": {KeepMs: hours * hourMs, EveryMs: 1000}} }
	byTenant := func(hours int64) byTarget {
		return byTarget{"nas": {KeepMs: hours * hourMs, EveryMs: 1000, ByTenant: true}}
	}
	vm := &family.Family{Name: "prod/m", VM: &meta.VM{}}
	vm.IDs, vm.Paths = []scstore.VolumeID{{1}, {2}}, []string{"prod/first", "prod/data/second"}
	first, second := policy.Holder{Volume: vm.IDs[0]}, policy.Holder{Volume: vm.IDs[1]}
	root, prod, data := policy.Folder("/"), policy.Folder("prod/"), policy.Folder("prod/data/")
	type policies map[policy.Holder]byTarget
	for name, row := range map[string]struct {
		set  policies
		want string
	}{
		"the nearest folder counts, also if it keeps less": {policies{root: keep(9), prod: keep(2)}, "nas 2"},
		"an own policy replaces those of all folders":      {policies{prod: keep(9), first: keep(2)}, "nas 2"},
		"each target is inherited by itself":               {policies{root: {"s3": {KeepMs: 9 * hourMs}}, first: keep(2)}, "nas 2, s3 9"},
		"a further disk cannot shorten":                    {policies{first: keep(5), second: keep(2)}, "nas 5"},
		"a further disk can extend":                        {policies{first: keep(2), second: keep(5)}, "nas 5"},
		"the folder of a further disk counts":              {policies{prod: keep(2), data: keep(5)}, "nas 5"},
		"a tenant cannot shorten an operator's policy":     {policies{root: keep(9), first: byTenant(2)}, "nas 9"},
		"a tenant can extend it":                           {policies{root: keep(2), prod: byTenant(9)}, "nas 9"},
		"a tenant can shorten a tenant's policy":           {policies{prod: byTenant(9), first: byTenant(2)}, "nas 2"},
	} {
		var all Tree
		for holder, p := range row.set {
			all = all.With(holder, p)
		}
		var got []string
		for _, p := range resolve(all, vm).describe("") {
			got = append(got, fmt.Sprint(p.Target, " ", p.KeepMs/hourMs))
		}
		if strings.Join(got, ", ") != row.want {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

// following is a cluster of one host whose tasks run, with the volume v, a target, and a policy for everything.
type following struct {
	*simCluster
	t      *testing.T
	target *hostileTarget
}

func follow(t *testing.T, every time.Duration, test func(*following)) {
	t.Helper()
	if _, err := startCodecs(); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		f := &following{newSimCluster("c", content{}), t, newHostileTarget(1, false)}
		f.target.stored, f.target.deleting = func(*client, string) {}, func(*client, []string) {}
		f.start(f.target, "a1", 0, func(*disk) {})
		f.create("v", false)
		f.write(1)
		req := api.AddBackupTarget{Name: simTarget, URL: "s3://bucket", Key: hex.EncodeToString(simKey[:]),
			VerifyEveryMs: new(hourMs)}
		if _, err := f.process.AddBackupTarget(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		f.process.host.Run(t, simLog{f.process}, f.process.Tasks()...)
		f.setPolicy(api.SetBackupPolicy{KeepMs: 24 * hourMs, EveryMs: every.Milliseconds()})
		controltest.Pass(10 * time.Second)
		test(f)
	})
}

func (f *following) setPolicy(req api.SetBackupPolicy) {
	f.t.Helper()
	req.Name, req.Target = "/", simTarget
	if _, err := f.process.SetBackupPolicy(f.t.Context(), req); err != nil {
		f.t.Fatal(err)
	}
}

// write changes the volume. The tasks read it at their next view of the log, whose lock orders the two.
func (f *following) write(value uint64) { f.writeTo("v", value) }

func (f *following) writeTo(name string, value uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, d := f.named(name)
	d.head[0], d.unsealed = value, true
}

// wantBackups compares the number of backups that the target has of the volume.
func (f *following) wantBackups(when string, want int) {
	f.t.Helper()
	out, err := f.process.ListBackups(f.t.Context(), api.BackupQuery{Name: "v"})
	if err != nil {
		f.t.Fatal(err)
	}
	if len(out.Series) != 1 || out.Series[0].Count != want {
		f.t.Errorf("%s: got %+v, want %d backups", when, out.Series, want)
	}
}

func (f *following) requests() (n uint64) {
	f.target.mu.Lock()
	defer f.target.mu.Unlock()
	for _, count := range f.target.requests {
		n += count
	}
	return n
}

func TestFollower_BacksUpAChangeWhenItIsDueAndSendsNothingOtherwise(t *testing.T) {
	follow(t, time.Minute, func(f *following) {
		f.wantBackups("after the policy was set", 1)
		f.write(2)
		controltest.Pass(40 * time.Second)
		f.wantBackups("within the interval", 1)
		controltest.Pass(20 * time.Second)
		f.wantBackups("after the interval", 2)
		before := f.requests()
		controltest.Pass(50 * time.Minute)
		if more := f.requests() - before; more > 0 {
			f.t.Errorf("%d requests although nothing has changed", more)
		}
	})
}

func TestFollower_AnOutageOfTheTargetIsOneAlertAndIsMadeUpFor(t *testing.T) {
	follow(t, time.Minute, func(f *following) {
		f.target.set(faults{full: true})
		f.write(2)
		controltest.Pass(20 * time.Minute)
		if got := f.process.host.Problems(); !slices.Equal(got, []string{"backup-late v"}) {
			f.t.Errorf("during the outage: got the problems %q", got)
		}
		f.target.set(faults{})
		controltest.Pass(70 * time.Second)
		f.wantBackups("after the outage", 2)
		if got := f.process.host.Alerts(); !slices.Equal(got, []string{"begun backup-late v", "ended backup-late v"}) {
			f.t.Errorf("got the alerts %q", got)
		}
	})
}

func TestFollower_WarnsOfAFailedBackupOnlyIfItsVolumeIsStillThere(t *testing.T) {
	for _, removed := range []bool{false, true} {
		follow(t, time.Minute, func(f *following) {
			f.target.set(faults{full: true})
			attempted := false
			f.process.exported = func(*disk) {
				if removed && !attempted {
					f.remove("v")
				}
				attempted = true
			}
			f.write(2)
			controltest.Pass(2 * time.Minute)
			logged := f.process.warnings.String()
			if warned := strings.Contains(logged, "a backup has failed"); !attempted || warned == removed {
				f.t.Errorf("removed during its backup: %v; attempted: %v; the log has %q", removed, attempted, logged)
			}
		})
	}
}

func TestFollower_ANewPolicyTakesEffectAtOnceAndARemovedOneEndsTheBackups(t *testing.T) {
	follow(t, time.Hour, func(f *following) {
		f.write(2)
		f.setPolicy(api.SetBackupPolicy{KeepMs: 24 * hourMs, EveryMs: 1000})
		controltest.Pass(time.Second)
		f.wantBackups("with a shorter interval", 2)
		f.setPolicy(api.SetBackupPolicy{Remove: true})
		controltest.Pass(time.Second)
		f.write(3)
		controltest.Pass(10 * time.Minute)
		f.wantBackups("without a policy", 2)
	})
}

func TestFollower_ARecordThatCannotBeReadIsReportedAndKept(t *testing.T) {
	follow(t, time.Minute, func(f *following) {
		const note = `{"anchors":"of a later release"}`
		id, _ := f.named("v")
		f.must(simGroup, meta.SetBackupMark{ID: id, Holder: simHost, Mark: meta.BackupMark{Target: simTarget, Note: note}})
		f.write(2)
		controltest.Pass(10 * time.Minute)
		f.process.Follower.view(simGroup, func(s *meta.State) {
			if got := s.Past().Backup(id, simTarget).Note; got != note {
				f.t.Errorf("the record was replaced with %s", got)
			}
		})
		if got := f.process.host.Problems(); !slices.Equal(got, []string{"backup-late v"}) {
			f.t.Errorf("got the problems %q", got)
		}
	})
}

func TestPatrol_FindsAMissingPackWithoutACommand(t *testing.T) {
	follow(t, time.Minute, func(f *following) {
		f.target.mu.Lock()
		for _, name := range f.target.names("packs/") {
			delete(f.target.objects, name)
		}
		f.target.mu.Unlock()
		controltest.Pass(59 * time.Minute)
		if got := f.process.host.Alerts(); len(got) > 0 {
			f.t.Errorf("before the verification is due: %q", got)
		}
		controltest.Pass(2 * time.Minute)
		if got := f.process.host.Alerts(); !slices.Equal(got, []string{"begun backups-damaged v"}) {
			f.t.Errorf("after the verification: %q", got)
		}
		f.wantBackups("once the damage is known", 2)
	})
}
