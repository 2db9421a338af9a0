package divergence

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

// peer is a Detector with a log of one entry. Host 1 leads.
type peer struct {
	*Detector
	store         scstore.StoreID
	entry, digest uint64
	down          bool
	all           []*peer
	failure       error
}

// newPeers returns connected hosts with the same history. The first three vote.
func newPeers(n int) []*peer {
	all := make([]*peer, n)
	v := &view.View{Hosts: map[meta.HostID]meta.Host{}}
	var voting []meta.HostID
	for i := range all {
		p := &peer{store: scstore.StoreID{byte(i + 1)}, all: all}
		id := p.store.Disk()
		p.Detector = New(Options{
			Self: id, Raft: p, Net: p, View: func() *view.View { return v }, Voters: func(meta.GroupID) []meta.HostID { return voting[:3] },
			Fail: func(err error) { p.failure = err }, Failure: func() error { return p.failure }, Logger: slog.New(slog.DiscardHandler),
		})
		all[i] = p
		v.Hosts[id] = meta.Host{Disk: id, Name: fmt.Sprint("host-", i+1)}
		voting = append(voting, id)
	}
	return all
}

func (p *peer) Leader(meta.GroupID) (consensus.Leader, error) {
	return consensus.Leader{Replica: 1, Disk: p.all[0].store, Here: p == p.all[0]}, nil
}

// Fingerprints has a history only for the namespace, so that the other groups are not compared.
func (p *peer) Fingerprints(g meta.GroupID) ([]consensus.Fingerprint, error) {
	if g != meta.GroupNamespace {
		return nil, nil
	}
	return []consensus.Fingerprint{{Index: 1, Digest: p.digest}}, nil
}

func (p *peer) Entries(meta.GroupID) ([]consensus.Fingerprint, error) {
	return []consensus.Fingerprint{{Index: 1, Digest: p.entry}}, nil
}

func verdictOf(same bool) consensus.Verdict {
	if same {
		return consensus.VerdictSame
	}
	return consensus.VerdictOther
}

func (p *peer) Compare(_ context.Context, _ meta.GroupID, fingerprints []consensus.Fingerprint) (consensus.Verdict, error) {
	return verdictOf(fingerprints[0].Digest == p.digest), nil
}

func (p *peer) CompareEntries(
	_ context.Context, _ meta.GroupID, entries []consensus.Fingerprint,
) (consensus.Verdict, consensus.Fingerprint, error) {
	return verdictOf(entries[0].Digest == p.entry), consensus.Fingerprint{Index: 1, Digest: p.digest}, nil
}

func (p *peer) Adopt(_ meta.GroupID, m consensus.Fingerprint) bool {
	p.digest = m.Digest
	return true
}

func (p *peer) Request(ctx context.Context, to scstore.StoreID, _ quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error) {
	other, from := p.all[to[0]-1], quicnet.Peer{Disk: p.store}
	switch {
	case other.down:
		return nil, scstore.ErrUnreachable
	case kind == quicnet.KindPast:
		return other.AnswerDigests(ctx, from, payload)
	}
	return other.AnswerEntries(ctx, from, payload)
}

// run lets the host compare its history for a few periods.
func (p *peer) run(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*busyPeriod+time.Second)
	defer cancel()
	p.Run(ctx)
}

func TestRun_OnlyAMajorityOfVotersEndsAHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newPeers(5)
		restored := all[1]
		restored.entry, restored.digest = 7, 7
		all[2].down = true
		restored.run(t)
		wantErr(t, "one voter and two other hosts contradict it", restored.failure, nil)
		if !all[0].Diverged(restored.store.Disk()) {
			t.Error("the leader does not report the host")
		}
		all[2].down = false
		restored.run(t)
		wantErr(t, "two voters contradict it", restored.failure, scstore.ErrCorrupt)
	})
}

func TestRun_ALeaderAsksOnceItIsContradicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newPeers(3)
		leader := all[0]
		leader.entry, leader.digest = 7, 7
		leader.run(t)
		wantErr(t, "the leader, before any request", leader.failure, nil)
		all[1].run(t)
		leader.run(t)
		wantErr(t, "the follower", all[1].failure, nil)
		wantErr(t, "the leader", leader.failure, scstore.ErrCorrupt)
	})
}

func TestRun_OtherDigestsOfTheSameEntriesAreAdoptedFromTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newPeers(3)
		p := all[1]
		p.digest = 7
		all[0].down = true
		p.run(t)
		if p.digest != 7 {
			t.Error("the digest of a follower was adopted")
		}
		all[0].down = false
		p.run(t)
		if p.digest != 0 || p.failure != nil || all[0].Diverged(p.store.Disk()) {
			t.Errorf("digest %d, failure %v, reported: %v", p.digest, p.failure, all[0].Diverged(p.store.Disk()))
		}
	})
}
