package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/internal/storage/replica/facts"
	"scstore/internal/storage/replica/lease"
	"scstore/internal/storage/replica/move"
	"scstore/internal/storage/replica/propose"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// The limits of a Set.
const (
	MaxJumps     = 4   // jumps at the same time
	MaxSeals     = 4   // seals by time at the same time
	MaxFills     = 4   // volumes whose missing blocks are fetched in the background
	MaxBackfills = 2   // volumes whose older snapshots are fetched in the background
	MaxServed    = 256 // requests of other hosts that are handled at the same time
	MaxOffers    = 4   // manifests among these requests: each reads the blocks that it describes

	tickInterval = 250 * time.Millisecond
	wholeTick    = 5 * time.Second // between two reviews of replicas at rest
	reviewAgain  = time.Second     // before a failed change of role is repeated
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
//	an event of the log     follow ─┐
//	a timer, 250 ms         run ────┼─ nudge ─→ Replica.review ─┬─→ the role (takeRole)
//	background work ended   wakeUp ─┘                           ├─→ proposals and reports (Proposer)
//	                                                            └─→ seals, jumps, fills (start)
//
// Two rules make this safe. A review acts on the state that this host has applied, never on the
// reply to a proposal. And every proposal can be repeated, so a later review repeats one that was
// lost.
//
// The cost is a copy of the volume's record for each review, a few microseconds. A replica with
// nothing to do or to wait for rests: the timer reviews it rarely (watch).
type Set struct {
	o       Options
	log     *slog.Logger
	facts   *facts.Keeper
	metrics *metrics
	begun   time.Time

	ctx    context.Context // ends with Close
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
	wake   chan struct{} // has a token if the next tick should come at once

	jumps, sealers, fillers, backfills, served, offers, pushes, takeovers, prefetches, flattenings chan struct{} // each has a token for each running task

	mover    *move.Mover
	proposer *propose.Proposer
	leases   *lease.Keeper
	flights  transfer.Flights
	stock    stock
	traces   trace.Folder
	tally    propagate.Tally // of all volumes

	watch   watch
	room    room
	lacking atomic.Int32 // copies here that wait for space

	unfinished []*Replica    // volumes that the last process was creating; set once
	wholeTick  time.Duration // tests set another one, before Start

	mu       sync.Mutex
	replicas map[scstore.VolumeID]*Replica
	noted    map[*Replica]bool               // those with something to show
	links    map[meta.DiskID]*propagate.Link // to hosts that asked for something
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
	tokens := func(n int) chan struct{} { return make(chan struct{}, n) }
	s := &Set{
		o: o, log: o.Logger, begun: time.Now(), wake: tokens(1),
		jumps: tokens(MaxJumps), sealers: tokens(MaxSeals), fillers: tokens(MaxFills), backfills: tokens(MaxBackfills),
		served: tokens(MaxServed), offers: tokens(MaxOffers), pushes: tokens(MaxPushes), takeovers: tokens(MaxTakeovers),
		prefetches: tokens(MaxPrefetches), flattenings: tokens(MaxFlattenings), traces: trace.Folder{Dir: o.TraceDir},
		replicas: map[scstore.VolumeID]*Replica{}, noted: map[*Replica]bool{}, watch: watch{stirred: map[*Replica]bool{}},
		links: map[meta.DiskID]*propagate.Link{}, wholeTick: wholeTick,
	}
	s.flights.Spawn = s.spawn
	s.stock.s, s.stock.unread = s, map[*Replica]bool{}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.proposer = propose.New(propose.Options{Disk: o.Disk, Boot: o.Boot, Groups: o.Groups, Log: o.Log, Logger: o.Logger, Now: s.now, Spawn: s.spawn})
	s.leases = lease.New(lease.Options{Disk: o.Disk, Log: o.Log, Now: o.LeaseClock, Renewed: s.nudge, Lapsed: s.lapsed})
	s.metrics = newMetrics(o.Registerer, s)
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	folder, err := disk.OpenDir(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	s.facts = &facts.Keeper{Disk: o.Disk, Files: folder, Notes: o.Blocks, Logger: s.log, Equal: o.FilesEqual}
	s.mover = s.newMover()
	if err := s.load(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("open replicas: %w", err), s.Close())
	}
	o.Net.Handle(quicnet.KindVolumes, s.serve)
	o.Net.Answer(quicnet.KindHolds, s.answerHolds)
	o.Net.Answer(quicnet.KindAlive, s.answerAlive)
	o.Net.Answer(quicnet.KindNewest, s.answerNewest)
	o.Net.Answer(quicnet.KindPush, s.answerPush)
	o.Net.Answer(quicnet.KindDigest, s.answerDigest)
	o.Net.Answer(quicnet.KindTrace, s.answerTrace)
	o.Net.Answer(quicnet.KindReceived, s.answerReceived)
	if err := s.continueHandOffs(); err != nil {
		return nil, errors.Join(fmt.Errorf("open replicas: %w", err), s.Close())
	}
	return s, nil
}

// load reads the facts, and opens the volumes that this host owns. A volume that can't be opened is
// put in doubt, and the others are served.
func (s *Set) load(ctx context.Context) error {
	all, err := s.facts.Recall(ctx)
	if err != nil {
		return err
	}
	for id, got := range all {
		if err := ctx.Err(); err != nil {
			return err
		}
		r, f := s.replica(id), got.Facts
		contradicted := s.contradicted(r, f)
		r.mu.Lock()
		r.facts, r.refused, r.earlier = f, f.Floor, f.Recoveries < s.o.Recoveries
		r.setGroup(f.Group)
		err := got.Doubt
		if err == nil {
			err = contradicted
		}
		if err == nil {
			err = r.load()
		}
		if err == nil && got.Rewrite {
			err = r.save()
		}
		if err != nil {
			r.inDoubt(err)
		} else if f.Creating {
			s.unfinished = append(s.unfinished, r)
		}
		r.was = r.role()
		r.mu.Unlock()
	}
	return nil
}

// load makes the facts match the table. After a crash one of them may be a step ahead. mu is held.
func (r *Replica) load() error {
	t, err := table.Find(r.set.o.Blocks, r.id)
	switch {
	case errors.Is(err, scstore.ErrNotFound):
		r.facts.Holds, r.facts.Jump, r.facts.Partial = nil, nil, scstore.Position{}
		if r.facts.Fence != 0 {
			return scstore.Hint(fmt.Errorf("volume %s is written here, and its data are gone: %w", r.id, scstore.ErrCorrupt), facts.HintDoubt)
		}
		return nil
	case err != nil:
		return err
	}
	r.table = t
	r.set.stock.add(r)
	if r.facts.Head == (scstore.Position{}) && r.facts.Fence == 0 && !r.facts.Creating { // a crash may have followed right after its creation
		if err := t.MarkBeginning(); err != nil { // the next start repeats it
			r.set.log.Warn("an empty table can't be used", "volume", r.id, "err", err)
		}
	}
	r.facts.Holds = slices.DeleteFunc(r.facts.Holds, func(at scstore.Position) bool { return !t.Marked(at) })
	if at := r.facts.Partial; at != (scstore.Position{}) && !t.Marked(at) {
		r.facts.Partial = scstore.Position{}
	}
	if j := r.facts.Jump; j != nil && j.To != (scstore.Position{}) && t.Marked(j.To) {
		if j.Map { // the mark is the last step of each
			r.facts.Partial = j.To
		} else {
			r.facts.AddComplete(j.To)
		}
		r.facts.Jump = nil
	}
	if r.facts.Fence != 0 && r.facts.Jump != nil { // an interrupted rollback
		if err := r.undoRollBack(); err != nil {
			return err
		}
	}
	if r.facts.Fence != 0 && r.facts.Draining == nil {
		v, dirty, err := r.openVolume()
		if err != nil {
			return err
		}
		r.serve(v, dirty)
	}
	return nil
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
		if !s.spawn(func(ctx context.Context) { s.follow(ctx, g, w) }) {
			w.Close()
			return fmt.Errorf("start replicas: %w", errClosing)
		}
	}
	s.spawn(s.run)
	s.spawn(s.sweep)
	s.spawn(s.repairFound)
	s.spawn(s.leases.Serve)
	return nil
}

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
		if r.v != nil {
			if err := r.v.Flush(ctx); err != nil && !errors.Is(err, scstore.ErrFenced) {
				errs = append(errs, fmt.Errorf("close volume %s: %w", r.id, err))
			}
			_ = r.v.Close()
			r.v = nil
		}
		r.dropDevice(errClosing)
		r.endReaders(errClosing)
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

// take takes a token and runs f in the background, if there is one.
func (s *Set) take(tokens chan struct{}, f func(ctx context.Context)) bool {
	select {
	case tokens <- struct{}{}:
	default:
		return false
	}
	if s.spawn(func(ctx context.Context) {
		defer func() { <-tokens }()
		f(ctx)
	}) {
		return true
	}
	<-tokens
	return false
}

// run ticks until the Set closes.
func (s *Set) run(ctx context.Context) {
	t := time.NewTicker(tickInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-s.wake:
		}
		for _, r := range s.awake() {
			r.nudge()
		}
		s.proposer.Report()
	}
}

// wakeUp makes the next tick come at once.
func (s *Set) wakeUp() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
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
		r = &Replica{set: s, id: id, sealing: make(chan struct{}, 1), mapping: make(chan struct{}, 1), bell: make(chan struct{}), readers: map[*device]func(){}, reads: map[scstore.Position]time.Duration{}, lent: map[scstore.Position]time.Duration{}}
		r.shown.Store(&shown{})
		r.tally.Total, r.reuse.Host, r.reuse.Index, r.reuse.Volume = &s.tally, &s.stock, &s.stock.index, id
		r.sealing <- struct{}{}
		r.mapping <- struct{}{}
		r.backfill.token = make(chan struct{}, 1)
		r.backfill.token <- struct{}{}
		s.replicas[id] = r
		s.watch.add(r)
	}
	return r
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

// awake returns the replicas that are due for a review, in any order.
func (s *Set) awake() []*Replica {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watch.next(s.replicas, s.now(), s.wholeTick)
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

// serve handles one request of another host.
func (s *Set) serve(ctx context.Context, from meta.DiskID, class quicnet.Class, stream propagate.Stream) error {
	select {
	case s.served <- struct{}{}:
		defer func() { <-s.served }()
	default:
		return fmt.Errorf("host %s asks for more than %d things at once: %w", s.o.HostName(from), MaxServed, scstore.ErrBusy)
	}
	select {
	case <-s.ctx.Done():
		return errClosing
	default:
	}
	counted := transfer.Counted{Stream: stream, Sent: s.metrics.served}
	maps := class == quicnet.ClassManifest // in all releases; copies use ClassAsync
	return propagate.Serve(ctx, counted, library{s, maps}, s.link(from))
}

// link returns the measurements of the connection to a host.
func (s *Set) link(to meta.DiskID) *propagate.Link {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.links[to]
	if l == nil {
		l = new(propagate.Link)
		s.links[to] = l
	}
	return l
}

// sweep removes the remains of volumes that this host was creating when it crashed. It first reads
// the newest state, because some of them may be complete.
func (s *Set) sweep(ctx context.Context) {
	left := map[meta.GroupID][]*Replica{}
	for _, r := range s.unfinished {
		left[r.groupID()] = append(left[r.groupID()], r)
	}
	for g, list := range left {
		for ctx.Err() == nil {
			records := map[scstore.VolumeID]meta.Record{}
			read, cancel := context.WithTimeout(ctx, propose.Timeout)
			err := s.o.Log.Read(read, g, func(st *meta.State) {
				for _, r := range list {
					if rec, ok := st.Get(r.id); ok {
						records[r.id] = rec
					}
				}
			})
			cancel()
			if err == nil {
				s.sweepGroup(g, list, records)
				break
			}
			pause(ctx, time.Second)
		}
	}
}

func (s *Set) sweepGroup(g meta.GroupID, list []*Replica, records map[scstore.VolumeID]meta.Record) {
	for _, r := range list {
		rec, ok := records[r.id]
		r.mu.Lock()
		var err error
		switch {
		case !r.facts.Creating: // this host became its owner meanwhile
		case !ok:
			s.log.Info("what a crash left of a volume is removed", "volume", r.id)
			_, err = r.forget()
		case rec.Kind == meta.KindImage || rec.Fence != 0:
			r.facts.Creating = false
			err = r.save()
		case rec.Life == meta.Live:
			s.proposer.Propose("remove"+r.id.String(), g, meta.Remove{ID: r.id})
		}
		r.mu.Unlock()
		if err != nil {
			s.log.Warn("what a crash left of a volume is still here", "volume", r.id, "err", err)
		}
	}
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
