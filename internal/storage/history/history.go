// Package history keeps the past of volumes and VMs: restore points, scheduled snapshots and the trash. Package rules
// decides what stays, the log has the records, and package replica has the data.
//
//	family      the volumes that share their points, and the policy that holds for them
//	policies    the API's calls about policies
//	timeline    the API's list of points, and the choice of one by its time
//	recorder    at the owner: makes and thins the points of what was written
//	cap         at the owner: keeps a history within its cap
//	steward     at each host: finds work that no write announces, and problems
//	schedule    at the owner: scheduled snapshots and drills
//	sweeper     at a group's leader: removes what has expired
//	holdings    at a host that is short of space: describes and drops points
//	trashholder the same for the trash
//	followers   families and moments for backups
//	label       whose a removed thing is
//
// Invariants:
//
//	I1 A point has no write from after its time.
//	I2 The owner copies a locked policy into the record of each volume (meta.MemoLock). So a volume that is renamed or
//	   detached leaves the policy only after the same delay as a change of it.
//	I3 Nothing is purged while it has a name.
//
// Concurrency: all exported methods are safe for concurrent use.
package history

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
)

// Membership is this host's part in the cluster. *cluster.Cluster is one, and says more about the methods.
type Membership interface {
	cluster.Log
	Status() cluster.Status
	Leader(g meta.GroupID) (meta.HostID, bool)
	HostName(meta.HostID) string
}

// Commands are the calls that a schedule makes, as a user would.
type Commands interface {
	CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error)
	SnapshotVM(ctx context.Context, name string, req api.SnapshotVM) (api.VMSnapshot, error)
	api.Drilling
}

// Options are the options of New, which calls none of them.
type Options struct {
	Here     meta.HostID
	Log      Membership
	Watch    func(meta.GroupID) (*consensus.Watcher, error) // is that of *cluster.Cluster
	Blocks   *block.Store
	Replicas func() replica.Recorder // the replicas are opened later, because they need the Sweeper
	// MakeFolder returns a folder, which it creates if necessary. The path ends with a slash.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
	// StoredBytes counts the data of a volume at this host that only its restore points keep.
	StoredBytes func(ctx context.Context, id scstore.VolumeID, g meta.GroupID) (int64, error)
	Tell        func(context.Context, api.Event)
	Logger      *slog.Logger
}

// Calls has the API's calls.
type Calls struct {
	*Policies
	*Timelines
}

var _ api.Histories = Calls{}

// Parts has the parts of this package, connected.
type Parts struct {
	Calls
	Recorder *Recorder
	Steward  *Steward
	Sweeper  *Sweeper
	Families Families
}

// New returns the parts of a host.
func New(o Options) *Parts {
	st, p := &state{Options: o, started: time.Now()}, &Parts{}
	p.Recorder = &Recorder{state: st, tracks: map[scstore.VolumeID]*track{}, wanted: map[scstore.VolumeID]meta.GroupID{}, wake: make(chan struct{}, 1)}
	p.Steward = &Steward{state: st, recorder: p.Recorder, wake: make(chan struct{}, 1)}
	p.Sweeper = &Sweeper{state: st, recorder: p.Recorder}
	p.Families = Families{p.Recorder}
	p.Calls = Calls{&Policies{st, p.Steward}, &Timelines{st}}
	return p
}

// proposeTimeout limits a proposal in the background. The next round repeats it.
const proposeTimeout = 10 * time.Second

// state is what all parts share.
type state struct {
	Options
	started time.Time
	table   atomic.Pointer[table]

	mu    sync.Mutex // is a leaf
	clock rules.Clock
}

// now returns the time by which something is over, and that from which a deadline is counted: see rules.Clock.
func (st *state) now() (earlier, later time.Time) {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.clock.Read(wallclock.Now(), time.Since(st.started))
}

// view reads a group as this host has applied it. That only fails when the host ends.
func (st *state) view(g meta.GroupID, f func(*meta.State)) { _ = st.Log.View(g, f) }

func allGroups() []meta.GroupID {
	return append([]meta.GroupID{meta.GroupNamespace}, cluster.VolumeGroupIDs()...)
}

// catchUp returns when this host has applied all decisions so far. Errors: ErrNoMajority.
func (st *state) catchUp(ctx context.Context) error {
	var all errgroup.Group
	for _, g := range allGroups() {
		all.Go(func() error { return st.Log.Read(ctx, g, func(*meta.State) {}) })
	}
	return all.Wait()
}

// awaitCurrent returns true once this host has caught up after its start. Until then it may see an earlier, shorter policy.
func (st *state) awaitCurrent(ctx context.Context) bool {
	for st.catchUp(retry.Begin(ctx, proposeTimeout, nil)) != nil {
		if !sleep(ctx, time.Second, nil) {
			return false
		}
	}
	return true
}

// version returns a number that grows with every change of the state.
func (st *state) version() (n uint64) {
	for _, g := range allGroups() {
		st.view(g, func(s *meta.State) { n += s.Applied() })
	}
	return n
}

func (st *state) propose(ctx context.Context, g meta.GroupID, op meta.Op) error {
	ctx, cancel := context.WithTimeout(retry.Ensure(ctx), proposeTimeout)
	defer cancel()
	result, err := st.Log.Propose(ctx, g, op)
	if err == nil {
		err = meta.Refusal(op, result)
	}
	return err
}

// dropsAtOnce is how many meta.DropPoints of any length fit into one entry of the log.
const dropsAtOnce = 16

// drop proposes some meta.DropPoints.
func (st *state) drop(ctx context.Context, g meta.GroupID, ops []meta.Op) error {
	for some := range slices.Chunk(ops, dropsAtOnce) {
		if err := st.propose(ctx, g, meta.Batch{Ops: some}); err != nil {
			return err
		}
	}
	return nil
}

// sleep waits for some time or for a signal, and returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-time.After(d):
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

func milliseconds(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
