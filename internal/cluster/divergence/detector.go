// Package divergence compares this host's history of each group with those of the other hosts. Histories diverge when a disk is set
// back to an older copy, which Raft does not notice (see consensus.Fingerprint).
//
// Invariants:
//
//   - This host ends only if more than half of a group's voters contradict its history. Hosts without a vote, and hosts that do not
//     answer, never count against it.
//   - Other digests of the same entries are no contradiction. This host then adopts the digest of the leader, and of no other host.
//   - A host is reported as diverged from its first contradicting request until it agrees in that group again, or is forgotten.
//
// Concurrency: call Run once. It joins the goroutines that it starts. All other methods are safe for concurrent use. Detector.mu is a
// leaf.
package divergence

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

// IdlePeriod is the time between two requests about a group without new entries.
const IdlePeriod = time.Minute

const (
	busyPeriod     = 5 * time.Second // between two requests about a group with new entries
	startupTime    = 2 * time.Minute // after a start, during which every group is checked each busyPeriod
	requestTimeout = 4 * time.Second // for an answer
)

// Raft is this host's replicas of the groups; see consensus.Cluster.
type Raft interface {
	Leader(g meta.GroupID) (consensus.Leader, error)
	Fingerprints(g meta.GroupID) ([]consensus.Fingerprint, error)
	Entries(g meta.GroupID) ([]consensus.Fingerprint, error)
	Compare(ctx context.Context, g meta.GroupID, fingerprints []consensus.Fingerprint) (consensus.Verdict, error)
	CompareEntries(ctx context.Context, g meta.GroupID, entries []consensus.Fingerprint) (consensus.Verdict, consensus.Fingerprint, error)
	Adopt(g meta.GroupID, m consensus.Fingerprint) bool
}

// Net sends requests to other hosts; see quicnet.Net.
type Net interface {
	Request(ctx context.Context, to scstore.StoreID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error)
}

// Options are what a Detector needs.
type Options struct {
	Self    meta.HostID
	Raft    Raft
	Net     Net
	View    func() *view.View
	Voters  func(meta.GroupID) []meta.HostID
	Fail    func(error)  // ends this host
	Failure func() error // returns why this host ends, or nil
	Logger  *slog.Logger
}

// Detector asks other hosts about this host's history, and answers their requests.
type Detector struct {
	o    Options
	wake chan struct{} // has a token when another host contradicts this host's history

	mu       sync.Mutex
	diverged map[meta.HostID]meta.GroupID // hosts with a different history than this one, and a group in which it differs
}

// New returns a Detector that knows of no divergence.
func New(o Options) *Detector {
	return &Detector{o: o, wake: make(chan struct{}, 1), diverged: map[meta.HostID]meta.GroupID{}}
}

// AnswerDigests answers quicnet.KindPast: it compares another host's history with this host's. Errors: ErrInvalid; those of Raft.
func (d *Detector) AnswerDigests(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	g, fingerprints, err := parseRequest(request)
	if err != nil {
		return nil, err
	}
	verdict, err := d.o.Raft.Compare(ctx, g, fingerprints)
	if err != nil {
		return nil, err
	}
	d.record(from.Disk.Disk(), g, fingerprints[0], verdict)
	return []byte{byte(verdict)}, nil
}

// AnswerEntries answers quicnet.KindEntries: it compares another host's log with this host's. Errors: ErrInvalid; those of Raft.
func (d *Detector) AnswerEntries(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	g, entries, err := parseRequest(request)
	if err != nil {
		return nil, err
	}
	verdict, at, err := d.o.Raft.CompareEntries(ctx, g, entries)
	if err != nil {
		return nil, err
	}
	if verdict == consensus.VerdictSame {
		d.record(from.Disk.Disk(), g, at, verdict)
	}
	return appendFingerprint([]byte{byte(verdict)}, at), nil
}

// record remembers hosts whose history differs from this host's: for Diverged, and because this host may be the wrong one.
func (d *Detector) record(host meta.HostID, g meta.GroupID, m consensus.Fingerprint, verdict consensus.Verdict) {
	d.mu.Lock()
	group, known := d.diverged[host]
	switch {
	case verdict == consensus.VerdictOther:
		d.diverged[host] = g
	case known && group == g: // That host was corrected.
		delete(d.diverged, host)
	}
	d.mu.Unlock()
	if verdict != consensus.VerdictOther || known {
		return
	}
	name := d.o.View().HostName(host)
	d.o.Logger.Error("the history of a host differs from this host's", "host", name, "group", uint64(g), "entry", m.Index)
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// contradicted reports whether some host's history of a group differs from this host's.
func (d *Detector) contradicted(g meta.GroupID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(d.diverged)), g)
}

// Diverged reports whether a host's history is known to differ from this host's.
func (d *Detector) Diverged(host meta.HostID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := d.diverged[host]
	return ok
}

// Forget forgets the history of a host that was removed.
func (d *Detector) Forget(host meta.HostID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.diverged, host)
}
