//go:build soak

package e2e_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
)

var lossRounds = flag.Int("failover.rounds", 13, "how often a site is lost in each way, with the shortest lease")

// spanOf formats the median and the extremes of some times.
func spanOf(times []time.Duration) string {
	slices.Sort(times)
	return fmt.Sprintf("%.1f (%.1f to %.1f)", times[len(times)/2].Seconds(), times[0].Seconds(), times[len(times)-1].Seconds())
}

// TestFailover_AHundredLosses writes a table of docs/benchmarks.md. Its clusters mostly wait: run it with -parallel 6.
func TestFailover_AHundredLosses(t *testing.T) {
	for _, rtt := range []time.Duration{20 * time.Millisecond, 80 * time.Millisecond} {
		for lease, rounds := range map[string]int{"5s": *lossRounds, "10s": 2, "20s": 2} {
			t.Run(fmt.Sprint(rtt, ",", lease), func(t *testing.T) {
				t.Parallel()
				s, owner := startSites(t, rtt, 0), "a"
				volumes := []*guarded{guard(t, s, "sync", "--mode", "sync", "--lease", lease), guard(t, s, "async", "--lease", lease, "--max-loss", "1m")}
				var times []time.Duration
				for round := range 3 * rounds {
					var took time.Duration
					owner, took = loseOwner(t, s, owner, []string{cutOff, killed, frozen}[round%3], func() {}, volumes...)
					times = append(times, took)
				}
				t.Logf("| %v | %s | %d | %s |", rtt, lease, len(times), spanOf(times))
			})
		}
	}
}

func TestFailover_UntilAGuestAnswers(t *testing.T) {
	for lease, how := range map[string]string{"5s": killed, "10s": cutOff, "20s": frozen} {
		t.Run(lease, func(t *testing.T) {
			t.Logf("| %s | %s | %.1f |", lease, how, loseMachine(t, startSites(t, 80*time.Millisecond, 0), how, lease).Seconds())
		})
	}
}

// TestFailover_WallClocksDecideNothing sets the clock of the owner or its successor an hour wrong, and makes it jump
// while the lease runs out. A frozen host is a suspended VM whose clock goes on.
func TestFailover_WallClocksDecideNothing(t *testing.T) {
	f := startFailures(t)
	g, owner := guard(t, f.s, "sync", "--mode", "sync", "--lease", "8s"), "a"
	for round, how := range []string{cutOff, frozen, frozen, cutOff} {
		wrong, ahead := []string{"a", "b"}[round/2], []string{"1h", "-1h"}
		f.put(wrong, "clock", ahead[round%2])
		var took time.Duration
		owner, took = loseOwner(t, f.s, owner, how, func() { f.put(wrong, "clock", ahead[1-round%2]) }, g)
		if took < 6*time.Second { // the lease, without the time since its last renewal
			t.Errorf("round %d: taken over after %v", round, took)
		}
		check(t, os.Remove(filepath.Join(f.points, wrong, "clock")))
	}
}

// flushers write a block and flush, again and again, and return how long each flush took. meanwhile runs beside them.
func flushers(t *testing.T, url string, clients int, meanwhile func()) (took []time.Duration, perSecond float64) {
	t.Helper()
	var mu sync.Mutex
	var all sync.WaitGroup
	stop, began := make(chan struct{}), time.Now()
	for i := range clients {
		to := dial(t, url)
		all.Go(func() {
			for n := uint64(0); ; n++ {
				err := to.WriteAt(t.Context(), random(scstore.BlockSize, n), int64(uint64(i)*128+n*37%128)*scstore.BlockSize, 0)
				sent := time.Now()
				if err == nil {
					err = to.Flush(t.Context())
				}
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				took = append(took, time.Since(sent))
				mu.Unlock()
				select {
				case <-stop:
					return
				default:
				}
			}
		})
	}
	meanwhile()
	close(stop)
	all.Wait()
	slices.Sort(took)
	return took, float64(len(took)) / time.Since(began).Seconds()
}

func flushRow(t *testing.T, what string, took []time.Duration, perSecond float64) {
	t.Helper()
	ms := func(share float64) float64 { return api.Milliseconds(took[int(share*float64(len(took)-1))]) }
	t.Logf("| %s | %.0f | %.1f | %.0f | %.0f |", what, perSecond, ms(0.5), ms(0.99), ms(1))
}

func inSync(t *testing.T, s *e2e.Sites, sites string) {
	t.Helper()
	waitVolume(t, s, "a", "disk", func(w api.Where) bool { return strings.Join(w.Protection.InSync, ",") == sites })
}

// echoTime returns the median time that a datagram takes from site a to b and back. The timers of a simulated link add
// to its nominal delay.
func echoTime(t *testing.T, s *e2e.Sites) time.Duration {
	t.Helper()
	const port = 7777
	far, err := s.ListenPacket(t.Context(), "b", port)
	check(t, err)
	defer far.Close()
	near, err := s.Dial(t.Context(), "a", "udp", s.Addr("b", port))
	check(t, err)
	defer near.Close()
	packet, took := make([]byte, 1000), make([]time.Duration, 51)
	for i := range took {
		began := time.Now()
		_, err := near.Write(packet)
		check(t, err)
		_, from, err := far.ReadFrom(packet)
		check(t, err)
		_, err = far.WriteTo(packet, from)
		check(t, err)
		_, err = near.Read(packet)
		check(t, err)
		took[i] = time.Since(began)
	}
	slices.Sort(took)
	return took[len(took)/2]
}

// TestSync_ThePrice writes a table of docs/benchmarks.md: flushes a second, then median, p99 and longest in ms.
func TestSync_ThePrice(t *testing.T) {
	for _, rtt := range []time.Duration{20 * time.Millisecond, 80 * time.Millisecond} {
		t.Run(rtt.String(), func(t *testing.T) {
			s := startSites(t, rtt, 0)
			at(t, s, "a", "volume", "create", "disk", "--size", "16M")
			at(t, s, "a", "placement", "set", "disk", "--replicas", "b", "--mode", "sync")
			inSync(t, s, "b")
			t.Logf("the link's own round trip: %v", echoTime(t, s))
			row := func(what string, clients int, meanwhile func()) {
				took, perSecond := flushers(t, s.Host("a").URL("disk"), clients, meanwhile)
				flushRow(t, fmt.Sprintf("%v | %d%s", rtt, clients, what), took, perSecond)
			}
			for _, clients := range []int{1, 8, 32} {
				row("", clients, func() { time.Sleep(10 * time.Second) })
			}
			row(", the copy's site is cut off and returns", 8, func() {
				check(t, s.Cut("b"))
				inSync(t, s, "")
				check(t, s.Heal("b"))
				began := time.Now()
				inSync(t, s, "b")
				t.Logf("in sync again after %v", time.Since(began))
			})
			row(", its link falls to 20 kbit/s and recovers", 8, func() {
				check(t, s.SetLink("a", "b", rtt, 20e3))
				inSync(t, s, "")
				check(t, s.SetLink("a", "b", rtt, 1e9))
				began := time.Now()
				inSync(t, s, "b")
				t.Logf("in sync again after %v", time.Since(began))
			})
		})
	}
}

// TestSync_AroundAHundredMoves measures the slowest requests of a client that commits, during a move and the two seconds
// after it. The goal for a flush is three round trips and 50 ms.
func TestSync_AroundAHundredMoves(t *testing.T) {
	const roundTrip = 80 * time.Millisecond
	moves := syncMoves{clients: 1, size: scstore.BlockSize, moves: 100, rest: 2 * time.Second}
	var writes, flushes, pauses []time.Duration
	missed := 0
	for _, f := range moves.run(t, startSites(t, roundTrip, 0)) {
		writes, flushes, pauses = append(writes, f.write), append(flushes, f.flush), append(pauses, f.reported)
		if f.flush > 3*roundTrip+50*time.Millisecond {
			missed++
		}
	}
	for what, list := range map[string][]time.Duration{"slowest write": writes, "slowest flush": flushes, "reported pause": pauses} {
		slices.Sort(list)
		t.Logf("%s: least %v, median %v, worst %v", what, list[0], list[len(list)/2], list[len(list)-1])
	}
	t.Logf("%d of %d moves have missed the goal", missed, moves.moves)
}
