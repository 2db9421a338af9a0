package consensus

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// MaxFingerprints is how many of a group's latest fingerprints a snapshot keeps. It exceeds the
// entries between two snapshots plus those kept before the older one. A member that lags by
// more receives a snapshot.
const MaxFingerprints = 8192

// fingerprintBytes is the length of an encoded Fingerprint.
const fingerprintBytes = 16

// Fingerprint identifies a group's history up to an entry. Two members that have applied the
// entry with this index have the same history if and only if their digests are equal.
type Fingerprint struct {
	Index uint64 // of an entry with commands; 0 before the first one
	// Digest is the start of a SHA-256 over the previous digest, the index, the entry and
	// the results of its commands. So it also differs if a member computed other results
	// from the same entry (trail.go).
	Digest uint64
}

// past has the latest fingerprints of a replica, in ascending order. Raft compares terms and
// lengths of logs, and assumes that members forget nothing. A host that is set back to an
// older copy of its disk does forget. If that costs a majority its memory of an entry,
// another entry takes its place, while a member that did not forget has already committed
// the first one. Raft does not notice, or refuses that member's log for ever. The digests
// reveal it.
type past struct{ fingerprints []Fingerprint }

// MaxAsked is how many fingerprints are compared at once.
const MaxAsked = 64

// relation says how another member's fingerprints relate to this past.
type relation uint8

const (
	fingerprintSame      relation = iota // its history is a part of this one
	fingerprintDiffers                   // its history is a different one
	fingerprintAhead                     // this replica has not reached it
	fingerprintForgotten                 // too old to compare
)

// last returns the newest fingerprint.
func (p *past) last() Fingerprint {
	if len(p.fingerprints) == 0 {
		return Fingerprint{}
	}
	return p.fingerprints[len(p.fingerprints)-1]
}

// recent returns the fingerprints that a snapshot keeps.
func (p *past) recent() []Fingerprint {
	return p.fingerprints[max(0, len(p.fingerprints)-MaxFingerprints):]
}

// add appends the fingerprint of an applied entry.
func (p *past) add(index uint64, entry []byte, results []meta.Result) {
	h := sha256.New()
	h.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, p.last().Digest), index))
	h.Write(entry)
	for _, r := range results {
		h.Write(r.AppendTo(nil))
	}
	if len(p.fingerprints) >= 2*MaxFingerprints {
		p.fingerprints = slices.Clone(p.recent())
	}
	p.fingerprints = append(p.fingerprints, Fingerprint{Index: index, Digest: binary.BigEndian.Uint64(h.Sum(nil))})
}

// samples returns some fingerprints, the newest first.
func (p *past) samples() []Fingerprint {
	var list []Fingerprint
	for _, back := range spread(len(p.fingerprints)) {
		list = append(list, p.fingerprints[len(p.fingerprints)-1-back])
	}
	return list
}

// spread chooses at most MaxAsked of n items, which are numbered from the newest on. The gap
// before each one is an eighth of its distance from the newest. So if two histories diverge,
// some sample lies after that point and is not ahead of the other history, unless that one is
// much shorter.
func spread(n int) (some []int) {
	for i := 0; i < n && len(some) < MaxAsked; i += 1 + i/8 {
		some = append(some, i)
	}
	return some
}

// relateAll compares another member's samples with this past. The newest sample that is not
// ahead decides whether the history is the same.
func (p *past) relateAll(fingerprints []Fingerprint) relation {
	ahead := false
	for _, m := range fingerprints {
		switch r := p.relate(m); {
		case r == fingerprintAhead:
			ahead = true
		case r == fingerprintDiffers || !ahead:
			return r
		default:
			return fingerprintAhead
		}
	}
	if ahead {
		return fingerprintAhead
	}
	return fingerprintSame
}

// relate compares one fingerprint of another member with this past.
func (p *past) relate(m Fingerprint) relation {
	if m.Index == 0 {
		return fingerprintSame
	}
	if m.Index > p.last().Index {
		return fingerprintAhead
	}
	n, found := slices.BinarySearchFunc(p.fingerprints, m.Index, func(at Fingerprint, index uint64) int {
		return cmp.Compare(at.Index, index)
	})
	switch {
	case found && p.fingerprints[n] == m:
		return fingerprintSame
	case !found && n == 0:
		return fingerprintForgotten
	}
	return fingerprintDiffers // also if no entry with commands has this index here
}

// Verdict is a member's judgement of another member's history.
type Verdict uint8

// The verdicts.
const (
	VerdictSame    Verdict = iota // it is a part of this host's history
	VerdictOther                  // it contradicts this host's history
	VerdictTooLong                // that member was away for too long to compare
	verdictCount
)

// Valid reports whether v is a verdict.
func (v Verdict) Valid() bool { return v < verdictCount }

// Fingerprints returns the latest fingerprint of this host's replica of a group, and some earlier
// ones, the newest first. The list is empty before the first entry with commands. Errors:
// ErrNotFound, ErrClosed.
func (c *Cluster) Fingerprints(id scstore.GroupID) ([]Fingerprint, error) {
	g, err := c.group(id)
	if err != nil {
		return nil, err
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.shown.past.samples(), nil
}

// Compare says whether another member's history of a group, given by its Fingerprints, is a part
// of this host's. If that member is ahead, this host first makes a linearizable read. It
// has then applied everything that was decided before the call. That includes the other
// member's fingerprints, if the two have the same history. If two hosts contradict each other,
// the other voters show which one is wrong.
//
// Errors: those of Read; the histories were then not compared.
func (c *Cluster) Compare(ctx context.Context, id scstore.GroupID, fingerprints []Fingerprint) (Verdict, error) {
	g, err := c.group(id)
	if err != nil {
		return 0, err
	}
	r, err := g.relate(fingerprints)
	if err == nil && r == fingerprintAhead {
		if err := g.barrier(ctx); err != nil {
			return 0, fmt.Errorf("compare histories of group %d: %w", id, err)
		}
		r, err = g.relate(fingerprints)
	}
	switch {
	case err != nil:
		return 0, err
	case r == fingerprintSame:
		return VerdictSame, nil
	case r == fingerprintForgotten:
		return VerdictTooLong, nil
	}
	return VerdictOther, nil
}

func (g *group) relate(fingerprints []Fingerprint) (relation, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.shown.past.relateAll(fingerprints), g.halted
}

// OtherPast returns the error of a member whose history of a group, up to an entry,
// contradicts that of others, with a hint. It wraps ErrCorrupt.
func OtherPast(id scstore.GroupID, index uint64, by string) error {
	err := fmt.Errorf("this host has a different history than %s: group %d, entry %d: %w", by, id, index, scstore.ErrCorrupt)
	return scstore.Hint(err, "a host was restored from an older copy, and most hosts continue from there; %s", leaveHint)
}

// Moment is the name that Fingerprint has in releases up to 0.5.
//
// Deprecated: Use Fingerprint.
type Moment = Fingerprint

// MaxMoments is the name that MaxFingerprints has in releases up to 0.5.
//
// Deprecated: Use MaxFingerprints.
const MaxMoments = MaxFingerprints

// Moments is the name that Fingerprints has in releases up to 0.5.
//
// Deprecated: Use Fingerprints.
func (c *Cluster) Moments(id scstore.GroupID) ([]Fingerprint, error) { return c.Fingerprints(id) }
