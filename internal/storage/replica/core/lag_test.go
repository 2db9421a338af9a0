package core

import (
	"math/rand/v2"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

const ms = time.Millisecond

func TestAges_Oldest(t *testing.T) {
	a := AgesAfter(at(1, 5))
	want := func(has scstore.Position, open, want time.Duration) {
		t.Helper()
		if got := a.Oldest(has, open); got != want {
			t.Errorf("%v lacks a write of %v, want %v", has, got, want)
		}
	}
	want(at(1, 4), 0, LongAgo)
	want(at(1, 5), 0, 0)
	want(at(1, 5), 7, 7)
	a.Sealing(7)
	want(at(1, 5), 9, 7)
	a.Sealed(at(2, 6))
	want(at(1, 5), 9, 7)
	want(at(2, 6), 9, 9)
	a.Sealed(at(2, 7)) // its beginning was not seen
	want(at(2, 6), 9, LongAgo)
}

func TestAges_NeverMakeAWriteYoungerOrMuchOlder(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 1))
	for _, longestPause := range []int{1, 12, 28} { // up to 2^n milliseconds
		a, now := AgesAfter(scstore.Position{}), time.Second
		var truth []time.Duration // of the epochs after each
		for n := range 40 * MaxAges {
			now += time.Duration(1+random.IntN(1<<random.IntN(longestPause))) * ms
			truth = append(truth, now)
			a.Sealing(now)
			a.Sealed(at(1, scstore.Epoch(n+1)))
			for _, has := range []int{random.IntN(n + 1), n - random.IntN(min(n+1, 2*MaxAges))} {
				got := a.Oldest(at(1, scstore.Epoch(has)), 0)
				if got > truth[has] || got != truth[has] && n-has < exactAges || truth[has]-got > (now-truth[has])/4 || a.Len() > MaxAges {
					t.Fatalf("at %v, %d of %d epochs lack a write of %v, want %v; %d entries", now, has, n+1, got, truth[has], a.Len())
				}
			}
		}
	}
}

func TestBound_FollowsTheLag(t *testing.T) {
	p := meta.Protection{LeaseMs: 5000, MaxLossMs: 20_000, AcceptedMs: 5000} // a hold of 3.95 s
	for _, c := range []struct{ current, lag, want int64 }{
		{0, 0, 7900}, {0, 5000, 15_800}, {0, 10_000, 20_000}, {0, 10_001, 0},
		{7900, 5900, 7900}, {7900, 5925, 15_800}, {7900, 12_000, 20_000}, {7900, 15_000, 0},
		{20_000, 14_999, 20_000}, {20_000, 15_000, 0}, {20_000, 7000, 15_800}, {20_000, 1000, 7900},
	} {
		if got := Bound(p, c.current, time.Duration(c.lag)*ms); got != c.want {
			t.Errorf("a lag of %d ms under a bound of %d: got %d, want %d", c.lag, c.current, got, c.want)
		}
	}
	if got := Bound(p, 7900, time.Hour-LongAgo); got != 0 {
		t.Errorf("a lag that is not known has the bound %d", got)
	}
}

// lagging is an owner that writes all the time, and whose proposals arrive late, twice or never. Its clock is slow.
type lagging struct {
	group
	random        *rand.Rand
	seen          View // what the owner has applied
	renewed       map[uint64]time.Duration
	sent          []meta.Op
	oldest, until time.Duration // by its clock: the first write that the copy lacks; the end of its answers
}

func (o *lagging) step(now time.Duration) {
	switch o.random.IntN(8) {
	case 0:
		n := o.Session("a1") + 1
		o.do(meta.Renew{Disk: "a1", N: n})
		o.renewed[n] = now
	case 1, 2:
		o.seen = ViewOf(o.State, Self{Disk: "a1", Site: "a"}, id(1))
	case 3, 4:
		if n := len(o.sent); n > 0 {
			o.Apply(meta.Command{Op: o.sent[n-1-o.random.IntN(min(n, 16))]})
		}
	case 5:
		if o.random.IntN(16) == 0 {
			o.oldest += time.Duration(o.random.Int64N(int64(now-o.oldest) + 1))
		}
	}
	changes, left, limited := Bounds(&o.seen, func(scstore.Position) time.Duration { return now - o.oldest })
	for _, op := range changes {
		o.sent = append(o.sent, op)
	}
	if o.until = o.renewed[o.seen.Session] + Hold(o.seen.Protection); limited {
		o.until = min(o.until, now+left)
	}
}

func TestBounds_HoldWhateverTheLogTakes(t *testing.T) {
	bounded, first := 0, testkit.Seed(t)
	for seed := first; seed < first+testkit.Cases[uint64](100, 1000); seed++ {
		o := lagging{random: rand.New(rand.NewPCG(seed, 2)), renewed: map[uint64]time.Duration{}}
		o.group = newGroup(t, 1, meta.Timing{LeaseMs: meta.MinLeaseMs + o.random.Int64N(5000), MaxLossMs: meta.MinLossMs + o.random.Int64N(12_000)})
		o.fetch("b1", 1)
		for now := time.Duration(0); now < time.Minute; now += 100 * ms {
			o.step(now)
			within := time.Duration(o.Replicas(id(1))[1].WithinMs) * ms
			if within == 0 || o.until <= now {
				continue
			}
			bounded++
			if span := (o.until - o.oldest) * 1009 / 1000; span > within { // if it is cut off now
				t.Fatalf("seed %d, at %v: writes of %v may be lost, and the log says %v", seed, now, span, within)
			}
		}
	}
	if bounded == 0 {
		t.Error("no owner has answered under a bound")
	}
}
