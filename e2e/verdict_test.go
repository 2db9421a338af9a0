package e2e_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
)

// Each seed makes a cluster of real hosts with volumes and a VM under random placements, and clients that keep a ledger
// of their writes. After some random steps it reads the verdicts on the loss of a host or a site, inflicts that loss,
// does what the verdicts ask of a person, and compares. Then it heals the cluster, waits until all promises hold again,
// and goes on. SCSTORE_SEEDS is the number of seeds. A seed fixes the plan, but not the timing of the hosts.
//
// A verdict may change between its reading and the loss, because the clients and the hosts go on. So it is read twice,
// each time from a host that is left and has just caught up with the log, and each reading is held to what it can know:
//
//   - The one before the loss binds for all writes that had been acknowledged when it was asked for.
//   - The one after the loss is final, because the lost hosts can propose nothing more. It binds for the outcome, the
//     successor and all writes. If a takeover is faster than that reading, its report binds in place of it.
//
// A takeover that the test has not asked for, after a cut or on a slow machine, is held to its report too.
func TestVerdict_IsWhatHappens(t *testing.T) {
	t.Parallel()
	count, err := strconv.ParseUint(cmp.Or(os.Getenv("SCSTORE_SEEDS"), testkit.Cases("1", "8")), 10, 64)
	check(t, err)
	figures := &tally{}
	t.Cleanup(func() { t.Log(figures) })
	for seed := testkit.Seed(t); seed < testkit.Seed(t)+count; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			runTrial(t, seed, focus{}, testkit.Cases(1, 2), figures)
		})
	}
}

// The hosts have a bug, and the seeds draw the placement that it betrays. Some seed has to see the broken promise.
//
//test:slow
func TestVerdict_CatchesPlantedBugs(t *testing.T) {
	t.Parallel()
	const maxSeeds = 20
	binary, err := programWithFailpoints()
	check(t, err)
	lagging := &api.Placement{CopyCount: 2, Mode: "async", Failover: "auto", LeaseMs: 5000, MaxLossMs: 4000}
	for kind, f := range map[string]focus{
		brokenFlush:  {bug: "flush-waits-for-no-copy", starve: time.Second, placement: &api.Placement{CopyCount: 2, Mode: "sync", Failover: "auto", LeaseMs: 5000, DegradeAfterMs: patientMs}},
		brokenBound:  {bug: "owner-ignores-lag", starve: 7 * time.Second, placement: lagging},
		brokenMoment: {bug: "disks-sealed-apart", placement: lagging},
	} {
		t.Run(f.bug, func(t *testing.T) {
			t.Parallel()
			figures := &tally{}
			f.binary = binary
			for seed := testkit.Seed(t); figures.count(kind) == 0; seed++ {
				if seed == testkit.Seed(t)+maxSeeds {
					t.Fatalf("none of %d seeds has seen that %s:\n%v", maxSeeds, kind, figures)
				}
				t.Run(fmt.Sprint(seed), func(t *testing.T) { runTrial(t, seed, f, 1, figures) })
			}
		})
	}
}

var keepPlanted = flag.Bool("verdict.keep", false, "keep the evidence of the seeds that have caught a planted bug")

// focus plants a bug, and narrows what a seed draws. The zero value does neither.
type focus struct {
	binary, bug string
	placement   *api.Placement
	starve      time.Duration
}

// tally counts what the seeds have done and seen. Safe for concurrent use.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func (y *tally) add(what string) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.counts == nil {
		y.counts = map[string]int{}
	}
	y.counts[what]++
}

func (y *tally) count(what string) int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return y.counts[what]
}

func (y *tally) String() string {
	y.mu.Lock()
	defer y.mu.Unlock()
	var text strings.Builder
	for _, what := range slices.Sorted(maps.Keys(y.counts)) {
		fmt.Fprintf(&text, "\n%6d %s", y.counts[what], what)
	}
	return text.String()
}

// trial is the cluster of one seed. Only the test's goroutine changes it; others work on one ward each.
type trial struct {
	roster
	t      *testing.T
	ctx    context.Context //nolint:containedctx // that of the test
	plan   trialPlan
	record *evidence.Record
	focus  focus
	tally  *tally
	begun  time.Time

	dir     string
	sites   *e2e.Sites
	clients map[string]*api.Client
	mounts  map[string]string
	relays  atomic.Int64
	writers sync.WaitGroup

	wards        []*ward
	folder       api.Placement // the default
	snapshots    int
	calm         bool   // all promises have held, and no host or link has failed since
	askAt        string // the host that gets the commands of the present step
	stage        uint64 // counts the steps and the losses
	afterHealing func()
}

func siteOf(host string) string  { return host[:1] }
func placeOf(host string) string { return siteOf(host) + "/" + host }

// runTrial carries out the plan of a seed, or a saved one.
func runTrial(t *testing.T, seed uint64, f focus, rounds int, figures *tally) {
	t.Helper()
	p := evidence.Plan(t, func() trialPlan { return drawTrial(seed, f, rounds) })
	w := &trial{
		t: t, ctx: t.Context(), plan: p, record: evidence.Of(t), focus: f, tally: figures, begun: time.Now(), folder: p.Default, askAt: "a1",
		dir: t.TempDir(), hosts: p.Hosts, witness: p.Witness, clients: map[string]*api.Client{}, mounts: map[string]string{},
	}
	w.start(p.RTT)
	check(t, w.until("the folder has a default", func(ctx context.Context) error {
		_, err := w.clients["a1"].SetDefault(ctx, api.SetDefault{Folder: inheriting, Placement: &w.folder})
		return err
	}))
	for _, v := range p.Wards {
		w.draft(v)
	}
	w.all(w.create)
	if p.History {
		w.keepHistory("/")
	}
	w.awaitPromises()
	for _, round := range p.Rounds {
		w.round(round)
	}
}

// start starts the hosts and their mounts.
func (w *trial) start(rtt time.Duration) {
	t, o := w.t, e2e.SitesOptions{Binary: cmp.Or(w.focus.binary, program), Dir: w.dir, Names: w.hosts, Witness: w.witness, RTT: rtt, SiteOf: siteOf}
	// The hosts mostly wait, and many share the machine: one thread and few collections cost least.
	o.Env = func(string) []string { return []string{"GOMAXPROCS=1", "GOGC=400", "SCSTORE_FAILPOINTS=" + w.dir} }
	if w.focus.bug != "" {
		check(t, os.WriteFile(filepath.Join(w.dir, w.focus.bug), []byte("plant"), 0o600))
	}
	t.Cleanup(func() { // after the hosts have ended, so that nothing waits for a frozen one
		w.writers.Wait()
		for _, dir := range w.mounts {
			_ = syscall.Unmount(dir, syscall.MNT_DETACH) // it may not be mounted
		}
	})
	w.sites = openSites(t, o)
	for _, host := range w.hosts {
		w.clients[host] = w.sites.Client(host)
		t.Cleanup(w.clients[host].Close)
	}
	for _, host := range w.dataHosts() {
		w.mounts[host] = sub(t, w.dir, host+"-mount")
		_, err := w.clients[host].Mount(w.ctx, w.mounts[host], "")
		check(t, err)
	}
	t.Cleanup(w.explain)
	w.note("hosts %v, witness %q, round trip %v", w.hosts, w.witness, rtt)
}

// explain records the wards of a test that has failed.
func (w *trial) explain() {
	if !w.record.Wanted() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.ctx), sitesPatience)
	defer cancel()
	for _, v := range w.wards {
		for _, disk := range v.disks {
			out, err := w.sites.Run(ctx, w.up()[0], "volume", "info", disk)
			w.record.Step("%s%v", out, err)
		}
	}
}

// round is some steps, one loss, and the healing.
func (w *trial) round(p roundPlan) {
	for _, s := range p.Steps {
		w.stage++
		w.step(s)
	}
	w.stage++
	b := w.aim(p)
	if p.Starved != "" {
		w.starve(b, p.Starved, p.Before)
	} else if p.Before > 0 {
		w.work(p.Before)
	}
	w.ask(b, p.OneByOne)
	if w.strike(b); b.majority {
		w.askAgain(b)
	} else {
		w.recoverCluster(b)
	}
	affected := func(do func(*blow, *ward, *fate) error) {
		w.all(func(v *ward) error {
			if f := b.fates[v]; f != nil {
				return do(b, v, f)
			}
			return nil
		})
	}
	affected(w.carryOut)
	w.heal(b)
	affected(w.judge)
	w.awaitPromises()
}

// awaitPromises compares all wards with their ledgers, and waits under load until the cluster keeps all its promises.
func (w *trial) awaitPromises() {
	w.all(func(v *ward) error { return w.inspect(v, true) })
	w.awaitVoters("a1")
	check(w.t, w.until("the cluster has no shortfall", func(ctx context.Context) error {
		s, err := w.clients["a1"].Safety(ctx)
		if err != nil || s.DownCount > 0 || s.ShortfallCount > 0 && !w.plan.Lopsided {
			return errors.Join(err, fmt.Errorf("%+v: %w", s, scstore.ErrBusy))
		}
		return nil
	}))
	w.all(func(v *ward) error { // the list leaves out copies that are on their way
		return w.until("the promise of "+v.name+" holds", func(ctx context.Context) error {
			said, err := w.ifLost(ctx, v.host, v)
			asPromised := said.Host.Outcome == api.OutcomeTakenOver && (v.placement.Mode != "sync" || said.Host.Loss == api.LossUnflushed) && len(said.Host.LostSnapshots) == 0
			if v.steady = true; err == nil && said.Shortfall != "" && (said.Site.Outcome != api.OutcomeNoMajority || !w.plan.Lopsided || !asPromised) {
				err = fmt.Errorf("%s: %w", said.Shortfall, scstore.ErrBusy)
			}
			return err
		})
	})
	w.calm = true
	w.note("all promises hold")
}

// awaitVoters waits until the votes are spread as well as the sites allow, which takes a while after a drain.
func (w *trial) awaitVoters(host string) (c api.Cluster) {
	check(w.t, w.until("the cluster has its voters", func(ctx context.Context) (err error) {
		c, err = w.clients[host].Cluster(ctx)
		fragile := len(c.Survives.NotHosts) > 0 || len(c.Sites) == 3 && len(c.Survives.Not) > 0
		if err == nil && (fragile || slices.ContainsFunc(c.Groups, func(g api.Group) bool { return len(g.Voters) != 3 })) {
			err = fmt.Errorf("%+v: %w", c.Groups, scstore.ErrNoMajority)
		}
		return err
	}))
	return c
}

// meet waits until the hosts that are up reach each other and no others, and have caught up with the log.
func (w *trial) meet() {
	for _, host := range w.up() {
		before, err := w.clients[host].Cluster(w.ctx)
		check(w.t, err)
		check(w.t, w.until(host+" reaches the others", func(ctx context.Context) error {
			_, _ = w.clients[host].HostList(ctx) // it makes the others send something: an open connection is not enough
			c, err := w.clients[host].Cluster(ctx)
			for _, h := range c.Hosts {
				quiet := slices.ContainsFunc(before.Hosts, func(was api.Peer) bool { return was.Name == h.Name && was.Received == h.Received })
				if !h.Here && (h.Reachable != w.isUp(h.Name) || h.Reachable && quiet) {
					err = fmt.Errorf("%s is reachable: %v: %w", h.Name, h.Reachable, scstore.ErrUnreachable)
				}
			}
			return err
		}))
		check(w.t, w.catchUp(host))
	}
}

// catchUp returns when a host has applied all that was decided before the call. The dry run of a default does that for
// each group.
func (w *trial) catchUp(host string) error {
	return w.until(host+" has all decisions", func(ctx context.Context) error {
		_, err := w.clients[host].SetDefault(ctx, api.SetDefault{Folder: "empty/", Placement: &api.Placement{CopyCount: 1}, DryRun: true})
		return err
	})
}

// until repeats an attempt until it succeeds. It returns the last error if that never happens.
func (w *trial) until(what string, attempt func(context.Context) error) (err error) {
	if (testkit.Wait{Limit: sitesPatience, Every: 150 * time.Millisecond}).Holds(func() bool {
		ctx, cancel := context.WithTimeout(w.ctx, sitesPatience/4)
		defer cancel()
		err = attempt(ctx)
		return err == nil || w.ctx.Err() != nil
	}) {
		return err
	}
	return fmt.Errorf("not within %v: %s: %w", sitesPatience, what, err)
}

// all does something for all wards at the same time.
func (w *trial) all(do func(*ward) error) {
	w.t.Helper()
	errs := make([]error, len(w.wards))
	var wg sync.WaitGroup
	for i, v := range w.wards {
		wg.Go(func() { errs[i] = do(v) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		w.record.Step("the test fails: %v", err)
		w.t.Fatal(err)
	}
}

func (w *trial) note(format string, args ...any) {
	w.t.Helper()
	w.record.Step(format, args...)
	w.t.Logf("%s %5.1fs %s", time.Now().Format("15:04:05.000"), time.Since(w.begun).Seconds(), fmt.Sprintf(format, args...))
}

// broken reports a broken promise. With a planted bug that is only counted.
func (w *trial) broken(kind, format string, args ...any) {
	w.t.Helper()
	w.tally.add(kind)
	if *keepPlanted {
		w.record.Keep()
	}
	if w.note("%s: %s", kind, fmt.Sprintf(format, args...)); w.focus.bug == "" {
		w.t.Errorf("%s: %s", kind, fmt.Sprintf(format, args...))
	}
}
