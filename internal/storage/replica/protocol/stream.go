package protocol

import (
	"errors"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// This file is the owner's end of the stream: which copies follow the journal, and what is sent to them. tail.go is the copy's end.

// sendBytes is how much may be written without a flush before it is sent. Less waits for the flush, and travels in the same message.
const sendBytes = 64 << 10

// Session identifies one uninterrupted stream from an owner to a copy, under one fence.
type Session struct{ Boot, Number uint64 }

// stream is what an owner knows about its journal and the copies that follow it.
type stream struct {
	journal
	followers []*follower
	sessions  uint64
	boot      uint64
	sizeBytes int64

	unavailable bool // The cluster has a host of a release without streams.

	asked   scstore.Fence // The host was told to pass on the changes under this fence, or this is 0.
	flowing bool          // It has begun to do so.
	// decides says that a flush may be answered when the awaited followers have it. Otherwise only a commit ends a flush.
	decides  bool
	answered Offset // The stream has answered flushes up to here.

	pace pace
}

// follower is a member of the in-sync set, or a disk that should become one.
type follower struct {
	disk   meta.DiskID
	member bool
	heard  bool
	// returning says that the disk is no member and lacks at most nearEpochs, or did so when its session began.
	returning bool
	// joinsAt is the head at which the owner has asked the log to admit the disk, for as long as that is the head. Otherwise it is zero.
	joinsAt scstore.Position

	session Session          // It is zero while the copy does not follow the journal.
	base    start            // The session began there.
	has     scstore.Position // This is the newest position that the copy is known to have.

	// The changes up to these offsets were sent, were sent with a request to sync, are in the copy's store, and are on stable storage
	// there.
	sent, syncing, taken, durable Offset
	boot                          uint64 // The copy has said so in this start.

	failing    bool // The last message was lost.
	refusing   bool // The copy has refused a message, as one with a full disk does, and has got no newer position since.
	needsEpoch bool // The copy has other writes after its position, and can follow only from a later one.
	retryAt    time.Duration
	attachedAt time.Duration
	askAt      time.Duration // A copy that is no member yet is asked again then, in case it has restarted.
	progressAt time.Duration // The copy has last taken something then, or has begun to lag.
	window     Offset        // The guest may be so far ahead of the copy.
}

func (f *follower) attached() bool { return f.session != Session{} }

// awaited reports whether flushes wait for the disk (P3).
func (f *follower) awaited() bool { return f.member || f.joinsAt != scstore.Position{} }

func (st *stream) follower(disk meta.DiskID) *follower {
	if i := slices.IndexFunc(st.followers, func(f *follower) bool { return f.disk == disk }); i >= 0 {
		return st.followers[i]
	}
	return nil
}

// CommitsEachFlush reports whether no stream will answer a flush, because the cluster has a host of an earlier release.
func (o *Owner) CommitsEachFlush() bool { return o.stream.unavailable }

// stopStream forgets the copies and the journal. Flushes need a commit from here on.
func (o *Owner) stopStream() {
	st := &o.stream
	st.followers, st.decides, st.flowing = nil, false, false
	st.restart(scstore.Position{})
}

// askForChanges tells the host under which fence it should pass on its changes. With 0 it passes on none.
func (o *Owner) askForChanges(fence scstore.Fence) {
	if st := &o.stream; st.asked != fence {
		st.asked, st.flowing = fence, false
		o.breakStream(scstore.Position{})
		o.emit(FollowChanges{Fence: fence})
	}
}

// breakStream ends all sessions, because the journal lacks a change. It begins again at a position, or with zero at the next one.
func (o *Owner) breakStream(at scstore.Position) {
	o.stream.restart(at)
	for _, f := range o.stream.followers {
		o.detach(f)
	}
}

func (o *Owner) detach(f *follower) {
	if f.attached() {
		f.session, f.failing = Session{}, false
		o.emit(ReviewNow{})
	}
}

// reviewStream brings the followers in line with the in-sync set, and lets those follow the journal that have one of its positions.
func (o *Owner) reviewStream(s *OwnerState, known copies) {
	v, st := s.View, &o.stream
	members := known.members()
	st.boot, st.sizeBytes, st.pace.movesOn = v.Boot, max(st.sizeBytes, s.SizeBytes), s.Here.Source
	// Any disk of a site may confirm for it, so none of them would have all flushes. A tether needs the reports of the log.
	st.decides = len(v.Tethers) == 0 && !slices.ContainsFunc(members, func(m Mirror) bool { return m.Disk == "" })
	o.chooseFollowers(v, members)
	if len(st.followers) == 0 {
		o.askForChanges(0)
		return
	}
	o.askForChanges(o.set.fence)
	for _, f := range st.followers {
		f.heard = o.options.Peers.Hears(f.disk)
		if has := v.Confirmed(f.disk, known.confirmed); has.Compare(f.has) > 0 {
			f.has, f.progressAt, f.needsEpoch, f.refusing, f.retryAt = has, o.now, false, false, 0
			if f.failing { // The copy has fetched that position by itself.
				o.detach(f)
			}
		}
		if f.member || !f.attached() { // A member that leaves for being slow does not slow the guest for the rest of its session.
			f.returning = !f.member && s.Here.Head.Epoch <= f.has.Epoch+nearEpochs
		}
		if !f.attached() && s.Serving && !s.Unsaved && s.Here.Draining == nil {
			o.attach(f)
		}
		if !f.member && o.now >= f.askAt {
			f.syncing, f.askAt = 0, o.now+joinPause
		}
		o.send(f, true)
		if !f.attached() || f.taken < st.end || len(o.flushes) > 0 {
			o.emit(StayActive{})
		}
	}
}

// chooseFollowers keeps a follower for each member and each joiner, and for a disk that a late entry may still admit.
func (o *Owner) chooseFollowers(v *core.View, members []Mirror) {
	st := &o.stream
	wanted := slices.Concat(members, o.set.joiners)
	for _, m := range wanted {
		if m.Disk != "" && st.follower(m.Disk) == nil {
			st.followers = append(st.followers, &follower{disk: m.Disk, progressAt: o.now, window: firstWindow})
		}
	}
	st.followers = slices.DeleteFunc(st.followers, func(f *follower) bool {
		is := func(m Mirror) bool { return m.Disk == f.disk }
		if f.member = slices.ContainsFunc(members, is); f.joinsAt != v.Record.Head {
			f.joinsAt = scstore.Position{}
		}
		return !f.awaited() && !slices.ContainsFunc(wanted, is)
	})
}

// attach begins a session at the copy's position, if the journal has all changes since.
func (o *Owner) attach(f *follower) {
	st := &o.stream
	offset, ok := st.after(f.has)
	if !ok || f.needsEpoch || o.now < f.retryAt || o.set.pushesTo(f.disk) {
		return
	}
	st.sessions++
	f.session, f.base, f.attachedAt = Session{st.boot, st.sessions}, start{f.has, offset}, o.now
	f.sent, f.taken, f.syncing, f.durable = offset, offset, 0, 0
	if !f.refusing { // Otherwise each new attempt would count as progress, and the guest's writes would wait for ever.
		f.progressAt = o.now
	}
	f.window = max(f.window, st.end-offset) // The guest goes on, at half the copy's rate, until the copy has caught up.
}

// needsEpoch reports whether a copy can follow only after another seal, even if nothing is written.
func (st *stream) needsEpoch(head scstore.Position) bool {
	return st.flowing && slices.ContainsFunc(st.followers, func(f *follower) bool {
		_, ok := st.after(head)
		return !f.attached() && f.has == head && (f.needsEpoch || !ok)
	})
}

// changed appends a change of the volume to the journal.
func (o *Owner) changed(e Changed) {
	st := &o.stream
	if !st.flowing || e.Fence != st.asked {
		return
	}
	for _, f := range st.followers {
		if f.attached() && f.taken == st.end {
			f.progressAt = o.now
		}
	}
	st.sizeBytes = max(st.sizeBytes, e.SizeBytes)
	st.add(e.Change, o.now)
	if o.options.Planted.is(BugSendsEarlyMark) {
		st.release()
	}
}

// sealEnded lets the mark of a seal go to the copies. After a failure its position may get another content, so no session can go on.
func (o *Owner) sealEnded(e SealEnded) {
	switch st := &o.stream; {
	case !st.flowing || e.Fence != st.asked:
	case !e.Durable:
		o.breakStream(scstore.Position{})
	default:
		st.release()
		for _, f := range st.followers {
			o.send(f, true)
		}
	}
}

// send sends a follower the changes that it lacks, if a flush waits for them or if they are many. With all it sends any.
func (o *Owner) send(f *follower, all bool) {
	st := &o.stream
	if !f.attached() || o.now < f.retryAt || o.tenure.refusing {
		return
	}
	to, needed := max(st.sendable(), f.sent), f.base.offset
	// The copy may refuse the session. Much data would then only delay the next attempt, until that is refused as too late.
	if f.durable == 0 && to-f.base.offset > minWindow {
		to = f.sent
	}
	if f.awaited() {
		needed = max(needed, st.answered, o.flushes.newest())
	}
	sync := f.syncing < min(needed, to)
	if !sync && (to == f.sent || !all && to-f.sent < sendBytes) {
		return
	}
	a := Append{Disk: f.disk, Fence: st.asked, Session: f.session, From: f.sent, Changes: st.between(f.sent, to), Sync: sync}
	if a.SizeBytes = st.sizeBytes; f.sent == f.base.offset {
		a.Base = f.base.at
	}
	if f.sent = to; sync {
		f.syncing = to
	}
	o.emit(a)
}

// appended records a copy's answer.
func (o *Owner) appended(e Appended) {
	f := o.stream.follower(e.Disk)
	if f == nil || f.session != e.Session {
		return
	}
	switch {
	case errors.Is(e.Err, ErrLost): // The copy skips what it has got already.
		f.failing, f.retryAt, f.sent, f.syncing = true, o.now+PushPause, f.taken, f.durable
		o.emit(SetTimer{f.retryAt})
	case e.Err != nil:
		f.needsEpoch, f.retryAt = errors.Is(e.Err, ErrDiverged) && f.has == f.base.at && f.durable == 0, o.now+PushPause
		f.refusing = true
		o.detach(f)
	default:
		o.confirm(f, e)
	}
}

func (o *Owner) confirm(f *follower, e Appended) {
	if e.Taken > f.taken {
		o.adaptWindow(f, e.Taken)
		f.taken, f.sent, f.progressAt = e.Taken, max(f.sent, e.Taken), o.now
	}
	if e.Boot != f.boot {
		f.boot, f.durable = e.Boot, 0
	}
	couldJoin := f.durable >= max(o.stream.answered, 1)
	if f.failing = false; e.Synced {
		f.durable = max(f.durable, e.Taken)
	}
	if e.Has.Compare(f.has) > 0 {
		f.has, f.refusing = e.Has, false
		o.set.confirmed.Add(f.disk, e.Has, o.set.committed)
		o.emit(ReviewNow{})
	} else if !f.member && !couldJoin && f.durable >= o.stream.answered {
		o.emit(ReviewNow{})
	}
}

// mayJoin makes flushes wait for a disk that has the head, and reports whether it has all earlier ones. Only then may the log admit it
// (P3), and only in the start in which it has said so.
func (o *Owner) mayJoin(disk meta.DiskID, head scstore.Position) (boot uint64, ok bool) {
	st := &o.stream
	f := st.follower(disk)
	if f == nil || !f.attached() || f.failing || f.durable == 0 { // A lost host may have the head too, and flushes would wait for it.
		return 0, false
	}
	if !o.options.Planted.is(BugJoinsUnawaited) {
		f.joinsAt = head
	}
	return f.boot, f.durable >= st.answered
}

// covers reports whether each awaited copy has the changes up to an offset on stable storage: the first half of invariant P2.
func (o *Owner) covers(offset Offset) bool {
	st, t := &o.stream, &o.tenure
	if !st.decides || t.fence != o.set.fence || t.refusing || t.awaits {
		return false
	}
	followers := st.followers
	if o.options.Planted.is(BugSkipsMember) && len(followers) > 1 {
		followers = followers[1:]
	}
	return !slices.ContainsFunc(followers, func(f *follower) bool { return f.awaited() && f.durable < offset })
}

// isHealthy reports whether the stream will answer a flush without help.
func (o *Owner) isHealthy() bool {
	st, t := &o.stream, &o.tenure
	return st.decides && t.fence == o.set.fence && !t.refusing && !t.awaits &&
		!slices.ContainsFunc(st.followers, func(f *follower) bool { return f.awaited() && (!f.attached() || f.failing) })
}
