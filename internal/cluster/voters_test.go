package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
)

// layout makes a cluster with a host for each letter, at the site of that name.
func (w *world) layout(sites string) []*host {
	w.t.Helper()
	a := w.begin()
	for _, site := range sites[1:] {
		w.active(w.join(a, meta.SiteID(site)))
	}
	return w.hosts
}

func (w *world) mark(h *host, kind meta.MarkKind) {
	w.t.Helper()
	w.eventually("the level is raised", func() bool { return h.c.TryRaise(w.t.Context(), meta.GroupNamespace, meta.LevelSchedule) })
	w.decided(h, meta.GroupNamespace, meta.MarkHost{Disk: h.id(), Mark: meta.Mark{Kind: kind}})
}

// drain marks a host as leaving, and waits until it reports that it has no votes.
func (w *world) drain(h *host) {
	w.t.Helper()
	w.mark(h, meta.MarkLeaving)
	start := time.Now()
	w.eventually("its votes are gone", func() bool { return len(h.c.Votes(h.id())) == 0 })
	if took := time.Since(start); took > 10*time.Second {
		w.t.Errorf("the votes left after %v", took)
	}
}

// works has each group decide a command of a host.
func (w *world) works(h *host, n int) {
	w.t.Helper()
	w.token(h, "a", 0)
	for _, g := range VolumeGroupIDs() {
		w.decided(h, g, createVolume(n))
	}
}

func TestVotes_LeaveADrainingHost(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		h := w.layout("aaa")
		w.voters(h...)
		if got := h[1].c.Votes(h[0].id()); !slices.Equal(got, groups.All()) {
			t.Errorf("it votes in %v", got)
		}
		w.drain(h[0])
		w.stop(h[0])
		w.works(h[2], 1)
		w.voters(h[1])
		if _, err := h[2].c.RemoveHost(within(t, time.Minute), h[0].name(), false); err != nil {
			t.Fatal(err)
		}
		w.works(h[2], 2)
	})
}

func TestVotes_TheOnlyOneMovesAndReturns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		h := w.layout("ab")
		w.works(h[0], 1)
		w.drain(h[0])
		if !w.has(h[0], 2, 1) {
			t.Error("the host has forgotten a volume with its vote")
		}
		w.works(h[0], 2)                                                             // it still has to move its machines
		if n := strings.Count(h[0].fs.String(), "DELETED"); n != len(groups.All()) { // the library's mark
			t.Errorf("the logs of %d earlier replicas were deleted", n)
		}
		w.stop(h[0])
		w.works(h[1], 3)
		w.open(h[0], nil)
		w.mark(h[0], 0)
		w.voters(h[0])
		w.works(h[1], 4)
		w.stop(h[1])
		w.stop(h[0])
		w.open(h[0], nil)
		w.works(h[0], 5)
	})
}

//test:slow
func TestVotes_SurviveTheLossOfAnyHost(t *testing.T) {
	for sites, voters := range map[string][]int{"aaa": {0, 1, 2}, "aab": {0, 1, 2}, "abb": {0, 1, 2}, "abba": {0, 1, 3}, "aabbcc": {0, 2, 4}} {
		t.Run(sites, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				h := w.layout(sites)
				var want []*host
				for _, i := range voters {
					want = append(want, h[i])
				}
				for i, lost := range h {
					w.voters(want...)
					w.stop(lost)
					w.works(h[(i+1)%len(h)], i)
					w.open(lost, nil)
				}
			})
		})
	}
}

// The host is down while it loses its vote, so no log tells it.
func TestVotes_AHostThatWasDownRejoins(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		h := w.layout("ababa")
		w.voters(h[:3]...)
		w.drain(h[0])
		w.voters(h[1], h[2], h[4]) // the majority stays at the first site, although b has the oldest voter now
		w.stop(h[2])
		w.decided(h[1], meta.GroupNamespace, meta.MarkHost{Disk: h[2].id(), Mark: meta.Mark{Kind: meta.MarkLeaving}})
		w.voters(h[1], h[3], h[4])
		w.open(h[2], nil)
		w.works(h[2], 1)
		if got := h[2].c.Votes(h[2].id()); len(got) > 0 || h[2].c.Failure() != nil {
			t.Errorf("it votes in %v; failure: %v", got, h[2].c.Failure())
		}
	})
}
