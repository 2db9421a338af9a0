// Package propose sends the proposals of this host's volumes to the log in the background, and
// reports the positions that this host has. Callers see the result in the applied state, not in a
// reply. They repeat their call with each review, so a lost proposal is sent again.
package propose

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

const (
	// MaxAtOnce limits the proposals in flight. Further ones are dropped.
	MaxAtOnce = 64
	// Interval is the shortest time between two proposals with one key.
	Interval = 400 * time.Millisecond
	// MaxInterval is the longest time until a proposal that failed is sent again. The log has an
	// entry for each refusal, and every host applies it.
	MaxInterval = 5 * time.Second
	// Timeout is the time limit of one proposal.
	Timeout = 10 * time.Second
	// insistence is how long ProposeNow repeats a proposal by itself.
	insistence = 2 * time.Second
	// maxKeys is the number of keys above which old ones are removed.
	maxKeys = 1024
)

// Submitter is the cluster's log, by groups. Package consensus documents the errors.
type Submitter interface {
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	ProposeSoon(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	View(g meta.GroupID, f func(*meta.State)) error
}

// Options configures a Proposer. All fields are required.
type Options struct {
	Disk   meta.DiskID
	Boot   uint64 // number of this start
	Groups []meta.GroupID
	Log    Submitter
	Logger *slog.Logger
	Now    func() time.Duration // of a monotonic clock
	// Spawn runs a function in the background. It returns false if this host is closing.
	Spawn func(func(ctx context.Context)) bool
}

// Proposer makes proposals. It is safe for concurrent use, and its mutex is a leaf.
type Proposer struct {
	o        Options
	underWay chan struct{} // has a token for each proposal in flight

	mu      sync.Mutex
	made    map[string]attempt // the last proposal, by key
	reports map[meta.GroupID]*reports
	seq     uint64 // of the latest report
}

// attempt is the last proposal with a key.
type attempt struct {
	at       time.Duration
	failures int // in a row
}

// pause returns how long after the attempt no other one is made: Interval, and twice as long for
// each failure after the first.
func (a attempt) pause() time.Duration { return retry.Delay(Interval, MaxInterval, a.failures) }

// New returns a Proposer that has nothing to report.
func New(o Options) *Proposer {
	p := &Proposer{o: o, underWay: make(chan struct{}, MaxAtOnce), made: map[string]attempt{}, reports: map[meta.GroupID]*reports{}}
	for _, g := range o.Groups {
		p.reports[g] = &reports{next: map[scstore.VolumeID][]meta.AckItem{}}
	}
	return p
}

// Propose sends a proposal in the background. It returns false and does nothing if one with the
// same key was sent within Interval, or longer if it was refused, or if MaxAtOnce are in flight.
func (p *Proposer) Propose(key string, g meta.GroupID, op meta.Op) bool {
	return p.send(key, g, op, p.o.Log.ProposeSoon)
}

// ProposeNow is Propose for an entry for which a guest waits. It does not wait for others to share an entry. If an
// election loses the entry, it is repeated as soon as there is a leader, and not only with a later review.
func (p *Proposer) ProposeNow(key string, g meta.GroupID, op meta.Op) bool {
	return p.send(key, g, op, func(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
		return p.o.Log.Propose(retry.Begin(ctx, insistence, nil), g, op)
	})
}

func (p *Proposer) send(key string, g meta.GroupID, op meta.Op, propose func(context.Context, meta.GroupID, meta.Op) (meta.Result, error)) bool {
	if !p.due(key) {
		return false
	}
	select {
	case p.underWay <- struct{}{}:
	default:
		return false
	}
	if p.o.Spawn(func(ctx context.Context) {
		defer func() { <-p.underWay }()
		ctx, cancel := context.WithTimeout(ctx, Timeout)
		defer cancel()
		result, err := propose(ctx, g, op)
		if err == nil {
			err = meta.Refusal(op, result)
		}
		p.ended(key, err)
		if err != nil && ctx.Err() == nil {
			p.o.Logger.Debug("a proposal was not taken", "what", key, "group", uint64(g), "err", err)
		}
	}) {
		return true
	}
	<-p.underWay
	return false
}

// due reports whether a proposal may be sent now, and if so records its time.
func (p *Proposer) due(key string) bool {
	now := p.o.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.recent(key, now) {
		return false
	}
	if len(p.made) > maxKeys {
		for k := range p.made {
			if !p.recent(k, now) {
				delete(p.made, k)
			}
		}
	}
	last := p.made[key]
	if now-last.at > 2*MaxInterval { // that was another matter
		last.failures = 0
	}
	last.at = now
	p.made[key] = last
	return true
}

// ended records the outcome of a proposal. One that found no leader has cost the log nothing, and is needed as soon as
// there is one, so it does not lengthen the pause.
func (p *Proposer) ended(key string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last, ok := p.made[key]
	if !ok {
		return
	}
	if last.failures++; err == nil || errors.Is(err, scstore.ErrNoMajority) {
		last.failures = 0
	}
	p.made[key] = last
}

// recent reports whether it is too early for another proposal with this key. Precondition: mu is
// held.
func (p *Proposer) recent(key string, now time.Duration) bool {
	last, ok := p.made[key]
	return ok && now-last.at < last.pause()
}

// Release asks a group to release this disk from a position of a volume, or with the zero position
// from the whole copy. lost says that this disk lacks the position although the log lists it.
func (p *Proposer) Release(g meta.GroupID, id scstore.VolumeID, at scstore.Position, lost bool) {
	key := "release"
	if lost {
		key = "lost"
	}
	p.mu.Lock()
	seq := p.next()
	p.mu.Unlock()
	p.Propose(key+id.String(), g, meta.Release{Disk: p.o.Disk, Seq: seq, ID: id, Position: at, Lost: lost})
}

// next numbers a report or a release. Precondition: mu is held.
func (p *Proposer) next() uint64 {
	p.seq++
	return p.o.Boot<<32 | p.seq
}
