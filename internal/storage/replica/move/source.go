package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/api/job"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

// Source is a hand-off from this host. One goroutine, its loop, passes events to the core
// (handoff.Source) and carries out the actions that the core returns. Messages and proposals have
// goroutines of their own, because they may wait long. Once the hand-off is in doubt, only an
// applied entry can end it.
type Source struct {
	all     *Mover
	id      meta.HandOffID
	group   meta.GroupID
	to      meta.DiskID
	volumes []Leaving // by rising id
	rtt     time.Duration
	steps   *handoff.Source // only the loop uses it

	// Only the loop writes these after begin. Other goroutines may read fields that were set
	// before begin.
	ready   func(context.Context) error // see Begin; nil once it was called
	fences  []scstore.Fence             // under which the volumes are written here
	at      []scstore.Position          // whose maps PREPARE asks for; written with mu held
	finals  []core.Point                // the last epochs
	release []byte                      // the encoded RELEASE
	led     chan struct{}               // closed when one of the two hosts leads the group, or leadPatience is over
	frozen  time.Duration               // when new requests began to wait

	farewell []meta.Op // is proposed with each HandOff, before it

	early context.Context // ends when the hand-off has to be taken back; without effect in doubt
	stop  context.CancelCauseFunc
	doubt chan struct{} // closed when it is in doubt
	done  chan struct{} // closed when it has ended

	preparing, proposing, cancelling, sending atomic.Int32 // calls in flight, see Mover.some

	mu    sync.Mutex // a leaf
	news  sourceNews
	why   error // the last error
	cause error // the first error that takes the hand-off back
	wake  chan struct{}
}

// sourceNews has the events that other goroutines report to the loop.
type sourceNews struct {
	intended  bool
	ready     []scstore.Position // from READY, by volume; nil before
	failed    bool
	forgotten bool // the log refused the entry because it has no such intent
	decision  handoff.Decision
	finals    []handoff.Final // of the decision
	at        time.Duration   // when it was applied here
}

func (m *Mover) newSource(id meta.HandOffID, to meta.DiskID, volumes []Leaving) *Source {
	volumes = sorted(volumes)
	s := &Source{
		all: m, id: id, group: volumes[0].Group(), to: to, volumes: volumes, rtt: m.o.RTT(to),
		led: make(chan struct{}), doubt: make(chan struct{}), done: make(chan struct{}), wake: make(chan struct{}, 1),
	}
	s.early, s.stop = context.WithCancelCause(m.ctx)
	return s
}

// join makes the volumes part of the hand-off, all of them or none. Errors: ErrInvalid, ErrBusy.
func (s *Source) join() error {
	for _, v := range s.volumes {
		if v.Group() != s.group {
			return s.abandon(fmt.Errorf("volume %s is in another group: %w", v.ID(), scstore.ErrInvalid))
		}
		fence, err := v.Join(s)
		if err != nil {
			return s.abandon(err)
		}
		s.fences = append(s.fences, fence)
	}
	return nil
}

// abandon ends a hand-off that has not begun, and returns the cause.
func (s *Source) abandon(cause error) error {
	s.stop(cause)
	for _, v := range s.volumes {
		v.Leave(s)
	}
	return cause
}

// begin starts the loop. It reports false if the Mover is closing.
func (s *Source) begin(steps *handoff.Source, todo []handoff.Action) bool {
	s.steps = steps
	s.all.mu.Lock()
	s.all.sources[s.id] = s
	s.all.mu.Unlock()
	if s.all.start(func(ctx context.Context) { s.run(ctx, todo) }) {
		return true
	}
	s.end()
	return false
}

// Named returns the positions of a volume that PREPARE and READY named. Both hosts must keep them
// until the hand-off has ended.
func (s *Source) Named(id scstore.VolumeID) (list []scstore.Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, v := range s.volumes {
		if v.ID() != id {
			continue
		}
		if i < len(s.at) {
			list = append(list, s.at[i])
		}
		if i < len(s.news.ready) {
			list = append(list, s.news.ready[i])
		}
	}
	return list
}

// patience is the time limit of one proposal of the intent. After that it is proposed again.
func (s *Source) patience() time.Duration { return max(4*s.rtt, handoff.MinCancelAfter) }

// ids returns the volumes' ids.
func (s *Source) ids() (list []scstore.VolumeID) {
	for _, v := range s.volumes {
		list = append(list, v.ID())
	}
	return list
}

// coreFinals returns the finals as the core's type.
func (s *Source) coreFinals() (list []handoff.Final) {
	for i, f := range s.finals {
		list = append(list, handoff.Final{Volume: s.volumes[i].ID(), Parent: f.Parent, Position: f.Position, Digest: f.Digest})
	}
	return list
}

// read reports the decision in the applied state to the loop. It reads the state while it holds mu.
// Otherwise a concurrent call could report an older state after a newer one, in which a decided
// hand-off seems to be dropped.
func (s *Source) read() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.news.decision != handoff.Undecided {
		return
	}
	var d handoff.Decision
	var finals []handoff.Final
	var intended bool
	h := core.HandOff{ID: s.id, From: s.all.o.Self.Disk, To: s.to, Volumes: s.ids(), Fences: s.fences}
	if err := s.all.o.Log.View(s.group, func(st *meta.State) {
		d, finals, intended = h.Decision(st, s.news.intended || s.news.forgotten)
	}); err != nil {
		s.why = err
		return
	}
	s.news.intended = s.news.intended || intended
	if d != handoff.Undecided {
		s.news.decision, s.news.finals, s.news.at = d, finals, s.all.o.Now()
	}
	s.ring()
}

func (s *Source) ring() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// blame records why the hand-off makes no progress, for the report.
func (s *Source) blame(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.why = err
}

// fail makes the loop take the hand-off back, unless it is in doubt.
func (s *Source) fail(err error) {
	s.mu.Lock()
	s.news.failed, s.cause = true, cmp.Or(s.cause, err)
	s.mu.Unlock()
	s.stop(err)
	s.ring()
}

// run is the loop.
func (s *Source) run(ctx context.Context, todo []handoff.Action) {
	defer s.end()
	for {
		for len(todo) > 0 && ctx.Err() == nil {
			action := todo[0]
			s.all.o.Logger.Debug("hand-off", "hand_off", s.id, "action", action.String())
			todo = append(todo[1:], s.do(action)...)
		}
		if s.steps.Ended() || ctx.Err() != nil {
			return
		}
		todo = s.await(ctx)
	}
}

// await waits for the next event, and returns the core's actions.
func (s *Source) await(ctx context.Context) []handoff.Action {
	var tick <-chan time.Time
	if due := s.steps.Due(); due != 0 {
		timer := time.NewTimer(max(due-s.all.o.Now(), 0))
		defer timer.Stop()
		tick = timer.C
	}
	select {
	case <-ctx.Done():
		return nil
	case <-tick:
		return s.steps.Tick(s.all.o.Now())
	case <-s.wake:
	}
	s.mu.Lock()
	n := s.news
	s.mu.Unlock()
	now := s.all.o.Now()
	if n.decision != handoff.Undecided {
		return s.steps.Applied(n.decision, now)
	}
	var todo []handoff.Action
	if n.intended {
		todo = append(todo, s.steps.Intended()...)
	}
	if n.ready != nil {
		todo = append(todo, s.steps.TargetReady(now)...)
	}
	if n.failed {
		todo = append(todo, s.steps.Failed(now)...)
	}
	return todo
}

// do carries out one action, and returns the actions that follow from its result.
func (s *Source) do(a handoff.Action) []handoff.Action {
	switch a {
	case handoff.ProposeIntent:
		s.proposeIntent()
	case handoff.AskToPrepare:
		s.askToPrepare()
	case handoff.SealRound:
		return s.round()
	case handoff.Drain:
		return s.drain()
	case handoff.SealFinal:
		return s.sealFinal()
	case handoff.SendRelease:
		s.sendRelease()
	case handoff.ProposeHandOff:
		s.propose(&s.proposing, append(slices.Clone(s.farewell), s.entry())...)
	case handoff.ProposeCancel:
		s.propose(&s.cancelling, meta.Cancel{ID: s.id})
	case handoff.ProposeDrop:
		s.all.o.Drop(s.group, s.id)
	case handoff.Resume:
		s.each(func(_ int, v Leaving) error { return v.Resume() })
	case handoff.ServeNext:
		s.each(func(_ int, v Leaving) error { return v.ServeNext() })
	case handoff.GiveUp:
		s.passLead()
		s.each(func(i int, v Leaving) error { return v.GiveUp(s.fences[i], s.to) })
	case handoff.Prepare, handoff.SendReady, handoff.Own, handoff.OwnBlind, handoff.LetGo: // the target's
	}
	return nil
}

// failed reports a failed step to the core.
func (s *Source) failed(err error) []handoff.Action {
	if cause := context.Cause(s.early); cause != nil {
		err = cause
	}
	s.mu.Lock()
	s.cause = cmp.Or(s.cause, err)
	s.mu.Unlock()
	if handoff.IsAnnounced(s.id) { // no command waits for its result
		s.all.o.Logger.Warn("an announced hand-off has failed, and will be repeated", "hand_off", s.id, "err", err)
	}
	return s.steps.Failed(s.all.o.Now())
}

// reason says why the hand-off was taken back. Errors after a failure are only its effects.
// Precondition: mu is held.
func (s *Source) reason() error { return cmp.Or(s.cause, s.why, scstore.ErrBusy) }

// proposeIntent announces the hand-off in the log. If the log refuses it, the hand-off ends.
func (s *Source) proposeIntent() {
	s.all.some(&s.proposing, maxProposals, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, s.patience())
		defer cancel()
		move := meta.Move{ID: s.id, From: s.all.o.Self.Disk, To: s.to, Volumes: s.ids(), LeaseMs: intentLease.Milliseconds()}
		result, err := s.all.o.Log.Propose(ctx, s.group, meta.Intent{Move: move})
		switch {
		case err == nil:
			s.read()
		case result.Code > meta.CodeOK || !retryable(err):
			s.fail(err)
		default:
			s.blame(err)
		}
	})
}

// askToPrepare sends PREPARE. The first call also moves the group's leadership to one of the two
// hosts. With a leader at a third site the deciding entry takes twice as long, and the guest waits
// for it.
func (s *Source) askToPrepare() {
	if s.at == nil && !s.nameStart() {
		return // the core asks again
	}
	s.all.some(&s.preparing, 1, func(context.Context) {
		m := message.Prepare{ID: s.id, Group: s.group}
		for i, v := range s.volumes {
			m.Volumes = append(m.Volumes, message.PreparedVolume{ID: v.ID(), SizeBytes: v.SizeBytes(), Fence: s.fences[i], At: s.at[i]})
		}
		b, err := s.all.o.Net.Request(s.early, s.to, quicnet.ClassRaft, quicnet.KindPrepare, m.AppendTo(nil))
		var answer message.Ready
		if err == nil {
			answer, err = message.ParseReady(b)
		}
		switch {
		case err == nil && s.takeReady(answer):
		case err == nil:
			s.fail(fmt.Errorf("host %s prepared other volumes: %w", s.all.o.HostName(s.to), scstore.ErrInvalid))
		case retryable(err):
			s.blame(fmt.Errorf("prepare host %s: %w", s.all.o.HostName(s.to), err))
		default:
			s.fail(fmt.Errorf("prepare host %s: %w", s.all.o.HostName(s.to), err))
		}
	})
}

// nameStart selects the positions whose maps the target should fetch: the heads of the volumes. The
// log keeps them while the hand-off is intended.
func (s *Source) nameStart() bool {
	var at []scstore.Position
	if err := s.all.o.Log.View(s.group, func(st *meta.State) {
		for _, v := range s.volumes {
			rec, _ := st.Get(v.ID())
			at = append(at, rec.Head)
		}
	}); err != nil {
		s.blame(err)
		return false
	}
	s.mu.Lock()
	s.at = at
	s.mu.Unlock()
	return s.all.start(func(ctx context.Context) {
		defer close(s.led)
		ctx, cancel := context.WithTimeout(ctx, leadPatience)
		defer cancel()
		if err := s.all.o.Log.Lead(ctx, s.group, s.all.o.Self.Disk, s.to); err != nil {
			s.all.o.Logger.Info("the leader stays where it is: the move takes longer", "group", uint64(s.group), "err", err)
		}
	})
}

// takeReady reports READY to the loop. It returns false if READY names other volumes.
func (s *Source) takeReady(m message.Ready) bool {
	if m.ID != s.id || len(m.Volumes) != len(s.volumes) {
		return false
	}
	var at []scstore.Position
	for i, v := range m.Volumes {
		if v.ID != s.volumes[i].ID() {
			return false
		}
		at = append(at, v.At)
	}
	s.mu.Lock()
	s.news.ready = at
	s.mu.Unlock()
	s.ring()
	return true
}

// propose proposes a deciding entry, HandOff or Cancel. Only the applied state says whether it
// decided: the reply does not.
func (s *Source) propose(busy *atomic.Int32, ops ...meta.Op) {
	s.all.some(busy, maxProposals, func(ctx context.Context) {
		if busy == &s.proposing {
			failpoint.Hit("source:propose") // RELEASE may have been sent; this point does not hold Cancel
		}
		ctx, cancel := context.WithTimeout(ctx, entryPatience(s.rtt))
		defer cancel()
		result, err := s.proposeInOrder(ctx, ops)
		switch {
		case result.Code == meta.CodeNoIntent:
			s.mu.Lock()
			s.news.forgotten = true
			s.mu.Unlock()
		case err != nil && result.Outcome == 0: // else it was decided
			s.blame(err)
		}
		s.read()
	})
}

// proposeInOrder proposes operations, and returns the result of the last one.
func (s *Source) proposeInOrder(ctx context.Context, ops []meta.Op) (meta.Result, error) {
	if len(ops) == 1 {
		return s.all.o.Log.Propose(ctx, s.group, ops[0])
	}
	results, err := s.all.o.Log.ProposeAll(ctx, s.group, ops)
	if err != nil {
		return meta.Result{}, err
	}
	last := results[len(results)-1]
	return last, last.Err()
}

// sendRelease sends RELEASE. The reply only confirms its arrival.
func (s *Source) sendRelease() {
	if s.release == nil { // after a restart, the target fetches the map instead
		return
	}
	s.all.some(&s.sending, maxSends, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, sendPatience)
		defer cancel()
		if _, err := s.all.o.Net.Request(ctx, s.to, quicnet.ClassRaft, quicnet.KindRelease, s.release); err != nil {
			s.blame(fmt.Errorf("release to host %s: %w", s.all.o.HostName(s.to), err))
			return
		}
		failpoint.Hit("source:released") // the target has RELEASE; the entry may have left
	})
}

// end removes the hand-off after its last step.
func (s *Source) end() {
	s.all.mu.Lock()
	if s.all.sources[s.id] == s { // else it is the next attempt of an announced hand-off
		delete(s.all.sources, s.id)
	}
	s.all.mu.Unlock()
	for _, v := range s.volumes {
		v.Leave(s)
	}
	s.stop(errors.New("the hand-off has ended"))
	close(s.done)
	if s.all.ctx.Err() == nil {
		s.all.o.Review(s.group, s.ids()) // reviews ignored the volumes during the hand-off
	}
}

// words reports to the user of ctx's command why the hand-off takes long, until end is called.
func (s *Source) words(ctx context.Context) (end func()) {
	ready := time.AfterFunc(retry.WordAfter, func() {
		select {
		case <-s.doubt:
		default:
			retry.Tell(ctx, fmt.Sprintf("host %s to get ready for the hand-off", s.all.o.HostName(s.to)))
		}
	})
	told := make(chan struct{})
	var doubt sync.WaitGroup
	doubt.Go(func() {
		select {
		case <-s.doubt:
			job.NoReturn(ctx)
		case <-told:
			return
		}
		timer := time.NewTimer(retry.WordAfter)
		defer timer.Stop()
		select {
		case <-timer.C:
			retry.Tell(ctx, "the log to decide the hand-off, which is in doubt: the volume waits, and nothing is lost")
		case <-told:
		}
	})
	return func() {
		ready.Stop()
		close(told)
		doubt.Wait()
	}
}

// Result describes volumes that were handed over.
type Result struct {
	Position scstore.Position // the last one under the old fence, of the volume with the lowest id
	Fence    scstore.Fence    // the new one of that volume
	Pause    time.Duration    // from when requests began to wait until this host applied the entry
}

// Result waits for the end of the hand-off. If ctx ends first, it takes the hand-off back, unless
// that is in doubt. Errors: ErrIndeterminate if it is in doubt; other errors, with the cause, if it
// was taken back.
func (s *Source) Result(ctx context.Context) (Result, error) {
	defer s.words(ctx)()
	select {
	case <-s.done:
	case <-ctx.Done():
		s.fail(context.Cause(ctx))
		select {
		case <-s.done:
		case <-s.doubt:
			return Result{}, scstore.Hint(fmt.Errorf("in doubt, %s: %w", context.Cause(ctx).Error(), scstore.ErrIndeterminate),
				"the cluster will complete or cancel the move automatically, and I/O waits until then; see scstore volume info")
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch s.steps.Phase() {
	case handoff.Gone:
		return Result{Position: s.news.finals[0].Position, Fence: s.fences[0] + 1, Pause: s.news.at - s.frozen}, nil
	case handoff.Kept, handoff.Aborted:
		return Result{}, scstore.Hint(fmt.Errorf("taken back: %w", s.reason()), "the volume stays with its current owner; fix the cause, and try again")
	case handoff.Doubt:
		return Result{}, fmt.Errorf("this host is closing, in doubt: %w", scstore.ErrIndeterminate)
	case handoff.Preparing, handoff.Shrinking, handoff.Draining, handoff.Sealing:
	}
	return Result{}, fmt.Errorf("this host is closing: %w", scstore.ErrClosed)
}

// Confirmation is what the new owner says about the volumes of a hand-off.
type Confirmation struct {
	Serves       bool  // all of them
	MissingBytes int64 // that it still lacks
	// Pause lasts from when requests began to wait here until the new owner served the last volume. It is 0 if that
	// host does not say when that was.
	Pause time.Duration
}

// Confirm polls the new owner until it serves the volumes, for at most confirmPatience. Without a confirmation the
// hand-off is valid, too.
func (s *Source) Confirm(ctx context.Context) (c Confirmation) {
	ctx, cancel := context.WithTimeout(ctx, confirmPatience)
	defer cancel()
	for i, v := range s.volumes {
		owner, serves := s.all.awaitOwner(ctx, s.to, v.ID(), s.fences[i])
		if !serves {
			return Confirmation{MissingBytes: c.MissingBytes}
		}
		c.MissingBytes += owner.MissingBytes
		if owner.ServedFor > 0 {
			answered := s.all.o.Now() - s.all.o.RTT(s.to)/2
			c.Pause = max(c.Pause, answered-owner.ServedFor-s.frozen)
		}
	}
	c.Serves = true
	return c
}

// retryable reports whether a request or proposal may succeed if it is repeated.
func retryable(err error) bool {
	return errors.Is(err, scstore.ErrUnreachable) || errors.Is(err, scstore.ErrBusy) || errors.Is(err, scstore.ErrIndeterminate) ||
		errors.Is(err, scstore.ErrNoMajority) || errors.Is(err, context.DeadlineExceeded)
}
