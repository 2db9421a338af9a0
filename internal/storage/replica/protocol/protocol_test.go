package protocol

import (
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// In these tables, host a1 owns a volume with mode sync under fence 1, and host b1 at another site has its copy. An event goes to the
// machine that takes its type: those of an owner go to a1, and those of a copy go to b1. situation_test.go builds the states.
// Each flush commits here, as those of commands do. stream_test.go has the flushes of guests.

func TestProtocol_OneFlush(t *testing.T) {
	idle := situation{sealed: 5, committed: 5, reported: 5, stored: 5, member: true}
	sealed := situation{sealed: 6, committed: 5, reported: 5, stored: 5, member: true}
	committed := situation{sealed: 6, committed: 6, reported: 5, stored: 6, member: true}
	play(t, []step{
		{0, "The owner sees that the copy is in the in-sync set.",
			Reviewed{idle.owner()}, do{MemberJoined{mirror}}},
		{0, "A guest sends a flush, so the open epoch is sealed.",
			FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{1 * ms, "The epoch is on the owner's disk. It goes to the log and to the copy at the same time.",
			sealed.endOfSeal(1), do{commit(6), push(5, 6)}},
		{2 * ms, "The push begins at the copy's position, so the copy stores it.",
			sealed.arrivalOf(push(5, 6)), do{StorePush{at(5), at(6)}}},
		{3 * ms, "The copy confirms the push once it is on its disk.",
			PushStored{at(6)}, do{AnswerPush{Has: at(6)}}},
		{4 * ms, "The owner has the confirmation, but a successor would discard an epoch that is not committed.",
			PushEnded{Push: push(5, 6), Has: at(6)}, nothing},
		{5 * ms, "The owner applies the commit, and answers the flush.",
			Reviewed{committed.owner()}, do{Answer{First: 1, Last: 1}}},
		{6 * ms, "The copy applies the commit too, and reports its position. No flush waits for that.",
			CopyReviewed{committed.copy()}, do{report(6)}},
	})
}

func TestProtocol_OneLateCopy(t *testing.T) {
	idle := situation{sealed: 5, committed: 5, reported: 5, member: true}
	sealed := situation{sealed: 6, committed: 5, reported: 5, member: true}
	committed := situation{sealed: 6, committed: 6, reported: 5, member: true}
	left := situation{sealed: 6, committed: 6, reported: 5}
	late := MemberLeft{Mirror: mirror, Reason: "it has not confirmed position 1.6 within 3s"}
	play(t, []step{
		{0, "The copy is in the in-sync set.",
			Reviewed{idle.owner()}, do{MemberJoined{mirror}}},
		{0, "A guest sends a flush.",
			FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{0, "Its epoch is proposed and pushed.",
			sealed.endOfSeal(1), do{commit(6), push(5, 6)}},
		{5 * ms, "The log has the epoch, and the copy is silent. The flush waits.",
			Reviewed{committed.owner()}, nothing},
		{time.Second, "The push fails.",
			PushEnded{Push: push(5, 6), Err: scstore.ErrUnreachable}, nothing},
		{2 * time.Second, "The owner tries again.",
			Reviewed{committed.owner()}, do{push(5, 6)}},
		{3 * time.Second, "The placement's patience is over. The owner proposes that the copy leaves, and the flush still waits.",
			Reviewed{committed.owner()}, do{propose(meta.SyncDisk{ID: volume, Fence: 1, Disk: "b1"})}},
		{3*time.Second + 5*ms, "The log knows that the copy may lack flushed writes. Only now is the flush answered without it.",
			Reviewed{left.owner()}, do{SiteChanged{Site: "b"}, late, Seal{Fence: 1}, Answer{First: 1, Last: 1}}},
	})
}

func TestProtocol_OneRejoiningCopy(t *testing.T) {
	behind := situation{sealed: 9, committed: 9, reported: 5, stored: 5}
	pinned := situation{sealed: 9, committed: 9, reported: 5, stored: 5, pinned: 9}
	fetched := situation{sealed: 9, committed: 9, reported: 5, stored: 9, pinned: 9}
	reported := situation{sealed: 9, committed: 9, reported: 9, stored: 9, pinned: 9}
	joined := situation{sealed: 9, committed: 9, reported: 9, stored: 9, member: true}
	pin := core.NewPin("b1", volume, at(9), meta.PinJump)
	probe := Push{Mirror: mirror, Disk: "b1", Fence: 1, To: at(9), Probe: true}
	play(t, []step{
		{0, "The copy is back. The owner pushes what it lacks, and seals all writes that were flushed without it.",
			Reviewed{behind.owner()}, do{push(5, 9), Seal{Fence: 1}}},
		{1 * ms, "Nothing was open, so these writes are in the log already.",
			Sealed{Seal: Seal{Fence: 1}, Fence: 1, At: at(9), OwnerState: behind.owner()}, nothing},
		{2 * ms, "The changes are too large for a push.",
			PushEnded{Push: push(5, 9), Err: scstore.ErrAbsent}, nothing},
		{3 * ms, "So the copy fetches them. First it makes the other hosts keep the head.",
			CopyReviewed{behind.copy()}, do{propose(meta.PinHead{PutPin: pin})}},
		{8 * ms, "The log has the pin.",
			CopyReviewed{pinned.copy()}, do{Fetch{From: at(5), To: at(9), Holders: []meta.DiskID{"a1"}, SizeBytes: size}}},
		{50 * ms, "The blocks have arrived.",
			FetchSucceeded{}, do{StopWaitingForSpace{}}},
		{50 * ms, "The copy reports the position at once, and keeps its pin until the log has that.",
			CopyReviewed{fetched.copy()}, do{Report{Items: report(9).Items, Urgent: true}}},
		{55 * ms, "The log has the report, so the pin ends.",
			CopyReviewed{reported.copy()}, do{Unpin{Kind: meta.PinJump, ID: pin.Pin.ID}}},
		{300 * ms, "A lost host may have reported the head too, so the owner checks that this one answers.",
			Reviewed{reported.owner()}, do{probe}},
		{302 * ms, "It does.",
			PushEnded{Push: probe, Has: at(9)}, nothing},
		{302 * ms, "The log admits a copy only at the head. So no epoch is sealed while the owner proposes that.",
			Reviewed{reported.owner()}, do{propose(meta.SyncDisk{ID: volume, Fence: 1, Disk: "b1", Synced: true}), HoldSeals{}}},
		{307 * ms, "The copy is a member again, and seals go on.",
			Reviewed{joined.owner()}, do{SiteChanged{Site: "b", InSync: true}, MemberJoined{mirror}, ReleaseSeals{}}},
	})
}

func TestProtocol_OneHandOff(t *testing.T) {
	idle := situation{sealed: 5, committed: 5, reported: 5, stored: 5, member: true}
	last := situation{sealed: 6, committed: 5, reported: 5, stored: 5, member: true, handingOver: true}
	inDoubt := situation{sealed: 6, committed: 5, reported: 5, stored: 6, member: true, handingOver: true, draining: true}
	play(t, []step{
		{0, "The copy is in the in-sync set. Its host is the target of a hand-off.",
			Reviewed{idle.owner()}, do{MemberJoined{mirror}}},
		{1 * ms, "The guest's requests have stopped. The last epoch is pushed, but only the hand-off's own entry may commit it.",
			LastEpochSealed{last.owner()}, do{push(5, 6)}},
		{2 * ms, "The target takes the push like any copy.",
			last.arrivalOf(push(5, 6)), do{StorePush{at(5), at(6)}}},
		{3 * ms, "So it has all blocks before it becomes the owner.",
			PushStored{at(6)}, do{AnswerPush{Has: at(6)}}},
		{4 * ms, "Until the log has decided, the source proposes and pushes nothing.",
			Reviewed{inDoubt.owner()}, nothing},
		{9 * ms, "The log has handed the volume over.",
			TenureEnded{}, nothing},
		{9 * ms, "A flush that still reaches the source gets a seal.",
			FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{9 * ms, "That seal is refused, and so is the flush.",
			Sealed{Seal: Seal{Round: 1}, Err: scstore.ErrReadOnly}, do{Answer{First: 1, Last: 1, Err: scstore.ErrReadOnly}}},
	})
}

func TestProtocol_OneTakeover(t *testing.T) {
	idle := situation{sealed: 5, committed: 5, reported: 5, stored: 5, member: true}
	sealed := situation{sealed: 6, committed: 5, reported: 5, stored: 6, member: true}
	revoked := situation{sealed: 6, committed: 5, reported: 5, stored: 6, member: true, revoked: true}
	play(t, []step{
		{0, "The copy is in the in-sync set.",
			Reviewed{idle.owner()}, do{MemberJoined{mirror}}},
		{0, "A guest sends a flush.",
			FlushArrived{Number: 1}, do{Seal{Round: 1}}},
		{1 * ms, "The push reaches the copy, but the owner is cut off from the log.",
			sealed.endOfSeal(1), do{commit(6), push(5, 6)}},
		{2 * ms, "So the flush is not answered.",
			PushEnded{Push: push(5, 6), Has: at(6)}, nothing},
		{time.Minute, "The fence is revoked. The copy refuses it first, and then names its committed positions to the successor.",
			revoked.question(), do{RefuseFence{1}, AnswerHolds{Complete: []scstore.Position{at(5)}}}},
		{time.Minute, "It takes no later push of the old owner.",
			revoked.arrivalOf(push(6, 7)), do{AnswerPush{Err: scstore.ErrFenced}}},
		{time.Minute, "It also gives up the epoch that was never committed. No answered flush was in it.",
			CopyReviewed{revoked.copy()}, do{Abandon{at(6)}}},
		{2 * time.Minute, "The old owner learns of the revocation, and the flush fails.",
			Reviewed{revoked.owner()}, do{commit(6), Answer{First: 1, Last: 1, Err: scstore.ErrFenced}}},
	})
}
