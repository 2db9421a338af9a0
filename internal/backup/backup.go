// Package backup backs VMs, volumes and the cluster's settings up to targets, and restores them. Package archive has the
// format, and package target the storage.
//
//	registry, targets             the targets in the log, and the API's calls about them
//	relocation, removed           a target that has moved, and one that is added again
//	policy, policies, compare     which policy holds for what, and what changes that
//	subject, record               what is backed up to one target, and what the log keeps about that
//	follower, job                 at the owner: when a backup is due, and when it is late
//	attempt, resume, retention    one backup, and the removal of old ones
//	now, status                   the API's calls that ask the owners
//	catalog, verify, remove       the API's calls that ask the targets
//	patrol, verdict, damage       scheduled verifications, and what the log keeps of any verification
//	bookmark, strikes             how far a verification has come, and what a full target could not record
//	choose, meant, descent        which backup a name means
//	restore, sources, unreadable  a live restore, and the blocks that it still needs
//	unfinished                    a restore that a crash has interrupted
//	settings, setting, takeover   accounts, projects, networks and policies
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
	"fmt"
	"log/slog"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/annex"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/blueprint"
	"scstore/internal/backup/target"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/control/problem"
	"scstore/internal/network"
	"scstore/internal/storage/replica"
)

// Options are the options of New, which calls none of them.
type Options struct {
	Here     meta.HostID
	Log      control.Membership
	History  History
	Disks    Disks
	Blocks   *block.Store
	Networks Networks
	Hosts    Hosts
	// Creating returns the names of the VMs and volumes that this host is creating.
	Creating func() []string
	// Settle returns when what the mount has written to a file is in its volume.
	Settle func(ctx context.Context, file scstore.VolumeID) error
	// MakeFolder returns a folder, which it creates if necessary. The path ends with a slash.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
	Dir        string       // of this host's store
	Guard      target.Guard // may be nil
	Tell       func(context.Context, api.Event)
	Problems   *problem.Board
	Logger     *slog.Logger

	// The simulation of this package replaces these.
	wallClock   func() time.Time
	openStore   func(target.Config, *target.Meter) (target.Store, error)
	plant       archive.Plant
	eagerDrafts bool
}

// History seals VMs and volumes. history.Sealer is one, and says more about the methods.
type History interface {
	Now() time.Time
	Seal(ctx context.Context, f *family.Family, keep func(replica.Recording) error) error
}

// Networks has the ports of VMs. *network.Networks is one, and says more about the methods.
type Networks interface {
	blueprint.Networks
	Cards(volumes ...scstore.VolumeID) ([]network.Card, error)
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
	st := &state{Options: o, families: family.Finder{Log: o.Log}}
	st.policies = policy.NewStore(policy.Log{Log: o.Log, MakeFolder: o.MakeFolder}, meta.TagBackup, decodePolicies)
	st.claims = &claims{state: st, held: map[string]bool{}}
	st.targets = &registry{state: st, open: map[string]*place{}}
	catalog := &Catalog{st, make(chan struct{}, MaxSearches)}
	follower, sources := newFollower(st, catalog), newSources(st)
	restorer := &Restorer{st, catalog, &orders{state: st}}
	calls := Calls{&Targets{st}, &Policies{st}, &Trigger{st, follower}, &Reporter{st, follower, sources}, catalog, restorer}
	return &Parts{calls, follower, sources}
}

// Tasks returns the work in the background. It is called once.
func (p *Parts) Tasks() []control.Runnable {
	return append(p.Follower.tasks(), p.Sources.task(), p.orders.task())
}

// Folders returns the locations of the targets that are folders. It contacts none.
func (p *Parts) Folders() (paths []string) {
	for _, target := range p.Follower.targets.sorted() {
		if target.IsFolder() {
			paths = append(paths, target.URL)
		}
	}
	return paths
}

// Close closes the connections to the targets, after the tasks have ended.
func (p *Parts) Close() { p.Follower.targets.close() }

const (
	// currentTimeout is how long a listing waits for the latest decisions, and for another host.
	currentTimeout = 3 * time.Second
)

// state is what all parts share.
type state struct {
	Options
	targets  *registry
	claims   *claims
	families family.Finder
	policies *policy.Store[byTarget]
}

// view reads a group as this host has applied it.
func (st *state) view(g meta.GroupID, f func(*meta.State)) { control.View(st.Log, g, f) }

// look tries to learn the latest decisions, and reports whether it has.
func (st *state) look(ctx context.Context) bool {
	soon, cancel := context.WithTimeout(retry.Look(ctx), currentTimeout)
	defer cancel()
	return control.CatchUp(soon, st.Log) == nil
}

func (st *state) propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return st.Log.Propose(retry.Begin(ctx, control.ProposeTimeout, nil), g, op)
}

func (st *state) clusterID() (id string) {
	st.view(meta.GroupNamespace, func(s *meta.State) { id = s.Cluster().ID.String() })
	return id
}

// entryVersion returns the version of an entry of the annex; 0 if there is none.
func (st *state) entryVersion(key string) (version uint64) {
	st.view(meta.GroupNamespace, func(s *meta.State) { version = s.Annex().Entry(key).Version })
	return version
}

// decode reads stored JSON. The empty text is the zero value. Errors: ErrVersion, since the log keeps its bytes intact.
func decode[T any](text string) (value T, err error) {
	if text == "" {
		return value, nil
	}
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		var none T
		return none, fmt.Errorf("this release cannot read a record of the backups: %v: %w", err, scstore.ErrVersion)
	}
	return value, nil
}

// readEntry reads an entry of the annex. It returns the zero value if there is none. Errors: those of decode.
func readEntry[T any](st *state, key string) (value T, version uint64, err error) {
	var e annex.Entry
	st.view(meta.GroupNamespace, func(s *meta.State) { e = s.Annex().Entry(key) })
	value, err = decode[T](e.Value)
	return value, e.Version, err
}

// entry is readEntry for callers that only show an entry, or do less without it. Those who replace one use readEntry.
func entry[T any](st *state, key string) (value T, version uint64) {
	value, version, err := readEntry[T](st, key)
	if err != nil {
		st.Logger.Debug("an entry of the backups is passed over", "key", key, "err", err)
	}
	return value, version
}

// putEntry replaces an entry of the annex, or removes it if the value is nil. Errors: ErrBusy if it has another version.
func putEntry[T any](ctx context.Context, st *state, key string, version uint64, value *T) error {
	op := annex.Put{Key: key, Version: version}
	if value != nil {
		op.Value = encode(value)
	} else if version == 0 {
		return nil
	}
	_, err := st.propose(ctx, meta.GroupNamespace, op)
	return err
}

// changeEntry edits an entry of the annex, and again if another host has changed it meanwhile.
func changeEntry[T any](ctx context.Context, st *state, key string, edit func(*T)) error {
	const mostTries = 5
	for try := 1; ; try++ {
		value, version, err := readEntry[T](st, key)
		if err != nil {
			return err
		}
		before := encode(value)
		edit(&value)
		if encode(value) == before {
			return nil
		}
		if err := putEntry(ctx, st, key, version, &value); !errors.Is(err, scstore.ErrBusy) || try == mostTries {
			return err
		}
	}
}

// encode returns the JSON of a value that has only numbers, texts and lists.
func encode[T any](value T) string {
	text, _ := json.Marshal(value) // these types have no value that JSON cannot express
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
