package handoff_test

import (
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/internal/testkit"
)

var (
	seeds = flag.Uint64("handoff.seeds", 20000, "worlds to run")
	one   = flag.Uint64("handoff.seed", 0, "replay this one alone (0: all)")
)

const rtt = 80 * time.Millisecond

// bug is a rule that a world breaks on purpose.
type bug int

const (
	noBug             bug = iota
	bugIgnoreDoubt        // the source answers clients again when its patience is over
	bugTrustProposal      // the target owns when its proposal was accepted by the leader
	bugForgetMark         // a restarted source does not look for the draining mark
	bugLastCounts         // of HandOff and Cancel, the last in the log counts
	bugReleaseEarlier     // RELEASE leaves before the last request was answered
)

// entry is one entry of the log.
type entry struct {
	decision handoff.Decision // Undecided: the intent
	finals   []handoff.Final
}

// world is two hosts, a log and a network. Whatever was sent may be lost, delayed or
// come twice; hosts apply the log when they get to it, and crash.
type world struct {
	rng *rand.Rand
	bug bug
	now time.Duration

	log      []entry
	proposed []entry // on the way to the leader
	toB      []message
	toA      []message
	losing   bool // whether anything is still lost and anybody still crashes

	a hostA
	b hostB

	trace []string
}

type message struct {
	kind   handoff.Action // SendRelease, AskToPrepare, SendReady
	finals []handoff.Final
}

// hostA owns the volume. Its writes are counted: a position's digest is how many it
// holds.
type hostA struct {
	s       *handoff.Source
	applied int
	todo    []handoff.Action
	acked   uint64          // writes that a client has an answer to
	mark    []handoff.Final // durable
	since   time.Duration   // begin of the doubt
	fenced  bool            // HandOff was applied: durable, in its own state
	up      bool
}

type hostB struct {
	t       *handoff.Target
	applied int
	todo    []handoff.Action
	owner   bool   // durable, in its own state
	start   uint64 // what its history begins with
	up      bool
}

func (w *world) say(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf("%8s ", w.now)+fmt.Sprintf(format, args...))
}

func final(acked uint64) []handoff.Final {
	f := handoff.Final{Volume: scstore.VolumeID{1}, Parent: scstore.Position{Fence: 1, Epoch: 3}, Position: scstore.Position{Fence: 1, Epoch: 4}}
	binary.BigEndian.PutUint64(f.Digest[:], acked)
	return []handoff.Final{f}
}

func count(f []handoff.Final) uint64 { return binary.BigEndian.Uint64(f[0].Digest[:]) }

// decided is what the log says up to an index: the intent first, then the first
// decision.
func (w *world) decided(upTo int) (handoff.Decision, []handoff.Final) {
	intended := false
	var d handoff.Decision
	var finals []handoff.Final
	for _, e := range w.log[:upTo] {
		switch {
		case e.decision == handoff.Undecided:
			intended = intended || d == handoff.Undecided
		case !intended, d != handoff.Undecided && w.bug != bugLastCounts:
		default:
			d, finals = e.decision, e.finals
		}
	}
	return d, finals
}

// doA does what the source's host was told, in order, one step at a time.
func (w *world) doA() {
	a := &w.a
	action := a.todo[0]
	a.todo = a.todo[1:]
	w.say("A: %s", action)
	switch action {
	case handoff.ProposeIntent:
		w.proposed = append(w.proposed, entry{})
	case handoff.AskToPrepare:
		w.toB = append(w.toB, message{kind: action})
	case handoff.SealRound:
		a.todo = append(a.todo, a.s.Rounded(w.rng.Int64N(3*handoff.FreezeBytes), w.now)...)
	case handoff.Drain:
		if w.bug == bugReleaseEarlier {
			w.toB = append(w.toB, message{handoff.SendRelease, final(a.acked)})
			w.proposed = append(w.proposed, entry{handoff.HandedOff, final(a.acked)})
		}
		a.acked += w.rng.Uint64N(3) // what was read is finished
		a.todo = append(a.todo, a.s.Drained(w.now)...)
	case handoff.SealFinal:
		if w.rng.IntN(10) == 0 {
			a.todo = append(a.todo, a.s.Failed(w.now)...)
			return
		}
		a.mark = final(a.acked)
		a.since = w.now
		a.todo = append(a.todo, a.s.Sealed(a.mark, w.now)...)
	case handoff.SendRelease:
		w.toB = append(w.toB, message{action, a.s.Finals()})
	case handoff.ProposeHandOff:
		w.proposed = append(w.proposed, entry{handoff.HandedOff, a.s.Finals()})
	case handoff.ProposeCancel:
		w.proposed = append(w.proposed, entry{handoff.Cancelled, nil})
	case handoff.ProposeDrop:
		w.proposed = append(w.proposed, entry{handoff.Dropped, nil})
	case handoff.Resume, handoff.ServeNext:
		a.mark = nil
	case handoff.GiveUp:
		a.mark = nil
	default:
		panic("an action of the other side: " + action.String())
	}
}

func (w *world) doB() {
	b := &w.b
	action := b.todo[0]
	b.todo = b.todo[1:]
	w.say("B: %s", action)
	switch action {
	case handoff.Prepare:
		b.todo = append(b.todo, b.t.Prepared()...)
	case handoff.SendReady:
		w.toA = append(w.toA, message{kind: action})
	case handoff.ProposeHandOff:
		w.proposed = append(w.proposed, entry{handoff.HandedOff, b.t.Finals()})
		if w.bug == bugTrustProposal {
			w.ownB(b.t.Finals())
		}
	case handoff.Own, handoff.OwnBlind:
		w.ownB(b.t.Finals())
	case handoff.LetGo:
	default:
		panic("an action of the other side: " + action.String())
	}
}

func (w *world) ownB(finals []handoff.Final) {
	if !w.b.owner {
		w.b.owner, w.b.start = true, count(finals)
	}
}

// acknowledgesA reports whether the old owner answers clients.
func (w *world) acknowledgesA() bool {
	a := &w.a
	switch {
	case !a.up, a.fenced:
		return false
	case a.s == nil:
		return a.mark == nil || w.bug == bugForgetMark
	case w.bug == bugIgnoreDoubt && a.s.Phase() == handoff.Doubt && w.now-w.a.since > 2*time.Second:
		return true
	case len(a.todo) > 0 && slices.ContainsFunc(a.todo, func(x handoff.Action) bool { return x == handoff.Resume || x == handoff.ServeNext }):
		return false // not yet
	}
	return a.s.Acknowledges() && a.s.Phase() != handoff.Draining
}

// applyA applies the next entry at the source.
func (w *world) applyA() {
	a := &w.a
	a.applied++
	d, _ := w.decided(a.applied)
	w.say("A applies %d: %d", a.applied, d)
	if d == handoff.HandedOff {
		a.fenced = true
	}
	if w.bug == bugLastCounts && d == handoff.Cancelled {
		a.fenced = false
	}
	if a.s == nil {
		return
	}
	if d == handoff.Undecided {
		a.todo = append(a.todo, a.s.Intended()...)
	} else {
		a.todo = append(a.todo, a.s.Applied(d, w.now)...)
	}
}

func (w *world) applyB() {
	b := &w.b
	b.applied++
	d, finals := w.decided(b.applied)
	w.say("B applies %d: %d", b.applied, d)
	switch {
	case d == handoff.HandedOff && b.t == nil: // restarted: it reads that it owns
		w.ownB(finals)
	case d != handoff.Undecided && b.t != nil:
		b.todo = append(b.todo, b.t.Applied(d, finals)...)
	}
}

// crashA loses what is not durable.
func (w *world) crashA() {
	a := &w.a
	w.say("A crashes, mark %v", a.mark != nil)
	a.s, a.todo = nil, nil
	if a.mark != nil && w.bug != bugForgetMark && !a.fenced {
		a.s, a.todo = handoff.Restarted(scstore.HandOffID{1}, a.mark, rtt, w.now)
		if d, _ := w.decided(a.applied); d != handoff.Undecided {
			a.todo = append(a.todo, a.s.Applied(d, w.now)...)
		}
	}
}

func (w *world) crashB() {
	w.say("B crashes")
	w.b.t, w.b.todo = nil, nil
	if d, finals := w.decided(w.b.applied); d == handoff.HandedOff { // it reads that it owns
		w.ownB(finals)
	}
}

// deliver takes one message of a queue, any one; it may stay, to come twice.
func deliver[T any](w *world, queue *[]T) (m T, ok bool) {
	if len(*queue) == 0 {
		return m, false
	}
	i := w.rng.IntN(len(*queue))
	m = (*queue)[i]
	if !w.losing || w.rng.IntN(8) != 0 {
		*queue = slices.Delete(*queue, i, i+1)
	}
	return m, !w.losing || w.rng.IntN(3) != 0
}

// step lets one thing happen.
func (w *world) step() {
	w.now += time.Duration(w.rng.IntN(60)) * time.Millisecond
	if w.losing && w.rng.IntN(400) == 0 {
		if w.rng.IntN(2) == 0 {
			w.crashA()
		} else {
			w.crashB()
		}
	}
	intended := slices.ContainsFunc(w.log, func(e entry) bool { return e.decision == handoff.Undecided })
	if w.losing && intended && w.rng.IntN(1500) == 0 { // the intent's deadline passes
		w.log = append(w.log, entry{handoff.Dropped, nil})
	}
	if w.acknowledgesA() {
		w.a.acked++
	}
	switch w.rng.IntN(7) {
	case 0:
		if len(w.a.todo) > 0 {
			w.doA()
		}
	case 1:
		if len(w.b.todo) > 0 {
			w.doB()
		}
	case 2:
		if e, ok := deliver(w, &w.proposed); ok {
			w.log = append(w.log, e)
		}
	case 3:
		if w.a.applied < len(w.log) {
			w.applyA()
		}
	case 4:
		if w.b.applied < len(w.log) {
			w.applyB()
		}
	case 5:
		w.message()
	case 6:
		if w.a.s != nil {
			w.a.todo = append(w.a.todo, w.a.s.Tick(w.now)...)
		}
		if w.b.t != nil {
			w.b.todo = append(w.b.todo, w.b.t.Tick(w.now)...)
		}
	}
}

func (w *world) message() {
	if m, ok := deliver(w, &w.toB); ok {
		w.say("B gets %s", m.kind)
		switch {
		case m.kind == handoff.AskToPrepare && w.b.t == nil && !w.b.owner:
			w.b.t, w.b.todo = handoff.NewTarget(scstore.HandOffID{1}, rtt)
		case m.kind == handoff.AskToPrepare && w.b.t != nil:
			w.b.todo = append(w.b.todo, w.b.t.Prepared()...)
		case m.kind == handoff.SendRelease && w.b.t != nil:
			w.b.todo = append(w.b.todo, w.b.t.Release(m.finals, w.now)...)
		}
	}
	if m, ok := deliver(w, &w.toA); ok && m.kind == handoff.SendReady && w.a.s != nil {
		w.say("A gets %s", m.kind)
		w.a.todo = append(w.a.todo, w.a.s.TargetReady(w.now)...)
	}
}

// check is the promise: at no time do both answer clients, and the new owner begins
// with the last acknowledged write.
func (w *world) check() error {
	if w.b.owner && w.acknowledgesA() {
		return fmt.Errorf("both owners answer clients")
	}
	if w.b.owner && w.b.start != w.a.acked {
		return fmt.Errorf("the new owner begins with %d writes, %d were acknowledged", w.b.start, w.a.acked)
	}
	return nil
}

func run(seed uint64, planted bug) (*world, error) {
	w := &world{rng: rand.New(rand.NewPCG(seed, 7)), bug: planted, losing: true}
	w.a.up, w.b.up = true, true
	w.a.s, w.a.todo = handoff.NewSource(scstore.HandOffID{1}, rtt, 0)
	for range 200 + w.rng.IntN(1500) {
		w.step()
		if err := w.check(); err != nil {
			return w, err
		}
	}
	w.losing = false // from here on nothing is lost and nobody crashes: it has to end
	for range 60_000 {
		w.step()
		if err := w.check(); err != nil {
			return w, err
		}
		settled := len(w.proposed)+len(w.toA)+len(w.toB)+len(w.a.todo)+len(w.b.todo) == 0 && w.a.applied == len(w.log) && w.b.applied == len(w.log)
		if settled && (w.a.s == nil && (w.a.mark == nil || w.a.fenced) || w.a.s != nil && w.a.s.Ended()) {
			return w, w.ended()
		}
	}
	return w, fmt.Errorf("no end")
}

// ended checks that exactly one of the two owns once all is quiet.
func (w *world) ended() error {
	if w.b.owner == w.acknowledgesA() {
		return fmt.Errorf("in the end A serves: %v, B serves: %v", w.acknowledgesA(), w.b.owner)
	}
	return nil
}

func TestWorld_OneOwnerAndNoLostAcknowledgement(t *testing.T) {
	outcomes := map[string]int{}
	for seed, end := testkit.Seed(t), testkit.Seed(t)+*seeds; seed < end; seed++ {
		if *one != 0 {
			seed = *one
		}
		w, err := run(seed, noBug)
		if err != nil {
			for _, line := range w.trace {
				t.Log(line)
			}
			t.Fatalf("seed %d: %v", seed, err)
		}
		d, _ := w.decided(len(w.log))
		outcomes[fmt.Sprintf("decision %d", d)]++
		if *one != 0 {
			break
		}
	}
	t.Log(outcomes)
	if *one == 0 && (outcomes["decision 1"] < 50 || outcomes["decision 2"] < 50 || outcomes["decision 3"] < 50) {
		t.Errorf("the worlds do not reach every end: %v", outcomes)
	}
}

func TestWorld_PlantedBugsAreCaught(t *testing.T) {
	for name, planted := range map[string]bug{
		"the doubt rule is ignored":          bugIgnoreDoubt,
		"a proposal's return is acted on":    bugTrustProposal,
		"the draining mark is not looked at": bugForgetMark,
		"the last decision counts":           bugLastCounts,
		"release before the last answer":     bugReleaseEarlier,
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range *seeds {
				if _, err := run(seed, planted); err != nil {
					t.Logf("seed %d: %v", seed, err)
					return
				}
			}
			t.Error("not caught")
		})
	}
}
