package consensus_test

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
)

// fingerprints is how far a host has come, and a few fingerprints before.
func (w *world) fingerprints(h *host) []consensus.Fingerprint {
	w.t.Helper()
	m, err := h.c.Fingerprints(theGroup)
	if err != nil {
		w.t.Fatal(err)
	}
	return m
}

// fingerprint is how far a host has come.
func (w *world) fingerprint(h *host) consensus.Fingerprint {
	w.t.Helper()
	if m := w.fingerprints(h); len(m) > 0 {
		return m[0]
	}
	return consensus.Fingerprint{}
}

// term is that of the leader whom a host knows.
func (w *world) term(h *host) uint64 {
	w.t.Helper()
	l, err := h.c.Leader(theGroup)
	if err != nil {
		w.t.Fatal(err)
	}
	return l.Term
}

// samePast waits until all hosts have compared their histories. None may contradict
// another.
func (w *world) samePast() {
	w.t.Helper()
	w.eventually("equal fingerprints", func() bool {
		for _, h := range w.hosts {
			if w.fingerprint(h) != w.fingerprint(w.hosts[0]) {
				return false
			}
		}
		return true
	})
}

// compareAll lets each host compare its history with each other, while they continue to
// work. Without a majority there is no verdict.
func (w *world) compareAll() {
	w.t.Helper()
	for _, asker := range w.hosts {
		for _, judge := range w.hosts {
			if asker.c == nil || judge.c == nil {
				continue
			}
			m := w.fingerprints(asker)
			if v, err := judge.c.Compare(within(w.t, 2*time.Second), theGroup, m); err == nil && v == consensus.VerdictOther {
				w.t.Fatalf("host %d says that host %d has a different history at %+v, its own is %+v",
					judge.replica, asker.replica, m, w.fingerprints(judge))
			}
		}
	}
}

// randomCommand is one of those that this group can be asked, valid or not in its state.
func randomCommand(random *rand.Rand) meta.Command {
	n := random.IntN(40)
	if random.IntN(2) == 0 {
		return createVolume(n)
	}
	return openFence(n)
}

//test:slow
func TestCluster_EqualMembersHaveTheSamePast(t *testing.T) {
	for seed := range seeds(4) {
		inWorld(t, 3, func(t *testing.T, w *world) {
			random := rand.New(rand.NewPCG(seed, 22))
			w.change = func(o *consensus.ClusterOptions) {
				o.SnapshotEntries, o.TrailingEntries = 60, 10 // a host that was away for long gets a snapshot
			}
			w.begin()
			w.leader()
			for round := range 12 {
				away := w.hosts[random.IntN(3)]
				if round%3 == 1 {
					w.cutPower(away)
				} else {
					w.net.Cut(away.disk)
				}
				var others []*host
				for _, h := range w.hosts {
					if h != away {
						others = append(others, h)
					}
				}
				w.leader(others...)
				for range 80 {
					_, err := others[random.IntN(2)].c.Propose(t.Context(), theGroup, randomCommand(random))
					if errors.Is(err, scstore.ErrInvalid) || errors.Is(err, scstore.ErrCorrupt) {
						t.Fatal(err)
					}
				}
				w.compareAll()
				w.net.Heal()
				if round%3 == 1 {
					w.open(away, consensus.Group{})
				}
				w.compareAll()
			}
			w.leader()
			w.propose(w.hosts[0], createVolume(50))
			w.samePast()
			before := w.fingerprint(w.hosts[0])
			for _, h := range w.hosts { // from the snapshot and the log behind it
				w.cutPower(h)
			}
			for _, h := range w.hosts {
				w.open(h, consensus.Group{})
			}
			w.leader()
			w.eventually("the same fingerprint after a restart", func() bool { return w.fingerprint(w.hosts[1]) == before })
			w.samePast()
			if before.Index < 900 {
				t.Errorf("only %d entries", before.Index)
			}
		})
	}
}

// elect holds elections among the hosts until the term is at least this one.
func (w *world) elect(term uint64, among ...*host) {
	w.t.Helper()
	for l := w.leader(among...); w.term(l) < term; l = w.leader(among...) {
		w.stop(l)
		w.open(l, consensus.Group{})
	}
}

// setBack lets hosts 0 and 1 decide commands without host 2. Then host 1 forgets them and
// continues with host 2. At the end host 0 is down, and only it has the first commands.
// Before that, elections raise the terms of both histories to at least these.
func (w *world) setBack(lost, gained int, lostTerm, gainedTerm uint64) {
	w.t.Helper()
	a, b, c := w.hosts[0], w.hosts[1], w.hosts[2]
	w.begin()
	w.leader()
	w.propose(a, createVolume(0))
	w.agree(map[int]bool{0: true})
	w.stop(c)
	b.fs.SetIgnoreSyncs(true)
	w.leader(a, b)
	for n := range lost {
		w.propose(a, createVolume(100+n))
	}
	w.elect(lostTerm, a, b)
	w.agree(map[int]bool{100: true}, a, b)
	w.stop(a)
	w.stop(b)
	b.fs.ResetToSyncedState()
	b.fs.SetIgnoreSyncs(false)
	w.open(b, consensus.Group{})
	w.open(c, consensus.Group{})
	w.elect(gainedTerm, b, c)
	for n := range gained {
		w.propose(b, createVolume(200+n))
	}
	w.agree(map[int]bool{100: false, 200: gained > 0}, b, c)
}

func TestCluster_AHostThatAloneRemembersIsFound(t *testing.T) {
	for what, row := range map[string]struct{ lost, gained int }{
		"more was lost than came":  {9, 2},
		"less was lost than came":  {3, 9},
		"as much":                  {5, 5},
		"one of each":              {1, 1},
		"only lost":                {4, 0},
		"long ago, by a long way":  {3, 400},
		"long ago, in another way": {90, 400},
	} {
		t.Run(what, func(t *testing.T) {
			inWorld(t, 3, func(t *testing.T, w *world) {
				w.setBack(row.lost, row.gained, 0, 0)
				a, b, c := w.hosts[0], w.hosts[1], w.hosts[2]
				w.open(a, consensus.Group{})
				for _, judge := range []*host{b, c} {
					w.eventually("a verdict", func() bool {
						v, err := judge.c.Compare(t.Context(), theGroup, w.fingerprints(a))
						return err == nil && v == consensus.VerdictOther
					})
					if v, _ := w.judge(judge, a); v != consensus.VerdictOther {
						t.Errorf("host %d says that the entries are the same: %d", judge.replica, v)
					}
				}
				w.stop(a) // as package cluster does; until then it may lead, if its log is of a higher term
				w.leader(b, c)
				w.propose(c, createVolume(900))
				w.agree(map[int]bool{900: true, 100: false}, b, c)
				for _, h := range []*host{b, c} {
					for _, judge := range []*host{b, c} {
						if v, err := judge.c.Compare(t.Context(), theGroup, w.fingerprints(h)); err != nil || v != consensus.VerdictSame {
							t.Errorf("host %d of host %d: %d, %v", judge.replica, h.replica, v, err)
						}
					}
				}
			})
		})
	}
}

func TestCluster_AHostThatNobodyFollowsLetsOthersLead(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		// Where the others' log ends, host 0 has a lost command of an early term. If the terms
		// were equal there, they would follow it, and only the comparison of histories finds it.
		w.setBack(12, 1, 20, 8)
		a, b, c := w.hosts[0], w.hosts[1], w.hosts[2]
		w.net.Cut(b.disk)
		w.open(a, consensus.Group{})
		if w.leader(a, c) != a {
			t.Fatal("host 2 leads")
		}
		inVain := w.term(a)
		w.net.Heal()
		w.eventually("another host leads", func() bool {
			l, err := b.c.Leader(theGroup)
			return err == nil && l.Term > inVain && l.Disk != a.disk
		})
		w.propose(b, createVolume(900))
		w.agree(map[int]bool{900: true, 100: false}, b, c)
	})
}

func TestCluster_ASnapshotOfAnotherPastIsRefused(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.change = func(o *consensus.ClusterOptions) { o.SnapshotEntries, o.TrailingEntries = 20, 5 }
		// With entries of a higher term, host 0 would be a candidate that needs no snapshot. Then
		// only the comparison of histories finds it.
		w.setBack(3, 100, 0, 12)
		a := w.hosts[0]
		w.open(a, consensus.Group{})
		w.failed(a)
		err := a.c.Failure()
		var hint *scstore.HintError
		if !errors.Is(err, scstore.ErrCorrupt) || !errors.As(err, &hint) || !strings.Contains(err.Error(), "different history") {
			t.Errorf("got %v", err)
		}
		err = a.c.Read(t.Context(), theGroup, func(*meta.State) {})
		wantErr(t, "read", err, scstore.ErrCorrupt)
	})
}

// TestCluster_AReplicaThatPausesIsBusy asks a host while it lets others lead.
func TestCluster_AReplicaThatPausesIsBusy(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.begin()
		a := w.leader()
		w.propose(a, createVolume(0))
		entries, err := a.c.Entries(theGroup)
		if err != nil {
			t.Fatal(err)
		}
		back := make(chan error)
		go func() { back <- a.c.Pause(theGroup, 8*time.Second) }()
		time.Sleep(time.Second)
		if l, err := a.c.Leader(theGroup); err != nil || l.Known() {
			t.Errorf("leader: %+v, %v", l, err)
		}
		for what, ask := range map[string]func() error{
			"entries":  func() error { _, err := a.c.Entries(theGroup); return err },
			"compare":  func() error { _, _, err := a.c.CompareEntries(t.Context(), theGroup, entries); return err },
			"log end":  func() error { _, err := a.c.LogEnd(theGroup); return err },
			"voters":   func() error { _, err := a.c.Voters(theGroup); return err },
			"members":  func() error { _, err := a.c.Members(t.Context(), theGroup); return err },
			"propose":  func() error { _, err := a.c.Propose(t.Context(), theGroup, createVolume(1)); return err },
			"read":     func() error { return a.c.Read(t.Context(), theGroup, func(*meta.State) {}) },
			"transfer": func() error { return a.c.TransferLeader(t.Context(), theGroup, a.disk) },
		} {
			wantErr(t, what, ask(), scstore.ErrBusy)
		}
		if err := <-back; err != nil {
			t.Fatal(err)
		}
		w.propose(a, createVolume(2))
		_, err = a.c.LogEnd(theGroup + 1)
		wantErr(t, "the log of another group", err, scstore.ErrNotFound)
	})
}
