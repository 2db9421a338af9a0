package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/internal/cluster/divergence"
)

// copyFolder copies the folder of a stopped host. Its log is elsewhere.
func copyFolder(t *testing.T, from, to string) {
	t.Helper()
	err := errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from)))
	keys, globErr := filepath.Glob(filepath.Join(to, keysName, "*"))
	for _, path := range keys {
		err = errors.Join(err, os.Chmod(path, 0o600))
	}
	if err = errors.Join(err, globErr); err != nil {
		t.Fatal(err)
	}
}

// setBack lets a and b decide something without c. Then b is restored from before that and
// continues with c. a does not run at the end. b is started more often than the others,
// which raises its term.
func (w *world) setBack(a, b, c *host, lost, gained, starts int) {
	w.t.Helper()
	w.stop(c)
	w.stop(b)
	older := filepath.Join(w.t.TempDir(), "older")
	copyFolder(w.t, b.dir, older)
	b.fs.SetIgnoreSyncs(true)
	w.open(b, nil)
	for n := range lost {
		w.decided(a, 3, createVolume(n))
	}
	for n := range starts {
		w.stop(a)
		time.Sleep(5 * time.Second)
		w.open(a, nil)
		w.decided(a, 3, createVolume(50+n))
	}
	w.eventually("b has it", func() bool { return w.has(b, 3, lost-1) })
	w.stop(a)
	w.stop(b)
	b.fs.ResetToSyncedState()
	b.fs.SetIgnoreSyncs(false)
	copyFolder(w.t, older, b.dir)
	w.open(b, nil)
	w.open(c, nil)
	for n := range gained {
		w.decided(b, 3, createVolume(100+n))
	}
	w.eventually("c has it", func() bool { return w.has(c, 3, 100+gained-1) })
}

//test:slow
func TestCluster_AHostWithAnotherPastEnds(t *testing.T) {
	for _, row := range []struct{ lost, gained, starts int }{
		{5, 2, 0}, {2, 5, 0}, {3, 3, 0}, {1, 1, 1}, {5, 2, 4}, {1, 6, 4},
	} {
		t.Run(fmt.Sprintf("%+v", row), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				a, b, c := w.three()
				w.setBack(a, b, c, row.lost, row.gained, row.starts)
				begun := time.Now()
				w.open(a, nil)
				err := w.failed(a)
				wantErr(t, "a", err, scstore.ErrCorrupt)
				var hint *scstore.HintError
				if took := time.Since(begun); took > 20*time.Second || !errors.As(err, &hint) {
					t.Errorf("after %v: %v", took, err)
				}
				for _, h := range []*host{b, c} {
					if !slices.ContainsFunc(h.c.Status().Hosts, func(s HostStatus) bool { return s.Disk == a.id() && s.Strayed }) {
						t.Errorf("%s does not show that a has a different history", h.name())
					}
				}
				w.stop(a)
				if errors.Is(b.c.Failure(), scstore.ErrFenced) { // a led before it ended, and knew that b was set back
					return
				}
				w.decided(c, 3, createVolume(200))
				time.Sleep(2 * divergence.IdlePeriod)
				// If a led before it ended, its entries may have followed those of b and c, at both.
				came := w.has(b, 3, 0)
				for _, h := range []*host{b, c} {
					err := h.c.Failure()
					if h == b && errors.Is(err, scstore.ErrFenced) { // as above, but b has learned it later
						err = nil
					}
					if err != nil || !w.has(h, 3, 100) || !w.has(h, 3, 200) || w.has(h, 3, 0) != came {
						t.Errorf("%s: %v, has what it decided: %v and %v, has what was lost: %v", h.name(), err, w.has(h, 3, 100), w.has(h, 3, 200), w.has(h, 3, 0))
					}
				}
			})
		})
	}
}

// TestCluster_AHostThatWasAwayGoesOn is the opposite case: a host that only lacks entries
// is not accused.
func TestCluster_AHostThatWasAwayGoesOn(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		for round, away := range []*host{a, b, c} {
			w.wan.setCut(true, away)
			others := slices.DeleteFunc([]*host{a, b, c}, func(h *host) bool { return h == away })
			for n := range 8 {
				w.decided(others[n%2], 3, createVolume(10*round+n))
			}
			w.wan.setCut(false, away)
			w.eventually("it has caught up", func() bool { return w.has(away, 3, 10*round+7) })
			time.Sleep(2 * divergence.IdlePeriod)
		}
		for _, h := range []*host{a, b, c} {
			if err := h.c.Failure(); err != nil || slices.ContainsFunc(h.c.Status().Hosts, func(s HostStatus) bool { return s.Strayed }) {
				t.Errorf("%s: %v, %+v", h.name(), err, h.c.Status().Hosts)
			}
		}
	})
}
