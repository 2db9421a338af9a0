package days_test

import (
	"errors"
	"math"
	"strings"
	"testing"

	"scstore"
	"scstore/sim/days"
)

const farClients = "days 1\nsite a 0\nsite b 0\nrtt a b 100\nmachine web a 32G\nclients web b flat\n"

func TestRun_AMoveTakesAsLongAsTheLinkNeeds(t *testing.T) {
	_, _, _, fast, _ := run(t, farClients+"link 1G")
	_, _, _, slow, best := run(t, farClients+"link 100K") // five days for 32 GiB
	if fast.MovesPerDay != 1 || fast.MeanMs > 5 || slow.MovesPerDay != 0 || slow.MeanMs < 100 || math.Abs(best.MeanMs-100) > 0.01 {
		t.Error("the link makes no difference")
	}
}

func TestRun_CountsDowntime(t *testing.T) {
	for link, seconds := range map[string]float64{"1G": 0.1, "100K": 60} {
		if asItIs, _, _, _, _ := run(t, farClients+"notice a 1h 120s 2d\nlink "+link); math.Abs(asItIs.DownMinutes*60-seconds) > 0.001 {
			t.Errorf("link %s: got %+v, want %v s down", link, asItIs, seconds)
		}
	}
}

func TestRun_MovesNothingToASiteThatIsTooSmall(t *testing.T) {
	_, fixed, greedy, scheduler, optimum := run(t, strings.Replace(farClients, "site b 0", "site b 0 16G", 1))
	if fixed.MovesPerDay+greedy.MovesPerDay+scheduler.MovesPerDay+optimum.MovesPerDay != 0 {
		t.Error("32 GiB have moved into 16")
	}
}

func TestParse_RefusesUnknownSitesAndMachinesThatDoNotFit(t *testing.T) {
	for line, want := range map[string]string{
		"price site c 1": "site c", "price host c 1": "host c", "price traffic a c 1": "site c",
		"machine big b 65G": `"big" does not fit`, "machine more a 33G": `"more" does not fit`,
	} {
		if _, err := days.Parse(farClients + line); !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", line, err)
		}
	}
}
