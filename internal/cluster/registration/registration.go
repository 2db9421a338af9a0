// Package registration keeps the cluster's record of this host up to date: its start, its addresses, its listing, and whether it
// is active. It ends this host if the cluster no longer accepts it.
//
// Invariants:
//
//   - Step registers this start before it changes anything else in the record. A start that is refused ends this host.
//   - A joining host becomes active only after it has read every group. A spot host is recorded as one before that, so it is never
//     chosen to vote.
//   - What cluster.json has of the other hosts is only replaced with something newer.
//
// Concurrency: a Registrar has no lock, and its calls must not overlap.
package registration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

// Log reads and changes the replicated state; see logclient.Client.
type Log interface {
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	ProposeRetrying(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
}

// File is cluster.json; see clusterfile.File.
type File interface {
	Get() clusterfile.Content
	Change(edit func(*clusterfile.Content)) error
}

// Options are what a Registrar needs.
type Options struct {
	Self        meta.HostID
	Spot        bool                    // its provider may take this host
	Addresses   []string                // at which others find this host
	Fingerprint func() meta.Fingerprint // this host's listing, which changes with its key

	Log    Log
	File   File
	View   func() *view.View
	Leader func(meta.GroupID) (meta.HostID, bool)
	Raise  func(context.Context, meta.GroupID, meta.Level) (bool, error)
	Hello  func(context.Context, meta.HostID) (meta.Level, error) // sends a request that has no effect
	Peers  func() []quicnet.PeerStatus
	Fail   func(error) // ends this host
	Logger *slog.Logger
}

// Registrar maintains the record of one start of a host.
type Registrar struct {
	o          Options
	registered bool // the namespace has this start
	spotWarned bool // the wait of a spot host was logged
	probes     int  // requests that checkFenced has sent

	correctedAt time.Time // The namespace last took an update of this host's record then.
}

// New returns the Registrar of a start that is not registered yet.
func New(o Options) *Registrar { return &Registrar{o: o} }

// Step does what is necessary next. Call it about once a second, and when there is a new view. It reports whether this host is an
// active member with a leader and a current record. After an error, the next call tries again.
func (r *Registrar) Step(ctx context.Context) (current bool, err error) {
	if err := r.saveKnown(); err != nil {
		return false, err
	}
	if _, ok := r.o.Leader(meta.GroupNamespace); !ok {
		r.checkFenced(ctx)
		return false, nil
	}
	if !r.registered {
		if err := r.register(ctx); err != nil {
			return false, err
		}
		r.registered = true
	}
	v := r.o.View()
	self, ok := v.Hosts[r.o.Self]
	switch {
	case !ok || v.Replica(meta.GroupNamespace, r.o.Self) == 0: // This host has not yet applied its own joining.
		return false, nil
	case r.o.Spot && !self.Spot: // This comes before it is active, and could be chosen to vote.
		return false, r.setSpot(ctx)
	case r.o.File.Get().Witness && !self.Witness:
		err := fmt.Errorf("this witness was admitted by a host whose release does not support witnesses: %w", scstore.ErrVersion)
		r.o.Fail(scstore.Hint(err, "upgrade the hosts, remove this one, and join again with an empty data directory"))
		return false, nil
	case self.State == meta.HostJoining:
		return false, r.catchUp(ctx)
	case self.Fingerprint != r.o.Fingerprint() || !slices.Equal(self.Addresses, r.o.Addresses):
		err := r.correctRecord(ctx)
		return err == nil, err
	}
	return true, nil
}

// correctRecord updates this host's record, at most once a second. After a start the view may be that of the cluster's file for a while.
// Then each update brings a new view that still lacks it, and would be repeated at once.
func (r *Registrar) correctRecord(ctx context.Context) error {
	if time.Since(r.correctedAt) < time.Second {
		return nil
	}
	if err := r.updateHost(ctx, false); err != nil {
		return err
	}
	r.correctedAt = time.Now()
	return nil
}

// propose proposes a command to the namespace.
func (r *Registrar) propose(ctx context.Context, op meta.Op) (meta.Result, error) {
	return r.o.Log.ProposeRetrying(ctx, meta.GroupNamespace, op)
}

// setSpot records that this host's provider may take it. A voter ends instead.
func (r *Registrar) setSpot(ctx context.Context) error {
	if _, err := r.o.Raise(ctx, meta.GroupNamespace, meta.LevelSchedule); err != nil {
		if !r.spotWarned {
			r.spotWarned = true
			r.o.Logger.Warn("a host with --spot waits until all hosts know of such hosts", "err", err)
		}
		return err
	}
	result, err := r.propose(ctx, meta.SetSpot{Disk: r.o.Self})
	if result.Code == meta.CodeVoter {
		r.o.Fail(fmt.Errorf("--spot: %w", err))
	}
	return err
}

// saveKnown saves the addresses of the other hosts, for a restart without a majority.
func (r *Registrar) saveKnown() error {
	was, now := r.o.File.Get().Known, r.o.View().Known()
	if now.Applied <= was.Applied || slices.EqualFunc(was.Hosts, now.Hosts, clusterfile.KnownHost.Equal) {
		return nil
	}
	return r.o.File.Change(func(p *clusterfile.Content) { p.Known = now })
}

// register registers this start. If it is refused, this host ends: another one runs with
// its disk, or it was removed.
func (r *Registrar) register(ctx context.Context) error {
	p := r.o.File.Get()
	_, err := r.propose(ctx, meta.Boot{Disk: r.o.Self, N: p.Boot.N, Nonce: p.Boot.Nonce})
	if errors.Is(err, scstore.ErrFenced) {
		r.o.Fail(fmt.Errorf("start %d of %s: %w", p.Boot.N, p.Host, err))
	}
	return err
}

// checkFenced is for a host that finds no majority. It may have been removed, or its disk may have been started elsewhere; the logs
// of the others then ignore it silently. So it contacts its peers, which refuse it if that is the case, and ends.
func (r *Registrar) checkFenced(ctx context.Context) {
	others := slices.DeleteFunc(r.o.View().BySeniority(), func(h meta.Host) bool { return h.Disk == r.o.Self })
	if len(others) > 0 {
		r.probes++
		h := others[r.probes%len(others)]
		if _, err := r.o.Hello(ctx, h.Disk); err != nil {
			r.o.Logger.Debug("no leader, and no answer", "host", h.Name, "err", err)
		}
	}
	for _, p := range r.o.Peers() {
		v, host := r.o.View(), p.Disk.Disk()
		// A host of an earlier incarnation refuses this one too, and that does not count.
		earlier := r.o.File.Get().Incarnation > 1 && v.Replica(meta.GroupNamespace, host) == 0
		if p.Links == 0 && errors.Is(p.LastErr, scstore.ErrFenced) && !earlier {
			err := fmt.Errorf("%s refuses this host: %w", v.HostName(host), p.LastErr)
			r.o.Fail(scstore.Hint(err, "if the cluster was rebuilt with scstore cluster recover, keep the data directory, and run %s; "+
				"otherwise this host was removed, copied, or restored from an older copy: join again with an empty data directory",
				shell.Host().Join()))
			return
		}
	}
}
