package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
)

const distantRTT = 80 * time.Millisecond

// spreadOut gives the hosts of each site a short link, and the sites a long one.
func spreadOut(t testing.TB, s *e2e.Sites) {
	t.Helper()
	for i, a := range s.Names() {
		for _, b := range s.Names()[:i] {
			rtt := distantRTT
			if siteOf(a) == siteOf(b) {
				rtt = 0
			}
			check(t, s.SetLink(a, b, rtt, 0))
			check(t, s.SetLink(b, a, rtt, 0))
		}
	}
}

func siteReport(t testing.TB, s *e2e.Sites, host string, args ...string) (report api.SiteReport) {
	t.Helper()
	check(t, json.Unmarshal([]byte(at(t, s, host, append([]string{"--json", "site"}, args...)...)), &report))
	return report
}

// Five hosts are at home and two away. The clients of TestVerdict_IsWhatHappens write and flush a VM's two disks, a volume and a file.
//
//test:slow
func TestFailover_TwoHostsOfARoomAndThenTheWholeRoom(t *testing.T) {
	for name, witness := range map[string]string{"with a witness": "c1", "with five voters": ""} {
		t.Run(name, func(t *testing.T) {
			w := startRoom(t, witness)
			dice := rand.New(rand.NewPCG(w.plan.Seed, 2))
			for range testkit.Cases(1, 3) {
				w.loseTwoHosts(dice)
			}
			w.loseTheRoom()
		})
	}
}

// The clocks of the two sites are wrong in opposite directions, and swap their errors while the first one is lost.
//
//test:slow
func TestFailover_ASiteFailsOverAndBackWithWrongClocks(t *testing.T) {
	t.Parallel()
	s, arm := sitesWithFailpoints(t)
	arm("a", "clock", "5h")
	arm("b", "clock", "-5h")
	at(t, s, "a", "placement", "set", "prod/", "--replicas", "a,b")
	a, b := useFiles(t, mountAt(t, s, "a")), useFiles(t, mountAt(t, s, "b"))
	a.do("ok", `f = open("prod/db", "wb", 0); f.write(b"at home"); os.fsync(f); f.close()`)
	check(t, s.WaitCurrent(t.Context(), "a", "prod/db", "b"))
	back := lose(t, s, "a", killed)
	arm("a", "clock", "-5h")
	arm("b", "clock", "5h")

	siteReport(t, s, "b", "failover", "a")
	b.do("ok", `f = open("prod/db", "ab", 0); f.write(b", and away"); os.fsync(f); f.close()`)
	back()
	check(t, s.WaitCurrent(t.Context(), "b", "prod/db", "a"))
	if report := siteReport(t, s, "b", "failback", "a"); len(report.Items) != 1 {
		t.Fatalf("the failback has moved %+v", report.Items)
	}
	waitVolume(t, s, "a", "prod/db", func(w api.Where) bool { return w.Site == "a" })
	a.do("ok", `assert open("prod/db").read() == "at home, and away"`)
}

func startRoom(t *testing.T, witness string) *trial {
	hosts := slices.DeleteFunc([]string{"a1", "b1", witness, "a2", "a3", "a4", "a5", "b2"}, func(host string) bool { return host == "" })
	w := &trial{
		t: t, ctx: t.Context(), plan: trialPlan{Seed: testkit.Seed(t)}, record: evidence.Of(t), tally: &tally{}, begun: time.Now(),
		dir: t.TempDir(), hosts: hosts, witness: witness, clients: map[string]*api.Client{}, mounts: map[string]string{},
		folder: api.Placement{Sites: []string{"b"}, LocalCopies: 3, Failover: "auto", LeaseMs: 5000, MaxLossMs: 10_000},
	}
	w.start(time.Millisecond)
	spreadOut(t, w.sites)
	_, err := w.clients["a1"].SetDefault(w.ctx, api.SetDefault{Folder: inheriting, Placement: &w.folder})
	check(t, err)
	for i, p := range []wardPlan{{VM: true}, {}, {Mounted: true}} {
		p.Name, p.Host = fmt.Sprint(inheriting, "v", i), "a1"
		w.draft(p)
	}
	w.all(w.create)
	return w
}

// awaitRoom waits under load until each ward has its three local copies and the distant one, and the cluster its voters.
func (w *trial) awaitRoom() {
	w.work(0)
	w.all(func(v *ward) error {
		return w.until(v.name+" has all its copies", func(ctx context.Context) error {
			c, err := w.clients["b1"].Cluster(ctx)
			if err != nil || w.witness == "" && slices.ContainsFunc(c.Groups, func(g api.Group) bool { return len(g.Voters) != 5 }) {
				return fmt.Errorf("the groups are %+v: %v: %w", c.Groups, err, scstore.ErrBusy)
			}
			where, err := w.where(ctx, v.host, v)
			if err != nil {
				return err
			}
			isBounded := where.IfLost.Site.Loss == api.LossBounded || w.witness == "" && where.IfLost.Site.Loss == api.LossRecent
			isWhole := where.IfLost.Host.Loss == api.LossUnflushed && len(where.Protection.InSyncHosts) == 2 && !where.IfLost.Site.Torn
			if !isBounded || !isWhole || !w.isWholeVM(ctx, v) {
				return fmt.Errorf("%+v: %w", where.IfLost, scstore.ErrBusy)
			}
			return nil
		})
	})
	w.work(time.Second)
}

// isWholeVM reports whether the last disk of a ward has its two members too.
func (w *trial) isWholeVM(ctx context.Context, v *ward) bool {
	p, err := w.clients[v.host].Placement(ctx, v.disks[len(v.disks)-1])
	return err == nil && len(p.Protection.InSyncHosts) == 2
}

// loseTwoHosts kills the owner of a ward and another host of the room, which mostly has a copy of that ward.
func (w *trial) loseTwoHosts(dice *rand.Rand) {
	w.stage++
	w.awaitRoom()
	v := w.wards[dice.IntN(len(w.wards))]
	where, err := w.where(w.ctx, v.host, v)
	check(w.t, err)
	member := hostOf(where.Protection.InSyncHosts[dice.IntN(2)])
	b := &blow{place: "a/two hosts", how: killed, majority: true, hosts: []string{v.host, member}}
	w.strike(b)
	w.all(func(v *ward) error {
		return w.expectAfterLoss(v, func() api.Verdict {
			return api.Verdict{Loss: api.LossUnflushed, Text: "two hosts cost no flushed write"}
		})
	})
	w.heal(b)
}

// expectAfterLoss compares a ward at its present owner with what was said, and lets its client go on from there.
func (w *trial) expectAfterLoss(v *ward, said func() api.Verdict) error {
	if err := w.rest(v); err != nil {
		return err
	}
	s, err := w.find(v, false)
	if err != nil {
		return err
	}
	s.close()
	w.note("%s is at %s: %v", v.name, s.Owner, v.lacks(s.picture, time.Now()))
	w.hold(v, said(), s.picture, time.Now())
	if r := s.takeover(v.takenAt); r != nil {
		v.takenAt = r.TakenAt
	}
	v.goOnFrom(s.picture)
	v.host = s.Owner
	return nil
}

// loseTheRoom kills all hosts at home. Without a witness, the quorum goes with them.
func (w *trial) loseTheRoom() {
	w.stage++
	w.awaitRoom()
	b := &blow{place: "a", how: killed, hosts: []string{"a1", "a2", "a3", "a4", "a5"}, majority: w.witness != "", reader: "b1"}
	w.strike(b)
	if !b.majority {
		if _, err := w.sites.Run(w.ctx, "b1", "site", "failover", "a"); exitCode(err) != 17 {
			w.t.Fatalf("a failover without a quorum: %v", err)
		}
		w.recoverSiteB()
		siteReport(w.t, w.sites, "b1", "failover", "a")
	}
	w.all(func(v *ward) error {
		return w.expectAfterLoss(v, func() api.Verdict {
			if !b.majority { // A recovery states no bound, so this one is the test's own.
				return api.Verdict{Loss: api.LossBounded, WithinMs: w.folder.MaxLossMs, Text: "the distant copy follows closely"}
			}
			where, err := w.where(w.ctx, "b1", v)
			if err != nil || where.Protection.Takeover.LostSeconds*1000 > w.folder.MaxLossMs {
				w.t.Errorf("%s was taken over with %+v: %v", v.name, where.Protection, err)
				return api.Verdict{}
			}
			return reported(where.Protection.Takeover)
		})
	})
	w.work(time.Second)
	w.heal(b)
	w.all(func(v *ward) error { return w.inspect(v, false) })
	report := siteReport(w.t, w.sites, "b1", "failback", "a")
	w.note("the failback has left the branches %v", report.Branches)
	w.all(func(v *ward) error { return w.inspect(v, false) })
	if i := slices.IndexFunc(w.wards, func(v *ward) bool { return siteOf(v.host) != "a" }); i >= 0 {
		w.t.Errorf("%s is at %s after the failback: %+v", w.wards[i].name, w.wards[i].host, report)
	}
	testkit.Eventually(w.t, "the volumes at a do not depend on the voters at b, also after a recovery there", func() bool {
		c, err := w.clients["a1"].Cluster(w.ctx)
		return err == nil && slices.Contains(c.Survives.Sites, "b")
	})
}

// recoverSiteB follows the guide: it recovers the cluster at one host, and joins the other one again.
func (w *trial) recoverSiteB() {
	check(w.t, w.sites.Kill("b1"))
	check(w.t, w.sites.Kill("b2"))
	recoverAt(w.t, w.sites, "b1", "--majority-is-lost")
	check(w.t, w.sites.Start(w.ctx, "b1"))
	check(w.t, w.catchUp("b1"))
	token, err := w.clients["b1"].NewToken(w.ctx, api.NewToken{Site: "b"})
	check(w.t, err)
	check(w.t, w.sites.Start(w.ctx, "b2", "--join", token.Text))
	check(w.t, w.sites.WaitReady(w.ctx, "b2"))
}
