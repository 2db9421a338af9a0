package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/facts"
	"scstore/internal/storage/replica/lease"
	"scstore/internal/storage/replica/move"
	"scstore/internal/storage/replica/owner"
	"scstore/internal/storage/replica/propose"
	"scstore/internal/storage/replica/stock"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
	"scstore/propagate"
)

// The limits of a Set.
const (
	MaxJumps      = transfer.MaxJumps      // volumes that fetch their next position at the same time
	MaxFills      = transfer.MaxFills      // volumes whose missing blocks are fetched in the background
	MaxBackfills  = transfer.MaxBackfills  // volumes whose older snapshots are fetched in the background
	MaxPrefetches = transfer.MaxPrefetches // volumes that are fetched in the order of a trace
	MaxSeals      = 4                      // seals by time at the same time
	MaxServed     = 256                    // requests of other hosts that are handled at the same time
	MaxOffers     = 4                      // manifests among these requests: each reads the blocks that it describes

	closeTimeout = 30 * time.Second
	defaultRTT   = 100 * time.Millisecond
)

// errClosing ends running work when a Set closes.
var errClosing = fmt.Errorf("this host is closing: %w", scstore.ErrClosed)

// Set holds the replicas of this host. It is safe for concurrent use.
//
// The obvious way to follow a replicated log is a loop: read an entry, carry it out, read the next
// one. It fails for three reasons. An entry may need slow work, such as a sync, and all other
// volumes of the group would wait for it. The work may fail, and the log does not repeat the entry.
// And after a start the log begins with entries that are long outdated.
//
// So this host never carries out single entries. An event of the log only says which volumes to
// review. A review reads the newest state, compares it with this host's copy, and starts the
// missing work. There is one kind of review for all causes:
//
//	an event of the log     ─┐                                   ┌─→ the role (core.Next)
//	a timer, 250 ms         ─┼─ scheduleReview ─→ Replica.review ─┼─→ seals, commits, flushes (protocol.Owner)
//	background work ended   ─┘                                   └─→ what is kept and fetched (protocol.Copy)
//
// Two rules make this safe. A review acts on the state that this host has applied, never on the
// reply to a proposal. And every proposal can be repeated, so a later review repeats one that was
// lost.
//
// The cost is a copy of the volume's record for each review, a few microseconds. A replica with
// nothing to do or to wait for is idle: the timer reviews it rarely.
type Set struct {
	exports sync.Map // the open Exports, as keys

	o       Options
	log     *slog.Logger
	facts   *facts.Store
	metrics *metrics
	begun   time.Time
	written writtenVolumes

	fetchWaits    context.Context // ends with EndFetchWaits or Close
	endFetchWaits context.CancelFunc

	ctx    context.Context // ends with Close
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
	slots  struct{ seals, pushes, takeovers, flattenings, branch token } // each is held by the running tasks of its kind

	reviewer reviewer
	server   server
	creator  creator
	absences absences
	rebuilds rebuilds
	space    *budget.Budget
	unfiled  rate.Sometimes // limits the log lines about files of facts

	fetcher    *transfer.Fetcher
	hosts      transfer.Hosts
	mover      *move.Mover
	ownerHost  *owner.Host
	deviceHost *device.Host
	proposer   *propose.Proposer
	leases     *lease.Sessions
	stock      *stock.Stock
	traces     trace.Folder
	tally      propagate.Tally // of all volumes

	mu       sync.Mutex
	replicas map[scstore.VolumeID]*Replica
	noted    map[*Replica]bool // those with something to show
	watchers []Watcher
	closed   bool
}

// Open reads the facts of this host's volumes. It serves the volumes that this host owns at once,
// under their durable fences. Volumes with a hand-off in doubt wait for the log. Open sends nothing
// to other hosts; Start does. Errors: ErrInvalid, ErrCorrupt, ErrVersion.
func Open(ctx context.Context, o Options) (*Set, error) {
	if o.Disk == "" || o.Site == "" || o.Boot == 0 || o.Dir == "" || len(o.Groups) == 0 || o.Blocks == nil || o.Log == nil || o.Net == nil {
		return nil, fmt.Errorf("open replicas: an option is missing: %w", scstore.ErrInvalid)
	}
	o.setDefaults()
	s := &Set{
		o: o, log: o.Logger, begun: time.Now(), traces: trace.Folder{Dir: o.TraceDir},
		replicas: map[scstore.VolumeID]*Replica{}, noted: map[*Replica]bool{},
	}
	s.slots.seals, s.slots.pushes = make(token, MaxSeals), make(token, MaxPushes)
	s.slots.takeovers, s.slots.flattenings, s.slots.branch = make(token, MaxTakeovers), make(token, MaxFlattenings), newToken()
	s.reviewer = reviewer{s: s, wake: make(chan struct{}, 1), idleInterval: idleInterval, active: map[*Replica]bool{}}
	s.server = server{s: s, served: make(token, MaxServed), offers: make(token, MaxOffers), links: map[meta.DiskID]*propagate.Link{}}
	s.space = budget.New(budget.Options{
		Store: inventory{holder{s}}, Holders: o.Holders, CheckLog: o.CheckLogSpace, Spawn: s.spawn, Logger: o.Logger,
	})
	s.creator.s, s.absences.since, s.rebuilds.limiter = s, map[absentee]time.Duration{}, newRebuildLimiter()
	s.stock = stock.New(stock.Options{
		Blocks: o.Blocks, Net: o.Net, Projects: o.Projects, Spawn: s.spawn, Logger: o.Logger,
		Cluster: stock.Applied{Disk: o.Disk, Site: o.Site, Groups: o.Groups, View: o.Log.View},
	})
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.fetchWaits, s.endFetchWaits = context.WithCancel(s.ctx)
	s.proposer = propose.New(propose.Options{Disk: o.Disk, Boot: o.Boot, Groups: o.Groups, Log: o.Log, Logger: o.Logger, Now: s.now, Spawn: s.spawn})
	s.leases = lease.New(lease.Options{Disk: o.Disk, Log: o.Log, Now: o.LeaseClock, Renewed: s.scheduleReview, Lapsed: s.lapsed})
	s.metrics = newMetrics(o.Registerer, s)
	s.hosts = transfer.Hosts{Net: o.Net, Name: o.HostName, RTT: s.rtt, Hears: o.Hears, Received: s.metrics.received}
	s.fetcher = transfer.NewFetcher(transfer.Options{
		Spawn: s.spawn, Now: s.now, Ended: s.reviewer.wakeUp, Took: func(d time.Duration) { s.metrics.fetch.Observe(d.Seconds()) },
	})
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	folder, err := disk.OpenDir(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	s.facts = &facts.Store{Disk: o.Disk, Files: folder, Notes: o.Blocks, Logger: s.log, Equal: o.FilesEqual}
	s.unfiled.Interval = time.Minute
	s.mover, s.ownerHost, s.deviceHost = s.newMover(), s.newOwnerHost(), s.newDeviceHost()
	if err := s.load(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("open replicas: %w", err), s.Close())
	}
	s.server.register(o.Net)
	if err := s.continueHandOffs(); err != nil {
		return nil, errors.Join(fmt.Errorf("open replicas: %w", err), s.Close())
	}
	return s, nil
}

// Attach replaces the services of the options, and needs all of them. It is called before Start, and before the network
// accepts other hosts.
func (s *Set) Attach(services Services) {
	s.o.Services = services
	s.space.SetHolders(services.Holders)
}

// Start follows the log and begins to act on it. Errors: those of the log.
func (s *Set) Start() error {
	for _, g := range s.o.Groups {
		w, err := s.o.Log.Watch(g)
		if err != nil {
			return fmt.Errorf("start replicas: %w", err)
		}
		s.mu.Lock()
		s.watchers = append(s.watchers, w)
		s.mu.Unlock()
		if !s.spawn(func(ctx context.Context) { s.reviewer.follow(ctx, g, w) }) {
			w.Close()
			return fmt.Errorf("start replicas: %w", errClosing)
		}
	}
	s.spawn(s.reviewer.run)
	s.spawn(s.creator.sweep)
	s.spawn(s.space.Serve)
	s.spawn(s.repairFound)
	s.spawn(s.leases.Serve)
	return nil
}

// EndFetchWaits makes requests fail with ErrClosed instead of waiting for missing blocks, now and from now on.
// It is for a host that stops.
func (s *Set) EndFetchWaits() { s.endFetchWaits() }

// Close makes this host's writes durable, ends all work, and waits for its end. It is
// idempotent.
func (s *Set) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	watchers := s.watchers
	s.mu.Unlock()
	s.mover.Close()
	s.cancel(errClosing)
	for _, w := range watchers {
		w.Close()
	}
	s.wg.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	var errs []error
	for _, r := range s.all() {
		r.mu.Lock()
		if r.writer.volume != nil {
			if err := r.writer.volume.Flush(ctx); err != nil && !errors.Is(err, scstore.ErrFenced) {
				errs = append(errs, fmt.Errorf("close volume %s: %w", r.id, err))
			}
			r.writer.close()
		}
		r.writer.dropDevice(errClosing)
		r.readers.EndAll(errClosing)
		r.saveFile()
		r.mu.Unlock()
	}
	return errors.Join(errs...)
}

// spawn runs f in a goroutine that Close joins. It reports false if the Set is closed.
func (s *Set) spawn(f func(ctx context.Context)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.wg.Go(func() { f(s.ctx) })
	return true
}

// take runs f in the background with a token, if one is free.
func (s *Set) take(t token, f func(ctx context.Context)) bool {
	if !t.tryLock() {
		return false
	}
	started := s.spawn(func(ctx context.Context) {
		defer t.unlock()
		f(ctx)
	})
	if !started {
		t.unlock()
	}
	return started
}

// now returns the time since the start, by a monotonic clock.
func (s *Set) now() time.Duration { return time.Since(s.begun) }

// rtt returns the round trip to a host, or an estimate.
func (s *Set) rtt(disk meta.DiskID) time.Duration {
	if d := s.o.Net.RTT(disk); d > 0 {
		return d
	}
	return defaultRTT
}

// replica returns a volume's replica, and creates one if there is none.
func (s *Set) replica(id scstore.VolumeID) *Replica {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.replicas[id]
	if r == nil {
		r = newReplica(s, id)
		s.replicas[id] = r
		s.reviewer.add(r)
	}
	return r
}

// join returns a volume's replica, and sets its group if that is not known.
func (s *Set) join(id scstore.VolumeID, g meta.GroupID) *Replica {
	r := s.replica(id)
	r.group.CompareAndSwap(0, uint64(g))
	return r
}

// known returns a volume's replica. Errors: ErrNotFound.
func (s *Set) known(id scstore.VolumeID) (*Replica, error) {
	r, ok := s.lookup(id)
	if !ok {
		return nil, fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
	}
	return r, nil
}

// lookup returns a volume's replica, if there is one.
func (s *Set) lookup(id scstore.VolumeID) (*Replica, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.replicas[id]
	return r, ok
}

// all returns all replicas, by id.
func (s *Set) all() []*Replica {
	s.mu.Lock()
	list := make([]*Replica, 0, len(s.replicas))
	for _, r := range s.replicas {
		list = append(list, r)
	}
	s.mu.Unlock()
	slices.SortFunc(list, func(a, b *Replica) int { return slices.Compare(a.id[:], b.id[:]) })
	return list
}

// groupOf returns the group that a volume's record is in.
func (s *Set) groupOf(id scstore.VolumeID) (meta.GroupID, error) {
	if r, ok := s.lookup(id); ok {
		if g := r.groupID(); g != 0 {
			return g, nil
		}
	}
	for _, g := range s.o.Groups {
		found := false
		if err := s.o.Log.View(g, func(st *meta.State) { _, found = st.Get(id) }); err != nil {
			return 0, err
		}
		if found {
			return g, nil
		}
	}
	return 0, fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
}
