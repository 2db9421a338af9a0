package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target/targettest"
	"scstore/internal/base/invariant"
	"scstore/internal/testkit"
)

var (
	onlySeed = flag.Uint64("backup.seed", 0, "run only this seed of the simulation, and print its steps")
	simSeeds = flag.Uint64("backup.seeds", 2000, "how many seeds of the simulation to run without -short")
)

const (
	simTarget   = "nas"
	simSteps    = 70
	maxClusters = 4
)

var simNames = []string{"x", "y", "z"}

// simulation is some clusters that share a hostile target. One seed decides everything, also the random bytes of the format.
type simulation struct {
	*model
	t        *testing.T
	random   *rand.Rand
	plant    archive.Plant
	lock     time.Duration
	clusters []*simCluster // that run
	archives []*simCluster // copies of hosts that may be put back
	// calm says that nothing stands in the way of the present step, so its commands have to succeed.
	calm   bool
	writes uint64
	// fullFor counts the commands for which the target stays full, and onlyFull says that the present one meets nothing else.
	fullFor  int
	onlyFull bool
	// stepTimes has the times between the steps. No copy of the target is older than settledAt.
	stepTimes []time.Time
	settledAt time.Time

	mu       sync.Mutex
	steps    []string
	failures []string
	counts   map[string]int
}

// outcome is what is left of a simulation.
type outcome struct {
	failures, steps []string
	changes         uint64
}

// startCodecs makes one backup outside of virtual time. The process-wide codecs make channels when they are first used, and
// those of one simulation could not be used by the next. The writer stays referenced, because the encoder ends with the last one.
var startCodecs = sync.OnceValues(func() (*archive.Writer, error) {
	ctx, h := context.Background(), newHostileTarget(0, false)
	h.stored = func(*client, string) {}
	a := (&model{target: h}).direct()
	w := a.NewWriter(archive.WriteOptions{Label: archive.Label{Kind: archive.KindSettings}})
	if err := errors.Join(a.Create(ctx), w.Write(ctx, nil)); err != nil {
		return nil, err
	}
	_, err := w.Commit(ctx)
	return w, err
})

// simulate runs one seed. It adds to counts how often each thing has happened.
func simulate(t *testing.T, seed uint64, plant archive.Plant, counts map[string]int) (out outcome) {
	if _, err := startCodecs(); err != nil {
		t.Fatal(err)
	}
	cryptotest.SetGlobalRandom(t, seed)
	synctest.Test(t, func(t *testing.T) {
		s := &simulation{t: t, random: rand.New(rand.NewPCG(seed, 1)), plant: plant, counts: counts}
		h := newHostileTarget(seed, s.random.IntN(3) == 0)
		s.model = &model{target: h, fail: s.fail, byName: map[string]*stored{}, sealing: map[*process]*disk{}}
		h.stored, h.deleting, h.fail = s.noteStored, s.checkDeletion, s.fail
		h.dialect = pick(s, targettest.Amazon, targettest.Ceph, targettest.Google)
		if h.versions && s.random.IntN(3) == 0 {
			s.lock = time.Hour
		}
		s.foundCluster()
		for i := 0; i < simSteps && len(s.failures) == 0; i++ {
			s.step()
			s.audit()
		}
		if len(s.failures) == 0 {
			s.windUp()
		}
		out = outcome{s.failures, s.steps, h.changes}
	})
	return out
}

func (s *simulation) say(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.steps = append(s.steps, time.Now().Format("02 15:04:05.000 ")+fmt.Sprintf(format, args...))
}

func (s *simulation) fail(format string, args ...any) {
	s.say("FAILURE: "+format, args...)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures = append(s.failures, fmt.Sprintf(format, args...))
}

func (s *simulation) count(what string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[what] += n
}

func pick[T any](s *simulation, list ...T) T { return list[s.random.IntN(len(list))] }

func (s *simulation) chance(p float64) bool { return s.random.Float64() < p }

func (s *simulation) start(c *simCluster) {
	var p *process
	c.start(s.target, fmt.Sprint(c.name, "/", len(s.steps)), s.plant, func(d *disk) { s.setSealing(p, d) })
	p = c.process
}

func (s *simulation) join(c *simCluster) {
	s.clusters, s.everyone = append(s.clusters, c), append(s.everyone, c)
	s.start(c)
}

func (s *simulation) foundCluster() {
	c := newSimCluster(fmt.Sprint("c", len(s.everyone)), content{1 << 40, 2 << 40, 3 << 40, 4 << 40})
	s.join(c)
	s.say("%s is founded", c.name)
	req := api.AddBackupTarget{
		Name: simTarget, URL: s.target.url, Key: hex.EncodeToString(simKey[:]),
		LockMs: new(s.lock.Milliseconds()),
	}
	if _, err := c.process.AddBackupTarget(s.t.Context(), req); err != nil {
		s.fail("add the target: %v", err)
	}
	s.settledAt = time.Now()
	if s.chance(0.7) {
		s.setPolicy(c, "/")
	}
}

// step changes the surroundings, or gives a command while the target misbehaves.
func (s *simulation) step() {
	c, name := pick(s, s.clusters...), pick(s, simNames...)
	time.Sleep(time.Millisecond)
	s.stepTimes = append(s.stepTimes, time.Now())
	if s.chance(0.3) {
		s.calm = true
		s.changeSurroundings(c, name)
		return
	}
	if _, d := c.named(name); d == nil && s.chance(0.6) {
		s.say("%s creates %s", c.name, name)
		c.create(name, s.chance(0.5))
	}
	if s.chance(0.8) {
		s.write(c, name)
	}
	f := s.drawFaults()
	if s.fullFor > 0 {
		f.full, s.fullFor = true, s.fullFor-1
	}
	s.target.set(f)
	s.calm, s.onlyFull = f == faults{}, f == faults{full: true}
	if s.chance(0.1) {
		c.process.killedAt, s.calm, s.onlyFull = time.Now().Add(s.moment()), false, false
	}
	s.command(c, name)
	s.target.set(faults{})
	s.onlyFull = false
	if !c.process.killedAt.IsZero() {
		s.say("%s was killed, and starts", c.name)
		s.start(c)
	}
}

// moment returns a time within a usual command.
func (s *simulation) moment() time.Duration {
	return time.Duration(s.random.Int64N(int64(pick(s, 150*time.Millisecond, 700*time.Millisecond))))
}

func (s *simulation) drawFaults() (f faults) {
	if s.chance(0.35) {
		return f
	}
	for range 1 + s.random.IntN(2) {
		switch s.random.IntN(10) {
		case 0, 1:
			f.shortListings, f.lyingAbout = pick(s, 0.3, 1), pick(s, "", "backups/", "backups/", "packs/", "uses/", "names/")
		case 2:
			f.emptyListings, f.lyingAbout = pick(s, 0.3, 1), pick(s, "", "backups/", "packs/", "uses/", "names/")
		case 3:
			f.staleFor = pick(s, 50*time.Millisecond, time.Minute, 48*time.Hour)
		case 4:
			f.failures = pick(s, 0.02, 0.1)
		case 5, 6:
			f.awayFrom = time.Now().Add(s.moment())
			f.awayUntil = f.awayFrom.Add(s.moment() / 4)
		case 7:
			f.full = true
		case 8:
			f.deletesDenied = s.chance(0.5)
			f.deletesIgnored = !f.deletesDenied
		case 9:
			f.versionsUnlisted = true
		}
	}
	s.say("faults: %v", f)
	return f
}

func (s *simulation) changeSurroundings(c *simCluster, name string) {
	switch s.random.IntN(19) {
	case 0, 1, 2, 3:
		s.wait(pick(s, 15*time.Second, 5*time.Minute, 2*time.Hour, 26*time.Hour))
	case 4, 5, 6:
		s.changeName(c, name)
	case 7:
		s.setPolicy(c, pick(s, "/", name))
	case 8:
		s.say("%s is archived", c.name)
		s.archives = append(s.archives, c.copyAs(""))
	case 9:
		s.putBack(c)
	case 10:
		if len(s.clusters) < maxClusters {
			s.foundCluster()
		}
	case 11:
		c.clockAhead = pick(s, 0, 0, -48*time.Hour, -time.Hour, 72*time.Hour)
		s.say("the clock of %s is %v ahead", c.name, c.clockAhead)
	case 12, 13:
		s.target.clockAhead = pick(s, 0, -49*time.Hour, -49*time.Hour, 49*time.Hour)
		s.say("the clock of the target is %v ahead", s.target.clockAhead)
	case 14:
		s.storeJunk()
	case 15:
		s.say("%s restarts", c.name)
		s.start(c)
	case 16:
		s.spoil()
	case 17:
		s.move()
	case 18:
		s.fullFor = 12
		s.say("the target stays full")
	}
}

// changeName removes or renames a volume, or brings one back from the trash.
func (s *simulation) changeName(c *simCluster, name string) {
	_, d := c.named(name)
	trash := slices.DeleteFunc(c.ids(), func(id scstore.VolumeID) bool { return id == c.image || c.disks[id].name != "" })
	free := slices.DeleteFunc(slices.Clone(simNames), func(each string) bool {
		_, taken := c.named(each)
		return taken != nil
	})
	switch {
	case len(trash) > 0 && len(free) > 0 && s.chance(0.7):
		name = pick(s, free...)
		s.say("%s undeletes a volume as %s", c.name, name)
		c.undelete(pick(s, trash...), name)
		s.count("undeletes", 1)
	case d == nil || d.restoring != nil:
	case len(free) > 0 && s.chance(0.5):
		other := pick(s, free...)
		s.say("%s renames %s to %s", c.name, name, other)
		c.rename(name, other)
		s.count("renames", 1)
	default:
		s.say("%s removes %s", c.name, name)
		c.remove(name)
	}
}

// putBack starts a host from an old archive, instead of a cluster or beside it.
func (s *simulation) putBack(c *simCluster) {
	if len(s.archives) == 0 {
		return
	}
	if len(s.clusters) == maxClusters || s.chance(0.5) {
		s.say("%s is lost", c.name)
		s.clusters = slices.DeleteFunc(s.clusters, func(each *simCluster) bool { return each == c })
	}
	twin := pick(s, s.archives...).copyAs(fmt.Sprint("c", len(s.everyone)))
	for _, d := range twin.disks {
		if d.restoring != nil { // both have the same hold, which ends with the first of the two restores
			d.restoring.unheld = true
			d.restoring = &pendingRestore{d.restoring.memo, d.restoring.from, true}
		}
	}
	s.say("%s starts from an archive", twin.name)
	s.join(twin)
	s.count("old archives", 1)
}

// wait lets time pass. A real host renews its holds meanwhile; here the restores end before one would run out.
func (s *simulation) wait(d time.Duration) {
	if d > time.Hour {
		for _, c := range s.clusters {
			s.finishRestores(c)
		}
	}
	s.say("%v pass", d)
	time.Sleep(d)
}

func (s *simulation) write(c *simCluster, name string) {
	_, d := c.named(name)
	if d == nil || d.restoring != nil {
		return
	}
	for range pick(s, 1, 3, 20) {
		s.writes++
		d.head[s.random.IntN(simBlocks)] = pick(s, 0, s.writes, s.writes, s.writes)
	}
	d.unsealed = true
}

// storeJunk stores what another program might, and manifests under names that would make the real ones expire.
func (s *simulation) storeJunk() {
	if len(s.all) == 0 {
		return
	}
	model := pick(s, s.all...)
	forged := model.Backup
	forged.ClockMs, forged.AtMs, forged.Sum[0] = forged.ClockMs+1<<35, forged.AtMs+1<<35, forged.Sum[0]^1
	name := pick(s, forged.Object(), forged.Object(), model.Object()+" (conflicted copy)", "packs/"+model.Series.String()+"/notes.partial", "ledgers/"+model.Series.String()+"/Thumbs.db", "uses/.DS_Store")
	s.say("somebody stores %s", name)
	s.junk = append(s.junk, name)
	if err := (&client{hostileTarget: s.target}).Put(s.t.Context(), name, []byte("junk"), time.Time{}); err != nil {
		s.fail("store junk: %v", err)
	}
}

func (s *simulation) setPolicy(c *simCluster, name string) {
	keep := pick(s, time.Second, 10*time.Minute, 24*time.Hour)
	req := api.SetBackupPolicy{Name: name, Target: simTarget, KeepMs: keep.Milliseconds(), EveryMs: 1000, Remove: s.chance(0.15)}
	_, err := c.process.SetBackupPolicy(s.t.Context(), req)
	s.say("%s sets the policy of %s to %v (remove: %v): %v", c.name, name, keep, req.Remove, err)
	if err == nil && !req.Remove {
		c.leastKeep = min(cmp.Or(c.leastKeep, keep), keep)
	}
}

func (s *simulation) command(c *simCluster, name string) {
	switch s.random.IntN(14) {
	case 0, 1, 2, 3:
		s.backUp(c, name)
	case 4, 5, 6:
		s.follow(c)
	case 7:
		s.removeBackups(c, s.drawRemoval(c, name))
	case 8, 9:
		s.overlap(c, name)
	case 10, 11:
		s.restore(c, name)
	case 12:
		s.finishRestores(c)
	case 13:
		s.inspect(c, name)
	}
}

// overlap runs a backup beside a removal, or beside the policies of another cluster.
func (s *simulation) overlap(c *simCluster, name string) {
	other, first, second := pick(s, s.clusters...), s.moment()/2, s.moment()/2
	removal, byPolicy := s.drawRemoval(other, name), other != c && s.chance(0.5)
	if byPolicy {
		s.write(other, name)
	}
	s.calm = false
	var both sync.WaitGroup
	both.Go(func() {
		time.Sleep(first)
		s.backUp(c, name)
	})
	both.Go(func() {
		if time.Sleep(second); byPolicy {
			s.follow(other)
		} else {
			s.removeBackups(other, removal)
		}
	})
	both.Wait()
}

func (s *simulation) backUp(c *simCluster, name string) {
	_, d := c.named(name)
	if d == nil || d.restoring != nil {
		return
	}
	flushed := d.head
	out, err := c.process.BackUp(s.t.Context(), api.BackUp{Name: name, Target: simTarget}, nil)
	s.setSealing(c.process, nil)
	if err != nil {
		s.say("%s backs %s up: %v", c.name, name, err)
		s.count("failed backups", 1)
		if s.calm {
			s.fail("a backup fails although nothing is wrong: %v", err)
		}
		return
	}
	s.say("%s backs %s up: %s", c.name, name, out.Backups[0].ID)
	s.count("backups", 1)
	s.reported(out.Backups[0].ID, &flushed)
}

// follow does for each subject of a cluster what is due, as the follower's task would at the same time.
func (s *simulation) follow(c *simCluster) {
	f := c.process.Follower
	subjects := f.subjects()
	slices.SortFunc(subjects, func(a, b subject) int { return strings.Compare(a.Name, b.Name) })
	for _, each := range those(subjects, func(s subject) bool { return s.InUse() }) {
		j, release := f.jobOf(each.key())
		j.aloneSince = time.Now().Add(-settleTime)
		release()
		if _, err := f.reconcileJob(s.t.Context(), j.key); err != nil {
			s.say("%s fails to follow %s: %v", c.name, each.Name, err)
		}
		s.setSealing(c.process, nil)
		sub, _ := f.subjectAt(j.key)
		r := f.recordOf(&sub)
		s.say("%s follows %s: newest %s; %v; %s", c.name, sub.Name, r.newest().Backup.ShortID(), j.failure, r.Pruning.Problem)
		if len(sub.IDs) > 0 && len(r.Anchors) > 0 {
			s.reported(r.newest().Backup.ShortID(), nil)
		}
	}
}

func (s *simulation) drawRemoval(c *simCluster, name string) api.RemoveBackups {
	req := api.RemoveBackups{Name: name, Target: simTarget, DryRun: s.chance(0.1)}
	if s.chance(0.5) {
		req.Cluster = pick(s, s.everyone...).id()
	}
	switch kind := s.random.IntN(4); {
	case kind == 0 || len(s.all) == 0:
		req.All = true
	case kind == 1:
		req.Before = c.now().Add(-pick(s, 0, time.Minute, 3*time.Hour)).UTC().Format(time.RFC3339)
	default:
		victim := pick(s, s.all[max(len(s.all)-6, 0):]...)
		req.Name, req.ID = victim.name, victim.ShortID()
	}
	return req
}

func (s *simulation) removeBackups(c *simCluster, req api.RemoveBackups) {
	before := s.existing()
	s.setOrdering(&req)
	out, err := c.process.RemoveBackups(s.t.Context(), req)
	if err != nil {
		s.noteFailedRemoval(before)
	}
	if s.onlyFull && errors.Is(err, scstore.ErrNoSpace) && !strings.Contains(err.Error(), "unfinished backup") {
		s.fail("a full target keeps backups from being deleted: %v", err)
	} else if s.onlyFull && !req.DryRun {
		s.count("backups deleted at a full target", out.Removed)
	}
	s.setOrdering(nil)
	s.say("%s deletes %+v: %+v, %v", c.name, req, out, err)
	s.count("deleted backups", out.Removed)
}

// finishRestores fetches the blocks of a cluster's restores, as its replicas would.
func (s *simulation) finishRestores(c *simCluster) {
	for _, id := range c.ids() {
		d := c.disks[id]
		if d.restoring == nil || c.process.dead() {
			continue
		}
		pending, to := d.restoring, newArrival()
		from, _ := c.process.Sources.Source(id, pending.memo).(*source)
		err := from.readAll(s.t.Context(), to)
		s.say("%s fetches %s: %v", c.name, d.name, err)
		switch {
		case err == nil && to.got != pending.from.content:
			s.fail("backup %v is restored as %v instead of %v", pending.from, to.got, pending.from.content)
		case err != nil && s.calm && !pending.unheld && pending.from.done && !pending.from.spoiled:
			s.fail("the restore of backup %v has lost its source: %v", pending.from, err)
		case err == nil:
			s.count("restores", 1)
		case !s.calm:
			continue
		}
		pending.unheld = true // for copies of the cluster
		c.completeRestore(id, to.got)
	}
}

// inspect runs the commands that only read. On a target that works, a verification finds no damage in what was done.
func (s *simulation) inspect(c *simCluster, name string) {
	ctx := s.t.Context()
	_, listing := c.process.ListBackups(ctx, api.BackupQuery{Name: pick(s, name, ""), Target: simTarget})
	_, status := c.process.BackupStatus(ctx)
	_, setting := c.process.SetBackupTarget(ctx, simTarget, api.SetBackupTarget{})
	scheduled := c.process.Follower.patrol.verify(ctx, c.process.Follower.targets.all()[simTarget])
	out, err := c.process.VerifyBackups(ctx, api.VerifyBackups{}, nil)
	s.say("%s verifies: %+v, %v", c.name, out, err)
	if err := errors.Join(listing, status, setting, scheduled); err != nil && s.calm {
		s.fail("a command fails although nothing is wrong: %v", err)
	} else if err != nil && !errors.Is(err, scstore.ErrNotFound) {
		s.count("failed listings", 1)
	}
}

// windUp checks, at a target that works, that expired backups do go, and that an admin can free all space.
func (s *simulation) windUp() {
	s.calm, s.target.clockAhead = true, 0
	for _, c := range s.clusters {
		c.clockAhead = 0
		s.finishRestores(c)
	}
	c := s.clusters[0]
	s.clusters = s.clusters[:1]
	s.checkExpiry(c)
	for _, p := range c.process.Follower.listPolicies() {
		if _, err := c.process.SetBackupPolicy(s.t.Context(), api.SetBackupPolicy{BackupPolicy: p, Remove: true}); err != nil {
			s.fail("remove a policy: %v", err)
		}
	}
	names, clusters := append([]string{api.SettingsName}, simNames...), []string{""}
	for _, each := range s.everyone {
		clusters = append(clusters, each.id())
	}
	for _, b := range s.all {
		names = append(names, b.name)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	for range 4 {
		s.wait(4 * archive.Grace) // locks of a clock that was ahead end too
		for _, name := range names {
			for _, id := range slices.Compact(slices.Sorted(slices.Values(clusters))) {
				s.removeBackups(c, api.RemoveBackups{Name: name, Target: simTarget, All: true, Cluster: id})
			}
		}
	}
	s.audit()
	for _, b := range s.all {
		if s.exists(b) {
			s.fail("backup %v cannot be deleted", b)
		}
	}
	s.count("continued backups", s.continued)
	s.count("packs that are left", len(s.target.names("packs/")))
}

// checkExpiry makes backups of each volume for longer than the retention.
func (s *simulation) checkExpiry(c *simCluster) {
	const rounds = 4
	c.leastKeep = time.Second
	var volumes []*disk
	for _, name := range simNames {
		if _, d := c.named(name); d != nil {
			volumes = append(volumes, d)
			req := api.SetBackupPolicy{Name: name, Target: simTarget, KeepMs: 1000, EveryMs: 1000}
			if _, err := c.process.SetBackupPolicy(s.t.Context(), req); err != nil {
				s.fail("set a policy: %v", err)
			}
		}
	}
	for range rounds {
		s.wait(4 * archive.Grace)
		for _, d := range volumes {
			s.write(c, d.name)
			s.backUp(c, d.name)
		}
		s.audit()
	}
	status, _ := c.process.BackupStatus(s.t.Context())
	for _, d := range volumes {
		problem, namesReturns := "", false
		for _, subject := range status.Subjects {
			namesReturns = namesReturns || subject.Name == d.name && strings.Contains(subject.Problem, "has brought back")
			if subject.Name == d.name && strings.Contains(subject.Problem, "cannot be deleted") {
				problem = subject.Problem
			}
		}
		if problem != "" {
			s.say("%s has a problem: %s", d.name, problem)
			s.count("lasting problems", 1)
			continue
		}
		for _, name := range d.line[:max(len(d.line)-rounds, 0)] {
			if b := s.byName[name]; b.cameBack && namesReturns {
				s.count("backups that a move has brought back for good", 1)
			} else if s.exists(b) && b.done && b.Series == s.byName[d.line[len(d.line)-1]].Series {
				s.fail("backup %v has expired, and stays without a word", b)
			}
		}
	}
}

// seeds returns the seeds of a test: the first few with -short and in the builds for the race detector, where each takes
// seconds, and otherwise as many as the flag says.
func seeds(t *testing.T, few uint64) (first, end uint64) {
	if *onlySeed != 0 {
		return *onlySeed, *onlySeed + 1
	}
	first = testkit.Seed(t)
	if invariant.Enabled {
		return first, first + few
	}
	return first, first + testkit.Cases(few, *simSeeds)
}

// TestSimulation_EveryBackupThatWasDoneRestores runs up to four clusters against one target, in virtual time. The backup code and
// the log's state machine are real, and disks are models. The target gives short, empty and stale listings, fails requests, is
// emptied, fills up, refuses deletes, and has a wrong clock, foreign objects and flipped bits. Hosts are killed, and put back from
// old archives. A model that never reads a ledger checks each deletion and each choice of a backup, and restores every backup that
// was reported as done. A seed repeats exactly, including the random bytes of the format.
func TestSimulation_EveryBackupThatWasDoneRestores(t *testing.T) {
	counts := map[string]int{}
	first, end := seeds(t, 12)
	for seed := first; seed < end; seed++ {
		out := simulate(t, seed, archive.PlantNothing, counts)
		if *onlySeed != 0 {
			t.Log("\n" + strings.Join(out.steps, "\n"))
		}
		if len(out.failures) > 0 {
			t.Errorf("-backup.seed=%d: %s", seed, out.failures[0])
		}
	}
	t.Log(counts)
	for _, what := range []string{"backups", "failed backups", "deleted backups", "restores", "old archives",
		"ambiguous restores", "damaged packs", "continued backups",
		"backups that a copy lacks", "backups deleted at a full target"} {
		if counts[what] == 0 && end-first >= 40 {
			t.Errorf("the seeds have had no %s", what)
		}
	}
}

func TestSimulation_RepeatsExactly(t *testing.T) {
	first, end := seeds(t, 5)
	for seed := first; seed < min(end, first+200); seed++ {
		one, other := simulate(t, seed, archive.PlantNothing, map[string]int{}), simulate(t, seed, archive.PlantNothing, map[string]int{})
		for i := range min(len(one.steps), len(other.steps)) {
			if one.steps[i] != other.steps[i] {
				t.Fatalf("seed %d has gone two ways:\n%s\n%s", seed, one.steps[i], other.steps[i])
			}
		}
		if one.changes != other.changes {
			t.Errorf("seed %d has changed the target in two ways", seed)
		}
	}
}
