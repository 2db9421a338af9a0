package backup

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/controltest"
	"scstore/internal/control/family"
	"scstore/internal/network"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/volumes"
)

const (
	simHost   = meta.HostID("0123456789abcdef0123456789abcdef")
	simGroup  = meta.FirstVolumes
	simBlocks = 12
)

// content is the model of a disk: the number that each block begins with. The rest of a block is zeros.
type content [simBlocks]uint64

// difference is an archive.Source.
type difference struct{ from, to content }

func (d difference) Changes(_ context.Context, start scstore.BlockIndex) (list []scstore.Piece, _ error) {
	for i := start; i < simBlocks; i++ {
		if d.from[i] != d.to[i] {
			list = append(list, scstore.Piece{First: i, Count: 1, State: scstore.PieceData})
		}
	}
	return list, nil
}

func (d difference) Read(first scstore.BlockIndex, p []byte) error {
	clear(p)
	for block := range slices.Chunk(p, scstore.BlockSize) {
		binary.BigEndian.PutUint64(block, d.to[first])
		first++
	}
	return nil
}

// notArrived is a number that no disk has.
const notArrived = 1 << 63

// arrival is a volume that is being restored.
type arrival struct {
	mu  sync.Mutex
	got content
}

func newArrival() *arrival {
	a := &arrival{}
	for i := range a.got {
		a.got[i] = notArrived
	}
	return a
}

func (a *arrival) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for block := range slices.Chunk(p, scstore.BlockSize) {
		a.got[first] = binary.BigEndian.Uint64(block)
		first++
	}
	return nil
}

func (a *arrival) ZeroBlocks(e scstore.Extent) error {
	return a.WriteBlocks(e.First, make([]byte, e.Count*scstore.BlockSize))
}

func (a *arrival) EachUnreadable(f func(scstore.Extent)) error {
	for i, number := range a.got {
		if number == notArrived {
			f(scstore.Extent{First: scstore.BlockIndex(i), Count: 1})
		}
	}
	return nil
}

func (*arrival) AdoptOverwrites(context.Context) error  { return nil }
func (*arrival) Lacks(e scstore.Extent) (uint64, error) { return e.Count, nil }
func (*arrival) Await(context.Context) error            { return nil }

// disk is a volume or an image of a simulated cluster.
type disk struct {
	name      string // empty in the trash
	head      content
	unsealed  bool
	sealed    map[scstore.Position]content
	base      scstore.VolumeID
	restoring *pendingRestore // nil unless it lacks blocks
	// line has the manifests that this volume has stored, in this cluster or before the cluster was copied.
	line    []string
	id      scstore.VolumeID
	origin  *stored          // nil unless it was restored
	moments map[int64]moment // by the times that backups give them
}

// moment is a volume as it was sealed for a backup.
type moment struct {
	name    string
	content content
}

// simCluster is a cluster of one host. Its log is the real state machine, and its disks are models.
type simCluster struct {
	name       string
	clockAhead time.Duration
	process    *process
	entries    controltest.Entries

	mu      sync.Mutex
	groups  map[meta.GroupID]*meta.State
	disks   map[scstore.VolumeID]*disk
	image   scstore.VolumeID // tells a cluster and its copies from others too
	reports uint64
	// leastKeep is the shortest retention that any of its policies has had; 0 without one.
	leastKeep time.Duration
}

var imagePosition = scstore.Position{Fence: 1, Epoch: 1}

func newSimCluster(name string, image content) *simCluster {
	c := &simCluster{name: name, groups: map[meta.GroupID]*meta.State{}, disks: map[scstore.VolumeID]*disk{}, image: newVolumeID()}
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		c.groups[g] = meta.NewGroup(g)
		c.must(g, meta.SetLevel{Level: meta.MaxLevel})
	}
	identity := meta.Cluster{Incarnation: 1}
	rand.Read(identity.ID[:])
	c.must(meta.GroupNamespace, meta.SetCluster{Cluster: identity})
	c.must(simGroup, meta.AdmitDisk{Disk: simHost, Site: "a"})
	c.must(simGroup, meta.CreateImage{ID: c.image, SizeBytes: simBlocks * scstore.BlockSize, Position: imagePosition, Digest: scstore.Digest{1}})
	c.disks[c.image] = &disk{head: image, sealed: map[scstore.Position]content{imagePosition: image}}
	return c
}

func newVolumeID() (id scstore.VolumeID) {
	rand.Read(id[:])
	return id
}

// copyAs returns what an archive of the host's folder would give.
func (c *simCluster) copyAs(name string) *simCluster {
	twin := &simCluster{name: name, groups: map[meta.GroupID]*meta.State{}, disks: map[scstore.VolumeID]*disk{}, image: c.image, reports: c.reports, leastKeep: c.leastKeep}
	c.mu.Lock()
	defer c.mu.Unlock()
	for g, s := range c.groups {
		copied, err := meta.ParseState(s.AppendTo(nil))
		if err != nil {
			panic(err)
		}
		twin.groups[g] = copied
	}
	for id, d := range c.disks {
		copied := *d
		copied.sealed, copied.line = maps.Clone(d.sealed), slices.Clone(d.line)
		copied.moments = maps.Clone(d.moments)
		twin.disks[id] = &copied
	}
	return twin
}

func (c *simCluster) apply(g meta.GroupID, op meta.Op) (meta.Result, error) {
	command := meta.Command{Op: op}
	if err := command.Validate(); err != nil {
		return meta.Result{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	result := c.groups[g].Apply(command)
	c.entries.Publish(g, consensus.Event{Command: command, Result: result})
	return result, result.Err()
}

func (c *simCluster) must(g meta.GroupID, op meta.Op) {
	if _, err := c.apply(g, op); err != nil {
		panic(fmt.Sprintf("%T: %v", op, err))
	}
}

func (c *simCluster) now() time.Time { return time.Now().Add(c.clockAhead) }

func (c *simCluster) link(id scstore.VolumeID, name string) {
	inode := scstore.Inode{ID: id, Type: scstore.FileRegular, Mode: 0o600, SizeBytes: simBlocks * scstore.BlockSize, Group: simGroup}
	c.must(meta.GroupNamespace, meta.Make{Folder: scstore.RootFolder, Name: name, Inode: inode})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disks[id].name, c.disks[id].id = name, id
}

// named returns the volume with a name; nil if there is none.
func (c *simCluster) named(name string) (scstore.VolumeID, *disk) {
	for id, d := range c.disks {
		if d.name == name {
			return id, d
		}
	}
	return scstore.VolumeID{}, nil
}

func (c *simCluster) create(name string, clone bool) {
	op, d := meta.CreateVolume{ID: newVolumeID(), SizeBytes: simBlocks * scstore.BlockSize}, &disk{unsealed: true, sealed: map[scstore.Position]content{}}
	if clone {
		op.Base, op.BasePosition = c.image, imagePosition
		d.base, d.head = c.image, c.disks[c.image].head
	}
	c.must(simGroup, op)
	c.must(simGroup, meta.OpenFence{ID: op.ID, Holder: simHost})
	c.mu.Lock()
	c.disks[op.ID] = d
	c.mu.Unlock()
	c.link(op.ID, name)
}

// remove puts a volume in the trash.
func (c *simCluster) remove(name string) {
	id, d := c.named(name)
	c.must(meta.GroupNamespace, meta.Unlink{Folder: scstore.RootFolder, Name: name})
	c.must(simGroup, meta.PutInTrash{ID: id, AtMs: 1, UntilMs: 1 << 42, Details: name})
	d.name = ""
}

func (c *simCluster) undelete(id scstore.VolumeID, name string) {
	c.must(simGroup, meta.TakeFromTrash{ID: id, AtMs: 1})
	c.link(id, name)
}

func (c *simCluster) rename(from, to string) {
	_, d := c.named(from)
	c.must(meta.GroupNamespace, meta.Rename{Folder: scstore.RootFolder, Name: from, ToFolder: scstore.RootFolder, ToName: to})
	d.name = to
}

// completeRestore records that a volume has all its blocks.
func (c *simCluster) completeRestore(id scstore.VolumeID, got content) {
	c.reports++
	c.must(simGroup, meta.Complete{Disk: simHost, Seq: c.reports, ID: id, Position: meta.Restored})
	d := c.disks[id]
	d.head, d.sealed[meta.Restored], d.restoring = got, got, nil
}

// ids returns the ids of the disks in a fixed order.
func (c *simCluster) ids() []scstore.VolumeID {
	return slices.SortedFunc(maps.Keys(c.disks), func(a, b scstore.VolumeID) int { return slices.Compare(a[:], b[:]) })
}

var errKilled = errors.New("the process was killed")

// process is one run of a cluster's host. It is the log, the history, the disks and the other hosts of its Parts.
type process struct {
	*Parts
	host     *controltest.Host
	cluster  *simCluster
	name     string
	killedAt time.Time // zero: never
	exported func(d *disk)
	warnings strings.Builder // what it has logged as a warning or an error
}

func (p *process) dead() bool { return !p.killedAt.IsZero() && time.Now().After(p.killedAt) }

// start begins a new process of the host.
func (c *simCluster) start(h *hostileTarget, name string, plant archive.Plant, exported func(*disk)) {
	p := &process{cluster: c, name: name, exported: exported, host: controltest.NewHost()}
	p.Parts = New(Options{
		Here: simHost, Log: simLog{p}, History: simHistory{p}, Disks: simDisks{p}, Hosts: noOtherHosts{}, Networks: noCards{},
		Problems: p.host.Board, Logger: slog.New(slog.NewTextHandler(&p.warnings, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Creating:   func() []string { return nil },
		Settle:     func(context.Context, scstore.VolumeID) error { return nil },
		MakeFolder: func(context.Context, string) (scstore.VolumeID, error) { return scstore.RootFolder, nil },
		Tell:       p.host.Tell,
		wallClock:  c.now, plant: plant, eagerDrafts: h.seed%2 == 0,
		openStore: func(config target.Config, _ *target.Meter) (target.Store, error) {
			return &client{hostileTarget: h, process: p, location: config.URL}, nil
		},
	})
	c.process = p
}

// noCards serves the backups of VMs without networks. It cannot restore one.
type noCards struct{ Networks }

func (noCards) Cards(...scstore.VolumeID) ([]network.Card, error) { return nil, nil }

type noOtherHosts struct{}

func (noOtherHosts) Silent() map[meta.HostID]bool { return nil }

func (noOtherHosts) Client(context.Context, meta.HostID) (*api.Client, error) {
	return nil, scstore.ErrUnreachable
}

type simLog struct{ *process }

func (l simLog) View(g meta.GroupID, f func(*meta.State)) error {
	l.cluster.mu.Lock()
	defer l.cluster.mu.Unlock()
	f(l.cluster.groups[g])
	return nil
}

func (l simLog) Watch(g meta.GroupID) (control.Watcher, error) { return l.cluster.entries.Watch(g) }

func (l simLog) Read(_ context.Context, g meta.GroupID, f func(*meta.State)) error {
	return l.View(g, f)
}

func (l simLog) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	if l.dead() {
		return meta.Result{}, errKilled
	} else if ctx.Err() != nil {
		return meta.Result{}, context.Cause(ctx)
	}
	return l.cluster.apply(g, op)
}

func (simLog) Raise(context.Context, meta.GroupID, meta.Level) (bool, error) { return true, nil }
func (simLog) TryRaise(context.Context, meta.GroupID, meta.Level) bool       { return true }
func (simLog) CheckSpace() error                                             { return nil }
func (simLog) CanRaise(context.Context, meta.Level) bool                     { return true }
func (simLog) Leader(meta.GroupID) (meta.HostID, bool)                       { return simHost, true }
func (simLog) HostName(meta.HostID) string                                   { return "a1" }

func (simLog) Status() cluster.Status {
	return cluster.Status{Hosts: []cluster.HostStatus{{Disk: simHost, Name: "a1", Here: true, Reachable: true}}}
}

type simHistory struct{ process *process }

func (f simHistory) Now() time.Time { return f.process.cluster.now() }

func (f simHistory) Seal(_ context.Context, of *family.Family, keep func(replica.Recording) error) error {
	var parts []meta.PointPart
	for _, id := range of.IDs {
		if f.process.dead() {
			return errKilled
		} else if f.process.cluster.disks[id].restoring != nil {
			return errStillRestoring
		}
		parts = append(parts, meta.PointPart{Sealed: f.seal(id)})
	}
	return keep(replica.Recording{At: f.Now(), Volumes: parts})
}

func (f simHistory) seal(id scstore.VolumeID) meta.Sealed {
	c := f.process.cluster
	d := c.disks[id]
	var record meta.Record
	_ = simLog{f.process}.View(simGroup, func(s *meta.State) { record, _ = s.Get(id) })
	at := record.Head
	if d.unsealed {
		at = scstore.Position{Fence: record.Fence, Epoch: record.Head.Epoch + 1}
		if record.Head.Fence != record.Fence {
			at.Epoch = 1
		}
		c.must(simGroup, meta.CommitEpoch{ID: id, Fence: at.Fence, Parent: record.Head, Epoch: at.Epoch})
		d.sealed[at], d.unsealed = d.head, false
	}
	if d.moments == nil {
		d.moments = map[int64]moment{}
	}
	d.moments[c.now().UnixMilli()+1] = moment{d.name, d.head}
	return meta.Sealed{ID: id, Fence: record.Fence, Position: at}
}

var errStillRestoring = fmt.Errorf("it is still being restored: %w", scstore.ErrBusy)

type simDisks struct{ process *process }

func (s simDisks) Unsealed(id scstore.VolumeID, _ scstore.Position) bool {
	return s.process.cluster.disks[id].unsealed
}

func (simDisks) Obtain(context.Context, scstore.VolumeID, scstore.Position) error { return nil }

func (s simDisks) Export(id scstore.VolumeID, at scstore.Position) (*Export, error) {
	c := s.process.cluster
	d := c.disks[id]
	if id != c.image {
		s.process.exported(d)
	}
	x := &Export{
		Source: difference{to: d.sealed[at]}, ID: id, At: at, SizeBytes: simBlocks * scstore.BlockSize, Close: func() {},
		FileLength: func() (int64, bool, error) { return 0, false, nil },
		Since: func(_ context.Context, from scstore.Position) (archive.Source, error) {
			return difference{d.sealed[from], d.sealed[at]}, nil
		},
	}
	if !d.base.IsZero() {
		x.Source, x.Base, x.BaseAt = difference{c.disks[d.base].head, d.sealed[at]}, d.base, imagePosition
	}
	return x, nil
}

func (simDisks) PermissionsOf(scstore.VolumeID, string) volumes.Permissions {
	return volumes.Permissions{}
}

func (s simDisks) CheckName(name string) error {
	if _, d := s.process.cluster.named(name); d != nil {
		return scstore.ErrExists
	}
	return nil
}

func (s simDisks) Create(_ context.Context, list []volumes.Restored) (meta.GroupID, []string, error) {
	c, v := s.process.cluster, list[0]
	if s.process.dead() {
		return 0, nil, errKilled
	}
	c.must(simGroup, meta.CreateVolume{ID: v.ID, SizeBytes: v.SizeBytes})
	c.must(simGroup, meta.BeginRestore{ID: v.ID, Holder: simHost, Source: v.Memo})
	c.disks[v.ID] = &disk{sealed: map[scstore.Position]content{}, restoring: &pendingRestore{memo: v.Memo}}
	c.link(v.ID, v.Name)
	return simGroup, []string{v.Name}, nil
}

func (simDisks) Discard(context.Context, string) error { return errors.ErrUnsupported }
func (simDisks) RemoteBlocks(scstore.VolumeID) int64   { return 0 }

func (simDisks) Reserve(context.Context, budget.Sizes, bool) (none *budget.Work, err error) {
	return none, nil
}
