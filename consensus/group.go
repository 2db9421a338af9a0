package consensus

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"scstore"
	"scstore/consensus/meta"
)

// deployment is the part of a cluster's id that the library's messages carry; never 0.
func deployment(c scstore.ClusterID) uint64 { return binary.BigEndian.Uint64(c[:]) | 1 }

// ReplicaID numbers a member within its group, from 1. A number is never reused, not even
// for the same disk after it was removed: the group would expect it to remember its votes.
type ReplicaID uint64

// Group describes this host's replica of a group. Members and Join are for its first start
// only, and are ignored if its log exists. A restart must omit both, so that a lost log is
// noticed: Start then returns ErrCorrupt, and the disk has to join again under a new
// replica id. If it started with an empty log under the old id, it could vote twice.
type Group struct {
	ID      scstore.GroupID
	Replica ReplicaID
	Members map[ReplicaID]scstore.StoreID // of a new group: all of its voters, the same list on each
	Join    bool                          // the group exists, and this replica was added to it before
	// NonVoting: this replica was added by AddNonVoting, even if it was promoted since.
	NonVoting bool
	// Alone: this replica is the group's only voter. It elects itself as soon as it starts.
	// AddVoter and Promote end this state.
	Alone bool
	// End is an index that this host's log of the group is known to have reached (LogEnd),
	// or 0. A shorter log is from an older copy of the disk: this member could vote twice,
	// and contradict what it has confirmed.
	End uint64

	first *meta.State // before the first entry; nil: an empty one. See Found
}

func (g Group) validate() error {
	switch {
	case g.ID == 0 || g.Replica == 0:
		return fmt.Errorf("group %d, replica %d, want both from 1: %w", g.ID, g.Replica, scstore.ErrInvalid)
	case g.Join && len(g.Members) > 0:
		return fmt.Errorf("group %d: joins and is new: %w", g.ID, scstore.ErrInvalid)
	case g.Alone && (g.NonVoting || len(g.Members) > 1):
		return fmt.Errorf("group %d: alone with others: %w", g.ID, scstore.ErrInvalid)
	case len(g.Members) > 0 && g.NonVoting:
		return fmt.Errorf("group %d: the first members vote: %w", g.ID, scstore.ErrInvalid)
	}
	return nil
}

// group is this host's replica of one group, while it is started.
type group struct {
	c       *Cluster
	id      scstore.GroupID
	replica atomic.Uint64 // a ReplicaID; Rejoin raises it
	session *client.Session
	options Group // Alone may become false; Rejoin replaces all

	starting  sync.Mutex    // held while the replica is stopped and started again; before mu
	successor atomic.Uint64 // replace.go

	leaderSince atomic.Int64 // nanoseconds since Cluster.begun
	begun       atomic.Bool  // the state is restored from this host's newest snapshot
	restarting  atomic.Bool  // stopped briefly by restart
	joining     atomic.Bool  // the replica is new, and its log has not yet named the leader as a member
	succeeding  atomic.Bool  // campaign.go
	placed      atomic.Bool  // place.go
	nextRefresh time.Time    // only for Cluster.prefer's goroutine
	lead        lead         // the same
	preference  preference
	term        term // guarded by Cluster.mu

	queue queue

	mu        sync.RWMutex
	shown     *replica // the replica whose state View shows
	announced uint64   // Applied of the last event
	halted    error    // sticky: an entry was unreadable
	over      error    // sticky: the group was stopped
	watchers  []*Watcher
}

// Start starts this host's replica of a group. It returns once the state is restored from
// the newest snapshot. Later entries are applied when a leader announces which are decided.
//
// Errors: ErrInvalid; ErrExists if it is started; ErrCorrupt if its log is missing, or from
// an older copy (see Group); ErrNoSpace beyond MaxGroups; ErrClosed.
func (c *Cluster) Start(ctx context.Context, o Group) error {
	if err := errors.Join(ctx.Err(), o.validate()); err != nil {
		return err
	}
	if disk, ok := o.Members[o.Replica]; len(o.Members) > 0 && (!ok || disk != c.options.Disk) {
		return fmt.Errorf("group %d: replica %d is not this disk among the members: %w", o.ID, o.Replica, scstore.ErrInvalid)
	}
	g := &group{c: c, id: o.ID, options: o, term: newTerm()}
	g.replica.Store(uint64(o.Replica))
	g.queue.init(g)
	g.shown = g.newReplica()
	if w := c.options.Watchers[o.ID]; w != nil {
		w.group, g.watchers = g, []*Watcher{w}
	}
	if err := c.call(func(host *dragonboat.NodeHost) error {
		g.session = host.GetNoOPSession(uint64(o.ID))
		return nil
	}); err != nil {
		return err
	}
	c.mu.Lock()
	switch {
	case c.closed:
		c.mu.Unlock()
		return errClosed
	case c.groups[o.ID] != nil:
		c.mu.Unlock()
		return fmt.Errorf("group %d is started: %w", o.ID, scstore.ErrExists)
	case len(c.groups) >= MaxGroups:
		c.mu.Unlock()
		return fmt.Errorf("%d groups on one host: %w", MaxGroups, scstore.ErrNoSpace)
	}
	c.groups[o.ID] = g
	c.mu.Unlock()
	if err := g.start(); err != nil {
		c.forget(g)
		return fmt.Errorf("start group %d: %w", o.ID, err)
	}
	g.begun.Store(true)
	if o.Alone {
		c.loops.Go(func() { c.campaign(g) })
	}
	return nil
}

// start starts the replica in the library. The log shows whether this is its first start.
func (g *group) start() (err error) {
	leave, err := g.c.enter()
	if err != nil {
		return err
	}
	defer leave()
	defer func() {
		if cause := recover(); cause != nil { // see newHost
			err = logPanic(cause)
		}
	}()
	host := g.c.host
	members, join := map[uint64]dragonboat.Target{}, false
	placed, err := g.c.isPlaced(g.id)
	if err != nil {
		return err
	}
	if !host.HasNodeInfo(uint64(g.id), uint64(g.self())) {
		if !g.options.Join && len(g.options.Members) == 0 {
			return lostLog(fmt.Errorf("no log of replica %d: %w", g.self(), scstore.ErrCorrupt))
		}
		join = g.options.Join
		for replica, disk := range g.options.Members {
			members[uint64(replica)] = disk.String()
		}
		if err := g.c.setPlaced(g.id); err != nil { // there is no snapshot yet
			return err
		}
		placed = true
	}
	g.placed.Store(placed)
	g.joining.Store(join)
	create := func(uint64, uint64) sm.IConcurrentStateMachine { return g.newReplica() }
	if err := translate(host.StartConcurrentReplica(members, join, create, g.config())); err != nil {
		return err
	}
	return g.checkEnd(host)
}

// checkEnd refuses a log from an older copy of the disk. Errors: ErrCorrupt.
func (g *group) checkEnd(host *dragonboat.NodeHost) error {
	if g.options.End == 0 {
		return nil
	}
	log, err := host.GetLogReader(uint64(g.id))
	if err != nil {
		return fmt.Errorf("read the log's range: %w", translate(err))
	}
	if _, last := log.GetRange(); last < g.options.End {
		return lostLog(fmt.Errorf("the log of group %d ends at %d, it had reached %d: %w", g.id, last, g.options.End, scstore.ErrCorrupt))
	}
	return nil
}

// LogEnd returns the index of the last entry in this host's log of a group. Pass it as
// Group.End at a later start. Errors: ErrNotFound, ErrClosed; ErrBusy while the replica restarts.
func (c *Cluster) LogEnd(id scstore.GroupID) (uint64, error) {
	g, err := c.group(id)
	if err != nil {
		return 0, err
	}
	log, err := g.log()
	if err != nil {
		return 0, err
	}
	_, last := log.GetRange()
	return last, nil
}

// log returns a reader of the replica's log.
func (g *group) log() (log dragonboat.ReadonlyLogReader, err error) {
	err = g.c.call(func(host *dragonboat.NodeHost) (err error) {
		log, err = host.GetLogReader(uint64(g.id))
		return err
	})
	return log, g.restarts(err)
}

func (g *group) config() config.Config {
	o := g.c.options
	heartbeat, election := o.HeartbeatTicks, o.ElectionTicks
	if g.options.Alone {
		heartbeat, election = aloneHeartbeatTicks, aloneElectionTicks
	}
	return config.Config{
		ShardID:             uint64(g.id),
		ReplicaID:           uint64(g.self()),
		CheckQuorum:         true,
		PreVote:             true,
		HeartbeatRTT:        uint64(heartbeat),
		ElectionRTT:         uint64(election),
		SnapshotEntries:     uint64(o.SnapshotEntries),
		CompactionOverhead:  uint64(o.TrailingEntries),
		OrderedConfigChange: true,
		MaxInMemLogSize:     MaxInMemoryLog,
		IsNonVoting:         g.options.NonVoting,
		WaitReady:           true,
	}
}

// lengthen changes the timing of an Alone group to that of a group that spans sites. It is
// called before the group gets a second voter.
func (g *group) lengthen(ctx context.Context) error {
	g.mu.Lock()
	alone := g.options.Alone
	g.options.Alone = false
	g.mu.Unlock()
	if !alone {
		return nil
	}
	return g.restart(ctx, 0, false)
}

// restart stops the replica, pauses, and starts it again. With campaign it elects itself at once. It
// returns once there is a leader.
func (g *group) restart(ctx context.Context, pause time.Duration, campaign bool) error {
	g.starting.Lock()
	defer g.starting.Unlock()
	g.restarting.Store(true)
	defer g.restarting.Store(false)
	if err := g.stopReplica(); err != nil {
		return err
	}
	if sleep(g.c.ctx, pause) != nil {
		return errClosed
	}
	for {
		err := g.start()
		if err == nil {
			if campaign {
				g.c.campaign(g)
			}
			if err = g.awaitLeader(ctx); !errors.Is(err, scstore.ErrNotFound) {
				return err
			}
		} else if !errors.Is(err, scstore.ErrExists) { // the previous replica is still stopping
			return err
		}
		if err := sleep(g.c.ctx, pollInterval); err != nil { // not ctx: it must not stay stopped
			return errClosed
		}
	}
}

// restarts replaces the sentinel of a library error while the replica is stopped briefly:
// nothing was done, and the replica will be back.
func (g *group) restarts(err error) error {
	if g.returns() && (errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrClosed)) {
		return fmt.Errorf("group %d is restarting: %w", g.id, scstore.ErrBusy)
	}
	return err
}

// stopReplica stops the replica in the library. When the library notices a moment later
// that a replica has stopped, it stops the one that then runs under that number, too.
// stopReplica waits until that has passed.
func (g *group) stopReplica() error {
	if err := g.c.call(func(host *dragonboat.NodeHost) error {
		return host.StopReplica(uint64(g.id), uint64(g.self()))
	}); err != nil {
		return err
	}
	_ = sleep(g.c.ctx, 2*pollInterval) // Close need not wait
	return nil
}

// Stop stops this host's replica of a group and keeps its log. Waiting proposals get
// ErrIndeterminate. Errors: ErrNotFound, ErrClosed.
func (c *Cluster) Stop(id scstore.GroupID) error {
	g, err := c.group(id)
	if err != nil {
		return err
	}
	g.queue.stop(errClosed)
	err = g.stopReplica()
	c.forget(g)
	g.end(errClosed)
	return err
}

func (c *Cluster) forget(g *group) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.groups, g.id)
}

// end tells the watchers that no more events will follow.
func (g *group) end(err error) {
	g.mu.Lock()
	g.over = err
	watchers := g.watchers
	g.watchers = nil
	g.mu.Unlock()
	for _, w := range watchers {
		w.end(err)
	}
}

// groupIDs returns the started groups in ascending order.
func (c *Cluster) groupIDs() []scstore.GroupID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.groups))
}

// call makes a short call into the library and translates its error.
func (c *Cluster) call(f func(*dragonboat.NodeHost) error) error {
	leave, err := c.enter()
	if err != nil {
		return err
	}
	defer leave()
	return translate(f(c.host))
}

// View calls f with the state that this host has applied, which may lag behind the group. f
// must neither change nor keep the state. Commands wait until f returns, so f must not wait
// for anything. Errors: ErrNotFound; ErrVersion or ErrCorrupt if the group is halted here;
// ErrClosed.
func (c *Cluster) View(id scstore.GroupID, f func(*meta.State)) error {
	g, err := c.group(id)
	if err != nil {
		return err
	}
	return g.view(f)
}

// TryView is View for a caller that may hold any lock, such as a logger. It does not wait, and reports false if the state
// is being changed or cannot be read.
func (c *Cluster) TryView(id scstore.GroupID, f func(*meta.State)) bool {
	if !c.mu.TryLock() {
		return false
	}
	g := c.groups[id]
	c.mu.Unlock()
	if g == nil || !g.mu.TryRLock() {
		return false
	}
	defer g.mu.RUnlock()
	if g.halted == nil {
		f(g.shown.state)
	}
	return g.halted == nil
}

func (g *group) view(f func(*meta.State)) error {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.halted != nil {
		return g.halted
	}
	f(g.shown.state)
	return nil
}

// Read is a linearizable View: the state includes everything that was answered before the
// call, anywhere in the cluster. It costs a round trip to the leader, and one from there to
// a majority. Errors: those of View; ErrNoMajority; ctx's cause.
func (c *Cluster) Read(ctx context.Context, id scstore.GroupID, f func(*meta.State)) error {
	g, err := c.group(id)
	if err != nil {
		return err
	}
	if err := g.barrier(ctx); err != nil {
		return fmt.Errorf("read group %d: %w", id, err)
	}
	return g.view(f)
}

// barrier waits until this host has applied everything that was decided before the call.
func (g *group) barrier(ctx context.Context) error {
	bounded, cancel := g.c.bounded(ctx)
	defer cancel()
	return g.restarts(g.c.ask(bounded, g.id, func() error { return g.tryBarrier(ctx, bounded) }))
}

// electionsAwaited is how many elections a read waits for, because one may end without a
// leader. Each takes at most twice ElectionTicks.
const electionsAwaited = 4

// ask retries a read that is refused although there is a leader: a new leader answers no
// read before its first entry is decided. Without a leader, ask waits for up to
// electionsAwaited elections. Shortly after a leader's death a successor usually answers,
// unless the votes were split.
func (c *Cluster) ask(bounded context.Context, id scstore.GroupID, read func() error) error {
	patience := time.Duration(electionsAwaited*2*c.options.ElectionTicks) * c.options.TickInterval
	var leaderless time.Time
	for {
		err := read()
		if !errors.Is(err, scstore.ErrNoMajority) || bounded.Err() != nil {
			return err
		}
		l, failed := c.Leader(id)
		switch {
		case failed != nil:
			return failed
		case l.Known():
			leaderless = time.Time{}
		case leaderless.IsZero():
			leaderless = time.Now()
		case time.Since(leaderless) >= patience:
			return fmt.Errorf("no leader: %w", scstore.ErrNoMajority)
		}
		if sleep(bounded, pollInterval) != nil {
			return err
		}
	}
}

// checkJoined refuses a read of a new replica until its log has named the leader as a member. The library drops the
// answers of other senders, so the read would be repeated only after an election timeout. Errors: ErrNoMajority; those
// of leader.
func (g *group) checkJoined() error {
	if !g.joining.Load() {
		return nil
	}
	l, err := g.leader()
	if err != nil {
		return err
	}
	if l.Disk == (scstore.StoreID{}) {
		return fmt.Errorf("this host has not received the log yet: %w", scstore.ErrNoMajority)
	}
	g.joining.Store(false)
	return nil
}

func (g *group) tryBarrier(ctx, bounded context.Context) error {
	if err := g.checkJoined(); err != nil {
		return err
	}
	try, cancel := g.c.UntilNewLeader(bounded, g.id)
	defer cancel()
	var request *dragonboat.RequestState
	err := g.c.call(func(host *dragonboat.NodeHost) (err error) {
		request, err = host.ReadIndex(uint64(g.id), g.c.attempt(bounded))
		return err
	})
	if err != nil {
		return err
	}
	select {
	case r := <-request.AppliedC():
		request.Release()
		if !r.Completed() {
			return fmt.Errorf("no answer: %w", scstore.ErrNoMajority)
		}
		return nil
	case <-try.Done():
		if bounded.Err() == nil {
			return ErrNewLeader
		}
		return g.c.waited(ctx, scstore.ErrNoMajority)
	}
}

// attempt returns how long to wait for one answer to a read: at most an election. A request
// to a dead leader is never answered. The next attempt goes to its successor.
func (c *Cluster) attempt(bounded context.Context) time.Duration {
	return min(c.timeLeft(bounded), time.Duration(c.options.ElectionTicks)*c.options.TickInterval)
}

// timeLeft returns the time until ctx ends, but at least two ticks, because the library
// counts whole ones.
func (c *Cluster) timeLeft(ctx context.Context) time.Duration {
	deadline, _ := ctx.Deadline()
	return max(time.Until(deadline), 2*c.options.TickInterval)
}

// waited returns the error for a bounded context that ended, where ctx is the caller's.
func (c *Cluster) waited(ctx context.Context, otherwise error) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case c.ctx.Err() != nil:
		return errClosed
	}
	return fmt.Errorf("no answer within %v: %w", c.options.Timeout, otherwise)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// translate maps an error of the library to a sentinel, for calls that changed nothing.
// Callers whose call may have had an effect check for that first.
func translate(err error) error {
	for _, row := range []struct{ from, to error }{
		{dragonboat.ErrSystemBusy, scstore.ErrBusy},
		{dragonboat.ErrShardNotReady, scstore.ErrNoMajority},
		{dragonboat.ErrShardNotInitialized, scstore.ErrBusy},
		{dragonboat.ErrShardNotFound, scstore.ErrNotFound},
		{dragonboat.ErrLogDBNotCreatedOrClosed, scstore.ErrNotFound}, // also for a stopped replica
		{dragonboat.ErrShardAlreadyExist, scstore.ErrExists},
		{dragonboat.ErrInvalidShardSettings, scstore.ErrInvalid},
		{dragonboat.ErrReplicaRemoved, scstore.ErrInvalid},
		{dragonboat.ErrInvalidTarget, scstore.ErrInvalid},
		{dragonboat.ErrInvalidOperation, scstore.ErrInvalid},
		{dragonboat.ErrPayloadTooBig, scstore.ErrInvalid},
		{dragonboat.ErrShardClosed, scstore.ErrClosed},
		{dragonboat.ErrClosed, scstore.ErrClosed},
		{dragonboat.ErrTimeout, scstore.ErrNoMajority},
		{dragonboat.ErrTimeoutTooSmall, scstore.ErrNoMajority},
		{dragonboat.ErrInvalidDeadline, scstore.ErrNoMajority}, // it has passed
		{dragonboat.ErrCanceled, scstore.ErrNoMajority},
		{dragonboat.ErrRejected, scstore.ErrBusy},
	} {
		if errors.Is(err, row.from) {
			return fmt.Errorf("%v: %w", err, row.to)
		}
	}
	return err
}
