// Package levels lets the groups follow the rules of later releases (docs/decisions/047-levels.md).
//
// Invariants:
//
//   - A level is proposed only if every other host that was not removed has said that it knows it, or the namespace has it already.
//   - Each host must say so at that moment, with two exceptions. For meta.LevelHistory in TryRaise and CanRaise, an answer since the
//     host's latest start is enough: a removal cannot wait for a host that is down, and would be final without that level. For
//     RaiseAuthority, a listing that the host has recorded itself is enough: a leaked key cannot wait either.
//
// Concurrency: a Raiser is safe for concurrent use, and starts no goroutines. Raiser.mu is a leaf.
package levels

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/listing"
)

// raiseAgain is how long TryRaise remembers that a host is down or runs an earlier release.
const raiseAgain = 10 * time.Second

// Log reads and changes the replicated state.
type Log interface {
	View(g meta.GroupID, f func(*meta.State)) error
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
}

// Peers are the other hosts.
type Peers interface {
	// Hears reports whether a host is connected, and sends no request.
	Hears(host meta.HostID) bool
	// Hello asks a host for the highest level that it knows.
	Hello(ctx context.Context, host meta.HostID) (meta.Level, error)
}

// Raiser raises the levels of groups.
type Raiser struct {
	self   meta.HostID
	log    Log
	peers  Peers
	logger *slog.Logger

	mu      sync.Mutex
	answers map[meta.HostID]answer
	blocked time.Time // when TryRaise last failed because of another host; zero: never
}

// answer is the level that a start of a host has named.
type answer struct {
	boots uint64 // see meta.Host
	level meta.Level
}

// New returns the Raiser of the host self.
func New(self meta.HostID, log Log, peers Peers, logger *slog.Logger) *Raiser {
	return &Raiser{self: self, log: log, peers: peers, logger: logger, answers: map[meta.HostID]answer{}}
}

// Raise gives a group a level, if every host answers that it knows it. It returns false if the group had that level already.
// Errors: ErrBusy if a host runs an earlier release or does not answer, with a hint; those of Log. It can be repeated.
func (r *Raiser) Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error) {
	return r.raise(ctx, g, level, r.ask)
}

// TryRaise is Raise for a caller that can do without the level, and reports whether the group has it. It raises the namespace too, so
// that no host has to be asked for other groups.
func (r *Raiser) TryRaise(ctx context.Context, g meta.GroupID, level meta.Level) bool {
	has, err := r.has(g, level)
	if err != nil || has {
		return has
	}
	if r.blockedLately() {
		return false
	}
	ctx = retry.Ensure(ctx)
	_, err = r.raise(ctx, meta.GroupNamespace, level, r.askOrRecall)
	if err == nil {
		_, err = r.Raise(ctx, g, level)
	}
	if errors.Is(err, scstore.ErrBusy) {
		r.mu.Lock()
		r.blocked = time.Now()
		r.mu.Unlock()
		r.logger.Warn("the cluster keeps the rules of an earlier release", "feature_level", uint64(level), "err", err)
	}
	return err == nil
}

// CanRaise reports whether TryRaise would succeed now. It changes nothing.
func (r *Raiser) CanRaise(ctx context.Context, level meta.Level) bool {
	if _, err := r.has(meta.GroupNamespace, level); err != nil { // Without the state, no host is known.
		return false
	}
	return r.checkAll(ctx, level, r.askOrRecall) == nil
}

// RaiseAuthority gives the namespace meta.LevelAuthority. Errors: as Raise.
func (r *Raiser) RaiseAuthority(ctx context.Context) error {
	_, err := r.raise(ctx, meta.GroupNamespace, meta.LevelAuthority, r.askOrLookUp)
	return err
}

// CheckAuthority returns the error that RaiseAuthority would get from another host. It changes nothing.
func (r *Raiser) CheckAuthority(ctx context.Context) error {
	return r.checkAll(ctx, meta.LevelAuthority, r.askOrLookUp)
}

// Poll asks the connected hosts that have started since they were last asked, so that their answers are known when they are down.
func (r *Raiser) Poll(ctx context.Context) {
	for _, h := range r.hostsBelow(meta.LevelHistory) {
		if _, known := r.recall(h); known || !r.peers.Hears(h.Disk) {
			continue
		}
		level, err := r.peers.Hello(ctx, h.Disk)
		if err != nil {
			continue // The next call asks again.
		}
		r.mu.Lock()
		r.answers[h.Disk] = answer{h.Boots, level}
		r.mu.Unlock()
	}
}

// knowsFunc reports whether a host knows a level.
type knowsFunc func(ctx context.Context, h meta.Host, level meta.Level) (bool, error)

func (r *Raiser) raise(ctx context.Context, g meta.GroupID, level meta.Level, knows knowsFunc) (bool, error) {
	if err := r.log.Read(ctx, meta.GroupNamespace, func(*meta.State) {}); err != nil { // A stale state could lack a new host.
		return false, err
	}
	has, err := r.has(g, level)
	if err != nil || has {
		return false, err
	}
	if err := r.checkAll(ctx, level, knows); err != nil {
		return false, err
	}
	if _, err := r.log.Propose(ctx, g, meta.SetLevel{Level: level}); err != nil {
		return false, err
	}
	r.logger.Info("earlier releases cannot join this cluster any more", "group", uint64(g), "feature_level", uint64(level))
	return true, nil
}

func (r *Raiser) has(g meta.GroupID, level meta.Level) (bool, error) {
	has := false
	err := r.log.View(g, func(s *meta.State) { has = s.Level() >= level })
	return has, err
}

func (r *Raiser) blockedLately() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.blocked.IsZero() && time.Since(r.blocked) < raiseAgain
}

// checkAll returns an error unless all hosts know a level. Errors: ErrBusy.
func (r *Raiser) checkAll(ctx context.Context, level meta.Level, knows knowsFunc) error {
	for _, h := range r.hostsBelow(level) {
		ok, err := knows(ctx, h, level)
		if err != nil {
			return scstore.Hint(fmt.Errorf("cannot find out which release host %s runs: %v: %w", h.Name, err, scstore.ErrBusy),
				"start that host, or remove it from the cluster")
		}
		if !ok {
			return scstore.Hint(fmt.Errorf("host %s runs an earlier release: %w", h.Name, scstore.ErrBusy), "upgrade that host")
		}
	}
	return nil
}

// hostsBelow returns the other hosts, unless the namespace has a level, which shows that they all know it.
func (r *Raiser) hostsBelow(level meta.Level) []meta.Host {
	var hosts []meta.Host
	err := r.log.View(meta.GroupNamespace, func(s *meta.State) {
		if s.Level() < level {
			hosts = s.Hosts()
		}
	})
	if err != nil {
		return nil // The log only fails when this host ends, and then it takes no proposal either.
	}
	return slices.DeleteFunc(hosts, func(h meta.Host) bool { return h.State == meta.HostRemoved || h.Disk == r.self })
}

// ask is the knowsFunc that needs an answer now.
func (r *Raiser) ask(ctx context.Context, h meta.Host, level meta.Level) (bool, error) {
	highest, err := r.peers.Hello(ctx, h.Disk)
	return highest >= level, err
}

// askOrRecall is the knowsFunc that accepts the last answer of a host that is down, for meta.LevelHistory only.
func (r *Raiser) askOrRecall(ctx context.Context, h meta.Host, level meta.Level) (bool, error) {
	ok, err := r.ask(ctx, h, level)
	if last, known := r.recall(h); err != nil && known && level == meta.LevelHistory {
		return last >= level, nil
	}
	return ok, err
}

// askOrLookUp is the knowsFunc that accepts the listing of a host that is down. Listings came with meta.LevelAuthority.
func (r *Raiser) askOrLookUp(ctx context.Context, h meta.Host, level meta.Level) (bool, error) {
	ok, err := r.ask(ctx, h, level)
	if l, _ := listing.Of(h); err != nil && l.Own {
		return level <= meta.LevelAuthority, nil
	}
	return ok, err
}

// recall returns the level that a host has named since its latest start.
func (r *Raiser) recall(h meta.Host) (meta.Level, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, ok := r.answers[h.Disk]
	return last.level, ok && last.boots == h.Boots
}
