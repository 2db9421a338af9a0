//go:build soak

package e2e_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
)

const (
	previousRelease = "bab1230"
	// previousRounds is how often each program is measured. They take turns, so both see the same load of the machine.
	previousRounds = 5
	previousRTT    = 20 * time.Millisecond
	coldCopyBytes  = 512 * mib
)

// timings has the times of each measurement, by its name.
type timings map[string][]time.Duration

// TestSites_AgainstThePreviousRelease compares the paths of a volume between sites with those of the previous release.
func TestSites_AgainstThePreviousRelease(t *testing.T) {
	programs, times := []string{releasedProgram(t, previousRelease), program}, []timings{{}, {}}
	for round := range 2 * previousRounds {
		which := (round + round/2) % 2 // neither is always the first
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			s := openSites(t, e2e.SitesOptions{Binary: programs[which], RTT: previousRTT, BitsPerSecond: 1e9})
			times[which].handOffs(t, s)
			times[which].flushes(t, s)
			times[which].coldCopy(t, s)
		})
	}
	median := func(list []time.Duration) time.Duration { return slices.Sorted(slices.Values(list))[len(list)/2] }
	for name := range times[0] {
		before, now := median(times[0][name]), median(times[1][name])
		t.Logf("%s: %s before, %s now, ratio %.2f", name, rounded(before), rounded(now), float64(now)/float64(before))
		if now > before+before/20 {
			t.Errorf("%s takes more than 5 %% longer: %v before, %v now", name, times[0][name], times[1][name])
		}
	}
}

func (m timings) handOffs(t *testing.T, s *e2e.Sites) {
	h := &handOffs{s: s, c: &chain{blocks: 64}, owner: "a", other: "b"}
	at(t, s, "a", "volume", "create", "disk", "--size", fmt.Sprint(handedBytes))
	h.write(t, constantAt, mib)
	h.leadAt(t, "b")
	for range 6 {
		waitVolume(t, s, h.owner, "disk", func(w api.Where) bool { return w.Tether == nil })
		h.write(t, changedAt, 16*mib)
		name := "pause of a hand-off from " + h.owner
		m[name] = append(m[name], h.once(t).pause)
	}
	waitVolume(t, s, "a", "disk", func(w api.Where) bool { return w.Tether == nil })
}

func (m timings) flushes(t *testing.T, s *e2e.Sites) {
	at(t, s, "a", "placement", "set", "disk", "--replicas", "b", "--mode", "sync")
	inSync(t, s, "b")
	for _, clients := range []int{1, 8} {
		took, _ := flushers(t, s.Host("a").URL("disk"), clients, func() { time.Sleep(5 * time.Second) })
		name := fmt.Sprintf("sync flush of %d clients", clients)
		m[name] = append(m[name], took...)
	}
}

func (m timings) coldCopy(t *testing.T, s *e2e.Sites) {
	at(t, s, "a", "volume", "create", "cold", "--size", fmt.Sprint(coldCopyBytes))
	client := dial(t, s.Host("a").URL("cold"))
	for n := range int64(coldCopyBytes / mib) {
		check(t, client.WriteAt(t.Context(), random(mib, uint64(1000+n)), n*mib, 0))
	}
	check(t, client.Flush(t.Context()))
	began := time.Now()
	at(t, s, "a", "placement", "set", "cold", "--replicas", "a,c")
	waitVolume(t, s, "a", "cold", func(w api.Where) bool {
		return slices.ContainsFunc(w.Copies, func(c api.CopyInfo) bool { return c.Site == "c" && c.Current })
	})
	m["cold copy"] = append(m["cold copy"], time.Since(began))
}
