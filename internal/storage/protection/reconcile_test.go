package protection_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/cluster/verdict"
	"scstore/internal/control"
	"scstore/internal/control/controltest"
	"scstore/internal/storage/protection"
)

// roomy is the Placer and the Volumes of a cluster without rules, whose disks are never full.
type roomy struct{}

func (roomy) CheckSites(scstore.VolumeID, meta.GroupID, string, []meta.SiteID) error { return nil }
func (roomy) IsFull(meta.HostID) bool                                                { return false }
func (roomy) Room(meta.HostID) int64                                                 { return math.MaxInt64 }
func (roomy) RefreshRoom(context.Context, []meta.HostID)                             {}
func (roomy) RefreshOffers(context.Context, func(meta.HostID) bool)                  {}
func (roomy) PlaceCD(context.Context, scstore.VolumeID, meta.Placement) error        { return nil }
func (roomy) DataBytes(scstore.VolumeID) (int64, bool)                               { return 0, true }
func (roomy) Unpublished([]meta.HostID) map[scstore.VolumeID]meta.HostID             { return nil }
func (roomy) KnownSuccessors(scstore.VolumeID, meta.GroupID, []meta.HostID) []verdict.Successor {
	return nil
}

func (roomy) AllowedSites(scstore.VolumeID, meta.GroupID, string) func(meta.SiteID) bool {
	return func(meta.SiteID) bool { return true }
}

func (roomy) Successors(context.Context, scstore.VolumeID, meta.GroupID, []meta.HostID) []verdict.Successor {
	return nil
}

// host is the first host of a cluster, with its tasks running.
type host struct {
	*protection.Parts
	*controltest.Host
	t       *testing.T
	cluster *controltest.Cluster
}

func newHost(t *testing.T, hosts ...string) *host {
	h := &host{Host: controltest.NewHost(), t: t, cluster: controltest.NewCluster(t, hosts...)}
	h.Parts = protection.New(protection.Options{
		Here: controltest.HostID(hosts[0]), Log: h.cluster, Placer: roomy{},
		MakeFolder: h.cluster.MakeFolder, Problems: h.Board, Logger: h.Logger,
	})
	h.Attach(roomy{})
	h.Run(t, h.cluster, h.Tasks...)
	return h
}

// set sets the placement of a folder or a volume.
func (h *host) set(name string, p api.Placement) {
	h.t.Helper()
	if strings.HasSuffix(name, "/") {
		if _, err := h.SetDefault(h.t.Context(), api.SetDefault{Folder: name, Placement: &p}); err != nil {
			h.t.Fatal(err)
		}
		return
	}
	policy, err := protection.ParsePolicy(p, h.cluster.Status().Sites)
	if err != nil {
		h.t.Fatal(err)
	}
	var r meta.Record
	id := h.cluster.ID(name)
	control.View(h.cluster, controltest.Group, func(s *meta.State) { r, _ = s.Get(id) })
	if _, err := h.Planner.Place(h.t.Context(), r, controltest.Group, name, policy); err != nil {
		h.t.Fatal(err)
	}
}

// want checks the sites of a volume in the log, and where they come from.
func (h *host) want(name, want string) {
	h.t.Helper()
	p := h.Planner.Describe(h.cluster.ID(name), controltest.Group)
	if got := fmt.Sprint(p.Sites, " from ", p.From); got != want {
		h.t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func (h *host) setReachable(name string, reachable bool) {
	h.cluster.ChangeHost(name, func(status *cluster.HostStatus) { status.Reachable = reachable })
}

func at(sites ...string) api.Placement { return api.Placement{Sites: sites} }

func TestPlacements_TheOwnOneHoldsOrElseThatOfTheNearestFolderOfTheFirstDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t, "a1", "b1", "c1", "d1")
		h.set("/", at("b"))
		h.set("prod/", at("c"))
		for _, name := range []string{"v", "prod/db/v", "prod/own", "prod/first", "second", "apart"} {
			h.cluster.CreateVolume(name, "a1")
		}
		h.set("prod/own", at("d"))
		h.set("apart", at("d"))
		h.cluster.CreateVM("m", "prod/first", "second", "apart")
		h.cluster.CreateVolume("theirs", "b1")
		controltest.Pass(5 * time.Second)
		h.want("v", "[b] from /")
		h.want("prod/db/v", "[c] from prod/")
		h.want("prod/own", "[d] from prod/own")
		h.want("second", "[c] from prod/")
		h.want("apart", "[d] from apart")
		h.want("theirs", "[] from /") // its owner places it
	})
}

func TestPlacements_ADiskKeepsItsPlacementIfThatOfItsVMIsWeaker(t *testing.T) {
	for _, holder := range []string{"cheap/", "cheap/os"} {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(t, "a1", "b1", "c1")
			ids := []scstore.VolumeID{h.cluster.CreateVolume("cheap/os", "a1")}
			ids = append(ids, h.cluster.CreateVolume("safe/db", "a1"), h.cluster.CreateVolume("equal/db", "a1"))
			h.cluster.CreateVM("m", "cheap/os")
			h.set("safe/", at("b", "c"))
			h.set("equal/", at("b"))
			h.set(holder, at("b"))
			if err := h.Planner.Pin(t.Context(), ids, controltest.Group); err != nil {
				t.Fatal(err)
			}
			h.cluster.SetDisks("cheap/os", "cheap/os", "safe/db", "equal/db")
			controltest.Pass(5 * time.Second)
			h.want("safe/db", "[b c] from safe/db")
			h.want("equal/db", "[b] from "+holder)
		})
	}
}

func TestPlacements_OneThatMakesNoCopySaysSo(t *testing.T) {
	for neighbour, warns := range map[string]bool{"a2": false, "b1": true} {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(t, "a1", neighbour)
			r := meta.Record{ID: h.cluster.CreateVolume("v", "a1"), Kind: meta.KindVolume, Holder: controltest.HostID("a1")}
			policy := protection.Policy{Sites: []meta.SiteID{"a"}, Mode: meta.ModeAsync, Failover: meta.FailoverManual}
			warnings, err := h.Planner.Place(t.Context(), r, controltest.Group, "v", policy)
			if err != nil || strings.Contains(fmt.Sprint(warnings), "it gets no copy") != warns {
				t.Errorf("beside host %s: got %q, %v", neighbour, warnings, err)
			}
		})
	}
}

func TestPlacements_ARenameChangesThePlacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t, "a1", "b1", "c1")
		h.cluster.CreateVolume("safe/v", "a1")
		h.set("safe/", api.Placement{Sites: []string{"b", "c"}, Mode: "sync"})
		h.set("strict/", api.Placement{Sites: []string{"b", "c"}, Mode: "sync", DegradeAfterMs: api.Never})
		h.set("cheap/", at("b"))
		h.set("near/", at("a"))
		for _, step := range []struct{ from, to, want string }{
			{"safe/v", "v", "[b c] from "}, // no copy is given up unasked
			{"v", "cheap/v", "[b] from cheap/"},
			{"cheap/v", "near/v", "[a] from near/"},
			{"near/v", "strict/v", "[b c] from strict/"},
			{"strict/v", "safe/v", "[b c] from safe/"},
		} {
			h.cluster.Rename(step.from, step.to)
			controltest.Pass(5 * time.Second)
			h.want(step.to, step.want)
		}
	})
}

func TestPlacements_ThePreviewOfYieldIsWhatYieldDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t, "a1", "b1", "c1")
		id := h.cluster.CreateVolume("prod/v", "a1")
		h.set("prod/v", at("b"))
		h.set("prod/", at("c"))
		preview, err := h.Planner.PreviewYield(id, controltest.Group)
		if err != nil {
			t.Fatal(err)
		}
		h.want("prod/v", "[b] from prod/v")
		if err := h.Planner.Yield(t.Context(), id, controltest.Group); err != nil {
			t.Fatal(err)
		}
		h.want("prod/v", "[c] from prod/")
		h.want("prod/v", fmt.Sprint(preview.Sites, " from ", preview.From))
	})
}

func TestPlacements_ACopyLeavesASiteOnlyAfterItHasBeenSilentForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t, "a1", "b1")
		h.cluster.CreateVolume("v", "a1")
		h.set("/", api.Placement{CopyCount: 2})
		h.cluster.Join("c1")
		h.setReachable("b1", false)
		controltest.Pass(9 * time.Minute)
		h.want("v", "[b] from /")
		controltest.Pass(70 * time.Second)
		h.want("v", "[c] from /")
	})
}

func TestHosts_TheLeaderRecordsWhoIsAwayButNotARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t, "a1", "b1", "c1")
		for _, step := range []struct {
			reachable bool
			lasts     time.Duration
			away      bool
		}{
			{false, 25 * time.Second, false}, {true, 5 * time.Second, false},
			{false, 35 * time.Second, true}, {true, 5 * time.Second, false},
		} {
			h.setReachable("b1", step.reachable)
			controltest.Pass(step.lasts)
			control.View(h.cluster, controltest.Group, func(s *meta.State) {
				if got := s.IsAway(controltest.HostID("b1")); got != step.away {
					t.Errorf("%+v: away is %v", step, got)
				}
			})
		}
	})
}

func TestShortfalls_ACopyThatNeverArrivesIsOneAlertOfItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t, "a1", "b1", "c1")
		h.cluster.CreateVolume("mine", "a1")
		h.cluster.CreateVolume("theirs", "c1")
		h.set("/", at("b"))
		controltest.Pass(50 * time.Second)
		if got := h.Problems(); len(got) > 0 {
			t.Errorf("while the copies may be on their way: %q", got)
		}
		controltest.Pass(20 * time.Second)
		if got := h.Problems(); !slices.Equal(got, []string{"placement-unmet mine", "placement-unmet theirs"}) {
			t.Errorf("after a minute: %q", got)
		}
		h.set("/", api.Placement{CopyCount: 1})
		controltest.Pass(time.Second)
		if got := h.Alerts(); !slices.Equal(got, []string{"begun placement-unmet mine", "ended placement-unmet mine"}) {
			t.Errorf("got the alerts %q", got)
		}
	})
}

func TestTasks_AnIdleClusterIsNotExaminedBetweenThePasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const volumes = 1000
		h := newHost(t, "a1", "b1")
		for i := range volumes {
			h.cluster.CreateVolume(fmt.Sprint("v", i), "a1")
		}
		h.set("/", at("b"))
		controltest.Pass(2*time.Minute + time.Second)
		before := h.cluster.Views()
		controltest.Pass(55 * time.Second)
		if views := h.cluster.Views() - before; views >= volumes {
			t.Errorf("the state was read %d times", views)
		}
	})
}
