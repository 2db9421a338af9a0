package protocol

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/verdict"
	"scstore/internal/storage/replica/core"
)

// The model is an owner and two members of its in-sync set, with the real machines, the real log, and the real rules of a takeover. The
// search visits every state that some order of the following events can reach within a budget:
//
//   - The guest of any host that takes itself for the owner writes and flushes.
//   - Any message or proposal arrives. Each may also stay on its way for ever. Those of a stream keep their order.
//   - A host applies the log up to its end, takes a step of a seal, or ends a fetch.
//   - An owner is told that a message is lost, although that may still arrive.
//   - Time passes, for longer than any timeout. So epochs are sealed, and members that lag leave the set and join it again.
//   - A host loses power, and keeps any prefix of what it has not synced. Or it loses its disk.
//   - The fence is revoked, whether or not the owner runs. Any hosts answer the successor. Any member among them takes over.

// budget says how often each event may still happen.
type budget struct {
	flushes, losses, timeouts, crashes, lostDisks, takeovers int8

	commits  bool // The last flush is a command's, and needs a commit.
	noQuorum bool // The log applies nothing. The flushes then have to be answered all the same.
	recovers bool // At any time the cluster may be recovered from the first state of the log.
}

const (
	maxParcels = 24
	maxDepth   = 600
)

// world is one state of the model.
type world struct {
	hosts   [hosts]hostID
	log     logID
	parcels [maxParcels]parcel // They are sorted, and the unused ones at the end are zero.
	behind  [hosts]bool        // The host has yet to apply an entry.
	left    budget
	answers [hosts]inputID // These are the answers to the running takeover.

	written writes
	flushed writes
	start   writes // The present fence has begun with this content.
	fenced  writes // These were written under earlier fences.
	// surplus has the writes that a takeover has left out for good.
	surplus writes
}

// search explores the worlds.
type search struct {
	*tables
	seen   map[uint64]struct{}
	path   []move
	broken string

	recovered *meta.State
	promotes  map[promoteKey][]inputID
	kept      map[survivorsKey]writes
	constants map[any]inputID
}

// move is an event, for the story of a failure.
type move struct {
	host  int
	input inputID
}

type promoteKey struct {
	log     logID
	answers [hosts]inputID
}

// explore returns the number of states, and the story of a broken invariant if there is one.
func explore(b budget, planted Bug, inLog meta.Bug) (states int, story string) {
	s := &search{tables: newTables(), seen: map[uint64]struct{}{}, promotes: map[promoteKey][]inputID{}, constants: map[any]inputID{}}
	s.planted, s.kept = inLog, map[survivorsKey]writes{}
	s.hosts = []*modelHost{retired: {view: &core.View{}}}
	w := s.begin(planted)
	if w.left = b; b.recovers {
		s.recovered = s.copyOfLog(w.log)
		meta.Reincarnate(s.recovered, modelDisks[1])
	}
	s.path = nil
	s.visit(w)
	return len(s.seen), s.broken
}

// begin returns a world at rest, in which both copies have joined the in-sync set in the usual way.
func (s *search) begin(planted Bug) (w world) {
	state := meta.NewGroup(meta.FirstVolumes)
	placement := meta.Placement{Sites: []meta.SiteID{"b", "c"}, Mode: meta.ModeSync, Failover: meta.FailoverManual}
	ops := []meta.Op{meta.SetLevel{Level: meta.LevelStreams}, meta.CreateVolume{ID: volume, SizeBytes: size}}
	for _, disk := range modelDisks {
		ops = append(ops, meta.AdmitDisk{Disk: disk, Site: meta.SiteID(disk[:1])})
	}
	protect := meta.Protect{ID: volume, Placement: placement, Timing: meta.Timing{DegradeMs: 5000}}
	for _, op := range append(ops, protect, meta.OpenFence{ID: volume, Holder: modelDisks[0]}) {
		state.Apply(meta.Command{Op: op})
	}
	w.log = s.log(state)
	for i, disk := range modelDisks {
		h, _ := newModelHost(core.Self{Disk: disk, Site: meta.SiteID(disk[:1]), Boot: 1}, planted).take(s.inputs[s.logs[w.log].views[i]])
		w.hosts[i] = s.host(h)
	}
	for range 5 {
		w = s.tidy(s.passTime(w))
		for before := (world{}); w != before; {
			before = w
			s.progress(before, func(next world) bool {
				w = s.tidy(next)
				return w == before
			})
		}
	}
	owner := s.hosts[w.hosts[0]].clone()
	owner.sealedAt = time.Duration(owner.now) // The next seal by time needs some time to pass.
	w.hosts[0] = s.host(owner)
	if v := s.viewOf(w.log); len(v.InSync) != hosts-1 || w.parcels[0] != (parcel{}) {
		panic(fmt.Sprintf("the model does not come to rest with a whole in-sync set: %+v", v))
	}
	return w
}

func (s *search) constant(input any) inputID {
	id, known := s.constants[input]
	if !known {
		id = s.input(input)
		s.constants[input] = id
	}
	return id
}

func (s *search) fail(format string, args ...any) {
	if s.broken != "" {
		return
	}
	var story strings.Builder
	for _, m := range s.path {
		what := fmt.Sprintf("%T%+v", s.inputs[m.input], s.inputs[m.input])
		if v, ok := s.inputs[m.input].(*core.View); ok {
			t := v.Tenure
			what = fmt.Sprintf("applies the log: fence %d of %q, head %s, in sync %v", t.Fence, t.Holder, v.Record.Head, v.InSync)
		}
		fmt.Fprintf(&story, "%s: %.300s\n", append(slices.Clone(modelDisks), "log")[m.host], strings.ReplaceAll(what, " 0 0 0 0", ""))
	}
	s.broken = story.String() + fmt.Sprintf(format, args...)
}

// visit explores a world and all that follow it. It returns false when an invariant is broken.
func (s *search) visit(w world) bool {
	sum := maphash.Comparable(s.fp.seed, w)
	if _, seen := s.seen[sum]; seen || s.broken != "" {
		return s.broken == ""
	}
	s.seen[sum] = struct{}{}
	if s.check(&w); len(s.path) > maxDepth {
		s.fail("the machines do not come to rest")
	}
	depth, rests := len(s.path), true
	next := func(after world) bool {
		after = s.tidy(after)
		rests = rests && after == w
		ok := s.visit(after)
		s.path = s.path[:depth]
		return ok
	}
	if !s.progress(w, next) {
		return false
	}
	if w.left.noQuorum && rests && w.flushed != w.written {
		s.fail("a flush waits for the log, although the whole in-sync set answers")
	}
	return s.disturb(w, next) && s.takeOver(w, next)
}

// progress calls next with each world that follows without a fault, until that returns false.
func (s *search) progress(w world, next func(world) bool) bool {
	for i, p := range w.parcels {
		if p == (parcel{}) {
			break
		}
		overtakes := i > 0 && p.lane != 0 && w.parcels[i-1].lane == p.lane
		if !overtakes && (p.to != toLog || !w.left.noQuorum) && !next(s.deliver(w, i)) {
			return false
		}
	}
	for i := range hosts {
		h := s.hosts[w.hosts[i]]
		if w.behind[i] && !next(s.catchUp(w, i)) {
			return false
		}
		if content, ok := s.fetchable(&w, h); ok && !next(s.give(w, i, s.constant(fetched{content}))) {
			return false
		}
		if h.marked != nil && !next(s.give(w, i, s.constant(sealProceeds{}))) {
			return false
		}
	}
	return true
}

func (s *search) catchUp(w world, host int) world {
	w.behind[host] = false
	return s.give(w, host, s.logs[w.log].views[host])
}

func (s *search) passTime(w world) world {
	for i := range hosts {
		w = s.give(w, i, s.constant(timePasses{}))
	}
	return w
}

func (s *search) fetchable(w *world, h *modelHost) (content writes, ok bool) {
	for i := 0; i < hosts && h.fetch != nil && !ok; i++ {
		content, ok = s.hosts[w.hosts[i]].marks[h.fetch.To]
	}
	return content, ok
}

// disturb is progress for the events that the budget limits, but for takeovers.
func (s *search) disturb(w world, next func(world) bool) bool {
	try := func(left *int8, host int, input inputID) bool {
		if *left == 0 {
			return true
		}
		*left--
		defer func() { *left++ }()
		return next(s.give(w, host, input))
	}
	for i := range hosts {
		if w.hosts[i] == retired {
			continue
		}
		h := s.hosts[w.hosts[i]]
		flush := writeAndFlush{w.written + 1, w.left.commits && w.left.flushes == 1}
		if h.writes() && !try(&w.left.flushes, i, s.constant(flush)) {
			return false
		}
		for keeps := range len(h.unsynced) + 1 {
			if !try(&w.left.crashes, i, s.constant(crashes{keeps})) {
				return false
			}
		}
		if h.facts.Fence == 0 && s.viewOf(w.log).Tenure.Fence == 1 && !try(&w.left.lostDisks, i, s.constant(losesDisk{})) {
			return false
		}
	}
	if later := w; later.left.timeouts > 0 {
		if later.left.timeouts--; !next(s.passTime(later)) {
			return false
		}
	}
	return w.left.losses == 0 || s.lose(w, next)
}

// lose is progress for the loss of a message. If it is one of a stream, its lane breaks. The messages in it may arrive all the same.
func (s *search) lose(w world, next func(world) bool) bool {
	w.left.losses--
	for _, p := range w.parcels {
		owner, lost, ok := s.lossOf(&w, p)
		if !ok {
			continue
		}
		gone, there, back := w, laneOf(owner, int(p.to)), p.lane
		if int(p.to) == owner {
			there = laneOf(owner, slices.Index(modelDisks, s.inputs[p.input].(Appended).Disk))
		} else {
			back = laneOf(int(p.to), owner)
		}
		_ = slices.DeleteFunc(gone.parcels[:], func(q parcel) bool { return q == p || p.lane != 0 && (q.lane == there || q.lane == back) })
		if !next(s.give(w, owner, lost)) || !next(s.give(gone, owner, lost)) {
			return false
		}
	}
	return true
}

// lossOf returns the owner that is told if a message is lost, and what it is told.
func (s *search) lossOf(w *world, p parcel) (owner int, lost inputID, ok bool) {
	var from core.Self
	switch m := s.inputs[p.input].(type) {
	case Appended:
		return int(p.to), s.constant(Appended{Disk: m.Disk, Session: m.Session, Err: ErrLost}), true
	case appendSent:
		from, lost = m.from, s.constant(Appended{Disk: m.Disk, Session: m.Session, Err: ErrLost})
	case pushSent: // To the owner, the loss of the answer is the same.
		from, lost = m.from, s.constant(PushEnded{Push: m.Push, Err: scstore.ErrUnreachable})
	default:
		return 0, 0, false
	}
	owner = slices.Index(modelDisks, from.Disk)
	return owner, lost, s.hosts[w.hosts[owner]].self == from
}

// takeOver is progress for the steps of a takeover.
func (s *search) takeOver(w world, next func(world) bool) bool {
	v := s.viewOf(w.log)
	if v.Tenure.Phase != meta.PhaseRevoked {
		if w.left.takeovers == 0 {
			return true
		}
		w.left.takeovers--
		return next(s.apply(w, s.constant(meta.Revoke{ID: volume, Fence: v.Tenure.Fence})))
	}
	for i, disk := range modelDisks {
		knows := s.hosts[w.hosts[i]].view.Tenure.Fence == v.Tenure.Fence
		former := v.Grants[len(v.Grants)-2].Holder == disk
		if knows && !former && w.answers[i] == 0 && !next(s.give(w, i, s.constant(asked{v.Tenure.Fence - 1}))) {
			return false
		}
	}
	for _, op := range s.successions(promoteKey{w.log, w.answers}) {
		if !next(s.promote(w, op)) {
			return false
		}
	}
	return true
}

// successions returns an entry for each host that may succeed, if the verdict on some answers says that no flush is lost.
func (s *search) successions(key promoteKey) (ops []inputID) {
	if ops, known := s.promotes[key]; known {
		return ops
	}
	defer func() { s.promotes[key] = ops }()
	var reachable []meta.DiskID
	var told []scstore.Position
	tails := map[meta.DiskID]scstore.Position{}
	for i, id := range key.answers {
		if answer, ok := s.inputs[id].(*AnswerHolds); ok {
			reachable, told, tails[modelDisks[i]] = append(reachable, modelDisks[i]), append(told, answer.Complete...), answer.Tail
		}
	}
	state, v := s.logs[key.log].state, s.viewOf(key.log)
	chosen := core.Choose(state, volume, reachable, told)
	if !losesNoFlush(state, reachable) || !chosen.Settled() {
		return nil
	}
	for _, successor := range reachable {
		promote := meta.Promote{ID: volume, Fence: v.Tenure.Fence, Position: chosen.At, Holder: successor}
		switch from := core.Adoption(v, chosen, tails, successor); {
		case from == successor:
			members := core.AnsweringMembers(v, tails)
			ops = append(ops, s.input(meta.Adopt{Promote: promote, From: from, Members: members}))
		case from == "" && slices.Contains(chosen.Disks, successor):
			ops = append(ops, s.input(promote))
		}
	}
	return ops
}

func losesNoFlush(state *meta.State, reachable []meta.DiskID) bool {
	subject, _ := verdict.Read(state, volume)
	world := verdict.World{Hosts: map[meta.DiskID]verdict.Host{}}
	for _, disk := range reachable {
		world.Hosts[disk] = verdict.Host{Answers: true}
	}
	return verdict.Judge(&subject, world, []meta.DiskID{subject.Owner()}).Loss == verdict.Unflushed
}

// promote ends a takeover, and notes the content with which the new fence begins.
func (s *search) promote(w world, op inputID) world {
	w = s.apply(w, op)
	v := s.viewOf(w.log)
	successor := s.hosts[w.hosts[slices.Index(modelDisks, v.Tenure.Holder)]]
	if w.start = successor.marks[v.Start]; v.Start.Fence == v.Tenure.Fence {
		w.start = successor.tailContent()
	}
	w.answers, w.fenced = [hosts]inputID{}, w.written
	// If an adopted position is lost with its only holder, nothing was flushed after it, and any member's tail may take its place.
	previous := v.Grants[len(v.Grants)-2]
	if replaced := previous.Adopted() && !v.InHistory(previous.Start); w.start&w.surplus != 0 && !replaced {
		s.fail("the history has got the writes %b, which an earlier takeover had left out", w.start&w.surplus)
	}
	w.surplus = w.written &^ w.start
	return w
}

func (s *search) apply(w world, op inputID) world {
	s.path = append(s.path, move{toLog, op})
	before := s.viewOf(w.log).Tenure
	w.log = s.stepLog(w.log, op)
	for i, disk := range modelDisks { // A copy may be late only in learning of another fence.
		w.behind[i] = w.behind[i] || disk == before.Holder || before != s.viewOf(w.log).Tenure
	}
	for i := range hosts {
		if !w.behind[i] {
			w = s.catchUp(w, i)
		}
	}
	return w
}

func (s *search) deliver(w world, i int) world {
	p := w.parcels[i]
	if _, repeats := s.inputs[p.input].(meta.JoinMember); !repeats { // A second one could admit a copy that has left again.
		_ = slices.Delete(w.parcels[:], i, i+1) // This changes the array.
	}
	if p.to == toLog {
		return s.apply(w, p.input)
	}
	return s.give(w, int(p.to), p.input)
}

// give lets a host take an input.
func (s *search) give(w world, host int, input inputID) world {
	if w.hosts[host] == retired {
		return w
	}
	s.path = append(s.path, move{host, input})
	step := s.stepHost(w.hosts[host], input)
	w.hosts[host], w.flushed = step.next, w.flushed|step.flushed
	if in, ok := s.inputs[input].(writeAndFlush); ok {
		if w.written |= in.write; s.hosts[step.next].facts.Fence < s.viewOf(w.log).Tenure.Fence && s.viewOf(w.log).Tenure.Holder != "" {
			w.fenced, w.surplus = w.fenced|in.write, w.surplus|in.write
		}
	}
	if step.retires {
		w.hosts[host] = retired
	}
	if step.broken != "" {
		s.fail("%s", step.broken)
	}
	if step.holds != nil && step.holds.Err == nil {
		w.answers[host] = s.constant(step.holds)
	}
	for _, p := range step.sent {
		if p.lane != 0 || !slices.Contains(w.parcels[:], p) {
			w.parcels[slices.Index(w.parcels[:], parcel{})] = p
		}
	}
	return s.goOn(s.report(w, step.reports), host)
}

// goOn carries a host's seals out at once. Only a crash can tell the two steps of a seal apart.
func (s *search) goOn(w world, host int) world {
	h := s.hosts[w.hosts[host]]
	if len(h.seals) > 0 && (h.marked == nil || w.left.crashes == 0) {
		return s.give(w, host, s.constant(sealProceeds{}))
	}
	return w
}

// report applies reports and pins. A host that has applied all other entries applies these at once too.
func (s *search) report(w world, ops []inputID) world {
	before, depth := w.log, len(s.path)
	for i := 0; i < len(ops) && !w.left.noQuorum; i++ {
		w.log = s.stepLog(w.log, ops[i])
	}
	for i := 0; i < hosts && w.log != before; i++ {
		if !w.behind[i] {
			w = s.give(w, i, s.logs[w.log].views[i])
		}
	}
	s.path = s.path[:depth]
	return w
}

// isFutile reports whether a parcel can have no effect any more.
func (s *search) isFutile(w *world, p parcel) bool {
	if p.to == toLog {
		join, joins := s.inputs[p.input].(meta.JoinMember)
		if v := s.viewOf(w.log); joins && v.Record.Head == join.Head && v.Tenure.Fence == join.Fence && w.left.timeouts > 0 {
			return false // The copy may leave again before this arrives.
		}
		return s.stepLog(w.log, p.input) == w.log
	}
	h := s.hosts[w.hosts[p.to]]
	if w.hosts[p.to] == retired || p.boot != 0 && uint64(p.boot) != h.self.Boot {
		return true
	}
	refused := func(f scstore.Fence) bool {
		return f <= h.facts.Floor && s.stepHost(w.hosts[p.to], p.input).next == w.hosts[p.to]
	}
	switch m := s.inputs[p.input].(type) {
	case appendSent:
		return refused(m.Fence)
	case pushSent:
		return refused(m.Fence)
	case Appended:
		f := h.owner.stream.follower(m.Disk)
		return f == nil || f.session != m.Session
	}
	return false
}

// tidy retires an owner without a fence that can answer no more flushes. It drops the futile parcels, and sorts the others.
func (s *search) tidy(w world) world {
	for i, id := range w.hosts {
		h := s.hosts[id]
		if h.facts.Fence != 0 && h.facts.Fence < s.viewOf(w.log).Tenure.Fence && len(h.flushes) == 0 && w.left.flushes == 0 {
			w.hosts[i] = retired
		}
		w.behind[i] = w.behind[i] && w.hosts[i] != retired
	}
	n := slices.Index(w.parcels[:], parcel{})
	kept := slices.DeleteFunc(w.parcels[:n], func(p parcel) bool { return s.isFutile(&w, p) })
	slices.SortStableFunc(kept, func(a, b parcel) int {
		if a.lane != 0 || b.lane != 0 {
			return cmp.Compare(a.lane, b.lane)
		}
		return cmp.Or(cmp.Compare(a.input, b.input), cmp.Compare(a.to, b.to))
	})
	return w
}

// check checks the invariants of a world.
func (s *search) check(w *world) {
	if lost := w.flushed & w.fenced &^ w.start; lost != 0 {
		s.fail("the flushed writes %b are not in the history", lost)
	}
	if lost := w.flushed &^ s.survivors(*w); lost != 0 {
		s.fail("a takeover now would lose the flushed writes %b", lost)
	}
	for i := range hosts {
		for j := range i {
			s.checkPair(s.hosts[w.hosts[i]], s.hosts[w.hosts[j]])
		}
	}
	for i := 1; i < hosts && s.recovered != nil; i++ {
		h := s.hosts[w.hosts[i]]
		has := h.marks[h.facts.NewestHeld()]
		if h.facts.Tail != nil {
			has |= h.tailContent()
		}
		if !has.includes(w.flushed) && losesNoFlush(s.recovered, modelDisks[i:i+1]) {
			s.fail("after a recovery, %s would be said to have all flushes", h.self.Disk)
		}
	}
}

// survivors returns the writes that every takeover would keep if the owner were lost now. So each search has one takeover more than its
// budget, and that costs no states.
func (s *search) survivors(w world) writes {
	v := s.viewOf(w.log)
	if v.Tenure.Phase == meta.PhaseRevoked {
		return w.written
	}
	w.hosts[slices.Index(modelDisks, v.Tenure.Holder)], w.parcels, w.left, w.flushed = retired, [maxParcels]parcel{}, budget{}, 0
	key := survivorsKey{w.hosts, w.log, w.written, w.surplus}
	kept, known := s.kept[key]
	if known {
		return kept
	}
	kept, depth := w.written, len(s.path)
	w = s.apply(w, s.constant(meta.Revoke{ID: volume, Fence: v.Tenure.Fence}))
	for answering := range 1 << hosts {
		after := w
		for i := range hosts {
			if answering&(1<<i) != 0 && s.hosts[after.hosts[i]].facts.Fence == 0 {
				after = s.give(s.catchUp(after, i), i, s.constant(asked{v.Tenure.Fence}))
			}
		}
		for _, op := range s.successions(promoteKey{after.log, after.answers}) {
			kept &= s.promote(after, op).start
		}
		s.path = s.path[:depth]
	}
	s.kept[key] = kept
	return kept
}

type survivorsKey struct {
	hosts            [hosts]hostID
	log              logID
	written, surplus writes
}

// checkPair checks that two hosts have no two histories under one fence.
func (s *search) checkPair(a, b *modelHost) {
	if a.facts.Fence != 0 && a.facts.Fence == b.facts.Fence {
		s.fail("%s and %s write under fence %d", a.self.Disk, b.self.Disk, a.facts.Fence)
	}
	for at, content := range a.marks {
		if other, has := b.marks[at]; has && other != content {
			s.fail("position %s is %b at %s, and %b at %s", at, content, a.self.Disk, other, b.self.Disk)
		}
	}
}
