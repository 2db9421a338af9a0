// Package history keeps the past of volumes and VMs: restore points, scheduled snapshots and the trash. Package rules
// decides what stays, the log has the records, and package replica has the data.
//
//	resolve     the policy that holds for a family
//	policies    the API's calls about policies
//	former      keeps what exists under a policy that a volume has lost in passing
//	timeline    the API's list of points, and the choice of one by its time
//	recorder    at the owner: makes and thins the points of what was written
//	cap         at the owner: keeps a history within its cap
//	reconcile   at each host: finds work that no write announces, and problems
//	locks       at the owner: copies locked policies into the volumes
//	schedule    at the owner: scheduled snapshots and drills
//	sweeper     at a group's leader: removes what has expired
//	holdings    at a host that is short of space: describes and drops points
//	trashholder the same for the trash
//	sealer      moments for backups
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
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
)

// Replicas seals the volumes of this host. replica.Recorder is one, and says more about the methods.
type Replicas interface {
	Record(ctx context.Context, previous map[scstore.VolumeID]scstore.Position) (replica.Recording, error)
	TakeWritten() map[scstore.VolumeID]meta.GroupID
	Unsealed(id scstore.VolumeID, at scstore.Position) bool
}

// Meter counts stored data. *volumes.Meter is one.
type Meter interface {
	// HistoryBytes counts the data of a volume at this host that only its restore points keep.
	HistoryBytes(ctx context.Context, id scstore.VolumeID, g meta.GroupID) (int64, error)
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
	Log      control.Membership
	Watch    func(meta.GroupID) (control.Watcher, error)
	Blocks   *block.Store
	Replicas Replicas
	// MakeFolder returns a folder, which it creates if necessary. The path ends with a slash.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
	Tell       func(context.Context, api.Event)
	Logger     *slog.Logger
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
	Sweeper  *Sweeper
	Sealer   Sealer
}

// New returns the parts of a host. Attach has to follow.
func New(o Options) *Parts {
	st := &state{Options: o, started: time.Now(), families: family.Finder{Log: o.Log}}
	st.policies = policy.NewStore(policy.Log{Log: o.Log, MakeFolder: o.MakeFolder}, meta.TagHistory, decodeSetting)
	recorder := newRecorder(st)
	return &Parts{Calls{&Policies{st}, &Timelines{st}}, recorder, &Sweeper{state: st, recorder: recorder}, Sealer{recorder}}
}

// Attach connects the meter of the volumes, which are built on these parts. It is called once, before the tasks run.
func (p *Parts) Attach(meter Meter) { p.Recorder.meter = meter }

// state is what all parts share.
type state struct {
	Options
	started  time.Time
	families family.Finder
	policies *policy.Store[rules.Setting]
	meter    Meter

	mu    sync.Mutex // is a leaf
	clock rules.Clock
}

// now returns the time by which something is over, and that from which a deadline is counted: see rules.Clock.
func (st *state) now() (earlier, later time.Time) {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.clock.Read(wallclock.Now(), time.Since(st.started))
}

// view reads a group as this host has applied it.
func (st *state) view(g meta.GroupID, f func(*meta.State)) { control.View(st.Log, g, f) }

// ownedFamily returns the family with a key, if policies apply to it and this host owns it.
func (st *state) ownedFamily(key family.Key) (family.Family, bool) {
	f, ok := st.families.Of(key)
	return f, ok && f.Key() == key && f.InUse() && f.Owner == st.Here
}

func (st *state) propose(ctx context.Context, g meta.GroupID, op meta.Op) error {
	return control.Propose(ctx, st.Log, g, op)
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

func milliseconds(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
