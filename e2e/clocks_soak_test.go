//go:build soak

package e2e_test

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/internal/testkit"
)

// clockHold is how long a clock is off.
var clockHold = flag.Duration("clocks.hold", 20*time.Second, "how long the clock of a host is off")

// afterClock is the time within which everything works after a clock was corrected.
const afterClock = 10 * time.Second

// TestClocks_AHostThatIsOffStopsNobody sets the clock of each host wrong in turn, by an
// hour and by a month, in both directions, with volumes that move and copies that follow.
// It is named on every host meanwhile, and nothing of it lasts.
func TestClocks_AHostThatIsOffStopsNobody(t *testing.T) {
	f := startFailures(t)
	at(t, f.s, "a", "placement", "set", "disk", "--replicas", "a,b,c")
	check(t, f.s.WaitCurrent(t.Context(), "a", "disk", "b", "c"))
	for _, ahead := range []string{"1h", "-1h", "720h", "-720h"} {
		for _, site := range f.s.Names() {
			f.put(site, "clock", ahead)
			f.move(t) // while it is off
			f.c.writeAll(t, f.url[f.owner], 2)
			for _, other := range f.s.Names() {
				testkit.Eventually(t, "site "+other+" names the clock of "+site, func() bool {
					c, err := f.s.Cluster(t.Context(), other)
					return err == nil && strings.Contains(c.Problem, "clock") // of this host, or of the other one
				})
			}
			time.Sleep(*clockHold)
			check(t, os.Remove(filepath.Join(f.points, site, "clock")))
			began := time.Now()
			f.move(t)
			f.c.writeAll(t, f.url[f.owner], 2)
			ctx, cancel := context.WithTimeout(t.Context(), afterClock)
			for _, other := range f.s.Names() {
				if other == f.owner {
					continue
				}
				if err := f.s.WaitCurrent(ctx, f.owner, "disk", other); err != nil {
					t.Errorf("%s at %s: %v after it was right again the copy at %s stands still: %v", ahead, site, time.Since(began), other, err)
				}
			}
			cancel()
			t.Logf("%s at %s: moved and copied %v after it was right again", ahead, site, time.Since(began).Round(time.Millisecond))
		}
	}
}

// move moves the volume to the next site, which may take as long as afterClock.
func (f *failures) move(t *testing.T) {
	t.Helper()
	next := map[string]string{"a": "b", "b": "c", "c": "a"}[f.owner]
	ctx, cancel := context.WithTimeout(t.Context(), afterClock)
	defer cancel()
	if _, err := f.s.Move(ctx, f.owner, "disk", next); err != nil {
		t.Fatalf("move to %s: %v", next, err)
	}
	f.owner = next
}
