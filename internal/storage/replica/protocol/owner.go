package protocol

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/internal/storage/replica/core"
)

// Options configures both machines.
type Options struct {
	Volume       scstore.VolumeID
	SealInterval time.Duration // An epoch stays open for this long if other hosts have copies.
	Peers        Peers
	Crowded      func() bool // It reports whether the journals of all volumes take too much memory. It may be nil.
	Planted      Bug
}

// Owner is the side of the host that writes a volume. It decides when epochs are sealed, proposes and pushes them, keeps the in-sync set,
// and answers flushes. It does nothing while another host owns the volume. It is not safe for concurrent use.
type Owner struct {
	options Options
	outbox

	tenure  tenure
	flushes waiting
	stream  stream
	rounds  rounds
	set     inSync
	hold    sealHold

	// awaitedSince is when flushes began to wait for the first copies of a new volume. After a restart it is the time of that start.
	awaitedSince time.Duration
}

// tenure is what an owner remembers of the latest [OwnerState], for the events that bring none.
type tenure struct {
	fence    scstore.Fence // It is 0 if this host does not write, or if its facts refuse the fence.
	refusing bool          // The host has refused the fence since.
	head     scstore.Position
	awaits   bool             // Flushes wait for the first copies of a new volume.
	complete scstore.Position // This is the newest position that the saved facts list as complete.
	view     *core.View       // It is kept only while a round is running, because it can be large.

	uncommitted int // So many sealed epochs wait for the log.
}

// outbox collects the actions of one step.
type outbox struct {
	now     time.Duration
	actions []Action
}

func (b *outbox) emit(a Action) { b.actions = append(b.actions, a) }

func (b *outbox) take() []Action {
	actions := b.actions
	b.actions = nil
	return actions
}

// NewOwner returns the machine of a host that has just started.
func NewOwner(o Options) *Owner { return &Owner{options: o} }

// Step takes an event and returns the actions that follow from it. now is the time by the host's monotonic clock.
func (o *Owner) Step(now time.Duration, event OwnerEvent) []Action {
	o.now = now
	switch e := event.(type) {
	case FlushArrived:
		o.flushArrived(e)
	case ChangesFollow:
		if e.Fence == o.stream.asked {
			o.stream.flowing = true
			o.breakStream(e.After)
			o.emit(ReviewNow{})
		}
	case Changed:
		o.changed(e)
	case ChangesMissed:
		if e.Fence == o.stream.asked {
			o.breakStream(scstore.Position{})
		}
	case SealEnded:
		o.sealEnded(e)
	case Appended:
		o.appended(e)
	case Sealed:
		o.sealed(e)
	case PushEnded:
		o.pushEnded(e)
	case PushSkipped:
		o.set.forgetPush(e.Push)
	case Reviewed:
		o.review(&e.OwnerState)
	case TenureBegan:
		s := o.observe(&e.OwnerState)
		o.followDuty(s)
		o.remember(s)
	case LastEpochSealed:
		s := o.observe(&e.OwnerState)
		o.keepInSync(s)
		o.remember(s)
	case FenceRefused:
		o.tenure.refusing = o.tenure.refusing || e.Fence >= o.tenure.fence
	case TenureEnded:
		o.tenure, o.stream.asked = tenure{}, 0
		o.stopStream()
	case FirstCopiesAwaited:
		o.awaitedSince, o.tenure.awaits = now, true
	case TimerFired: // The calls below look at the time after every event.
	}
	o.answerStreamed()
	for _, f := range o.stream.followers {
		o.send(f, false)
	}
	o.keepPace()
	o.endRounds()
	o.beginRound()
	o.releaseSealsIfDue()
	return o.take()
}

// review does all that the applied state asks of an owner. The commit and the pushes come early, because a flush may wait for them.
func (o *Owner) review(state *OwnerState) {
	if !state.View.Live || state.Here.Doubtful {
		o.stream.decides = false
		o.remember(state)
		return
	}
	s := o.observe(state)
	o.followDuty(s)
	o.commit(s)
	o.keepInSync(s)
	o.sealByTime(s)
	o.remember(s)
}

// observe returns a state with facts of its own, on which the machine can note what its actions are about to change. The first such
// change is that committed epochs are no longer pending.
func (o *Owner) observe(state *OwnerState) *OwnerState {
	s, facts := *state, *state.Here.Facts
	s.Here.Facts = &facts
	facts.Pending = slices.Clone(facts.Pending)
	facts.ForgetCommitted(s.View)
	if len(facts.Pending) < len(state.Here.Pending) {
		o.emit(ForgetCommitted{s.View})
	}
	o.tenure.head = facts.Head
	return &s
}

// remember keeps the part of a state that decides about flushes.
func (o *Owner) remember(s *OwnerState) {
	h := s.Here
	o.tenure = tenure{head: h.Head, awaits: len(h.Awaited) > 0}
	if h.Fence > h.Floor {
		o.tenure.fence, o.tenure.uncommitted = h.Fence, len(h.Pending)
	}
	if !s.Unsaved {
		o.tenure.complete = h.NewestHeld()
	}
	if len(o.rounds.running) > 0 {
		o.tenure.view = s.View
	}
}

// sealed proposes and pushes an epoch that this machine has asked for.
func (o *Owner) sealed(e Sealed) {
	if e.Seal.Round == 0 {
		o.set.sealedBeforeJoin(e)
	} else {
		o.roundSealed(e)
	}
	if e.Err != nil {
		return
	}
	s := o.observe(&e.OwnerState)
	if s.View.Live {
		o.commit(s)
		o.keepInSync(s)
	}
	o.remember(s)
}

// Confirmed returns the positions that the copies have confirmed under the present fence.
func (o *Owner) Confirmed() core.Confirmed {
	all := maps.Clone(o.set.confirmed)
	for disk, list := range all {
		all[disk] = slices.Clone(list)
	}
	return all
}

// key returns the key of a proposal about this volume.
func (o *Options) key(what string, details ...any) string {
	return fmt.Sprint(what, " ", o.Volume, " ", details)
}
