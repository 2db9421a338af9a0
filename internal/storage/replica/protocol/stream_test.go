package protocol

import (
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// These tables are like those of protocol_test.go, for a cluster in which all hosts know the stream.

var (
	streaming    = situation{sealed: 5, committed: 5, reported: 5, stored: 5, member: true, streams: true}
	firstSession = Session{Boot: 1, Number: 1}
	block        = Change{Extent: scstore.Extent{First: 7, Count: 1}, Data: make([]byte, scstore.BlockSize)}
)

// streamBegins has the steps after which the copy follows the stream from position 1.5 on.
func streamBegins() []step {
	return []step{
		{0, "The owner sees that the copy is in the in-sync set, and asks its host for the changes of the volume.",
			Reviewed{streaming.owner()}, do{FollowChanges{Fence: 1}, MemberJoined{mirror}}},
		{0, "They follow the position that the copy has.",
			ChangesFollow{Fence: 1, After: at(5)}, nothing},
		{0, "So a session begins.",
			Reviewed{streaming.owner()}, do{appendOf(0, 0, true)}},
		{0, "The copy confirms it.",
			confirmation(0), nothing},
	}
}

// afterBlocks returns the offset of the stream after some writes of one block.
func afterBlocks(n int) Offset { return streamStart + Offset(n)*block.Bytes() }

const streamStart Offset = 1

// appendOf returns the message with some writes of one block, which follow some others.
func appendOf(earlier, writes int, sync bool) Append {
	a := Append{Disk: "b1", Fence: 1, Session: firstSession, From: afterBlocks(earlier), Sync: sync, SizeBytes: size}
	if earlier == 0 {
		a.Base = at(5)
	}
	for range writes {
		a.Changes = append(a.Changes, block)
	}
	return a
}

func confirmation(blocks int) Appended {
	return Appended{Disk: "b1", Session: firstSession, Taken: afterBlocks(blocks), Boot: 1, Synced: true, Has: at(5)}
}

func (m situation) arrivalOfAppend(a Append) AppendArrived {
	here := m.copy().Here
	return AppendArrived{
		Append: a, Writer: "a1", Boot: 1, Facts: here.Facts, Role: here.Role, HasRoom: true, BaseCommitted: func() bool { return true },
	}
}

func write(c Change) Changed { return Changed{Fence: 1, Change: c, SizeBytes: size} }

func TestStream_OneFlush(t *testing.T) {
	tail := core.Tail{Fence: 1, Writer: "a1", Base: at(5), Written: true}
	answer := AnswerAppend{Boot: 1, Taken: afterBlocks(1), Has: at(5), Sync: true}
	play(t, append(streamBegins(), []step{
		{1 * ms, "A guest writes a block. So little waits for its flush.",
			write(block), nothing},
		{1 * ms, "The flush arrives, and one message carries both. The owner syncs its own disk meanwhile.",
			FlushArrived{Number: 1}, do{appendOf(0, 1, true)}},
		{2 * ms, "The copy notes whose writes follow its position, stores them, and answers after a sync.",
			streaming.arrivalOfAppend(appendOf(0, 1, true)), do{ReturnTo{at(5)}, SaveTail{tail}, StoreWrites{[]Change{block}}, answer}},
		{3 * ms, "The flush is answered. Nothing was sealed or proposed.",
			answer.Event("b1", firstSession), do{Answer{First: 1, Last: 1}}},
	}...))
}

func TestStream_OneSilentCopy(t *testing.T) {
	left := streaming
	left.member = false
	late := MemberLeft{Mirror: mirror, Reason: "it has not confirmed a flush within 3s"}
	play(t, append(streamBegins(), []step{
		{0, "A guest writes a block.",
			write(block), nothing},
		{0, "Its flush is sent.",
			FlushArrived{Number: 1}, do{appendOf(0, 1, true)}},
		{2 * time.Second, "The copy is silent, and the flush waits.",
			Reviewed{streaming.owner()}, nothing},
		{3 * time.Second, "The placement's patience is over. The owner proposes that the copy leaves, and the flush still waits.",
			Reviewed{streaming.owner()}, do{propose(meta.SyncDisk{ID: volume, Fence: 1, Disk: "b1"})}},
		{3*time.Second + 5*ms, "The log knows that the copy may lack flushed writes. Only now is the flush answered without it.",
			Reviewed{left.owner()}, do{appendOf(1, 0, true), SiteChanged{Site: "b"}, late, Seal{Fence: 1}, Answer{First: 1, Last: 1}}},
	}...))
}

func TestStream_SealsOnlySoManyEpochsWithoutAQuorum(t *testing.T) {
	stuck := streaming
	stuck.sealed += maxUncommitted
	owner := NewOwner(options)
	seals := func(e OwnerEvent) bool { return slices.Contains(owner.Step(0, e), Action(Seal{Round: 1})) }
	if seals(Reviewed{stuck.owner()}) || seals(FlushArrived{Number: 1}) {
		t.Fatal("a flush has sealed one more epoch that the log cannot commit")
	}
	if stuck.committed = stuck.sealed; !seals(Reviewed{stuck.owner()}) {
		t.Error("the flush gets no round after the commit")
	}
}

func TestStream_OneTakeover(t *testing.T) {
	revoked := streaming
	revoked.revoked, revoked.tail = true, true
	play(t, append(streamBegins(), []step{
		{0, "A guest writes a block.",
			write(block), nothing},
		{0, "Its flush is sent.",
			FlushArrived{Number: 1}, do{appendOf(0, 1, true)}},
		{1 * ms, "The copy confirms it, so it is answered. The log knows nothing of that block.",
			confirmation(1), do{Answer{First: 1, Last: 1}}},
		{time.Minute, "The fence is revoked. The copy refuses it first, and then offers its tail to the successor.",
			revoked.question(), do{RefuseFence{1}, AnswerHolds{Complete: []scstore.Position{at(5)}, Tail: at(5)}}},
		{time.Minute, "The old owner still runs, and gets another flush.",
			write(block), nothing},
		{time.Minute, "It sends that too.",
			FlushArrived{Number: 2}, do{appendOf(1, 1, true)}},
		{time.Minute, "The copy refuses it. The owner can no longer remove the copy from the set, so it never answers that flush.",
			revoked.arrivalOfAppend(appendOf(1, 1, true)), do{AnswerAppend{Err: scstore.ErrFenced}}},
	}...))
}

// TestStream_SlowsAGuestDownForACopyThatMakesProgress has a copy that takes 1 MiB a second, and a guest that writes whenever it may.
func TestStream_SlowsAGuestDownForACopyThatMakesProgress(t *testing.T) {
	owner, large := NewOwner(options), Change{Extent: scstore.Extent{Count: 16}, Data: make([]byte, 16*scstore.BlockSize)}
	for _, s := range streamBegins() {
		owner.Step(s.now, s.event.(OwnerEvent))
	}
	now, held := time.Duration(0), false
	step := func(e OwnerEvent) {
		for _, action := range owner.Step(now, e) {
			switch a := action.(type) {
			case HoldWrites:
				held = a.Hold
			case Propose:
				t.Fatalf("after %s the owner proposes %T%+v", now, a.Op, a.Op)
			}
		}
	}
	for taken := confirmation(0); now < time.Minute; now += time.Second / 16 {
		for !held {
			if step(write(large)); owner.JournalBytes() > 2*firstWindow {
				t.Fatalf("after %s the guest is %d bytes ahead of the copy", now, owner.JournalBytes())
			}
		}
		taken.Taken += large.Bytes()
		step(taken)
		step(Reviewed{streaming.owner()})
	}
	now += HoldPatience
	if step(TimerFired{}); held {
		t.Error("writes still wait for a copy that has stopped")
	}
	for range 2 * MaxJournalBytes / len(large.Data) {
		step(write(large))
	}
	if got := owner.JournalBytes(); got > MaxJournalBytes+int64(large.Bytes()) {
		t.Errorf("the journal keeps %d bytes for a copy that has stopped", got)
	}
}

// TestStream_ACopyThatRefusesEverySessionDoesNotStopTheGuest has a copy with a full disk, which has just left the in-sync set.
func TestStream_ACopyThatRefusesEverySessionDoesNotStopTheGuest(t *testing.T) {
	owner, outside := NewOwner(options), streaming
	outside.member = false
	now, held, session := time.Duration(0), false, Session{}
	step := func(e OwnerEvent) {
		for _, action := range owner.Step(now, e) {
			switch a := action.(type) {
			case HoldWrites:
				held = a.Hold
			case Append:
				session = a.Session
			}
		}
	}
	step(Reviewed{outside.owner()})
	step(ChangesFollow{Fence: 1, After: at(5)})
	for !held {
		step(write(block))
	}
	for ; held; now += time.Second / 4 {
		if now > 2*HoldPatience {
			t.Fatalf("writes have been waiting for %s, in which the copy has refused %d sessions", now, session.Number)
		}
		step(Reviewed{outside.owner()})
		step(Appended{Disk: "b1", Session: session, Err: scstore.ErrNoSpace})
		step(TimerFired{})
		step(write(block))
	}
}

// TestStream_ACopyThatReturnsGetsItsBacklogOnlyAfterItHasAnswered has a guest that has written 8 MiB since the copy's position.
func TestStream_ACopyThatReturnsGetsItsBacklogOnlyAfterItHasAnswered(t *testing.T) {
	owner, outside := NewOwner(options), streaming
	outside.member = false
	var sent Offset
	held := false
	step := func(e OwnerEvent) {
		for _, action := range owner.Step(0, e) {
			switch a := action.(type) {
			case HoldWrites:
				held = a.Hold
			case Append:
				sent += Offset(len(a.Changes))
			}
		}
	}
	const backlog = 8 << 20 / scstore.BlockSize
	step(Reviewed{outside.owner()})
	step(ChangesFollow{Fence: 1, After: at(5)})
	for range backlog {
		step(write(block))
	}
	if step(Reviewed{outside.owner()}); sent != 0 || held {
		t.Fatalf("before the copy has taken the session, %d blocks are sent, and writes wait: %v", sent, held)
	}
	if step(confirmation(0)); sent != backlog {
		t.Fatalf("%d blocks are sent, want %d", sent, backlog)
	}
	if step(write(block)); !held {
		t.Error("the guest can get further ahead of a copy that is about to return")
	}
}

func TestStream_SendsLargeWritesBeforeTheirFlush(t *testing.T) {
	steps := streamBegins()
	const blocks = sendBytes / scstore.BlockSize
	steps = append(steps, slices.Repeat([]step{{0, "A guest writes a block.", write(block), nothing}}, blocks-1)...)
	play(t, append(steps, []step{
		{0, "With one more they are worth a message.", write(block), do{appendOf(0, blocks, false)}},
		{0, "The flush only asks for a sync.", FlushArrived{Number: 1}, do{appendOf(blocks, 0, true)}},
	}...))
}
