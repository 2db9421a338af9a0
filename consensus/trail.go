package consensus

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"

	"scstore"
)

// A Fingerprint also covers results. In release 0.1, the refusal of a DetachPort named any of
// the ports at which hosts listened for the port, and each host another one. From that entry
// on, the digests of all hosts differed, although their entries and states were equal, and the
// hosts ended. Another start did not help: a host found yet another result in its log, or the
// digests in its snapshot.
//
// So hosts whose digests differ compare the entries themselves, as far as they still have them: at least
// TrailingEntries before the newest snapshot, and everything since. They compare every few
// seconds, so an entry that only one of them has is still there. If their entries are equal,
// they have the same history. A follower then adopts the leader's digest, and both forget the
// older ones. Digests are the same again from there on, also in snapshots: both take one before
// they send any to a member that lags.
//
// A host of 0.1 only knows Fingerprints. It agrees with this release as long as entries and
// results are equal, because both compute the same digests.

// Bounds of a trail.
const (
	maxTrail  = 2 * MaxFingerprints // entries
	trailRead = 1 << 20             // bytes that are read from the log at once
)

// trail returns the latest entries with commands in this host's log, up to an index, the
// newest first. Each digest covers an entry and all newer ones.
func (g *group) trail(until uint64) ([]Fingerprint, error) {
	log, err := g.log()
	if err != nil {
		return nil, err
	}
	first, last := log.GetRange()
	last = min(last, until)
	first = max(first, last-min(last, maxTrail)+1)
	var list []Fingerprint
	for at := first; at <= last; {
		entries, err := log.Entries(at, last+1, trailRead)
		if err != nil || len(entries) == 0 {
			return nil, fmt.Errorf("read entries %d to %d of group %d: %v: %w", at, last, g.id, err, scstore.ErrBusy)
		}
		for _, e := range entries {
			if commands := commandsOf(e); commands != nil {
				list = append(list, Fingerprint{Index: e.Index, Digest: link(0, e.Index, commands)})
			}
		}
		at = entries[len(entries)-1].Index + 1
	}
	slices.Reverse(list)
	for i := 1; i < len(list); i++ {
		list[i].Digest = link(list[i-1].Digest, list[i].Index, binary.BigEndian.AppendUint64(nil, list[i].Digest))
	}
	return list, nil
}

// commandsOf returns an entry as it was proposed, or nil for one of the library's own. The
// library puts one byte before it.
func commandsOf(e raftpb.Entry) []byte {
	if i := bytes.Index(e.Cmd[:min(len(e.Cmd), 1+len(entryMagic))], entryMagic[:]); i >= 0 {
		return e.Cmd[i:]
	}
	return nil
}

// link returns the next digest of a chain.
func link(before, index uint64, content []byte) uint64 {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, before), index)
	sum := sha256.Sum256(append(b, content...))
	return binary.BigEndian.Uint64(sum[:])
}

// Entries returns some of the latest entries in this host's log of a group, the newest first.
// Each digest covers an entry and all newer ones, but no results. Errors: ErrNotFound,
// ErrClosed; ErrBusy while the log is compacted or the replica restarts.
func (c *Cluster) Entries(id scstore.GroupID) ([]Fingerprint, error) {
	g, err := c.group(id)
	if err != nil {
		return nil, err
	}
	list, err := g.trail(g.newest().Index)
	var some []Fingerprint
	for _, i := range spread(len(list)) {
		some = append(some, list[i])
	}
	return some, err
}

// CompareEntries says whether another member's log, given by its Entries, has the same entries
// as this host's. If so, it also returns this host's fingerprint at the newest of them, for Adopt,
// and forgets all older ones, because the other member's were different. The verdict is
// VerdictTooLong if no entry is in both logs. Errors: as Entries and Compare.
func (c *Cluster) CompareEntries(ctx context.Context, id scstore.GroupID, entries []Fingerprint) (Verdict, Fingerprint, error) {
	g, err := c.group(id)
	if err != nil || len(entries) == 0 {
		return VerdictTooLong, Fingerprint{}, err
	}
	newest := entries[0].Index
	if g.newest().Index < newest {
		if err := g.barrier(ctx); err != nil {
			return 0, Fingerprint{}, fmt.Errorf("compare entries of group %d: %w", id, err)
		}
	}
	own, err := g.trail(newest)
	if err != nil {
		return 0, Fingerprint{}, err
	}
	if len(own) == 0 {
		return VerdictTooLong, Fingerprint{}, nil
	}
	oldest := own[len(own)-1].Index
	shared := entries[0]
	for _, e := range entries {
		if e.Index >= oldest {
			shared = e
		}
	}
	if !slices.Contains(own, shared) {
		return VerdictOther, Fingerprint{}, nil
	}
	return VerdictSame, g.forgetBefore(newest), nil
}

// newest returns the newest fingerprint of the state that View shows.
func (g *group) newest() Fingerprint {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.shown.past.last()
}

// forgetBefore forgets the fingerprints before an index, and returns the one there.
func (g *group) forgetBefore(index uint64) Fingerprint {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := &g.shown.past
	i := slices.IndexFunc(p.fingerprints, func(m Fingerprint) bool { return m.Index == index })
	if i < 0 {
		return Fingerprint{}
	}
	if i > 0 {
		p.fingerprints = slices.Clone(p.fingerprints[i:])
		g.placed.Store(false) // for refresh
	}
	return p.fingerprints[0]
}

// Adopt replaces this host's fingerprints with the leader's newest one, after CompareEntries has
// found that both have the same entries. It reports false, and changes nothing, if this host
// has applied another entry since.
func (c *Cluster) Adopt(id scstore.GroupID, m Fingerprint) bool {
	g, err := c.group(id)
	if err != nil || m.Index == 0 {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.shown.past.last().Index != m.Index {
		return false
	}
	g.shown.past.fingerprints = []Fingerprint{m}
	g.placed.Store(false) // for refresh
	return true
}
