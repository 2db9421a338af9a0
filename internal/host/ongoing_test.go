package host

import (
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/control/problem"
	"scstore/internal/testkit"
)

//test:slow
func TestRestart_AProblemAndALagGoOn(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1", "c1")
	f.volume("a1", "db", api.Placement{Sites: []string{"a", "b"}})
	f.awaitCopies(2, "db")
	bringBack := f.offAndBack("b1")
	f.flush("a1", "db", 1, 2)
	alerts := func(state string) (n int) {
		f.try(f.hosts["a1"].Events(t.Context(), api.EventFilter{Kind: api.EventAlert}, func(e api.Event) error {
			if e.Host == "a1" && e.Fields["code"] == problem.HostUnreachable.Code && e.Fields["state"] == state {
				n++
			}
			return nil
		}))
		return n
	}
	patient := testkit.Wait{Limit: 2 * time.Minute}
	patient.Until(t, "a1 has told of b1", func() bool { return alerts("begun") > 0 })
	before := f.hosts["a1"].mustGet(t, "db").Where.OnlyForMs

	f.offAndBack("a1")()
	var after int64
	testkit.Eventually(t, "the lag is known", func() bool {
		v, err := f.hosts["a1"].Get(t.Context(), api.KindVolume, "db")
		if err == nil {
			after = v.Where.OnlyForMs
		}
		return after > 0
	})
	if before == 0 || after < before {
		t.Errorf("the lag is %d ms after the restart, and was %d ms before", after, before)
	}
	patient.Until(t, "a1 has found the problem again", func() bool {
		for _, p := range f.hosts["a1"].problems.List() {
			if p.Code == problem.HostUnreachable.Code {
				return true
			}
		}
		return false
	})
	bringBack()
	patient.Until(t, "the problem has ended", func() bool { return alerts("ended") > 0 })
	if n := alerts("begun"); n != 1 {
		t.Errorf("the problem has begun %d times", n)
	}
}
