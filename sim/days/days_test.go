package days_test

import (
	"math"
	"reflect"
	"strings"
	"testing"

	"scstore/sim/days"
)

func run(t *testing.T, text string) (asItIs, fixed, greedy, scheduler, optimum days.Result) {
	t.Helper()
	s, err := days.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	r := s.Run()
	if again := s.Run(); !reflect.DeepEqual(r, again) {
		t.Errorf("got %+v, and then %+v", r, again)
	}
	t.Logf("%+v", r)
	return r[0], r[1], r[2], r[3], r[4]
}

// continents is the example without the database, prices and notices.
var continents = strings.NewReplacer("machine db", "#", "asks", "#", "price", "#", "notice", "#").Replace(days.Example)

func TestScheduler_FollowsTheSun(t *testing.T) {
	asItIs, fixed, greedy, scheduler, optimum := run(t, continents)
	if math.Abs(asItIs.MeanMs-(85+235)/3.0) > 0.01 || math.Abs(fixed.MeanMs-(85+165)/3.0) > 0.1 {
		t.Error("the fixed sites are not as computed by hand")
	}
	if scheduler.MeanMs > 1.25*optimum.MeanMs || scheduler.MovesPerDay > 4 || optimum.MeanMs > greedy.MeanMs || optimum.MeanMs > fixed.MeanMs/2 {
		t.Error("the scheduler is far from the optimum, or that is none")
	}
}

func TestScheduler_StaysIfLittleIsGained(t *testing.T) {
	_, _, greedy, scheduler, _ := run(t, "site a 1\nsite b 1\nrtt a b 11\nmachine web a\nclients web a flat\nclients web b flat")
	if scheduler.MovesPerDay != 0 || greedy.MovesPerDay < 50 {
		t.Error("the scheduler moves, or nothing tempts it")
	}
}

func TestScheduler_TakesTheDatabaseAlongAndLeavesInTime(t *testing.T) {
	_, fixed, greedy, scheduler, _ := run(t, days.Example)
	if scheduler.MeanMs > 0.6*fixed.MeanMs || greedy.MeanMs < 5*fixed.MeanMs || scheduler.PricePerDay <= 0 {
		t.Error("the two machines do not move as one")
	}
	if scheduler.Restarts != 1 || scheduler.DownMinutes < 1 || scheduler.DownMinutes > 1.2 { // 8 GiB do not fit into the notice, and 2 do
		t.Error("the notice is not followed")
	}
}

func TestParse_NamesTheWrongLine(t *testing.T) {
	for _, line := range []string{
		"site a 0", "site b", "site b 15", "site b 0 much", "rtt a z 1", "machine n a 1G more", "clients m a weekend", "day d 1x23", "day d 1x24 1",
		"crowd m a soon 1h 2", "notice a 1h -1s 1h", "price site a cheap", "days 61", "link", "host h",
	} {
		if _, err := days.Parse("site a 0\nmachine m a # one\n" + line); err == nil || !strings.Contains(err.Error(), "line 3") {
			t.Errorf("%q: %v", line, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("site a 0\nsite b 5.5 1G\nrtt a b 9\nmachine m a\nclients m b office 1K\ncrowd m b 0 1h 3\nasks m m 1\nnotice a 1h 9s 1h\nprice site a 1")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := days.Parse(text + "\ndays 1")
		if err != nil {
			return
		}
		for _, r := range s.Run() {
			if sum := r.MeanMs + r.MovesPerDay + r.PricePerDay; !(sum >= 0 && sum < math.MaxFloat64) {
				t.Errorf("%+v", r)
			}
		}
	})
}
