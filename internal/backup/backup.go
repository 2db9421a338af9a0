// Package backup backs VMs, volumes and the cluster's settings up to targets, and restores them. Package archive has the
// format, and package target the storage.
//
//	registry, targets             the targets in the log, and the API's calls about them
//	policy, policies, rename      which policy holds for what, and what changes that
//	subject, record               what is backed up to one target, and what the log keeps about that
//	follower, job                 at the owner: when a backup is due, and when it is late
//	attempt, resume, retention    one backup, and the removal of old ones
//	now, status                   the API's calls that ask the owners
//	catalog, verify, remove       the API's calls that ask the targets
//	patrol, verdict, damage       scheduled verifications, and what the log keeps of any verification
//	choose, meant, descent        which backup a name means
//	restore, sources, unreadable  a live restore, and the blocks that it still needs
//	settings                      accounts, projects, networks and policies
//	disks, exports                the volumes of this host
//	claim                         turns among the hosts of the cluster
//	holdings                      at a host that is short of space
//
// Invariants:
//
//	I1 The owner of a VM or a volume writes and prunes its backups, and the leader of the namespace those of the settings.
//	I2 The log keeps the positions of the newest backup, so any owner can send only the changes. They give way to guests.
//	I3 A policy deletes only backups that the log of this cluster knows to be its own.
//	I4 No request goes to a target for something that has not changed, but to renew an Object Lock, to repeat a
//	   pruning that has failed, or for the scheduled verification.
//
// Concurrency: all exported methods are safe for concurrent use.
package backup

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/annex"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/network"
	"scstore/internal/storage/history"
	"scstore/internal/storage/replica"
)

// Options are the options of New, which calls none of them.
type Options struct {
	Here     meta.HostID
	Log      history.Membership
	Families Families
	Disks    Disks
	Blocks   *block.Store
	Networks *network.Networks
	// Hosts is opened later, because the replicas need Sources.
	Hosts func() Hosts
	// Creating returns the names of the VMs and volumes that this host is creating.
	Creating func() []string
	// Settle returns when what the mount has written to a file is in its volume.
	Settle func(ctx context.Context, file scstore.VolumeID) error
	// MakeFolder returns a folder, which it creates if necessary. The path ends with a slash.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
	Dir        string // of this host's store
	Tell       func(context.Context, api.Event)
	Logger     *slog.Logger

	// The simulation of this package replaces these.
	wallClock   func() time.Time
	openStore   func(target.Config, *target.Meter) (target.Store, error)
	plant       archive.Plant
	eagerDrafts bool
}

// Families finds VMs and volumes, and seals them. history.Families is one, and says more about the methods.
type Families interface {
	Of(id scstore.VolumeID, g meta.GroupID) (history.Family, bool)
	Named(name string, of api.Subject) (history.Family, error)
	With(of func(*meta.State) []scstore.VolumeID) []history.Family
	CheckFolder(name string) error
	ProjectID(name string) string
	CatchUp(ctx context.Context) error
	AwaitCurrent(ctx context.Context) bool
	Version() uint64
	Now() time.Time
	Seal(ctx context.Context, of history.Family, keep func(replica.Recording) error) error
}

// Hosts reaches the other hosts. *peers.Hosts is one, and says more about the methods.
type Hosts interface {
	Silent() map[meta.HostID]bool
	Client(ctx context.Context, host meta.HostID) (*api.Client, error)
}

// Calls has the API's calls.
type Calls struct {
	*Targets
	*Policies
	*Trigger
	*Reporter
	*Catalog
	*Restorer
}

var _ api.Backups = Calls{}

// Parts has the parts of this package, connected.
type Parts struct {
	Calls
	Follower *Follower
	Sources  *Sources
}

// New returns the parts of a host.
func New(o Options) *Parts {
	if o.wallClock == nil {
		o.wallClock, o.openStore = wallclock.Now, target.Open
	}
	st := &state{Options: o}
	st.claims = &claims{state: st, held: map[string]bool{}}
	st.targets = &registry{state: st, open: map[string]*place{}}
	catalog := &Catalog{st, make(chan struct{}, MaxSearches)}
	follower := &Follower{state: st, patrol: patrol{catalog: catalog}, jobs: map[jobKey]*job{}}
	sources := &Sources{state: st, open: map[scstore.VolumeID]*source{}}
	return &Parts{Calls{&Targets{st}, &Policies{st}, &Trigger{st, follower}, &Reporter{st, follower, sources}, catalog, &Restorer{st, catalog}}, follower, sources}
}

const (
	// proposeTimeout limits a proposal in the background. A later round repeats it.
	proposeTimeout = 10 * time.Second
	// currentTimeout is how long a listing waits for the latest decisions, and for another host.
	currentTimeout = 3 * time.Second
)

// state is what all parts share.
type state struct {
	Options
	targets  *registry
	claims   *claims
	policies atomic.Pointer[policyTable]
}

// view reads a group as this host has applied it. That only fails when the host ends.
func (st *state) view(g meta.GroupID, f func(*meta.State)) { _ = st.Log.View(g, f) }

// look tries to learn the latest decisions, and reports whether it has.
func (st *state) look(ctx context.Context) bool {
	soon, cancel := context.WithTimeout(retry.Look(ctx), currentTimeout)
	defer cancel()
	return st.Families.CatchUp(soon) == nil
}

func (st *state) propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return st.Log.Propose(retry.Begin(ctx, proposeTimeout, nil), g, op)
}

func (st *state) clusterID() (id string) {
	st.view(meta.GroupNamespace, func(s *meta.State) { id = s.Cluster().ID.String() })
	return id
}

// entry reads an entry of the annex, which is JSON. It returns the zero value if there is none.
func entry[T any](st *state, key string) (value T, version uint64) {
	var e annex.Entry
	st.view(meta.GroupNamespace, func(s *meta.State) { e = s.Annex().Entry(key) })
	_ = json.Unmarshal([]byte(e.Value), &value) // as above
	return value, e.Version
}

// putEntry replaces an entry of the annex, or removes it if the value is nil. Errors: ErrBusy if it has another version.
func putEntry[T any](ctx context.Context, st *state, key string, version uint64, value *T) error {
	op := annex.Put{Entry: annex.Entry{Key: key, Version: version}}
	if value != nil {
		op.Value = encode(value)
	} else if version == 0 {
		return nil
	}
	_, err := st.propose(ctx, meta.GroupNamespace, op)
	return err
}

// changeEntry edits an entry of the annex, and again if another host has changed it meanwhile.
func changeEntry[T any](ctx context.Context, st *state, key string, edit func(*T)) (err error) {
	const mostTries = 5
	for range mostTries {
		value, version := entry[T](st, key)
		before := encode(value)
		if edit(&value); encode(value) == before {
			return nil
		} else if err = putEntry(ctx, st, key, version, &value); !errors.Is(err, scstore.ErrBusy) {
			break
		}
	}
	return err
}

// encode returns the JSON of a value that has only numbers, texts and lists.
func encode[T any](value T) string {
	text, _ := json.Marshal(value) // as above
	return string(text)
}

// turn lets a limited number of callers in.
type turn chan struct{}

func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (t turn) end() { <-t }

// sleep waits for some time, and returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func milliseconds(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

func timeOf(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

// within reports whether a name is the given one, or lies in the given folder. Everything lies in "/" and in "".
func within(name, given string) bool {
	return name == given || given == "" || isFolder(given) && strings.HasPrefix(name, strings.TrimPrefix(given, "/"))
}

func isFolder(name string) bool { return strings.HasSuffix(name, "/") }
