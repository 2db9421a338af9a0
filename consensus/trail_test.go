package consensus_test

import (
	"errors"
	"testing"

	"scstore"
	"scstore/consensus"
)

// judge lets a host compare the entries of another one with its own. It asks again, as
// hosts do: while one leads in vain there is no majority, and then it stops its replica for a while.
func (w *world) judge(judge, asker *host) (v consensus.Verdict, m consensus.Fingerprint) {
	w.t.Helper()
	w.eventually("entries are compared", func() bool {
		entries, err := asker.c.Entries(theGroup)
		if err == nil {
			v, m, err = judge.c.CompareEntries(w.t.Context(), theGroup, entries)
		}
		if err != nil && !errors.Is(err, scstore.ErrBusy) && !errors.Is(err, scstore.ErrNoMajority) {
			w.t.Fatal(err)
		}
		return err == nil
	})
	return v, m
}

// TestCluster_AnotherRefusalIsNoOtherHistory has hosts whose digests differ although their
// entries do not, since before their latest snapshots.
func TestCluster_AnotherRefusalIsNoOtherHistory(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.change = func(o *consensus.ClusterOptions) { o.SnapshotEntries, o.TrailingEntries = 60, 20 }
		w.begin()
		a, b := w.leader(), w.hosts[0]
		if a == b {
			b = w.hosts[1]
		}
		for n := range 10 {
			w.propose(a, createVolume(n))
		}
		w.samePast()
		b.c.Disturb(theGroup)
		for n := range 200 {
			w.propose(a, openFence(n%10))
		}
		for _, h := range w.hosts {
			w.stop(h)
		}
		for _, h := range w.hosts {
			w.open(h, consensus.Group{})
		}
		a = w.leader()
		if a == b {
			b = w.hosts[2]
		}
		w.propose(a, createVolume(90))
		w.eventually("as far", func() bool { return w.fingerprint(a).Index == w.fingerprint(b).Index })
		if v, err := a.c.Compare(t.Context(), theGroup, w.fingerprints(b)); err != nil || v != consensus.VerdictOther {
			t.Fatalf("the digests are equal: %d, %v", v, err)
		}
		v, m := w.judge(a, b)
		if v != consensus.VerdictSame || m != w.fingerprint(a) {
			t.Fatalf("got verdict %d and %+v", v, m)
		}
		w.propose(a, createVolume(91))
		w.eventually("as far", func() bool { return w.fingerprint(a).Index == w.fingerprint(b).Index })
		if b.c.Adopt(theGroup, m) {
			t.Error("an old digest was adopted")
		}
		if _, m = w.judge(a, b); !b.c.Adopt(theGroup, m) {
			t.Error("the digest was not adopted")
		}
		for n := range 100 {
			w.propose(a, createVolume(100+n))
		}
		w.eventually("the same digests", func() bool { return w.fingerprint(a) == w.fingerprint(b) })
		if v, err := a.c.Compare(t.Context(), theGroup, w.fingerprints(b)); err != nil || v != consensus.VerdictSame {
			t.Errorf("after that: %d, %v", v, err)
		}
	})
}

// TestCluster_AHostThatWasAwayGetsTheSameHistory: the others computed other digests, and their logs
// no longer have what it missed.
func TestCluster_AHostThatWasAwayGetsTheSameHistory(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.change = func(o *consensus.ClusterOptions) { o.SnapshotEntries, o.TrailingEntries = 60, 20 }
		a, b, c := w.hosts[0], w.hosts[1], w.hosts[2]
		w.begin()
		w.leader()
		w.propose(a, createVolume(0))
		w.samePast()
		a.c.Disturb(theGroup)
		b.c.Disturb(theGroup)
		b.c.Disturb(theGroup)
		w.stop(c)
		w.leader(a, b)
		for n := range 200 {
			w.propose(a, createVolume(1+n))
		}
		w.eventually("as far", func() bool { return w.fingerprint(a).Index == w.fingerprint(b).Index })
		if v, m := w.judge(a, b); v != consensus.VerdictSame || !b.c.Adopt(theGroup, m) {
			t.Fatalf("got verdict %d and %+v", v, m)
		}
		w.propose(a, createVolume(300))
		w.open(c, consensus.Group{})
		w.agree(map[int]bool{0: true, 200: true, 300: true})
		if err := c.c.Failure(); err != nil {
			t.Error(err)
		}
	})
}
