package consensus

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
)

// Values of the log's engine that are fixed for the life of a folder: the library refuses
// to open it with others.
const (
	execShards  = 4
	logDBShards = 4
)

// Bounds of a Cluster.
const (
	MaxGroups       = 64       // per host; a group costs 0.4 MB and its share of ticks
	MaxInMemoryLog  = 64 << 20 // unapplied bytes per group; beyond it proposals get ErrBusy
	MaxSendQueue    = 64 << 20 // bytes queued for one host; beyond it messages are dropped and sent again
	MaxReceiveQueue = 64 << 20 // bytes queued for one group
)

// Timing of an Alone group: it elects itself in 0.4 to 1.0 s with ticks of 200 ms.
const (
	aloneHeartbeatTicks = 1
	aloneElectionTicks  = 3
)

// pollInterval is the polling interval for changes that the library does not report.
const pollInterval = 50 * time.Millisecond

var errClosed = fmt.Errorf("cluster: %w", scstore.ErrClosed)

// ClusterOptions are the options of OpenCluster.
type ClusterOptions struct {
	Cluster scstore.ClusterID // seeds every checksum, so messages of other clusters are refused
	Disk    scstore.StoreID   // this host's disk; its text is the host's address for other members
	Groups  []Group           // started by OpenCluster; Start adds more
	// Watchers follow groups from their start on. They also get what this start applies again, but no Gap
	// for the state with which it begins.
	Watchers map[scstore.GroupID]*Watcher
	// Transport creates the transport for messages. It is the library's own interface,
	// because one of ours would repeat it word for word. Its Close must wait for every
	// goroutine that calls a handler.
	Transport config.TransportFactory

	// TickInterval, HeartbeatTicks and ElectionTicks default to 200 ms, 1 and 10. A lost
	// leader is then replaced within 2 to 4 s, with round trips of up to 300 ms. Each tick
	// wakes the library for every group. With one tick for each heartbeat, the heartbeats
	// of all groups leave at the same moment. No request waits for a tick.
	TickInterval   time.Duration
	HeartbeatTicks int
	ElectionTicks  int
	// BatchDelay is how long ProposeSoon waits for further commands; 0 means 25 ms.
	BatchDelay time.Duration
	// Timeout bounds proposals, reads and changes of members; 0 means 10 s.
	Timeout time.Duration
	// SnapshotEntries is the number of entries between two snapshots of a group.
	// TrailingEntries is how many entries before the newest snapshot are kept for members
	// that lag. 0 means 10,000 and 2,000.
	SnapshotEntries, TrailingEntries int
	// PreferInterval is how often preferred disks try to take the lead; 0 means 1 s.
	PreferInterval time.Duration

	// ReserveBytes of free space are reserved for the log. With less free space, this host
	// proposes nothing that needs space; with less than half of it, nothing at all. 0 means
	// DefaultReserveBytes. Other writers on this disk must stop earlier.
	ReserveBytes int64
	// BallastBytes are reserved in a file that is deleted when less than a third of
	// ReserveBytes is free. 0 means enough for a start: that third, StartBytes, and a little
	// more for what a start writes before the log checks the free space. There is none if FS
	// is set.
	BallastBytes int64
	// StartBytes is the free space that the rest of this host needs to start.
	StartBytes int64
	// FreeBytes returns the free space; nil: ask the file system, if FS is nil.
	FreeBytes func() (int64, error)

	// Fatal ends the process with an error, because the library cannot continue and no
	// other goroutine may. It does not return. Nil: the goroutine panics. Errors:
	// ErrCorrupt.
	Fatal func(error)

	// applied, if not nil, gets the results of each entry, with the group's lock held.
	applied func(g scstore.GroupID, index uint64, results []meta.Result)

	FS         vfs.FS                // nil: the real one
	Logger     *slog.Logger          // nil discards
	Registerer prometheus.Registerer // nil: none

	// Rejoins says that the owner calls Rejoin for each Successor. A replica that was removed then counts as
	// restarting: calls get ErrBusy, not ErrNotFound.
	Rejoins bool
}

func orDefault[T comparable](value, otherwise T) T {
	var zero T
	if value == zero {
		return otherwise
	}
	return value
}

func (o ClusterOptions) withDefaults() ClusterOptions {
	o.TickInterval = orDefault(o.TickInterval, 200*time.Millisecond)
	o.HeartbeatTicks = orDefault(o.HeartbeatTicks, 1)
	o.ElectionTicks = orDefault(o.ElectionTicks, 10)
	o.BatchDelay = orDefault(o.BatchDelay, 25*time.Millisecond)
	o.Timeout = orDefault(o.Timeout, 10*time.Second)
	o.SnapshotEntries = orDefault(o.SnapshotEntries, 10_000)
	o.TrailingEntries = orDefault(o.TrailingEntries, 2_000)
	o.PreferInterval = orDefault(o.PreferInterval, time.Second)
	o.ReserveBytes = orDefault(o.ReserveBytes, DefaultReserveBytes)
	o.BallastBytes = orDefault(o.BallastBytes, o.ReserveBytes/criticalShare+o.StartBytes+startSlack)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// Validate checks the options after defaults are filled in. Errors: ErrInvalid.
func (o ClusterOptions) Validate() error {
	switch {
	case o.Cluster == (scstore.ClusterID{}) || o.Disk == (scstore.StoreID{}):
		return fmt.Errorf("cluster or disk id is zero: %w", scstore.ErrInvalid)
	case o.Transport == nil:
		return fmt.Errorf("no transport: %w", scstore.ErrInvalid)
	case o.TickInterval < time.Millisecond || o.TickInterval%time.Millisecond != 0:
		return fmt.Errorf("tick of %v, want whole milliseconds: %w", o.TickInterval, scstore.ErrInvalid)
	case o.HeartbeatTicks < 1 || o.ElectionTicks <= 2*o.HeartbeatTicks:
		return fmt.Errorf("heartbeat of %d and election of %d ticks, want more than twice as many: %w", o.HeartbeatTicks, o.ElectionTicks, scstore.ErrInvalid)
	case o.BatchDelay < 0 || o.Timeout < 2*o.TickInterval || o.PreferInterval < o.TickInterval:
		return fmt.Errorf("a time limit is below two ticks: %w", scstore.ErrInvalid)
	case o.SnapshotEntries < 1 || o.TrailingEntries < 1 || o.ReserveBytes < 0 || o.BallastBytes < 0:
		return fmt.Errorf("a count or size is negative: %w", scstore.ErrInvalid)
	}
	return nil
}

// Cluster runs this host's replicas of all groups.
//
// Concurrency: all methods are safe for concurrent use.
type Cluster struct {
	options ClusterOptions
	dir     string // absolute
	under   vfs.FS
	origin  origin
	host    *dragonboat.NodeHost
	space   *space
	synced  *synced // nil on another file system than the real one
	metrics *clusterMetrics
	logger  *slog.Logger
	begun   time.Time // reference point for durations
	deliver atomic.Pointer[raftio.MessageHandler]

	succeeded chan struct{} // see Superseded

	ctx    context.Context // ends when Close begins
	cancel context.CancelFunc
	loops  sync.WaitGroup // the Cluster's own goroutines
	waits  sync.WaitGroup // proposals that wait for the log

	mu      sync.Mutex
	closed  bool
	calls   int           // calls into host in progress
	idle    chan struct{} // closed when calls falls to 0 after closed was set
	groups  map[scstore.GroupID]*group
	whole   bool          // all groups were started, so the log's files are complete
	leaders chan struct{} // closed and replaced at every change of a leader
	failure error
	failed  chan struct{}

	closeOnce sync.Once
	closeErr  error
}

// OpenCluster opens this host's part of the cluster's groups in the folder dir and creates
// the folder if it is missing. No other process may have it open: package host locks it.
// OpenCluster returns before the groups have leaders.
//
// Errors: ErrInvalid, also for the folder of another cluster or disk; ErrVersion;
// ErrCorrupt, also for a Group whose log is missing (see Group); ErrNoSpace.
func OpenCluster(ctx context.Context, dir string, options ClusterOptions) (*Cluster, error) {
	c, err := openCluster(ctx, dir, options.withDefaults())
	if err != nil {
		return nil, fmt.Errorf("open cluster in %q: %w", dir, err)
	}
	return c, nil
}

func openCluster(ctx context.Context, dir string, o ClusterOptions) (c *Cluster, err error) {
	if err := errors.Join(ctx.Err(), o.Validate(), refuseSettingsFiles()); err != nil {
		return nil, err
	}
	under := orDefault[vfs.FS](o.FS, vfs.Default)
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	if o.FS == nil {
		err = makeFolder(dir)
	} else {
		err = makeFolderIn(o.FS, dir)
	}
	if err != nil {
		return nil, err
	}
	guard, err := openSpace(dir, o)
	if err != nil {
		return nil, err
	}
	if err := claimFolder(under, dir, member{cluster: o.Cluster, disk: o.Disk}); err != nil {
		return nil, err
	}
	if err := dropInventory(under, dir); err != nil {
		return nil, err
	}
	c = &Cluster{
		begun: time.Now(), dir: dir, under: under, space: guard, logger: o.Logger,
		idle: make(chan struct{}), groups: map[scstore.GroupID]*group{},
		leaders: make(chan struct{}), failed: make(chan struct{}), succeeded: make(chan struct{}, 1),
	}
	rand.Read(c.origin[:])
	c.ctx, c.cancel = context.WithCancel(context.WithoutCancel(ctx))
	setRaftLogger(o.Logger, nil)
	open := &atomic.Pointer[Cluster]{}
	o.Transport = gate{TransportFactory: o.Transport, open: open, keep: c.keepHandler}
	c.options = o
	if c.host, err = c.openHost(); err != nil {
		c.cancel()
		return nil, err
	}
	setRaftLogger(o.Logger, o.Fatal)
	open.Store(c)
	c.metrics = newClusterMetrics(c, o.Registerer)
	for _, g := range o.Groups {
		if err := c.Start(ctx, g); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	c.whole = true
	c.loops.Go(c.watchSpace)
	c.loops.Go(c.prefer)
	return c, nil
}

// openHost starts the library on the right file system.
func (c *Cluster) openHost() (*dragonboat.NodeHost, error) {
	if c.options.FS != nil {
		return newHost(c.options, c.options.FS, c.dir, leaderListener{c})
	}
	c.synced = &synced{under: c.under, dir: c.dir, logs: map[string]prefix{}}
	host, err := newHost(c.options, newLogFS(c.under, c.space, c.synced), c.dir, leaderListener{c})
	if err == nil {
		err = c.synced.begin()
	}
	if err != nil && host != nil {
		host.Close()
	}
	return host, err
}

// logBufferBytes is the size of a memory table of the Raft log's database, which holds thousands of entries. Each shard keeps
// two of them for good, and at most four.
const logBufferBytes = 1 << 20

// newHost starts the library. To stop the process the library panics, also for damaged
// files while it opens them. newHost returns that as an error.
func newHost(o ClusterOptions, under vfs.FS, dir string, listener raftio.IRaftEventListener) (host *dragonboat.NodeHost, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = logPanic(cause)
		}
	}()
	log := config.GetTinyMemLogDBConfig()
	log.Shards, log.KVWriteBufferSize = logDBShards, logBufferBytes
	host, err = dragonboat.NewNodeHost(config.NodeHostConfig{
		DeploymentID:        deployment(o.Cluster),
		NodeHostDir:         dir,
		RTTMillisecond:      uint64(o.TickInterval.Milliseconds()),
		RaftAddress:         o.Disk.String(),
		EnableMetrics:       true,
		RaftEventListener:   listener,
		MaxSendQueueSize:    MaxSendQueue,
		MaxReceiveQueueSize: MaxReceiveQueue,
		Expert: config.ExpertConfig{
			TransportFactory: o.Transport,
			FS:               under,
			LogDB:            log,
			Engine: config.EngineConfig{
				ExecShards: execShards, CommitShards: execShards, ApplyShards: execShards,
				SnapshotShards: execShards, CloseShards: execShards,
			},
		},
	})
	if err == nil && host == nil {
		panic("it does not say why") // its own recovery swallows what is not an error
	}
	if err != nil {
		return nil, logPanic(err)
	}
	return host, nil
}

// logPanic converts a panic, or an error about files, of the library to an error: one of
// the system stays as it is, any other means damage.
func logPanic(cause any) error {
	err, ok := cause.(error)
	if !ok {
		err = fmt.Errorf("%v", cause)
	}
	err = fmt.Errorf("raft log: %w", err)
	if disk.Fault(err) != nil {
		return err
	}
	return lostLog(fmt.Errorf("%w: %w", err, scstore.ErrCorrupt))
}

// lostLog adds the hint for a damaged or missing log. The log is never recreated under the
// same replica id: this member would vote twice.
func lostLog(err error) error { return scstore.Hint(err, "%s", lostHint) }

const lostHint = "restore the raft directory to its state when this host last stopped; if you cannot, " + leaveHint

// enter admits a call into the library, which does not support calls after its end. The
// caller must call leave afterwards.
func (c *Cluster) enter() (leave func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, errClosed
	}
	c.calls++
	return c.leave, nil
}

func (c *Cluster) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls--
	if c.closed && c.calls == 0 {
		close(c.idle)
	}
}

// Close stops the replicas and closes the log. Waiting proposals get ErrIndeterminate.
// Closing again returns the same error.
//
// Durability: nothing is pending, because the log is durable before anything is answered.
func (c *Cluster) Close() error {
	c.closeOnce.Do(func() { c.closeErr = c.close() })
	return c.closeErr
}

func (c *Cluster) close() error {
	c.cancel()
	c.mu.Lock()
	c.closed = true
	if c.calls == 0 {
		close(c.idle)
	}
	groups := slices.Collect(maps.Values(c.groups))
	c.mu.Unlock()
	for _, g := range groups {
		g.queue.stop(errClosed)
	}
	<-c.idle
	c.loops.Wait()
	err := c.closeHost()
	if err == nil && c.synced != nil {
		err = c.synced.end()
	}
	if err == nil && c.whole && c.Failure() == nil {
		if err := writeInventory(c.under, c.dir); err != nil {
			c.logger.Warn("cannot write the inventory of the log's files", "err", err)
		}
	}
	c.waits.Wait()
	for _, g := range groups {
		g.end(errClosed)
	}
	c.metrics.unregister()
	return err
}

// closeHost closes the library, unless one of its writes waits for space. Nothing that was
// answered depends on such a write.
func (c *Cluster) closeHost() error {
	done := make(chan error, 1)
	go func() { done <- closeHost(c.host) }()
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-poll.C:
			if c.space.waiting.Load() > 0 {
				return fmt.Errorf("close raft log: %w", c.space.full(c.space.critical()))
			}
		}
	}
}

func closeHost(host *dragonboat.NodeHost) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("close raft log: %v: %w", cause, scstore.ErrPoisoned)
		}
	}()
	host.Close()
	return nil
}

// Failed returns a channel that is closed when this host must not continue: an entry was
// made by a newer version, or its history differs. Failure returns the reason. The owner of
// the Cluster then closes it and ends.
func (c *Cluster) Failed() <-chan struct{} { return c.failed }

// Failure returns why Failed is closed, or nil before that. Errors: ErrVersion, ErrCorrupt.
func (c *Cluster) Failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failure
}

func (c *Cluster) fail(err error) {
	c.mu.Lock()
	first := c.failure == nil
	if first {
		c.failure = err
		close(c.failed)
	}
	c.mu.Unlock()
	if first {
		c.logger.Error("this host must leave its groups", "err", err)
	}
}

// leaderListener receives changes of leaders from one goroutine of the library.
type leaderListener struct{ c *Cluster }

func (l leaderListener) LeaderUpdated(info raftio.LeaderInfo) {
	c := l.c
	c.mu.Lock()
	if g := c.groups[scstore.GroupID(info.ShardID)]; g != nil {
		g.leaderSince.Store(int64(time.Since(c.begun)))
		if info.LeaderID != raftio.NoLeader {
			g.term.end()
			g.term = newTerm()
		}
	}
	close(c.leaders)
	c.leaders = make(chan struct{})
	c.mu.Unlock()
	c.logger.Debug("leader changed", "group", info.ShardID, "replica", info.LeaderID, "term", info.Term)
}

// leaderChange returns a channel that is closed at the next change of any leader.
func (c *Cluster) leaderChange() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leaders
}

// group returns a started group. Errors: ErrNotFound, ErrClosed.
func (c *Cluster) group(id scstore.GroupID) (*group, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, errClosed
	}
	g := c.groups[id]
	if g == nil {
		return nil, fmt.Errorf("group %d is not here: %w", id, scstore.ErrNotFound)
	}
	return g, nil
}

// bounded returns ctx with the Cluster's time limit. It also ends when Close begins.
func (c *Cluster) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
	stop := context.AfterFunc(c.ctx, cancel)
	return ctx, func() { stop(); cancel() }
}
