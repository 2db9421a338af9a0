package divergence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/groups"
	"scstore/propagate/quicnet"
)

// progress is the state of the comparison for one group.
type progress struct {
	fingerprint consensus.Fingerprint
	term        uint64
	at          time.Time // zero: compare at the next tick
	tries       int       // without a final verdict
	logged      bool      // a contradiction was logged
}

// due reports whether to compare again: when there are new entries or a new leader, or
// after a minute. A host that has just started compares more often, because an old copy of
// a folder shows after a start.
func (p *progress) due(m consensus.Fingerprint, term uint64, fresh bool, now time.Time) bool {
	return fresh || p.at.IsZero() || m != p.fingerprint || term != p.term || now.Sub(p.at) >= IdlePeriod
}

// Run compares this host's history with that of other hosts, until ctx ends. It ends this
// host if a majority contradicts it: a disk was set back to an older copy, this host's or
// others' (see consensus.Fingerprint). The first request is sent before this host can win an
// election, and before it serves anything.
func (d *Detector) Run(ctx context.Context) {
	started, known := time.Now(), map[meta.GroupID]*progress{}
	for _, g := range groups.All() {
		known[g] = &progress{}
	}
	ticker := time.NewTicker(busyPeriod)
	defer ticker.Stop()
	for {
		var asking sync.WaitGroup
		for g, p := range known {
			asking.Go(func() { d.check(ctx, g, p, time.Since(started) < startupTime) })
		}
		asking.Wait()
		select {
		case <-ticker.C:
		case <-d.wake:
		case <-ctx.Done():
			return
		}
	}
}

// check sends a request to the leader of a group, or to another host if there is no
// leader or it did not answer. A leader only does so if another host contradicts it.
func (d *Detector) check(ctx context.Context, g meta.GroupID, p *progress, fresh bool) {
	fingerprints, err := d.o.Raft.Fingerprints(g)
	if err != nil || len(fingerprints) == 0 {
		return
	}
	l, err := d.o.Raft.Leader(g)
	if err != nil || l.Here && !d.contradicted(g) || !p.due(fingerprints[0], l.Term, fresh, time.Now()) {
		return
	}
	peers := d.peers(l)
	if len(peers) == 0 {
		return
	}
	peer := peers[p.tries%len(peers)]
	verdict, err := d.compareWith(ctx, peer, g, fingerprints)
	if err != nil {
		p.tries, p.at = p.tries+1, time.Time{}
		d.o.Logger.Debug("histories not compared", "group", uint64(g), "with", peer.Name, "err", err)
		return
	}
	if verdict != consensus.VerdictOther {
		*p = progress{fingerprint: fingerprints[0], term: l.Term, at: time.Now()}
		return
	}
	p.tries, p.at = p.tries+1, time.Time{}
	against := d.poll(ctx, g, peers, fingerprints)
	if !p.logged && d.o.Failure() == nil {
		p.logged = true
		d.o.Logger.Error("histories of hosts differ; the other hosts decide which is wrong", "group", uint64(g), "others", against)
	}
}

// peers returns the hosts to ask about a group, its leader first.
func (d *Detector) peers(l consensus.Leader) (list []meta.Host) {
	leader := l.Disk.Disk()
	for _, h := range d.o.View().BySeniority() {
		switch h.Disk {
		case d.o.Self:
		case leader:
			list = append([]meta.Host{h}, list...)
		default:
			list = append(list, h)
		}
	}
	return list
}

// poll is called when one host contradicts this one. It asks all others, and ends this
// host if most voters contradict it. They then also report this host as different. It
// returns the hosts that contradict it.
func (d *Detector) poll(ctx context.Context, g meta.GroupID, peers []meta.Host, fingerprints []consensus.Fingerprint) string {
	var asked sync.WaitGroup
	verdicts := make([]consensus.Verdict, len(peers))
	for i, h := range peers {
		asked.Go(func() {
			var err error
			verdicts[i], err = d.compareWith(ctx, h, g, fingerprints)
			if err != nil {
				d.o.Logger.Debug("histories not compared", "group", uint64(g), "with", h.Name, "err", err)
			}
		})
	}
	asked.Wait()
	voters := d.o.Voters(g)
	var against []string
	for i, h := range peers {
		if verdicts[i] == consensus.VerdictOther && slices.Contains(voters, h.Disk) {
			against = append(against, h.Name)
		}
	}
	names := strings.Join(against, ", ")
	if 2*len(against) > len(voters) {
		d.o.Fail(consensus.OtherPast(g, fingerprints[0].Index, names))
	}
	return names
}

// compareWith asks a host to judge this host's history of a group. If their digests differ, the
// entries decide. A host of release 0.1 only has digests.
func (d *Detector) compareWith(
	ctx context.Context, h meta.Host, g meta.GroupID, fingerprints []consensus.Fingerprint,
) (consensus.Verdict, error) {
	b, err := d.request(ctx, h, quicnet.KindPast, encodeRequest(g, fingerprints), 1)
	if err != nil {
		return 0, err
	}
	if v := consensus.Verdict(b[0]); v != consensus.VerdictOther {
		return v, nil
	}
	entries, err := d.o.Raft.Entries(g)
	if err != nil || len(entries) == 0 {
		return consensus.VerdictOther, err
	}
	b, err = d.request(ctx, h, quicnet.KindEntries, encodeRequest(g, entries), 1+fingerprintBytes)
	l, leaderErr := d.o.Raft.Leader(g)
	switch {
	case errors.Is(err, scstore.ErrNotFound):
		return consensus.VerdictOther, nil
	case err != nil && leaderErr == nil && l.Here: // That host cannot follow this leader, so their entries differ.
		return consensus.VerdictOther, nil
	case err != nil:
		return 0, err
	case consensus.Verdict(b[0]) != consensus.VerdictSame:
		return consensus.VerdictOther, nil
	}
	if leaderErr != nil || l.Disk.Disk() != h.Disk {
		return consensus.VerdictSame, nil
	}
	adopted := d.o.Raft.Adopt(g, parseFingerprint(b[1:]))
	if adopted {
		d.o.Logger.Info("this host and the leader computed other digests of the same history; this host adopts the leader's",
			"group", uint64(g))
	}
	return consensus.VerdictSame, nil
}

// request sends a request about the history of a group. The answer has this length and
// begins with a verdict.
func (d *Detector) request(ctx context.Context, h meta.Host, kind quicnet.Kind, payload []byte, length int) ([]byte, error) {
	store, err := h.Disk.Store()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	b, err := d.o.Net.Request(ctx, store, quicnet.ClassRaft, kind, payload)
	if err != nil {
		return nil, err
	}
	if len(b) != length || !consensus.Verdict(b[0]).Valid() {
		return nil, fmt.Errorf("verdict of %d bytes, or an unknown one: %w", len(b), scstore.ErrInvalid)
	}
	return b, nil
}
