package meta_test

import (
	"slices"
	"testing"
	"time"

	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
)

func decision(open bool, cause schedules.Cause, failure string, restMs int64) schedules.Decide {
	return schedules.Decide{RestMs: restMs,
		Host: diskA, By: "ann", AtMs: 5, Cause: cause, Reason: "why",
		Moves: []schedules.Move{{Machine: "prod/web1", From: diskA, To: diskB}}, Open: open, Error: failure}
}

// scheduleOps has one operation of each kind.
var scheduleOps = map[string]meta.Op{
	"set_policy": schedules.SetPolicy{Wake: true, Policy: schedules.Policy{
		Name: "prod/web1", Mode: schedules.Auto, Hours: schedules.Hours{From: 60, To: 120}, Priority: 9, Near: []string{"db"}, Apart: []string{"web2"}, Sites: []meta.SiteID{siteA, siteB},
	}},
	"set_prices": schedules.SetPrices{Text: "site a 1\n"},
	"decide":     decision(true, schedules.ForLatency, "", 1),
	"conclude":   schedules.Conclude{Number: 1, Error: "no", RestMs: 7},
	"set_spot":   meta.SetSpot{Disk: diskB},
	"mark_host":  meta.MarkHost{Disk: diskB, Mark: meta.Mark{Kind: meta.MarkLeaving, Noticed: true, Why: "why", ByMs: 3}},
	"mark_disk":  meta.MarkDisk{Disk: diskB, Transient: true},
}

func schedulesState(t testing.TB) *meta.State {
	o := scheduleOps
	return made(t, meta.NewGroup(meta.GroupNamespace), meta.SetLevel{Level: meta.LevelSchedule}, meta.SetSite{Name: siteB},
		meta.AddHost{Disk: diskB, Name: "b1", Site: siteB}, o["set_policy"], o["set_prices"], o["decide"], o["conclude"], o["set_spot"], o["mark_host"])
}

func TestSchedules_NeedTheirLevel(t *testing.T) {
	for _, op := range scheduleOps {
		for _, g := range []meta.GroupID{meta.GroupNamespace, meta.FirstVolumes} {
			apply(t, made(t, meta.NewGroup(g), meta.SetLevel{Level: meta.LevelSchedule - 1}), op, meta.CodeWrongGroup)
		}
	}
}

func TestSchedules_OneDecisionIsOpenAndOutlivesOthers(t *testing.T) {
	s := made(t, schedulesState(t), scheduleOps["decide"])
	apply(t, s, scheduleOps["decide"], meta.CodeMoving)
	for range schedules.MaxDecisions {
		made(t, s, decision(false, schedules.ForLeaving, "", 1))
	}
	if d, open := reopen(t, s).Schedules().Open(); !open || d.Number != 2 || len(s.Schedules().Decisions()) != schedules.MaxDecisions {
		t.Errorf("open: %+v, %v", d, open)
	}
}

func TestSchedules_FailuresOutliveTheRestUntilAMoveSucceeds(t *testing.T) {
	s, timer := made(t, schedulesState(t), decision(false, schedules.ForLatency, "no", 1000)), meta.LeaseTimer{}
	timer.Due(s, 1, 0)
	made(t, s, meta.Expire{Lapses: timer.Due(s, 1, time.Second)})
	if r := s.Schedules().Rest("prod/web1"); r.LeftMs != 0 || r.Failures != 2 {
		t.Errorf("after two failures and their rest: %+v", r)
	}
	made(t, s, decision(false, schedules.ByHand, "", 9000), decision(false, schedules.ForLatency, "it was moved meanwhile", 1000))
	if r := s.Schedules().Rest("prod/web1"); r.LeftMs != 9000 || r.Failures != 0 {
		t.Errorf("after a move by hand: %+v", r)
	}
}

func TestSchedules_FoldersConfineAndMachinesOverride(t *testing.T) {
	s := made(t, schedulesState(t), schedules.SetPolicy{Name: "/", Priority: 1, Near: []string{"prod/web1"}},
		schedules.SetPolicy{Name: "prod/", Mode: schedules.Off, Sites: []meta.SiteID{siteB, "z"}})
	own, other := s.Schedules().Rules("prod/web1"), s.Schedules().Rules("production")
	if own.Mode != schedules.Auto || own.Priority != 9 || !slices.Equal(own.Sites, []meta.SiteID{siteB}) || !slices.Equal(own.Near, []string{"db"}) {
		t.Errorf("in the folder: %+v", own)
	}
	if other.Mode != schedules.Advise || other.Priority != 1 || !other.Allows(siteA) {
		t.Errorf("beside it: %+v", other)
	}
}

func TestSchedules_AMachineTakesItsRulesAlong(t *testing.T) {
	s := schedulesState(t)
	for _, name := range []string{"db", "prod/web1"} {
		made(t, s, meta.NameVM{Name: name, ID: vmID(1), Group: meta.FirstVolumes}, meta.UnnameVM{Name: name, ID: vmID(1)})
		if p := s.Schedules().Policy("prod/web1"); len(p.Near) > 0 || p.IsZero() != (name == "prod/web1") {
			t.Errorf("without %s: %+v", name, p)
		}
	}
}

func TestSchedules_AVoterCannotBeTaken(t *testing.T) {
	s := made(t, schedulesState(t), meta.AddHost{Disk: diskA, Name: "a1", Site: siteB},
		meta.SetSite{Name: siteB, Voters: []meta.DiskID{diskA}})
	apply(t, s, meta.SetSpot{Disk: diskA}, meta.CodeVoter)
	if h, _ := reopen(t, s).Host(diskB); !h.Spot || h.Mark.Kind != meta.MarkLeaving {
		t.Errorf("after a restart: %+v", h)
	}
}
