package verdict_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/verdict"
	"scstore/internal/testkit"
)

// The site of each host is its first letter. w1 is a witness.
var hosts = []meta.DiskID{"a1", "a2", "b1", "b2", "c1", "w1"}

func disks(list string) (all []meta.DiskID) {
	for d := range strings.FieldsSeq(list) {
		all = append(all, meta.DiskID(d))
	}
	return all
}

func world(silent string) verdict.World {
	w := verdict.World{Hosts: map[meta.DiskID]verdict.Host{}, Voters: [][]meta.DiskID{disks("a1 b1 w1")}}
	for _, d := range hosts {
		w.Hosts[d] = verdict.Host{Name: string(d), Site: meta.SiteID(d[:1]), Answers: !slices.Contains(disks(silent), d), Witness: d == "w1"}
	}
	return w
}

// volume belongs to a1, and has automatic failover to site b that may lose 10 s. A copy is its disk, and then s if
// flushes wait for it, or the seconds of its bound.
func volume(mode meta.Mode, copies string) verdict.Volume {
	v := verdict.Volume{
		Owner: "a1", Written: true, Guest: true, Placement: meta.Placement{Sites: []meta.SiteID{"b"}, Mode: mode, Failover: meta.FailoverAuto},
		Protection: meta.Protection{Timing: meta.Timing{DegradeMs: 5000, LeaseMs: 5000, MaxLossMs: 10_000}, AcceptedMs: 5000},
	}
	for c := range strings.FieldsSeq("a1 " + copies) {
		r := meta.Replica{Disk: meta.DiskID(c[:2]), Site: meta.SiteID(c[:1]), Complete: scstore.Position{Fence: 1, Epoch: 1}, Synced: c[2:] == "s"}
		if r.Synced {
			v.InSync = append(v.InSync, r.Site)
		} else if len(c) > 2 {
			r.WithinMs = int64(c[2]-'0') * 1000
		}
		v.Replicas = append(v.Replicas, r)
	}
	return v
}

func synced(copies string) verdict.Subject {
	return verdict.Subject{Volumes: []verdict.Volume{volume(meta.ModeSync, copies)}}
}

func async(copies string) verdict.Subject {
	return verdict.Subject{Volumes: []verdict.Volume{volume(meta.ModeAsync, copies)}}
}

// machine is a VM with a disk for each list of copies.
func machine(mode meta.Mode, copies ...string) verdict.Subject {
	s := verdict.Subject{Machine: &verdict.Machine{Restarts: true}}
	for i, list := range copies {
		s.Volumes = append(s.Volumes, volume(mode, list))
		s.Volumes[i].ID = scstore.VolumeID{byte(i + 1)}
	}
	return s
}

// change edits a subject; v is its last volume.
type change func(s *verdict.Subject, v *verdict.Volume)

func with(s verdict.Subject, changes ...change) verdict.Subject {
	for _, c := range changes {
		c(&s, &s.Volumes[len(s.Volumes)-1])
	}
	return s
}

func manual(_ *verdict.Subject, v *verdict.Volume) {
	v.Placement.Failover, v.Protection.LeaseMs, v.Protection.AcceptedMs = meta.FailoverManual, 0, 0
}

func unaccepted(_ *verdict.Subject, v *verdict.Volume) { v.Protection.AcceptedMs = 0 }
func noLoss(_ *verdict.Subject, v *verdict.Volume)     { v.Protection.MaxLossMs = 0 }
func never(_ *verdict.Subject, v *verdict.Volume)      { v.Protection.DegradeMs = 0 }
func wholeSite(_ *verdict.Subject, v *verdict.Volume)  { v.InSync = []meta.SiteID{"a", "b"} }
func oneSite(_ *verdict.Subject, v *verdict.Volume)    { v.Placement.Sites = []meta.SiteID{"a"} }
func unnamed(_ *verdict.Subject, v *verdict.Volume)    { v.Terms.StandIn = "a" }
func borrows(_ *verdict.Subject, v *verdict.Volume)    { v.Borrowed = [][]meta.DiskID{disks("c1")} }
func seed(_ *verdict.Subject, v *verdict.Volume)       { v.Guest, v.Written = false, false }
func maintained(s *verdict.Subject, _ *verdict.Volume) { s.Maintenance = true }
func moment(s *verdict.Subject, _ *verdict.Volume)     { s.Moments = []meta.Common{{Disk: "b1", N: 1}} }
func streams(s *verdict.Subject, _ *verdict.Volume)    { s.Streams = true }
func begun(s *verdict.Subject, _ *verdict.Volume)      { s.Volumes[0].Revoked = true }
func atB(_ *verdict.Subject, v *verdict.Volume)        { v.Owner = "b2" }
func cd(s *verdict.Subject, _ *verdict.Volume) {
	s.Machine.CD, s.Machine.CDAt = scstore.VolumeID{9}, disks("a1")
}

// room is a volume with two local copies and an asynchronous one at site b.
func room(copies string) verdict.Subject {
	return with(async(copies), streams, func(_ *verdict.Subject, v *verdict.Volume) {
		v.Placement.Sites, v.Placement.Local, v.Placement.Home, v.InSync = []meta.SiteID{"a", "b"}, 2, "a", nil
		for i := range v.Replicas {
			v.Replicas[i].Holds = []scstore.Position{v.Replicas[i].Complete}
		}
	})
}

func secondDiskAtB2(s *verdict.Subject, v *verdict.Volume) {
	second := with(room("a2s b2"), noLoss).Volumes[0]
	second.ID, v.Guest = scstore.VolumeID{2}, false
	s.Volumes = append(s.Volumes, second)
}

func snapshot(_ *verdict.Subject, v *verdict.Volume) {
	v.Snapshots = []verdict.Snapshot{{Name: "old", Holders: disks("a1 b1")}, {Name: "new", Holders: disks("a1")}}
}

func earlier(estimateMs int64) change {
	return func(s *verdict.Subject, v *verdict.Volume) { s.Earlier, v.EstimateMs = true, estimateMs }
}

func allowed(list ...verdict.Successor) change {
	return func(s *verdict.Subject, _ *verdict.Volume) { s.Successors = append([]verdict.Successor{}, list...) }
}

// brief has the fields of a verdict that are not zero.
func brief(v verdict.Verdict) string {
	outcomes := []string{"", "continues", "taken over", "promote", "waits", "no majority", "no copy"}
	losses := []string{"", "nothing", "unflushed", "bounded", "recent", "everything"}
	parts := []string{outcomes[v.Outcome], string(v.Successor), losses[v.Loss], strings.TrimPrefix(fmt.Sprint(v.WithinMs), "0")}
	parts = append(parts, map[bool]string{true: "torn"}[v.Torn], map[bool]string{true: "boots"}[v.Boots], v.Hindrance)
	for _, s := range v.Snapshots {
		parts = append(parts, "@"+s.Name)
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
}

func TestJudge(t *testing.T) {
	noTPM := verdict.Successor{Disk: "b2", Lacks: []string{"a TPM"}}
	for name, c := range map[string]struct {
		subject         verdict.Subject
		lost, want, why string
	}{
		"a copy is lost":                {synced("b1s"), "b1", "continues, nothing", ""},
		"it never goes on without":      {with(synced("b1s"), never), "b1", "waits, nothing", "never goes on"},
		"the owner has no majority":     {synced("b1s"), "b1 w1", "waits, nothing", "quorum"},
		"its set answers":               {with(synced("b1s"), streams, manual), "c1 w1 b2", "continues, nothing", ""},
		"a member has to leave":         {with(synced("b1s"), streams, manual), "b1 w1", "waits, nothing", "quorum"},
		"it needs none":                 {with(async("b1"), manual), "b1 w1", "continues, nothing", ""},
		"a lender is lost":              {with(async("b1"), borrows), "c1", "waits, nothing", "has not fetched"},
		"in sync":                       {synced("b1 b2s"), "a1", "taken over, b2, unflushed", ""},
		"within one site":               {with(synced("a2s"), oneSite), "a1", "taken over, a2, unflushed", ""},
		"only a neighbour is left":      {with(synced("b1 b2s"), noLoss), "a1 b2", "promote, b1, recent", "no loss is allowed"},
		"a whole site":                  {with(synced("b1 b2"), wholeSite), "a1", "taken over, b1, unflushed", ""},
		"half of that site":             {with(synced("b1 b2"), wholeSite), "a1 b2", "promote, b1, recent", "may lack more"},
		"the owner's own site":          {with(synced("a2"), wholeSite), "a1", "promote, a2, recent", "may lack more"},
		"the least bound":               {async("b18 c14"), "a1", "taken over, b1, bounded, 4000", ""},
		"a bound of a lost host":        {async("b18 c14"), "a1 c1", "taken over, b1, bounded, 8000", ""},
		"no bound":                      {async("b1"), "a1", "promote, b1, recent", "may lack more"},
		"an estimate":                   {with(async("b1"), earlier(9000)), "a1", "taken over, b1, bounded, 9000", ""},
		"one beyond the limit":          {with(async("b1"), earlier(10_001)), "a1", "promote, b1, bounded, 10001", "may lack more"},
		"no estimate":                   {with(async("b1"), earlier(0)), "a1", "promote, b1, recent", "earlier release"},
		"manual":                        {with(synced("b1s"), manual), "a1", "promote, b1, unflushed", "manual"},
		"no lease yet":                  {with(synced("b1s"), unaccepted), "a1", "promote, b1, unflushed", "not accepted"},
		"maintenance":                   {with(synced("b1s"), maintained), "a1", "promote, b1, unflushed", "maintenance"},
		"one that began too late":       {with(synced("b1s"), maintained, begun), "", "taken over, b1, unflushed", ""},
		"no majority":                   {synced("b1s"), "a1 w1", "no majority, b1, recent", "quorum"},
		"no copy":                       {async(""), "a1", "no copy, everything", "no other host"},
		"no host is allowed":            {with(synced("b1s"), allowed()), "a1", "promote, unflushed", "rules"},
		"a snapshot":                    {with(synced("b1s"), snapshot), "a1", "taken over, b1, unflushed, @new", ""},
		"a VM":                          {machine(meta.ModeSync, "b1s c1s", "c1s"), "a1", "taken over, c1, unflushed, boots", ""},
		"a disk without a copy":         {machine(meta.ModeSync, "b1s", ""), "a1", "no copy, everything", "one of the VM's disks"},
		"a moment":                      {with(machine(meta.ModeAsync, "b14", "b18"), moment), "a1", "taken over, b1, bounded, 8000, boots", ""},
		"no moment":                     {machine(meta.ModeAsync, "b14", "b18"), "a1", "promote, b1, bounded, 8000, torn", "one moment"},
		"a seed needs none":             {with(machine(meta.ModeAsync, "b14", "b14"), seed), "a1", "taken over, b1, bounded, 4000, boots", ""},
		"a recovery has none":           {machine(meta.ModeSync, "b1s", "b1s"), "a1 w1", "no majority, b1, recent, torn", "quorum"},
		"no TPM":                        {with(machine(meta.ModeSync, "b2s"), allowed(noTPM)), "a1", "taken over, b2, unflushed, host b2 lacks a TPM", ""},
		"no CD":                         {with(machine(meta.ModeSync, "b1s"), cd), "a1", "taken over, b1, unflushed, no other host has the image in its CD drive", ""},
		"a local copy":                  {room("a2s b14"), "b2 c1", "continues, nothing", ""},
		"the distant copy is lost":      {with(room("a2s b14"), never, manual), "b1 b2", "continues, nothing", ""},
		"the last local copy is lost":   {with(room("a2s b14"), never), "a2", "waits, nothing", "never goes on"},
		"a host of the room":            {room("a2s b14"), "a1", "taken over, a2, unflushed", ""},
		"the room":                      {room("a2s b14"), "a1 a2", "taken over, b1, bounded, 4000", ""},
		"the room, without a loss":      {with(room("a2s b1"), noLoss), "a1 a2", "promote, b1, recent", "no loss is allowed"},
		"half taken over":               {with(machine(meta.ModeSync, "b1s b2s", "b1s b2"), begun, atB), "a1", "taken over, b2, unflushed, boots", ""},
		"by a host without a TPM":       {with(machine(meta.ModeSync, "b2s", "b2"), begun, atB, allowed(noTPM)), "a1", "taken over, b2, unflushed, host b2 lacks a TPM", ""},
		"by a host that is lost":        {with(machine(meta.ModeSync, "b1s b2s", "b1s b2"), begun, atB), "a1 b2", "promote, b1, unflushed", "different hosts"},
		"the owner of one disk is lost": {with(machine(meta.ModeSync, "b1s", "b1s b2"), atB), "b2", "promote, a1, unflushed", "different hosts"},
	} {
		got := verdict.Judge(&c.subject, world(""), disks(c.lost))
		if brief(got) != c.want || !strings.Contains(got.Why, c.why) || (c.why == "") != (got.Why == "") {
			t.Errorf("%s: got %s (%s), want %s (%s)", name, brief(got), got.Why, c.want, c.why)
		}
	}
}

func TestShortfalls(t *testing.T) {
	none := func(_ *verdict.Subject, v *verdict.Volume) {
		v.Placement, v.Protection = meta.Placement{}, meta.Protection{}
	}
	for name, c := range map[string]struct {
		subject      verdict.Subject
		silent, want string
	}{
		"in sync":                      {synced("b1s"), "", ""},
		"bounded":                      {async("b14"), "", ""},
		"manual":                       {with(async("b1"), manual), "w1", ""},
		"nothing is promised":          {with(async(""), none), "", ""},
		"the loss has happened":        {async(""), "a1", ""},
		"maintenance":                  {with(synced("b1s"), maintained), "", ""},
		"the first copy":               {with(async(""), manual), "", "passing, if site a were lost, it would be lost"},
		"its site is off":              {with(async("b1"), manual), "b1 b2", "if site a were lost, it would be lost"},
		"a neighbour is not the site":  {synced("a2s"), "", "if site a were lost, it would be lost"},
		"one site":                     {with(synced("a2"), oneSite), "", "if host a1 were lost, flushed writes would be lost"},
		"degraded within its bound":    {synced("b14"), "", "passing, if site a were lost, flushed writes would be lost"},
		"no bound":                     {async("b1"), "", "if site a were lost, no host would take it over"},
		"the witness is off":           {synced("b1s"), "w1", "if site a were lost, no host would take it over: no quorum"},
		"a lender":                     {with(synced("b1s"), borrows), "", "if site c were lost, it would have to wait"},
		"a snapshot":                   {with(synced("b1s"), snapshot), "", "passing, if site a were lost, snapshots would be lost"},
		"no CD":                        {with(machine(meta.ModeSync, "b1s"), cd), "", "if site a were lost, it could not start again"},
		"a room and a site":            {room("a2s b14"), "", ""},
		"the site is promoted by hand": {with(room("a2s b1"), noLoss), "", ""},
		"the local copy is behind":     {room("a2 b14"), "", "passing, if host a1 were lost, flushed writes would be lost"},
		"the room has no distant copy": {with(room("a2s"), noLoss), "", "passing, if site a were lost, it would be lost"},
		"disks at different hosts":     {with(room("a2s b1"), noLoss, secondDiskAtB2, moment), "", ""},
		"only local copies":            {with(room("a2s"), oneSite, unnamed), "", ""},
		"made at the distant site":     {with(room("a2s"), oneSite), "", "it has no copy at another site"},
		"a disk without a placement":   {with(machine(meta.ModeSync, "b1s", ""), none), "", "no host would take it over: only some"},
	} {
		w, got := world(c.silent), ""
		for _, s := range verdict.Shortfalls(&c.subject, w) {
			got += map[bool]string{true: "passing, "}[s.Passing] + s.Describe(w)
		}
		if !strings.HasPrefix(got, c.want) || (c.want == "") != (got == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func anySubject(random *rand.Rand) verdict.Subject {
	mode, lists := meta.ModeAsync+meta.Mode(random.IntN(2)), make([]string, 1+random.IntN(3))
	for i := range lists {
		for _, d := range hosts[1:5] {
			if kind := random.IntN(6); kind < 4 {
				lists[i] += string(d) + []string{"", "4", "8", map[meta.Mode]string{meta.ModeSync: "s"}[mode]}[kind] + " "
			}
		}
	}
	s := machine(mode, lists...)
	for _, c := range []change{manual, unaccepted, noLoss, never, borrows, seed, maintained, moment, moment, moment, begun, atB, cd, snapshot, earlier(9000)} {
		if random.IntN(8) == 0 {
			s = with(s, c)
		}
	}
	return s
}

// unfounded returns what a verdict promises without a reason in the subject; empty if there is nothing.
func unfounded(s *verdict.Subject, lost []meta.DiskID, got verdict.Verdict) string {
	for _, v := range s.Volumes {
		stays := !v.Revoked && !slices.Contains(lost, v.Owner)
		has := func(is func(meta.Replica) bool) bool {
			return stays || slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool { return r.Disk != v.Owner && !slices.Contains(lost, r.Disk) && is(r) })
		}
		switch {
		case got.Loss == verdict.Nothing && !stays:
			return "no loss without the owner"
		case got.Loss == verdict.Unflushed && !has(func(r meta.Replica) bool { return r.Synced }):
			return "every flush without a copy in sync"
		case got.Loss == verdict.Bounded && !s.Earlier && !has(func(r meta.Replica) bool { return r.Synced || r.WithinMs > 0 && r.WithinMs <= got.WithinMs }):
			return "a bound that no copy has"
		case got.Loss != verdict.Everything && !has(func(meta.Replica) bool { return true }):
			return "a copy that is not there"
		case got.Outcome == verdict.TakenOver && (v.Protection.AcceptedMs == 0 || got.Loss > verdict.Bounded || got.WithinMs > v.Protection.MaxLossMs):
			return "a takeover that the placement does not allow"
		}
	}
	switch {
	case slices.Contains(lost, got.Successor), got.Outcome == verdict.TakenOver && got.Successor == "":
		return "a successor that is not there"
	case got.Outcome == verdict.TakenOver && got.Torn && !s.Earlier, got.Boots && (got.Outcome != verdict.TakenOver || got.Hindrance != ""):
		return "a guest that goes on"
	case (got.Outcome <= verdict.TakenOver) != (got.Why == ""):
		return "an outcome that its reason does not fit"
	}
	return ""
}

func TestJudge_PromisesNothingWithoutAReason(t *testing.T) {
	random, seen := rand.New(rand.NewPCG(testkit.Seed(t), 1)), map[verdict.Outcome]bool{}
	for range testkit.Cases(500, 10_000) {
		s, before := anySubject(random), verdict.Verdict{}
		var lost []meta.DiskID
		for _, i := range random.Perm(len(hosts)) {
			lost = append(lost, hosts[i])
			got := verdict.Judge(&s, world(""), lost)
			seen[got.Outcome] = true
			if what := unfounded(&s, lost, got); what != "" {
				t.Fatalf("without %v, %q promises %s: %+v", lost, brief(got), what, s)
			}
			// If only some disks of a VM have a copy in sync, a promote takes all of them from an older common moment. When the host
			// with that moment is lost, the promote uses the copies in sync instead, and so may lose fewer writes.
			inSync := slices.ContainsFunc(s.Volumes, func(v verdict.Volume) bool { return len(v.InSync) > 0 })
			partlyInSync := inSync && len(s.Volumes) > 1 && before.Loss > verdict.Unflushed
			hadMoment := slices.ContainsFunc(s.Moments, func(m meta.Common) bool { return m.Disk == hosts[i] })
			mayImprove := s.Earlier || partlyInSync && hadMoment
			if !mayImprove && (got.Loss < before.Loss || got.Loss == before.Loss && got.WithinMs < before.WithinMs) {
				t.Fatalf("the loss of %s turns %q into %q: %+v", hosts[i], brief(before), brief(got), s)
			}
			if after := verdict.Judge(&s, world(strings.Trim(fmt.Sprint(lost), "[]")), nil); !reflect.DeepEqual(after, got) {
				t.Fatalf("%q before the loss of %v, and %q after it: %+v", brief(got), lost, brief(after), s)
			}
			before = got
		}
	}
	if len(seen) != int(verdict.NoCopy) {
		t.Errorf("the outcomes were %v", seen)
	}
}

func TestShortfalls_AreAbsentOnlyIfThePromiseHolds(t *testing.T) {
	random, kept := rand.New(rand.NewPCG(testkit.Seed(t), 2)), 0
	for range testkit.Cases(500, 10_000) {
		s, w := anySubject(random), world(string(hosts[1+random.IntN(5)]))
		p := s.Volumes[len(s.Volumes)-1].Placement
		if p.Failover != meta.FailoverAuto || s.Maintenance || !w.Hosts[s.Owner()].Answers || s.Owner() != "a1" || len(verdict.Shortfalls(&s, w)) > 0 {
			continue
		}
		kept++
		got := verdict.Judge(&s, w, w.At("a"))
		if !got.Boots || len(got.Snapshots) > 0 || p.Mode == meta.ModeSync && got.Loss != verdict.Unflushed {
			t.Fatalf("no shortfall, and the verdict is %q: %+v", brief(got), s)
		}
	}
	if kept == 0 {
		t.Error("no subject has kept its promise")
	}
}

func TestRead_FollowsATakeover(t *testing.T) {
	st, id, head := meta.NewGroup(meta.FirstVolumes), scstore.VolumeID{1}, scstore.Position{Fence: 1, Epoch: 1}
	step := func(lost, want string, ops ...meta.Op) {
		t.Helper()
		for _, op := range ops {
			if err := st.Apply(meta.Command{Op: op}).Err(); err != nil {
				t.Fatalf("%T%+v: %v", op, op, err)
			}
		}
		s, _ := verdict.Read(st, id)
		if got := brief(verdict.Judge(&s, world(""), disks(lost))); got != want {
			t.Errorf("after %T, without %s: got %s, want %s", ops[len(ops)-1], lost, got, want)
		}
	}
	v := volume(meta.ModeSync, "")
	step("a1", "no copy, everything", meta.SetLevel{Level: meta.LevelPromises}, meta.AdmitDisk{Disk: "a1", Site: "a"}, meta.AdmitDisk{Disk: "b1", Site: "b"},
		meta.CreateVolume{ID: id, SizeBytes: scstore.BlockSize}, meta.OpenFence{ID: id, Holder: "a1"}, meta.CommitEpoch{ID: id, Fence: 1, Epoch: 1},
		meta.Protect{ID: id, Placement: v.Placement, Timing: v.Protection.Timing}, meta.AcceptLease{ID: id, Fence: 1, Revision: 2})
	step("a1", "promote, b1, recent", meta.Complete{Disk: "b1", Seq: 1, ID: id, Position: head})
	step("a1", "taken over, b1, bounded, 8000", meta.BoundLag{ID: id, Fence: 1, Disk: "b1", WithinMs: 8000, Revision: 2, Renewal: 1})
	step("a1", "taken over, b1, unflushed", meta.SyncDisk{ID: id, Fence: 1, Disk: "b1", Synced: true})
	step("a1", "promote, b1, unflushed", meta.Maintain{Disk: "a1", ForMs: 1000})
	step("", "taken over, b1, unflushed", meta.Maintain{Disk: "a1"}, meta.TakeOver{ID: id, Fence: 1, N: 1})
	step("b1", "promote, a1, recent", meta.Succeed{ID: id, Fence: 2, Position: head, Holder: "b1", Lossless: true})
}
