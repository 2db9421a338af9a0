// Package move hands volumes over from host to host, and promotes volumes whose owner is gone.
//
// Package consensus/handoff decides the steps of a hand-off, and this package carries them out.
// It exchanges messages with the other host, proposes entries to the log, and reads the decision
// from the state that this host has applied. It never touches the data of a volume. Package
// replica does that, through the interfaces Leaving and Arriving:
//
//	Source, at the owner                     Target, at the next owner
//	------------------------------------------------------------------------------------
//	proposes the intent
//	PREPARE ------------------------------>  fetches the map and opens the volume, whose
//	        <------------------------ READY  requests wait
//	seals until little is open, freezes the
//	volume, seals the rest, writes the mark
//	RELEASE ------------------------------>  adds the last epoch to the map
//	proposes HandOff                         proposes the same HandOff
//	------------ both apply the entry that decides, and act on nothing else ------------
//	ends the connections                     serves the waiting requests
//
// An announced hand-off (announced.go) has no PREPARE. Its intent waits in the log until a client
// writes at the target, which then prepares from its own copy and sends READY.
//
// A hand-off moves one or more volumes, all of them or none. A promote (promote.go) works without
// the old owner: it revokes the owner's fence, asks the other hosts for their positions, and gives
// the volume to one of them.
//
// Each hand-off has one goroutine, which takes its steps in order. Lock order: Mover.mu, then the
// mutex of a Source or Target. A volume may call Named while it holds its own mutex, so this
// package calls no method of a volume while it holds one of these.
package move

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/verdict"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

const (
	// intentLease is the lease of an intent. It is longer than all steps before the freeze. If
	// the host is lost for good, a promote ends the intent earlier.
	intentLease = 10 * time.Minute
	// leadPatience limits the wait until one of the two hosts leads the group.
	leadPatience = 5 * time.Second
	// confirmPatience limits the wait until the new owner confirms that it owns the volumes.
	confirmPatience = 10 * time.Second
	// sendPatience is the time limit of one RELEASE. After that it is sent again.
	sendPatience = 10 * time.Second
	// maxProposals and maxSends limit how many proposals, and messages, of one kind a hand-off
	// has in flight.
	maxProposals = 4
	maxSends     = 2
)

// Decider is the cluster's log, by groups. Package consensus documents the errors.
type Decider interface {
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	ProposeAll(ctx context.Context, g meta.GroupID, ops []meta.Op) ([]meta.Result, error)
	View(g meta.GroupID, f func(*meta.State)) error
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	// Lead makes one of the disks lead the group, if none of them does.
	Lead(ctx context.Context, g meta.GroupID, disks ...meta.DiskID) error
	// PassLead gives a disk the lead of a group, if this host has it and the group prefers that disk.
	PassLead(ctx context.Context, g meta.GroupID, to meta.DiskID) error
}

// Net is the network between hosts. Package quicnet documents the errors.
type Net interface {
	Request(ctx context.Context, to meta.DiskID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error)
	Answer(kind quicnet.Kind, f func(ctx context.Context, from meta.DiskID, request []byte) ([]byte, error))
}

// Leaving is a volume that this host owns and hands over. A hand-off calls the methods from
// Commit on in this order, and only one of Resume, ServeNext and GiveUp. If that one fails, the
// next review of the volume repeats it.
type Leaving interface {
	ID() scstore.VolumeID
	Group() meta.GroupID
	SizeBytes() int64
	Synchronous() bool // flushes wait for the log and for copies
	// Join makes the volume part of a hand-off, and returns the fence under which it is written.
	// Errors: ErrBusy.
	Join(s *Source) (scstore.Fence, error)
	// Rejoin is Join after a restart, for a volume whose facts have the mark of the hand-off.
	// intact says that the volume still ends at the mark's final position.
	Rejoin(s *Source) (mark core.Draining, intact bool)

	// Commit seals the writes so far, and waits until their epoch is in the history.
	Commit(ctx context.Context) error
	// OpenBytes returns how many bytes were written since the last seal. It stops counting at
	// limit.
	OpenBytes(ctx context.Context, limit int64) (int64, error)
	// Freeze makes new requests wait, and returns when all others are answered.
	Freeze(ctx context.Context) error
	// Confirmed returns the newest position that a copy of mode sync is known to have, or zero.
	Confirmed(disk meta.DiskID) scstore.Position
	// Final seals the last writes. It returns the last epoch under this host, and the extents that
	// changed since a position.
	Final(ctx context.Context, since scstore.Position) (core.Point, []scstore.Extent, error)
	// Farewell returns what the log should apply right before the hand-off.
	Farewell() (commits []meta.Op, report []meta.AckItem)
	// Mark writes the draining mark to stable storage: from then on the hand-off is in doubt until
	// the log decides it, also after a restart. Errors: ErrFenced.
	Mark(d core.Draining) error

	Resume() error                                    // this host still owns it, under the same fence
	ServeNext() error                                 // this host still owns it, under the next fence
	GiveUp(fence scstore.Fence, to meta.DiskID) error // another host owns it
	// Leave ends the volume's part in the hand-off, if it still has one.
	Leave(s *Source)
}

// Arriving is a volume that another host hands over to this one. A hand-off calls the methods from
// FetchMap on in this order, and only one of Own and LetGo.
type Arriving interface {
	// Nearest returns the position from which an announced hand-off continues best.
	Nearest(g meta.GroupID) scstore.Position
	Synchronous() bool // flushes wait for the log and for copies
	// Join makes the volume part of a hand-off. Errors: ErrBusy, ErrFenced.
	Join(t *Target, g meta.GroupID, v message.PreparedVolume) error

	// FetchMap fetches the map of a position. It returns the position that the volume shows
	// afterwards, which is a later one if this host already had that.
	FetchMap(ctx context.Context, at scstore.Position, from meta.DiskID) (scstore.Position, error)
	// Hold opens the volume. Its requests wait until this host owns it.
	Hold(sizeBytes int64, from meta.DiskID) error
	// Land adds the last epoch, from RELEASE, to the map of a position.
	Land(v message.ReleaseVolume, at scstore.Position) error

	Own() error                              // serve it, unless the log has given it to another host since
	LetGo(t *Target, from meta.DiskID) error // the owner keeps it: undo the preparation
	// Leave ends the volume's part in the hand-off, if it still has one.
	Leave(t *Target)
}

// Options connects a Mover with its host. All fields are required.
type Options struct {
	Self     core.Self
	Groups   []meta.GroupID
	Log      Decider
	Net      Net
	Logger   *slog.Logger
	HostName func(meta.DiskID) string                        // for messages
	RTT      func(meta.DiskID) time.Duration                 // to a host, or a guess
	Now      func() time.Duration                            // of a monotonic clock
	Full     func() bool                                     // reports whether the disk is too full for another volume
	Admit    func(context.Context, []scstore.VolumeID) error // reserves the space for volumes whose maps are here
	Drop     func(meta.GroupID, meta.HandOffID)              // proposes to drop an intent, in the background
	Report   func(meta.GroupID, []meta.AckItem) meta.Ack     // numbers a report of this host
	Review   func(meta.GroupID, []scstore.VolumeID)          // makes volumes act on the applied state

	// This host's copy of a volume.
	Leaving  func(scstore.VolumeID) Leaving
	Arriving func(scstore.VolumeID) Arriving
	Doubt    func(scstore.VolumeID) error // the reason, if the volume is in doubt
	Alive    func(context.Context, scstore.VolumeID) (message.Alive, error)
	Holds    func(context.Context, message.HoldsAsk) (message.Holds, error)
	// Between returns the time between two commits, if this host applied both.
	Between func(id scstore.VolumeID, from, to scstore.Position) (time.Duration, bool)
	// Lag returns how old the oldest write after a position was, a while ago, if this host knows.
	Lag       func(id scstore.VolumeID, at scstore.Position, ago time.Duration) (time.Duration, bool)
	TakenOver func(context.Context, scstore.VolumeID, meta.GroupID) // is told of a takeover by this host
	// RenewedWithin reports whether a host with a copy has renewed its session lately.
	RenewedWithin func(meta.GroupID, meta.DiskID, time.Duration) bool
	// Hears reports whether packets of a host arrive.
	Hears func(meta.DiskID) bool
	// Successors ranks those of some hosts that may take a volume over: see verdict.Subject.
	Successors func(ctx context.Context, id scstore.VolumeID, g meta.GroupID, holders []meta.DiskID) []verdict.Successor
}

// Mover holds the hand-offs from and to this host. It is safe for concurrent use.
type Mover struct {
	o      Options
	ctx    context.Context // ends with Close
	cancel context.CancelFunc

	mu      sync.Mutex
	closed  bool
	wg      sync.WaitGroup
	sources map[meta.HandOffID]*Source
	targets map[meta.HandOffID]*Target
	taking  map[meta.HandOffID]bool // announced hand-offs for which Take has a goroutine
}

// New registers the handlers of hand-offs. Precondition: the network is not started yet.
func New(o Options) *Mover {
	m := &Mover{o: o, sources: map[meta.HandOffID]*Source{}, targets: map[meta.HandOffID]*Target{}, taking: map[meta.HandOffID]bool{}}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	o.Net.Answer(quicnet.KindPrepare, m.answerPrepare)
	o.Net.Answer(quicnet.KindRelease, m.answerRelease)
	o.Net.Answer(quicnet.KindReady, m.answerReady)
	return m
}

// Begin begins a hand-off of volumes to another host. ready is MoveOptions.Ready of package
// replica. Errors: ErrInvalid if the volumes are in several groups; ErrBusy; ErrClosed.
func (m *Mover) Begin(id meta.HandOffID, to meta.DiskID, volumes []Leaving, ready func(context.Context) error) (*Source, error) {
	s := m.newSource(id, to, volumes)
	s.ready = ready
	if err := s.join(); err != nil {
		return nil, err
	}
	steps, todo := handoff.NewSource(id, s.rtt, m.o.Now())
	if !s.begin(steps, todo) {
		return nil, fmt.Errorf("this host is closing: %w", scstore.ErrClosed)
	}
	return s, nil
}

// Continue continues a hand-off that the last process left in doubt. volumes are those whose facts
// have its draining mark. Marks come before RELEASE and the entry: if a volume of the hand-off has
// none, neither was sent, and the log may cancel it safely. Errors: ErrCorrupt.
func (m *Mover) Continue(id meta.HandOffID, to meta.DiskID, volumes []Leaving) error {
	s := m.newSource(id, to, volumes)
	restart := handoff.Resumed
	for _, v := range s.volumes {
		d, intact := v.Rejoin(s)
		if !handoff.IsAnnounced(id) || !intact || !slices.Equal(d.Volumes, s.ids()) {
			restart = handoff.Restarted
		}
		if d.To != to || v.Group() != s.group {
			return fmt.Errorf("volume %s: hand-off %s to %s and to %s: %w", v.ID(), id, to, d.To, scstore.ErrCorrupt)
		}
		s.finals = append(s.finals, d.Final)
		s.fences = append(s.fences, d.Fence)
	}
	steps, todo := restart(id, s.coreFinals(), s.rtt, m.o.Now())
	s.begin(steps, todo)
	m.o.Logger.Warn("hand-off in doubt after a restart", "hand_off", id, "to", to, "volumes", len(volumes))
	return nil
}

// Alive asks a host whether it owns a volume. Errors: ErrUnreachable and others of the network;
// ErrCorrupt if the volume is in doubt there.
func (m *Mover) Alive(ctx context.Context, disk meta.DiskID, id scstore.VolumeID) (message.Alive, error) {
	if disk == m.o.Self.Disk {
		return m.o.Alive(ctx, id)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second+4*m.o.RTT(disk))
	defer cancel()
	b, err := m.o.Net.Request(ctx, disk, quicnet.ClassRaft, quicnet.KindAlive, message.AliveAsk{Volume: id}.AppendTo(nil))
	if err != nil {
		return message.Alive{}, err
	}
	return message.ParseAlive(b)
}

// awaitOwner polls a host until it serves a volume under a fence above the old one, for at most confirmPatience. The
// log makes a host the owner before that host has applied the entry. Until then its clients would get a read-only copy.
func (m *Mover) awaitOwner(ctx context.Context, disk meta.DiskID, id scstore.VolumeID, old scstore.Fence) (owner message.Alive, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, confirmPatience)
	defer cancel()
	ok = retry.Until(ctx, confirmPatience, func() bool {
		answer, err := m.Alive(ctx, disk, id)
		if err != nil || !answer.Owns || answer.Fence <= old {
			return false
		}
		owner = answer
		return true
	})
	return owner, ok
}

// Review makes the hand-offs of a group read the applied state. It also drops intents of this host
// that have no Source, because the host restarted since. Those of announced hand-offs stay.
func (m *Mover) Review(g meta.GroupID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.sources {
		if s.group == g {
			s.read()
		}
	}
	for _, t := range m.targets {
		if t.group == g {
			t.read()
		}
	}
	var intended []meta.Move
	if err := m.o.Log.View(g, func(st *meta.State) { intended = st.Moves() }); err != nil {
		return // the volumes' reviews say so
	}
	for _, move := range intended {
		if move.From == m.o.Self.Disk && m.sources[move.ID] == nil && !handoff.IsAnnounced(move.ID) {
			m.o.Drop(g, move.ID)
		}
	}
}

// Close ends all work on hand-offs and waits for its end. A hand-off in doubt stays in doubt, and
// the next process continues it.
func (m *Mover) Close() {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	m.cancel()
	m.wg.Wait()
}

// start runs f in a goroutine that Close joins. It returns false if Close was called.
func (m *Mover) start(f func(ctx context.Context)) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return false
	}
	m.wg.Go(func() { f(m.ctx) })
	return true
}

// some runs f as start does, unless limit calls with the same counter are running.
func (m *Mover) some(busy *atomic.Int32, limit int32, f func(ctx context.Context)) {
	if busy.Add(1) > limit || !m.start(func(ctx context.Context) {
		defer busy.Add(-1)
		f(ctx)
	}) {
		busy.Add(-1)
	}
}

// entryPatience is the time limit of one proposal of the deciding entry. The entry is proposed
// again at an interval, with at most maxProposals in flight. With this limit a proposal that went
// to a dead leader ends in time for the next one, so a new leader gets the entry within an
// interval.
func entryPatience(rtt time.Duration) time.Duration {
	return maxProposals * max(2*rtt, handoff.MinProposeInterval)
}

// sorted returns volumes by rising id.
func sorted(volumes []Leaving) []Leaving {
	return slices.SortedFunc(slices.Values(volumes), func(a, b Leaving) int {
		x, y := a.ID(), b.ID()
		return slices.Compare(x[:], y[:])
	})
}

// together runs a step for each of n volumes at the same time, so that they share round trips and syncs of the disk. It
// returns the first error.
func together(n int, step func(i int) error) error {
	var all errgroup.Group
	for i := range n {
		all.Go(func() error { return step(i) })
	}
	return all.Wait()
}
