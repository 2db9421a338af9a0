package sim_test

import (
	"flag"
	"reflect"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"scstore/internal/testkit"
	"scstore/sim"
)

var (
	seeds = flag.Uint64("sim.seeds", defaultSeeds, "worlds to run")
	one   = flag.Uint64("sim.seed", 0, "replay this one alone (0: all)")
)

// add sums what worlds exercised.
func add(sum *sim.Count, c sim.Count) {
	to, from := reflect.ValueOf(sum).Elem(), reflect.ValueOf(c)
	for i := range to.NumField() {
		to.Field(i).SetInt(to.Field(i).Int() + from.Field(i).Int())
	}
}

// runAll runs worlds with n seeds from first on, as many in parallel as there are CPUs. It
// returns the first seed that broke an invariant, or 0, and the sum of all counters.
func runAll(first, n uint64, bug sim.Bug) (broken uint64, sum sim.Count) {
	var next, found atomic.Uint64
	var mu sync.Mutex
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for {
				seed := first + next.Add(1) - 1
				if seed >= first+n || found.Load() != 0 {
					return
				}
				r, err := sim.Run(sim.Options{Seed: seed, Bug: bug})
				mu.Lock()
				if before := found.Load(); err != nil && (before == 0 || seed < before) {
					found.Store(seed)
				}
				add(&sum, r.Count)
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return found.Load(), sum
}

// replay runs a world again and shows it line by line.
func replay(t *testing.T, seed uint64) {
	t.Helper()
	r, err := sim.Run(sim.Options{Seed: seed, Trace: true})
	for _, line := range r.Trace {
		t.Log(line)
	}
	t.Logf("%+v", r.Count)
	if err != nil {
		t.Errorf("%v; again with -sim.seed=%d", err, seed)
	}
}

func TestWorld_KeepsItsPromises(t *testing.T) {
	if *one != 0 {
		replay(t, *one)
		return
	}
	if broken, _ := runAll(testkit.Seed(t), testkit.Cases(80, *seeds), sim.NoBug); broken != 0 {
		replay(t, broken)
	}
}

// The seeds are fixed, so that the counts change only with the code.
//
//test:slow
func TestWorld_ReachesEachKindOfEvent(t *testing.T) {
	const count = 1000
	broken, sum := runAll(1, count, sim.NoBug)
	if broken != 0 {
		replay(t, broken)
		return
	}
	t.Logf("%+v", sum)
	per := func(what string, got, worlds int) { // at least one in so many worlds
		if got*worlds < count {
			t.Errorf("%s: %d in %d worlds, want one in %d: the worlds do not test it any more", what, got, count, worlds)
		}
	}
	per("settled worlds", sum.Settled, 1)
	per("hand-offs", sum.HandedOff, 1)
	per("announced hand-offs", sum.Requested, 2)
	per("reads at their destinations", sum.ForwardedReads, 1)
	per("cancelled hand-offs", sum.Cancelled, 20)
	per("dropped hand-offs", sum.Dropped, 50)
	per("hand-offs dropped in doubt", sum.DroppedInDoubt, 200)
	per("hand-offs by a tethered owner", sum.TetheredMoves, 20)
	per("blind owners", sum.Blind, 10)
	per("restarts in doubt", sum.RestartsInDoubt, 20)
	per("crashes", sum.Crashes, 1)
	per("hosts lost for good", sum.Lost, 20)
	per("promotes", sum.Promotes, 5)
	per("promotes with a loss", sum.PromotesWithLoss, 20)
	per("writes on both sides of a promote", sum.SplitWrites, 10)
	per("branches", sum.Branches, 10)
	per("jumps that were finished", sum.JumpsDone, 1)
	per("jumps that were interrupted", sum.JumpsInterrupted, 2)
	per("evictions", sum.Releases, 10)
	per("spare positions that were given up", sum.GivenUp, 20)
	per("epochs without a digest", sum.Undigested, 1)
	per("wrong blocks", sum.WrongBlocks, 1)
	per("snapshots", sum.Snapshots, 1)
	per("clones", sum.Clones, 10)
	per("migrations of the running VM", sum.Migrated, 5)
	per("moves by the scheduler", sum.Scheduled, 5)
	per("checks without a majority", sum.Withheld, 5)
	per("flushes in mode sync", sum.SyncFlushes, 1)
	per("pushes", sum.Pushes, 1)
	per("messages of streams", sum.Appends, 1)
	per("guests that were slowed down for a copy", sum.Paces, 100)
	per("adopted tails", sum.Adoptions, 50)
	per("copies that nothing needed any more", sum.Removed, 10)
	per("takeovers", sum.Takeovers, 20)
	per("copies that a neighbour has replaced", sum.Surplus, 300)
	per("takeovers within a limit on the loss", sum.BoundedTakeovers, 100)
	per("takeovers that this limit has prevented", sum.Refusals, 100)
	per("owners that it has stalled", sum.Stalls, 100)
	per("notices", sum.Notices, 2)
	per("VMs that left live", sum.LeftLive, 5)
	per("VMs that left with a restart", sum.LeftCold, 5)
}

func TestWorld_IsTheSameEachTime(t *testing.T) {
	for seed := range uint64(5) {
		o := sim.Options{Seed: seed + 1, Trace: true}
		first, err1 := sim.Run(o)
		again, err2 := sim.Run(o)
		if !reflect.DeepEqual(first, again) || (err1 == nil) != (err2 == nil) {
			t.Errorf("seed %d: two runs differ", o.Seed)
		}
	}
}
