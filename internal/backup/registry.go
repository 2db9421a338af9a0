package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
)

// The limits of targets. The last three hold for each host and target. First backups have their own, because they may take
// hours and must not delay the others.
const (
	MaxTargets      = 16
	MaxFirstBackups = 2
	MaxLaterBackups = 6
	MaxPrunings     = 2
)

// targetsKey is the entry of the annex with a list of targetRecord.
const targetsKey = "backup/targets"

// targetRecord is a target as the log has it. It is stored as JSON, so the names of its fields there must not change.
type targetRecord struct {
	Name string `json:"name"`
	// ID is random, so a later target of this name is another one.
	ID string `json:"id"`
	target.Config
	Key            archive.Key `json:"key"`
	LockMs         int64       `json:"lock_ms,omitempty"`
	BytesPerSecond int64       `json:"bytes_per_second,omitempty"`
	// Identity is that of archive.Options. It is empty if the target could not be written, or was added by release 0.4.
	Identity string `json:"identity,omitempty"`
	// DefaultRetentionMs is how long the bucket locks objects that are stored without a lock.
	DefaultRetentionMs int64 `json:"default_retention_ms,omitempty"`
	ReadOnly           bool  `json:"read_only,omitempty"`
	// VerifyEveryMs is the time between scheduled verifications. 0 is DefaultVerifyEvery, and a negative one is never.
	VerifyEveryMs int64 `json:"verify_every_ms,omitempty"`
	AddedAtMs     int64 `json:"added_at_ms,omitempty"` // 0 if release 0.4 has added it
	Moves         int   `json:"moves,omitempty"`       // counts its changes of location, each of which ends all locks
}

// verifyEveryMs returns 0 if the target is not verified on a schedule.
func (t *targetRecord) verifyEveryMs() int64 {
	if t.VerifyEveryMs < 0 || t.ReadOnly {
		return 0
	}
	return cmp.Or(t.VerifyEveryMs, DefaultVerifyEvery.Milliseconds())
}

func (st *state) describeTarget(t *targetRecord) api.BackupTarget {
	out := api.BackupTarget{
		Name: t.Name, URL: t.URL, Endpoint: t.Endpoint, KeyID: t.Key.ID(), LockMs: t.LockMs, BytesPerSecond: t.BytesPerSecond, ReadOnly: t.ReadOnly, VerifyEveryMs: t.verifyEveryMs(),
	}
	if atMs := st.verdictOn(t).AtMs; atMs != 0 {
		out.VerifiedAt = new(timeOf(atMs))
	}
	return out
}

// place is an open target. It never changes; a change of the record gives a new one.
type place struct {
	targetRecord
	*archive.Archive
	*usage
	store target.Store
}

// usage is this host's use of a target, which outlasts changes of its record.
type usage struct {
	meter                 *target.Meter
	first, later, pruning turn
}

func newUsage() *usage {
	return &usage{meter: target.NewMeter(), first: make(turn, MaxFirstBackups), later: make(turn, MaxLaterBackups), pruning: make(turn, MaxPrunings)}
}

// openPlace opens a target that has an archive. u is nil unless this host has used it before.
func (st *state) openPlace(record targetRecord, u *usage) (*place, error) {
	return st.openAt(record, archive.Landmark(record.Key, record.Identity), u)
}

func (st *state) openAt(record targetRecord, landmark string, u *usage) (*place, error) {
	if u == nil {
		u = newUsage()
	}
	u.meter.Cap(record.BytesPerSecond)
	config := record.Config
	config.Landmark, config.Guard = landmark, st.Guard
	store, err := st.openStore(config, u.meter)
	if err != nil {
		return nil, err
	}
	if record.ReadOnly {
		store = target.ReadOnly(store)
	}
	claim := func(ctx context.Context, name string) (func(), error) { return st.claims.claim(ctx, record.ID, name) }
	o := archive.Options{
		Identity: record.Identity, Claim: claim, Strikes: strikes{st, record.ID}, Plant: st.plant, EagerDrafts: st.eagerDrafts,
	}
	return &place{record, archive.Open(store, record.Key, o), u, store}, nil
}

// failed names the target in an error, unless that is nil.
func (p *place) failed(err error) error {
	if err != nil {
		return fmt.Errorf("target %s: %w", p.Name, err)
	}
	return nil
}

// registry has the targets as this host has applied them.
type registry struct {
	state *state

	mu      sync.Mutex
	version uint64
	open    map[string]*place // is replaced, and never changed
}

// all returns the targets by name.
func (r *registry) all() map[string]*place {
	version := r.state.entryVersion(targetsKey)
	r.mu.Lock()
	defer r.mu.Unlock()
	if version == r.version {
		return r.open
	}
	records, version := entry[[]targetRecord](r.state, targetsKey)
	next := map[string]*place{}
	for _, record := range records {
		if old := cmp.Or(r.open[record.Name], &place{}); old.targetRecord == record {
			next[record.Name] = old
		} else if p, err := r.state.openPlace(record, old.usage); err == nil {
			next[record.Name] = p
		} else {
			r.state.Logger.Error("a backup target cannot be used", "target", record.Name, "err", err)
		}
	}
	r.open, r.version = next, version
	return next
}

// named returns a target. Errors: ErrNotFound.
func (r *registry) named(name string) (*place, error) {
	if p := r.all()[name]; p != nil {
		return p, nil
	}
	return nil, scstore.Hint(fmt.Errorf("backup target %.64q: %w", name, scstore.ErrNotFound), "list the targets with scstore backup target ls; an admin adds one with scstore backup target add")
}

// writable returns a target that this cluster may change. Errors: ErrNotFound, ErrReadOnly.
func (r *registry) writable(name string) (*place, error) {
	p, err := r.named(name)
	if err == nil && p.ReadOnly {
		return nil, p.failed(target.ErrReadOnly)
	}
	return p, err
}

// sorted returns all targets in the order of their names.
func (r *registry) sorted() []*place {
	return slices.SortedFunc(maps.Values(r.all()), func(a, b *place) int { return strings.Compare(a.Name, b.Name) })
}

// chosen returns one target, or all for the empty name. Errors: ErrNotFound, also if there is none.
func (r *registry) chosen(name string) ([]*place, error) {
	if name != "" {
		p, err := r.named(name)
		return []*place{p}, err
	} else if list := r.sorted(); len(list) > 0 {
		return list, nil
	}
	return nil, scstore.Hint(fmt.Errorf("the cluster has no backup target: %w", scstore.ErrNotFound), "ask an admin to add a target with scstore backup target add")
}

func (r *registry) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.open {
		p.store.Close()
	}
}
