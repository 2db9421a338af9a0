package replica

import (
	"testing"
	"time"

	"scstore"

	"scstore/consensus/meta"
)

// B is the successor that the verdict names. C cannot reach it, and would be first, because B's proposals are slow.
func TestTakeover_IsLeftToTheNamedSuccessorAsLongAsThatMayCome(t *testing.T) {
	for name, c := range map[string]struct {
		slowFor, within time.Duration
		lostToo         bool
		want            meta.DiskID
	}{
		"it is late":                {slowFor: 10 * time.Second, within: 20 * time.Second, want: "B"},
		"it never takes over":       {slowFor: time.Hour, within: 25 * time.Second, want: "C"},
		"it is lost with the owner": {lostToo: true, within: 9 * time.Second, want: "C"},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				a := w.hosts["A"]
				w.must(testGroup, meta.SetLevel{Level: meta.LevelPromises})
				a.createSmall(vol, w.all...)
				placement := meta.Placement{Sites: []meta.SiteID{"a", "b", "c"}, Mode: meta.ModeSync, Failover: meta.FailoverAuto}
				w.must(testGroup, meta.Protect{ID: vol, Placement: placement, Timing: meta.Timing{LeaseMs: 4000}})
				content := map[uint64]uint64{0: 1, 5: 2}
				a.write(vol, content)
				time.Sleep(20 * time.Second) // until both copies are in sync

				lostAt := time.Now()
				w.refusing(func(from meta.DiskID, op meta.Op) error {
					if _, renews := op.(meta.Renew); from == "B" && !renews && time.Since(lostAt) < c.slowFor {
						return scstore.ErrBusy
					}
					return nil
				})
				w.cut("B", "C")
				a.close()
				if c.lostToo {
					w.hosts["B"].close()
				}
				time.Sleep(c.within)
				var tenure meta.Tenure
				w.hosts["C"].view(func(st *meta.State) { tenure, _ = st.Holder(vol) })
				if tenure.Holder != c.want {
					t.Fatalf("the owner is %q, want %s", tenure.Holder, c.want)
				}
				w.hosts[c.want].shows(vol, content)
			})
		})
	}
}
