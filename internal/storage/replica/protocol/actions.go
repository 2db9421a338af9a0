package protocol

import (
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// Action is something that a machine wants its host to do. The host carries the actions of a step out in their order.
type Action interface{ action() }

// The actions of both machines.
type (
	// Propose sends an operation to the log in the background. The host drops it if one with the same key was sent a moment ago.
	Propose struct {
		Key    string
		Group  meta.GroupID
		Op     meta.Op
		Urgent bool // A guest waits, so the operation does not wait to share an entry with others.
	}

	// SaveFacts writes the facts again, after an attempt that has failed.
	SaveFacts struct{}

	// ReviewNow asks for another review at once.
	ReviewNow struct{}

	// StayActive says that the machine waits for something which no entry of the log announces. It asks for a review at the next tick.
	StayActive struct{}
)

// The actions of an owner.
type (
	// Seal ends the open epoch if it has writes, and makes it durable. The host replies with [Sealed].
	Seal struct {
		Round uint64        // Flushes of this round wait for the seal. It is 0 for the seal that precedes the first join of a copy.
		Fence scstore.Fence // The seal before a join was asked for under this fence.
	}

	// SealByTime seals an epoch for the copies, unless another seal is running. The host does not reply, and reviews the volume.
	SealByTime struct {
		Together   []scstore.VolumeID // These volumes of a VM are sealed at one moment.
		Uncredited bool               // They need a new moment even if none was written.
		Always     bool               // A copy needs a new epoch even if nothing was written.
	}

	// HoldSeals lets no seal begin until [ReleaseSeals].
	HoldSeals struct{}

	// ReleaseSeals ends HoldSeals.
	ReleaseSeals struct{}

	// Push sends a copy the changes between two positions. The host replies with [PushEnded] or [PushSkipped].
	Push struct {
		Mirror    Mirror
		Disk      meta.DiskID
		Fence     scstore.Fence
		From, To  scstore.Position
		SizeBytes int64
		Probe     bool // The copy has reported To already, so the host only checks that it answers.
	}

	// FollowChanges makes the host pass on the changes under a fence, beginning with [ChangesFollow]. With 0 it passes on none.
	FollowChanges struct{ Fence scstore.Fence }

	// Append sends a copy the next changes of the stream, after all earlier ones. The host replies with [Appended].
	Append struct {
		Disk      meta.DiskID
		Fence     scstore.Fence
		Session   Session
		Base      scstore.Position // The session begins at this position and at From. It is zero in the later messages.
		From      Offset
		Changes   []Change
		Sync      bool // The copy answers when all changes so far are on stable storage.
		SizeBytes int64
	}

	// HoldWrites makes the guest's writes wait before they begin, or lets them go on.
	HoldWrites struct{ Hold bool }

	// Answer ends the flushes with the numbers from First to Last, unless they have ended already.
	Answer struct {
		First, Last uint64
		Err         error
	}

	// SetTimer asks for [TimerFired] at a time.
	SetTimer struct{ At time.Duration }

	// ForgetCommitted removes the epochs that the view has from the pending ones of the facts.
	ForgetCommitted struct{ View *core.View }

	// SaveDuty changes these fields of the facts, and writes them.
	SaveDuty struct {
		Waits, Leased bool
		Awaited       []meta.SiteID
	}

	// Obey says how the host answers requests from now on.
	Obey struct {
		Waits  bool          // Flushes go through the machine.
		Leased bool          // Requests are answered only while the lease holds.
		Until  time.Duration // The lease ends then, by its own clock. With 0 it stays as it is.
	}

	// MemberJoined tells people that flushes now wait for a copy.
	MemberJoined struct{ Mirror Mirror }

	// MemberLeft tells people that flushes do not wait for a copy any more.
	MemberLeft struct {
		Mirror  Mirror
		Planned bool // The placement has changed.
		Reason  string
	}

	// SiteChanged tells people that another site has entered or left the in-sync set.
	SiteChanged struct {
		Site   meta.SiteID
		InSync bool
	}

	// FirstCopiesMissed tells people that the flushes of a new volume go on without its first copies.
	FirstCopiesMissed struct {
		Sites  []meta.SiteID
		Waited time.Duration
	}
)

// The actions with which a copy answers another host. If one fails, the host omits the others and answers with that error.
type (
	// StorePush stores and marks the blocks of the push, durably. The host replies with [PushStored].
	StorePush struct{ From, To scstore.Position }

	// AnswerPush tells the owner the newest position that is on stable storage here, or why the push was refused.
	AnswerPush struct {
		Has scstore.Position
		Err error
	}

	// ReturnTo stops the work on the table's head, and makes that show a complete position.
	ReturnTo struct{ At scstore.Position }

	// SaveTail replaces the tail in the facts, durably. If it has writes, the facts also say that they lie above the mark of its base.
	SaveTail struct{ Tail core.Tail }

	// StoreWrites writes some changes of the stream to the table's head.
	StoreWrites struct{ Changes []Change }

	// StoreMark marks the table's head as the base of a new tail, and saves both durably.
	StoreMark struct{ Tail core.Tail }

	// AnswerAppend tells the owner how much of the stream the copy has, or why it has refused the message.
	AnswerAppend struct {
		Err   error
		Boot  uint64
		Taken Offset
		Has   scstore.Position
		Sync  bool // The host first syncs its store, which it may do for several answers at once.
	}

	// RefuseFence makes the host refuse all data under a fence and lower ones, durably.
	RefuseFence struct{ Fence scstore.Fence }

	// AnswerHolds tells the other host the positions of the history that are complete here, and a newer one of which only the map is.
	AnswerHolds struct {
		Complete []scstore.Position
		Mapped   scstore.Position
		Tail     scstore.Position // This is the base of a tail that a successor can adopt, or zero.
		Err      error            // The host does not answer, because it would seem to have flushes that it has lost.
	}
)

// The actions with which a copy follows the owner.
type (
	// Pin makes the other hosts keep a position for this one, or renews that. The host replies with [PinSent].
	Pin struct {
		Kind meta.PinKind
		At   scstore.Position
	}

	// Unpin ends a pin.
	Unpin struct {
		Kind meta.PinKind
		ID   meta.PinID
	}

	// Fetch brings the copy to another position. It is void after the next review, unless it has begun by then.
	Fetch struct {
		From, To  scstore.Position
		MapOnly   bool               // Only the map of the position is needed for now.
		Holders   []meta.DiskID      // These hosts have the position completely. The best source comes first.
		Later     []scstore.Position // The copy has to fetch these positions afterwards, and so needs space for them too.
		SizeBytes int64
		Base      scstore.VolumeID
		BaseAt    scstore.Position
	}

	// Fill fetches the blocks that the copy's map lacks.
	Fill struct{}

	// ChooseMap records in the facts that the missing blocks are fetched at a position whose map is here.
	ChooseMap struct{ At scstore.Position }

	// Refetch fetches the blocks again that were read here and have changed since.
	Refetch struct{}

	// Backfill fetches the older positions that the retention names.
	Backfill struct{}

	// Report sets the positions that the next report of this host gives to the log.
	Report struct {
		Items  []meta.AckItem
		Urgent bool // A flush may wait for the report.
	}

	// CompleteEpochs records that the owner's epochs have all their blocks, now that their base has arrived.
	CompleteEpochs struct{}

	// Grow enlarges the table.
	Grow struct{ SizeBytes int64 }

	// Flatten makes the table take over the blocks of its base, unless that is running or has just failed.
	Flatten struct{}

	// NeedBase says how much of the base has to be at this host.
	NeedBase struct{ Need core.BaseNeed }

	// RenewLoans renews the loans of the positions that are still read here, and forgets the others.
	RenewLoans struct{}

	// ShareSite records in the facts that this copy goes if another host keeps the one of its site.
	ShareSite struct{}

	// StopWaitingForSpace says that the copy has nothing more to store.
	StopWaitingForSpace struct{}

	// EndReservation frees the space that was reserved for the volume's arrival.
	EndReservation struct{}
)

// The actions with which a copy gives up data.
type (
	// Release asks the log to release this host from a position, or with the zero position from the whole copy.
	Release struct{ At scstore.Position }

	// ReportLost tells the log that no host may rely on this one for a position.
	ReportLost struct {
		At      scstore.Position
		Missing bool // The store lacks the position. Otherwise the host gives it up for space.
	}

	// Abandon records that a pushed position will never enter the history, so that it does not count as complete.
	Abandon struct{ At scstore.Position }

	// EndTail removes the tail from the facts, and its mark from the table.
	EndTail struct{}

	// Demote makes a position that the log has released count as a map, whose blocks can be evicted or replaced.
	Demote struct {
		At    scstore.Position
		Shown bool // It is the position that a lazy copy shows.
	}

	// Unmark removes the mark of a position, and with it the blocks that only this position has.
	Unmark struct {
		At       scstore.Position
		ForSpace bool // The position would stay if there were space.
	}

	// PruneBackfill removes the older positions that the retention does not keep.
	PruneBackfill struct{}

	// EndReads closes the readers of a position that a promote has left out of the history.
	EndReads struct{ At scstore.Position }

	// StopChange stops the work that is changing the table's head.
	StopChange struct{}

	// DiscardStaged discards the blocks that a jump from a position has staged.
	DiscardStaged struct{ From scstore.Position }

	// RemoveCopy deletes the table. The facts stay, with the fence that this host refuses.
	RemoveCopy struct{}

	// ReviewLater asks for a review in about a second.
	ReviewLater struct{}
)

func (Propose) action()             {}
func (SaveFacts) action()           {}
func (ReviewNow) action()           {}
func (StayActive) action()          {}
func (Seal) action()                {}
func (SealByTime) action()          {}
func (HoldSeals) action()           {}
func (ReleaseSeals) action()        {}
func (Push) action()                {}
func (FollowChanges) action()       {}
func (Append) action()              {}
func (HoldWrites) action()          {}
func (ReturnTo) action()            {}
func (SaveTail) action()            {}
func (StoreWrites) action()         {}
func (StoreMark) action()           {}
func (AnswerAppend) action()        {}
func (EndTail) action()             {}
func (Answer) action()              {}
func (SetTimer) action()            {}
func (ForgetCommitted) action()     {}
func (SaveDuty) action()            {}
func (Obey) action()                {}
func (MemberJoined) action()        {}
func (MemberLeft) action()          {}
func (SiteChanged) action()         {}
func (FirstCopiesMissed) action()   {}
func (StorePush) action()           {}
func (AnswerPush) action()          {}
func (RefuseFence) action()         {}
func (AnswerHolds) action()         {}
func (Pin) action()                 {}
func (Unpin) action()               {}
func (Fetch) action()               {}
func (Fill) action()                {}
func (ChooseMap) action()           {}
func (Refetch) action()             {}
func (Backfill) action()            {}
func (Report) action()              {}
func (CompleteEpochs) action()      {}
func (Grow) action()                {}
func (Flatten) action()             {}
func (NeedBase) action()            {}
func (RenewLoans) action()          {}
func (ShareSite) action()           {}
func (StopWaitingForSpace) action() {}
func (EndReservation) action()      {}
func (Release) action()             {}
func (ReportLost) action()          {}
func (Abandon) action()             {}
func (Demote) action()              {}
func (Unmark) action()              {}
func (PruneBackfill) action()       {}
func (EndReads) action()            {}
func (StopChange) action()          {}
func (DiscardStaged) action()       {}
func (RemoveCopy) action()          {}
func (ReviewLater) action()         {}
