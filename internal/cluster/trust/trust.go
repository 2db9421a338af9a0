// Package trust keeps this host's trust in line with the cluster's log: it learns the keys of hosts that it has missed, fetches the
// authority's key if it should have that, and adopts the authority that the log names. It also replaces the authority, and finds out
// which hosts know of a removal (docs/decisions/086-the-log-lists-the-keys.md).
//
// Invariants:
//
//   - The authority's key is never in the log. It goes only to a host whose listing says that it may have it.
//   - A host hands out the key of an authority only after it has applied the entry that names it, and so all earlier removals.
//   - Peers accept each other by their listed keys, so each host adopts a new authority by itself, at any time.
//
// Concurrency: a Manager is safe for concurrent use, except that calls of Step must not overlap. Manager.mu is a leaf.
package trust

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/listing"
	"scstore/internal/cluster/reach"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

// maxAsked is how many hosts are asked for their lists at a time.
const maxAsked = 3

// Log reads and changes the replicated state; see logclient.Client.
type Log interface {
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	ProposeRetrying(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
}

// Options are what a Manager needs.
type Options struct {
	Self       meta.HostID
	Encryption listing.Encryption // of this host's data directory
	Keys       *authority.Keys
	Net        *quicnet.Net
	View       *view.Tracker
	Refresh    func() error // updates the view from the state
	Log        Log
	Hears      func(meta.HostID) bool      // reports whether another host is connected
	CheckLevel func(context.Context) error // returns an error unless all hosts know meta.LevelAuthority
	RaiseLevel func(context.Context) error // gives the namespace that level
	Logger     *slog.Logger
}

// Manager is this host's part in all of that.
type Manager struct {
	o Options

	mu      sync.Mutex
	problem error // why the last Step has failed
	asked   int   // hosts that Inquire has asked so far
}

// New returns the Manager of a host.
func New(o Options) *Manager { return &Manager{o: o} }

// Fingerprint returns the listing that the log should have of this host.
func (m *Manager) Fingerprint() meta.Fingerprint {
	return listing.Listing{
		Key: listing.KeyOf(authority.KeyOf(m.o.Keys.Certificate().Leaf)), Own: true, Encryption: m.o.Encryption,
		MayHoldAuthority: m.o.Keys.Authority().HoldsKey() || m.o.View.Load().KeepsKey(m.o.Self),
	}.Fingerprint()
}

// KeepHostKey reports whether this host must not draw a fresh key now. It proves only its last few keys. So it waits while a member
// is away, which knows no later one, and while the log lacks the present one.
func (m *Manager) KeepHostKey() bool {
	v := m.o.View.Load()
	for _, h := range m.others(v) {
		if !m.o.Hears(h.Disk) {
			return true
		}
	}
	return !listing.HasKey(v.Hosts[m.o.Self], authority.KeyOf(m.o.Keys.Certificate().Leaf))
}

// others returns the active hosts except this one.
func (m *Manager) others(v *view.View) (list []meta.Host) {
	for _, h := range v.BySeniority() {
		if h.State == meta.HostActive && h.Disk != m.o.Self {
			list = append(list, h)
		}
	}
	return list
}

// Step adopts the authority that the log names, and fetches its key if this host should have that. Call it about once a second while
// the log has this host's Fingerprint. After an error, the next call tries again.
func (m *Manager) Step(ctx context.Context) error {
	err := m.adopt(ctx)
	if err == nil && m.lacksKey() {
		err = m.fetchKey(ctx)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.problem = err
	return err
}

// Problem returns why the last Step has failed, or nil.
func (m *Manager) Problem() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.problem
}

func (m *Manager) uses(a meta.Authority) bool {
	return a.Certificate == "" || a.Certificate == string(m.o.Keys.Authority().Certificate())
}

func (m *Manager) adopt(ctx context.Context) error {
	if m.uses(m.o.View.Load().Authority) {
		return nil
	}
	var newest meta.Authority // After a start, the view may name an authority that this host has given up already.
	if err := m.o.Log.Read(ctx, meta.GroupNamespace, func(s *meta.State) { newest = s.Authority() }); err != nil || m.uses(newest) {
		return err
	}
	if err := m.o.Refresh(); err != nil { // The key must not go to a host whose removal the view lacks.
		return err
	}
	next, err := authority.Parse([]byte(newest.Certificate))
	if err != nil {
		return err
	}
	failpoint.Hit("authority:adopting")
	if err := m.o.Net.AdoptAuthority(ctx, next); err != nil {
		return fmt.Errorf("adopt the new certificate authority: %w", err)
	}
	m.o.Logger.Info("this host uses a new certificate authority", "fingerprint", next.Fingerprint().String())
	failpoint.Hit("authority:adopted")
	return nil
}

func (m *Manager) lacksKey() bool {
	return !m.o.Keys.Authority().HoldsKey() && m.o.View.Load().KeepsKey(m.o.Self)
}

// fetchKey fetches the authority's key, so that hosts can join through this one.
func (m *Manager) fetchKey(ctx context.Context) error {
	v := m.o.View.Load()
	if !listing.MayHoldAuthority(v.Hosts[m.o.Self]) {
		return nil // The listing comes first.
	}
	var errs []error
	for _, disk := range m.KeyHolders() {
		err := m.o.Net.FetchAuthority(ctx, disk)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// KeyHolders returns the other hosts that may have the authority's key, the connected ones first.
func (m *Manager) KeyHolders() []scstore.StoreID {
	var connected, away []scstore.StoreID
	for _, store := range m.o.View.Load().KeyHolders(m.o.Self) {
		if m.o.Hears(store.Disk()) {
			connected = append(connected, store)
		} else {
			away = append(away, store)
		}
	}
	return append(connected, away...)
}

// report is the answer to quicnet.KindTrust, as JSON.
type report struct {
	Known     clusterfile.Known `json:"known"`
	Authority string            `json:"authority"`           // the fingerprint of the one that the host uses
	LacksKey  bool              `json:"lacks_key,omitempty"` // it should have that authority's key
	Problem   string            `json:"problem,omitempty"`
}

func (m *Manager) report() report {
	r := report{Known: m.o.View.Load().Known(), Authority: m.o.Keys.Authority().Fingerprint().String(), LacksKey: m.lacksKey()}
	if err := m.Problem(); err != nil {
		r.Problem = err.Error()
	}
	return r
}

// AnswerTrust answers quicnet.KindTrust.
func (m *Manager) AnswerTrust(context.Context, quicnet.Peer, []byte) ([]byte, error) {
	return json.Marshal(m.report())
}

// ask returns the report of a host, which may be this one. Errors: ErrUnreachable; ErrNotFound from an earlier release.
func (m *Manager) ask(ctx context.Context, host meta.HostID) (r report, err error) {
	if host == m.o.Self {
		return m.report(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, reach.Timeout)
	defer cancel()
	answer, err := m.request(ctx, host, quicnet.KindTrust, nil)
	if err != nil {
		return r, err
	}
	err = json.Unmarshal(answer, &r)
	return r, err
}

func (m *Manager) request(ctx context.Context, host meta.HostID, kind quicnet.Kind, payload []byte) ([]byte, error) {
	store, err := host.Store()
	if err != nil {
		return nil, err
	}
	return m.o.Net.Request(ctx, store, quicnet.ClassRaft, kind, payload)
}

// Inquire asks connected hosts for their lists if this host has refused a key since the last call. The key may be that of a host
// that has joined while this one was away. If that host leads the log, the log cannot bring the news. Call it about once a second.
func (m *Manager) Inquire(ctx context.Context) {
	if !m.o.View.TakeDoubt() {
		return
	}
	var connected []meta.Host
	for _, h := range m.others(m.o.View.Load()) {
		if m.o.Hears(h.Disk) {
			connected = append(connected, h)
		}
	}
	for range min(len(connected), maxAsked) {
		if r, err := m.ask(ctx, connected[m.nextToAsk()%len(connected)].Disk); err == nil {
			m.o.View.Tell(r.Known)
		}
	}
}

func (m *Manager) nextToAsk() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.asked++
	return m.asked
}
