package protocol

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// This file has one host of the model in model_test.go: the two real machines, and a disk that is a few numbers.

// writes is the content of a volume. Each write has a block of its own, which is one bit.
type writes uint8

func (w writes) includes(others writes) bool { return others&^w == 0 }

// modelHost is a host. Each input changes a clone of it, so a host that has been stored never changes.
type modelHost struct {
	self    core.Self
	planted Bug
	now     clock
	view    *core.View

	// The disk.
	facts    core.Facts
	marks    map[scstore.Position]writes
	head     writes
	unsynced []writes // These are the contents that the head has had since the last sync, without the present one.
	aside    bool     // The tail has its mark, with this content:
	tail     writes

	// The memory.
	owner    *Owner
	copy     *Copy
	followed scstore.Fence
	seals    []Seal // The first one is running. It has the round 0 and the fence 0 if it is a seal by time.
	marked   *mark  // It has got so far.
	held     bool
	sealedAt time.Duration
	fetch    *Fetch
	flushes  []modelFlush
	arrived  uint64

	out *outputs
}

// clock is the present time. All fingerprints are relative to it.
type clock time.Duration

type mark struct {
	at      scstore.Position
	content writes
}

type modelFlush struct {
	number  uint64
	content writes
	commits bool
}

// outputs is what a host has done to the rest of the world in one step.
type outputs struct {
	messages  []addressed
	proposals []meta.Op // These take their time, and may never arrive.
	reports   []meta.Op // These are applied at once. Their delay is that of the host's own steps.
	flushed   writes
	retires   bool
	holds     *AnswerHolds
	broken    string
}

// addressed is a message. Only a start of its addressee with the number boot gets it, unless that is 0.
type addressed struct {
	to   meta.DiskID
	boot uint64
	body any
}

// The inputs of a host, besides *core.View, Appended and PushEnded.
type (
	writeAndFlush struct {
		write   writes
		commits bool
	}
	sealProceeds struct{}
	timePasses   struct{}
	fetched      struct{ content writes }
	crashes      struct{ keeps int } // So many of the unsynced contents survive.
	losesDisk    struct{}
	asked        struct{ revoked scstore.Fence }

	appendSent struct {
		from core.Self
		Append
	}
	pushSent struct {
		from core.Self
		Push
		content writes
	}
)

func newModelHost(self core.Self, planted Bug) *modelHost {
	h := &modelHost{self: self, planted: planted, now: clock(time.Hour), facts: core.Facts{ID: volume}}
	h.marks = map[scstore.Position]writes{}
	h.forgetMemory()
	return h
}

func (h *modelHost) forgetMemory() {
	o := options
	o.Planted = h.planted
	h.owner, h.copy = NewOwner(o), NewCopy(o)
	h.followed, h.seals, h.marked, h.held, h.sealedAt, h.fetch, h.flushes, h.arrived = 0, nil, nil, false, 0, nil, nil, 0
}

func (h *modelHost) clone() *modelHost {
	c := *h
	c.facts.Pending, c.facts.Holds = slices.Clone(h.facts.Pending), slices.Clone(h.facts.Holds)
	c.marks, c.unsynced, c.seals, c.flushes = maps.Clone(h.marks), slices.Clone(h.unsynced), slices.Clone(h.seals), slices.Clone(h.flushes)
	c.owner, c.copy = cloneOwner(h.owner), new(*h.copy)
	c.copy.readPins = maps.Clone(h.copy.readPins)
	return &c
}

func cloneOwner(o *Owner) *Owner {
	c := *o
	c.flushes, c.rounds.running = slices.Clone(o.flushes), slices.Clone(o.rounds.running)
	st := &c.stream
	st.changes, st.stamps, st.starts, st.followers = slices.Clone(st.changes), slices.Clone(st.stamps), slices.Clone(st.starts), nil
	for _, f := range o.stream.followers {
		st.followers = append(st.followers, new(*f))
	}
	c.set.confirmed, c.set.peers = o.Confirmed(), maps.Clone(o.set.peers)
	for m, p := range o.set.peers {
		c.set.peers[m] = new(*p)
		c.set.peers[m].pushing = slices.Clone(p.pushing)
	}
	return &c
}

// take returns the host after an input, and what it has done.
func (h *modelHost) take(input any) (*modelHost, *outputs) {
	h = h.clone()
	out := new(outputs)
	h.out = out
	if h.react(input) {
		h.review()
	}
	h.out = nil
	return h, out
}

// react reports whether a review follows.
func (h *modelHost) react(input any) (review bool) {
	switch in := input.(type) {
	case *core.View:
		h.view = new(*in)
		h.view.Self = h.self
	case timePasses:
		h.now += clock(time.Hour)
		h.tellOwner(TimerFired{})
	case writeAndFlush:
		return h.writeAndFlush(in)
	case sealProceeds:
		return h.proceedWithSeal()
	case OwnerEvent:
		return h.tellOwner(in)
	case appendSent:
		return h.takeAppend(in)
	case pushSent:
		h.takePush(in)
	case fetched:
		h.install(mark{h.fetch.To, in.content})
		h.fetch = nil
		h.tellCopy(FetchSucceeded{})
	case asked:
		h.tellCopy(HoldsAsked{Revoked: in.revoked, View: h.view, Here: h.here()})
		return false
	case crashes:
		h.crash(in.keeps)
	case losesDisk:
		h.facts, h.marks, h.head, h.unsynced, h.aside = core.Facts{ID: volume}, map[scstore.Position]writes{}, 0, nil, false
		h.crash(0)
	}
	return true
}

func (h *modelHost) crash(keeps int) {
	if keeps < len(h.unsynced) {
		h.head = h.unsynced[keeps]
	}
	h.sync()
	h.forgetMemory()
	h.self.Boot++
	h.view = new(*h.view)
	h.view.Self = h.self
}

func (h *modelHost) sync() { h.unsynced = nil }

func (h *modelHost) write(w writes) { h.unsynced, h.head = append(h.unsynced, h.head), h.head|w }

func (h *modelHost) writes() bool { return h.facts.Fence > h.facts.Floor }

func (h *modelHost) dirty() bool { return h.head != h.marks[h.facts.Head] }

func (h *modelHost) here() core.Here {
	d := core.Doing{Table: true}
	marks := slices.SortedFunc(maps.Keys(h.marks), scstore.Position.Compare)
	here := core.Here{Facts: &h.facts, Doing: d, Role: core.RoleOf(&h.facts, d), Marks: marks}
	here.Confirmed, here.Using = h.owner.Confirmed(), h.owner.Pushing()
	if h.fetch != nil {
		here.Using = append(here.Using, h.fetch.From, h.fetch.To)
	}
	return here
}

func (h *modelHost) ownerState() OwnerState {
	return OwnerState{
		View: h.view, Here: h.here(), Serving: true, HasDevice: true, Written: h.facts.Fence != 0 && h.dirty(), SizeBytes: size,
		SealedAt: h.sealedAt, WallMs: 1,
	}
}

// review does what a real host does after each event of the log, until the machines ask for no further review.
func (h *modelHost) review() {
	for again := true; again; {
		h.takeRole()
		again = h.tellOwner(Reviewed{h.ownerState()})
		s := CopyState{View: h.view, Here: h.here(), SizeBytes: size}
		s.BaseComplete, s.HasBase = func() bool { return true }, func(scstore.VolumeID, scstore.Position) bool { return true }
		if h.fetch != nil {
			s.Changing, s.ChangingTo = true, h.fetch.To
		}
		again = h.tellCopy(CopyReviewed{s}) || again
	}
	if !h.view.Current() {
		h.out.reports = append(h.out.reports, meta.Ack{Disk: h.self.Disk, Seq: h.self.Boot << 32})
	}
}

func (h *modelHost) takeRole() {
	for v, f := h.view, &h.facts; ; {
		here := h.here()
		switch core.Next(v, &here) {
		case core.Refuse:
			h.refuse(v.Floor())
		case core.Surrender, core.Yield:
			h.out.retires = true
			return
		case core.NameTail:
			h.install(mark{core.AdoptedTail(v, &here), h.tailContent()})
			f.Tail, h.aside = nil, false
		case core.Adopt:
			f.Fence, f.Head, f.Tail, f.Waits = v.Tenure.Fence, v.Start, nil, true
			h.head, h.unsynced, h.aside, h.fetch, h.sealedAt = h.marks[v.Start], nil, false, nil, time.Duration(h.now)
			h.tellOwner(TenureBegan{h.ownerState()})
		default:
			return
		}
	}
}

func (h *modelHost) refuse(f scstore.Fence) {
	h.facts.Floor = max(h.facts.Floor, f)
	h.sync()
	h.tellOwner(FenceRefused{f})
}

func (h *modelHost) tailContent() writes {
	switch t := h.facts.Tail; {
	case !t.Written:
		return h.marks[t.Base]
	case h.aside:
		return h.tail
	}
	return h.head
}

// setTailAside comes before the head is used for other work.
func (h *modelHost) setTailAside() {
	if t := h.facts.Tail; t != nil && t.Written && !h.aside {
		h.aside, h.tail = true, h.head
	}
	h.sync()
}

func (h *modelHost) install(m mark) {
	h.marks[m.at] = m.content
	h.facts.AddComplete(m.at)
	h.sync()
}

// writeAndFlush sends the first write at once, and lets the second wait for its flush.
func (h *modelHost) writeAndFlush(in writeAndFlush) (review bool) {
	h.write(in.write)
	if h.followed == h.facts.Fence {
		data := make([]byte, sendBytes/int(in.write))
		change := Change{Extent: scstore.Extent{First: scstore.BlockIndex(in.write), Count: 1}, Data: data}
		review = h.tellOwner(Changed{Fence: h.followed, Change: change, SizeBytes: size})
	}
	h.arrived++
	h.flushes = append(h.flushes, modelFlush{h.arrived, h.head, in.commits})
	return h.tellOwner(FlushArrived{Number: h.arrived, Commits: in.commits}) || review
}

// proceedWithSeal takes one of the two steps of a seal. A crash between them loses the mark.
func (h *modelHost) proceedWithSeal() (review bool) {
	f, seal := &h.facts, h.seals[0]
	byTime := seal == Seal{}
	if h.marked == nil && h.writes() && (byTime || h.dirty()) {
		h.marked = &mark{scstore.Position{Fence: f.Fence, Epoch: f.Head.Epoch + 1}, h.head}
		return h.followed == f.Fence && h.tellOwner(Changed{Fence: f.Fence, Change: Change{Mark: h.marked.at}, SizeBytes: size})
	}
	if m := h.marked; m != nil && h.writes() {
		f.Pending, f.Head = append(f.Pending, core.Point{Position: m.at, Parent: f.Head}), m.at
		h.install(*m)
		h.sealedAt = time.Duration(h.now)
		h.tellOwner(SealEnded{Fence: f.Fence, Durable: true})
	}
	h.seals, h.marked = h.seals[1:], nil
	switch {
	case byTime:
	case h.writes():
		h.tellOwner(Sealed{Seal: seal, Fence: f.Fence, At: f.Head, OwnerState: h.ownerState()})
	default:
		h.tellOwner(Sealed{Seal: seal, Err: scstore.ErrFenced})
	}
	return true
}

// tellOwner carries out the actions that follow from an event, and reports whether they ask for a review.
func (h *modelHost) tellOwner(event OwnerEvent) (review bool) {
	for _, action := range h.owner.Step(time.Duration(h.now), event) {
		switch a := action.(type) {
		case ReviewNow:
			review = true
		case Seal:
			h.seals = append(h.seals, a)
		case SealByTime:
			if len(h.seals) == 0 && !h.held {
				h.seals = []Seal{{}}
			}
		case HoldSeals, ReleaseSeals:
			h.held = a == HoldSeals{}
		case Propose:
			h.propose(a.Op)
		case ForgetCommitted:
			h.facts.ForgetCommitted(a.View)
		case FollowChanges:
			review = h.followChanges(a) || review
		case Append:
			h.send(a.Disk, 0, appendSent{h.self, a})
		case Push:
			h.push(a)
		case Answer:
			h.answer(a)
		}
	}
	return review
}

func (h *modelHost) propose(op meta.Op) {
	switch op.(type) {
	case meta.DateInSync, meta.JoinInSync, meta.PutPin, meta.PinHead, meta.DropPin:
		h.out.reports = append(h.out.reports, op)
	default:
		h.out.proposals = append(h.out.proposals, op)
	}
}

func (h *modelHost) send(to meta.DiskID, boot uint64, body any) {
	h.out.messages = append(h.out.messages, addressed{to, boot, body})
}

func (h *modelHost) followChanges(a FollowChanges) (review bool) {
	if h.followed = a.Fence; a.Fence == 0 {
		return false
	}
	after := h.facts.Head
	if h.dirty() || h.marked != nil {
		after = scstore.Position{}
	}
	return h.tellOwner(ChangesFollow{Fence: a.Fence, After: after})
}

func (h *modelHost) push(a Push) {
	if _, has := h.marks[a.From]; !has {
		h.send(h.self.Disk, h.self.Boot, PushEnded{Push: a, Err: scstore.ErrNotFound})
		return
	}
	h.send(a.Disk, 0, pushSent{h.self, a, h.marks[a.To]})
}

// answer ends flushes. The owner's own sync ends at the last moment, so an earlier crash may leave the copies ahead of it.
func (h *modelHost) answer(a Answer) {
	h.flushes = slices.DeleteFunc(h.flushes, func(f modelFlush) bool {
		if f.number < a.First || f.number > a.Last || a.Err != nil {
			return f.number >= a.First && f.number <= a.Last
		}
		h.sync()
		h.out.flushed |= f.content
		if f.commits && !h.marks[h.view.Record.Head].includes(f.content) {
			h.out.broken = "a command may name a position that is not committed"
		}
		return true
	})
}

// tellCopy carries out the actions that follow from an event, and reports whether they ask for a review.
func (h *modelHost) tellCopy(event CopyEvent) (review bool) {
	v, f := h.view, &h.facts
	for _, action := range h.copy.Step(time.Duration(h.now), event) {
		switch a := action.(type) {
		case ReviewNow:
			review = true
		case Propose:
			h.propose(a.Op)
		case Pin:
			h.propose(a.Proposal(v.Group, volume, h.self.Disk).Op)
			h.tellCopy(PinSent{a})
		case Unpin:
			h.propose(a.Proposal(v.Group, volume).Op)
		case Report:
			if len(a.Items) > 0 {
				h.out.reports = append(h.out.reports, meta.Ack{Disk: h.self.Disk, Seq: h.self.Boot << 32, Items: a.Items})
			}
		case ReportLost:
			lost := meta.Release{Disk: h.self.Disk, Seq: h.self.Boot << 32, ID: volume, Position: a.At, Lost: true}
			h.out.proposals = append(h.out.proposals, lost)
		case Fetch:
			h.setTailAside()
			h.fetch = &a
		case Unmark:
			delete(h.marks, a.At)
			f.DropComplete(a.At)
		case Abandon:
			f.DropComplete(a.At)
		case EndTail:
			f.Tail, h.aside = nil, false
		case RefuseFence:
			h.refuse(a.Fence)
		case AnswerHolds:
			h.out.holds = &a
		}
	}
	return review
}

func (h *modelHost) takePush(in pushSent) {
	ended := PushEnded{Push: in.Push}
	arrived := PushArrived{Fence: in.Fence, From: in.From, To: in.To, Here: h.here(), HasRoom: true}
	actions := h.copy.Step(time.Duration(h.now), arrived)
	if _, stores := actions[0].(StorePush); stores {
		h.setTailAside()
		h.install(mark{in.To, in.content})
		h.fetch = nil
		actions = h.copy.Step(time.Duration(h.now), PushStored{in.To})
	}
	answer := actions[0].(AnswerPush)
	ended.Has, ended.Err = answer.Has, answer.Err
	h.send(in.from.Disk, in.from.Boot, ended)
}

func (h *modelHost) takeAppend(in appendSent) (review bool) {
	f := &h.facts
	for _, action := range h.copy.Step(time.Duration(h.now), AppendArrived{
		Append: in.Append, Writer: in.from.Disk, Boot: h.self.Boot, Facts: f, Role: h.here().Role, SetAside: h.aside, HasRoom: true,
		BaseCommitted: func() bool { return h.view.InHistory(in.Base) },
	}) {
		switch a := action.(type) {
		case RefuseFence:
			h.refuse(a.Fence)
		case ReturnTo:
			h.setTailAside()
			h.head, h.fetch = h.marks[a.At], nil
		case SaveTail:
			f.Tail, h.aside = &a.Tail, false
		case EndTail:
			f.Tail, h.aside = nil, false
		case StoreWrites:
			for _, change := range a.Changes {
				h.write(writes(change.Extent.First))
			}
		case StoreMark:
			h.install(mark{a.Tail.Base, h.head})
			f.Tail, review = &a.Tail, true
		case AnswerAppend:
			if a.Sync {
				h.sync()
			}
			h.send(in.from.Disk, in.from.Boot, a.Event(h.self.Disk, in.Session))
		default:
			panic(fmt.Sprintf("the model cannot carry out %T", a))
		}
	}
	return review
}
