package trust

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/order"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/listing"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

const (
	// adoptionPeriod is the time between two rounds of questions while hosts adopt an authority.
	adoptionPeriod = 500 * time.Millisecond
	// usualAdoption is how long a host may fail to adopt an authority, because it asks others that have not adopted it yet.
	usualAdoption = 10 * time.Second
	// createTimeout is how long one host has to create an authority and to propose it.
	createTimeout = 10 * time.Second
	// generationBytes is the length of a request of quicnet.KindAuthority: the generation to replace, big-endian.
	generationBytes = 8
)

// Replacement is the result of Replace.
type Replacement struct {
	Fingerprint string // of the new authority; empty in a dry run that would create one
	Resumed     bool   // an earlier command had begun it
}

// Laggard is a host that has not finished adopting an authority.
type Laggard struct {
	Host   string
	Reason string // empty if it only needs a moment
}

// Replace replaces the cluster's certificate authority, and waits until all active hosts use the new one. It calls waiting with those
// that do not. If an earlier call was interrupted, it finishes that replacement instead, unless a host that may have its key was
// removed since. Once the log has the new authority, the hosts adopt it whether or not anybody waits.
//
// Errors: ErrBusy if a host runs an earlier release; ErrUnreachable if no host that may hold the key answers; ErrNoMajority,
// ErrIndeterminate, ctx's cause: it may have begun.
func (m *Manager) Replace(ctx context.Context, dryRun bool, waiting func([]Laggard)) (Replacement, error) {
	v, err := m.read(ctx)
	if err != nil {
		return Replacement{}, err
	}
	r := Replacement{Resumed: v.Authority.Pending && !exposed(v)}
	switch {
	case dryRun && r.Resumed:
		r.Fingerprint, err = fingerprintOf(v.Authority)
		return r, err
	case dryRun:
		return r, m.o.CheckLevel(ctx)
	case !r.Resumed:
		if err := m.begin(ctx, v); err != nil {
			return Replacement{}, err
		}
	}
	adopted, err := m.awaitAdoption(ctx, waiting)
	if err != nil {
		return Replacement{}, err
	}
	settle := meta.SettleAuthority{Generation: adopted.Generation}
	if _, err := m.o.Log.ProposeRetrying(retry.Begin(ctx, 0, nil), meta.GroupNamespace, settle); err != nil {
		return Replacement{}, err
	}
	r.Resumed = r.Resumed && adopted.Generation == v.Authority.Generation
	r.Fingerprint, err = fingerprintOf(adopted)
	return r, err
}

// read returns a view with everything that the cluster has decided so far.
func (m *Manager) read(ctx context.Context) (*view.View, error) {
	v := &view.View{}
	return v, m.o.Log.Read(retry.Begin(ctx, 0, nil), meta.GroupNamespace, v.Read)
}

// exposed reports whether a host that may have the authority's key was removed since the last replacement began.
func exposed(v *view.View) bool {
	for _, h := range v.Hosts {
		if h.RemovedAt > v.Authority.DecidedAt && listing.MayHoldAuthority(h) {
			return true
		}
	}
	return false
}

func fingerprintOf(recorded meta.Authority) (string, error) {
	a, err := authority.Parse([]byte(recorded.Certificate))
	if err != nil {
		return "", err
	}
	return a.Fingerprint().String(), nil
}

// begin has the successor of the view's authority created, by a host that is meant to have its key.
func (m *Manager) begin(ctx context.Context, v *view.View) error {
	if err := m.o.RaiseLevel(retry.Begin(ctx, 0, nil)); err != nil {
		return err
	}
	makers := slices.DeleteFunc(v.BySeniority(), func(h meta.Host) bool {
		return !v.KeepsKey(h.Disk) || h.Disk != m.o.Self && !m.o.Hears(h.Disk)
	})
	slices.SortStableFunc(makers, func(a, b meta.Host) int { return order.TrueFirst(a.Disk == m.o.Self, b.Disk == m.o.Self) })
	err := fmt.Errorf("no voter answers: %w", scstore.ErrUnreachable)
	for _, h := range makers {
		if err = m.createAt(ctx, h.Disk, v.Authority.Generation); err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

func (m *Manager) createAt(ctx context.Context, host meta.HostID, after uint64) error {
	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	if host == m.o.Self {
		return m.create(ctx, after)
	}
	_, err := m.request(ctx, host, quicnet.KindAuthority, binary.BigEndian.AppendUint64(nil, after))
	return err
}

// AnswerAuthority answers quicnet.KindAuthority.
func (m *Manager) AnswerAuthority(ctx context.Context, _ quicnet.Peer, request []byte) ([]byte, error) {
	if len(request) != generationBytes {
		return nil, fmt.Errorf("a request of %d bytes: %w", len(request), scstore.ErrInvalid)
	}
	return nil, m.create(ctx, binary.BigEndian.Uint64(request))
}

// create stores a new authority on this host, and then proposes it. A crash in between leaves a key that nothing trusts. It is no
// error if another host's authority has replaced that generation first.
func (m *Manager) create(ctx context.Context, after uint64) error {
	if self := m.o.View.Load().Hosts[m.o.Self]; !listing.MayHoldAuthority(self) {
		return fmt.Errorf("host %s is not ready to hold the authority's key: %w", self.Name, scstore.ErrBusy)
	}
	next, err := m.o.Net.NextAuthority()
	if err != nil {
		return err
	}
	failpoint.Hit("authority:created")
	op := meta.ReplaceAuthority{After: after, Certificate: string(next.Certificate())}
	result, err := m.o.Log.ProposeRetrying(retry.Begin(ctx, 0, nil), meta.GroupNamespace, op)
	if result.Code == meta.CodeStale {
		return nil
	}
	return err
}

// awaitAdoption returns the authority that all active hosts use. If a host that may have its key is removed meanwhile, that authority
// is replaced in turn.
func (m *Manager) awaitAdoption(ctx context.Context, waiting func([]Laggard)) (meta.Authority, error) {
	for began := time.Now(); ; {
		v, err := m.read(ctx)
		if err != nil {
			return meta.Authority{}, err
		}
		var laggards []Laggard
		if exposed(v) {
			err = m.begin(ctx, v)
		} else if laggards, err = m.laggards(ctx, v, time.Since(began) > usualAdoption); err == nil && len(laggards) == 0 {
			return v.Authority, nil
		}
		if err != nil {
			return meta.Authority{}, err
		}
		waiting(laggards)
		if err := pause(ctx, adoptionPeriod); err != nil {
			return meta.Authority{}, err
		}
	}
}

// laggards asks all active hosts at once which authority they use. It reports their errors only if they are overdue.
func (m *Manager) laggards(ctx context.Context, v *view.View, overdue bool) ([]Laggard, error) {
	want, err := fingerprintOf(v.Authority)
	if err != nil {
		return nil, err
	}
	hosts := append(m.others(v), v.Hosts[m.o.Self])
	list := make([]Laggard, len(hosts))
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() {
			switch r, err := m.ask(ctx, h.Disk); {
			case errors.Is(err, scstore.ErrBusy):
				list[i] = Laggard{h.Name, "it is starting"}
			case err != nil:
				list[i] = Laggard{h.Name, "it does not answer"}
			case r.Authority == want && !r.LacksKey:
			case overdue:
				list[i] = Laggard{h.Name, r.Problem}
			default:
				list[i] = Laggard{Host: h.Name}
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(list, func(l Laggard) bool { return l.Host == "" }), context.Cause(ctx)
}
