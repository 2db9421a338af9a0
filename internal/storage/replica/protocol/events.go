package protocol

import (
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// OwnerEvent is an input of [Owner.Step].
type OwnerEvent interface{ ownerEvent() }

// CopyEvent is an input of [Copy.Step].
type CopyEvent interface{ copyEvent() }

// The events of an owner.
type (
	// FlushArrived says that a guest has sent a flush in mode sync. The host numbers its flushes in ascending order, from 1.
	// Unless the flush Commits, the host syncs its own disk meanwhile, and answers the guest after both that and the [Answer].
	FlushArrived struct {
		Number  uint64
		Commits bool // The flush also waits until its writes are in the history.
	}

	// ChangesFollow answers [FollowChanges]. From here on the host passes on each change, in the order in which the store has them.
	ChangesFollow struct {
		Fence scstore.Fence
		After scstore.Position // The volume has the content of this position. It is zero if there were writes since the last one.
	}

	// Changed brings a change that the store has taken. A [SealEnded] follows each mark.
	Changed struct {
		Fence     scstore.Fence
		Change    Change
		SizeBytes int64
	}

	// ChangesMissed says that the volume has changed in a way that no [Changed] describes, as in a rollback or a write that failed half
	// way.
	ChangesMissed struct{ Fence scstore.Fence }

	// SealEnded says that the epoch of the last mark is on stable storage with its facts, or that its seal has failed.
	SealEnded struct {
		Fence   scstore.Fence
		Durable bool
	}

	// Appended is a copy's answer to one or more [Append] of a session, or says that they were lost.
	Appended struct {
		Disk    meta.DiskID
		Session Session
		Err     error
		Taken   Offset           // The copy's store has the changes up to here.
		Boot    uint64           // This is the number of the copy's start.
		Synced  bool             // They are on stable storage.
		Has     scstore.Position // This is the copy's newest position, which is always on stable storage.
	}

	// Sealed is the result of a [Seal]. After an error the other fields are not set.
	Sealed struct {
		Seal  Seal
		Err   error
		Fence scstore.Fence    // The host wrote under this fence when the seal began.
		At    scstore.Position // This is the newest epoch, which is an old one if nothing was written.
		OwnerState
	}

	// PushEnded is the result of a [Push].
	PushEnded struct {
		Push Push
		Err  error            // It wraps ErrAbsent if the changes are too large for a push.
		Has  scstore.Position // The copy has this position on stable storage, and the owner has a mark of it.
	}

	// PushSkipped says that the host has not begun a [Push], because too many are in flight.
	PushSkipped struct{ Push Push }

	// Reviewed brings the newest state: the host has applied an entry of the log, some work has ended, or time has passed.
	Reviewed struct{ OwnerState }

	// TimerFired follows a [SetTimer].
	TimerFired struct{}

	// TenureBegan says that the host has begun to write under the fence of its facts.
	TenureBegan struct{ OwnerState }

	// FenceRefused says that the host is about to promise that it accepts nothing more under a fence and all lower ones.
	FenceRefused struct{ Fence scstore.Fence }

	// TenureEnded says that the host does not write the volume any more.
	TenureEnded struct{}

	// LastEpochSealed says that a hand-off has stopped the guest's requests and sealed its last epoch. The hand-off's own entry commits
	// that epoch.
	LastEpochSealed struct{ OwnerState }

	// FirstCopiesAwaited says that the volume is new, and that its facts now name sites for which flushes wait.
	FirstCopiesAwaited struct{}
)

// OwnerState is what an [Owner] has to know about the log and about its host. The machine changes none of it.
type OwnerState struct {
	View *core.View
	Here core.Here

	Unsaved   bool // The last attempt to write the facts has failed.
	Serving   bool // The volume is open for writing.
	HasDevice bool // Guests can send requests, although these may have to wait.
	Written   bool // The open epoch has writes.
	SizeBytes int64
	SealedAt  time.Duration // The interval until the next seal by time counts from then.
	WallMs    int64         // This is the time of day, which the log keeps for people to read.

	// Renewal is the latest renewal of this host's session that the view includes, and LeaseNow is the time by the lease's clock. Only
	// Reviewed and TenureBegan need them.
	Renewal  core.Renewal
	LeaseNow time.Duration
	// OldestWrite returns the time of the oldest write that a position lacks, or 0 if it lacks none.
	OldestWrite func(has scstore.Position) time.Duration
}

// The events of a copy.
type (
	// CopyReviewed is [Reviewed] for a copy.
	CopyReviewed struct{ CopyState }

	// PushArrived says that the owner has sent the changes between two positions. If these are equal, it says instead that the next
	// changes are too large for a push.
	PushArrived struct {
		Fence    scstore.Fence
		From, To scstore.Position
		Here     core.Here
		Unsaved  bool // The last attempt to write the facts has failed.
		HasRoom  bool // The disk has space for the blocks.
	}

	// AppendArrived says that the owner has sent the next changes of its stream.
	AppendArrived struct {
		Append   Append
		Writer   meta.DiskID
		Boot     uint64 // This is the number of this host's start.
		Facts    *core.Facts
		Role     core.Role
		SetAside bool // The table's head has left the tail, which has a mark of its own now.
		Mapping  bool // The table's head is becoming a map for a reader or a clone.
		HasRoom  bool
		// BaseCommitted reports whether the history has the message's base. The machine calls it only when a session begins.
		BaseCommitted func() bool
	}

	// AppendFailed says that the host could not carry out the actions of an [AppendArrived].
	AppendFailed struct{}

	// PushStored says that a [StorePush] has succeeded.
	PushStored struct{ At scstore.Position }

	// HoldsAsked says that a host which prepares a promote or a takeover asks for this copy's positions.
	HoldsAsked struct {
		Revoked scstore.Fence // The view shows the revocation of this fence. It is 0 if the other host only looks.
		View    *core.View
		Here    core.Here
	}

	// FetchSucceeded says that a [Fetch] or a [Fill] has brought its position.
	FetchSucceeded struct{}

	// FetchFailed says that a [Fetch] has failed.
	FetchFailed struct{}

	// FillFailed says that a [Fill] has failed.
	FillFailed struct{ FromBackup bool }

	// PinSent says that the host has proposed a [Pin]. It drops a proposal that follows a similar one too soon.
	PinSent struct{ Pin Pin }

	// BackfillBegan says that the host fetches an older position as the changes from a position that the log may not keep.
	BackfillBegan struct{ From scstore.Position }

	// BackfillEnded says that such a fetch is over.
	BackfillEnded struct{ From scstore.Position }
)

// CopyState is what a [Copy] has to know about the log and about its host. The machine changes none of it.
type CopyState struct {
	View     *core.View
	Here     core.Here // Asked says only whether a command waits for the copy. The machine adds its own reasons.
	Pressure core.Pressure
	Work

	Unsaved   bool // The last attempt to write the facts has failed.
	SizeBytes int64
	Reads     []Read
	Borrows   bool // Another host keeps a position for a reader here, and expects renewals.
	Based     bool // The table or the facts still refer to a base.
	HasClones bool // Another table of this host is based on this one.
	Refetches bool // Blocks that were read here have changed since, and are worth fetching again.
	TooFull   bool // The copy's last fetch did not fit, and the disk still has less room than that has needed.

	// Reserved says that space is reserved for the volume's arrival. It stays until ReservedUntil, even if the log knows of no move.
	Reserved      bool
	ReservedUntil time.Duration

	// These two ask other replicas of the host, and may have to wait for them. So the machine calls them only when it has to.
	BaseComplete func() bool                                         // The base of the table has all its blocks here.
	HasBase      func(id scstore.VolumeID, at scstore.Position) bool // It is true for the zero id.
}

// Work describes what a host is doing with a copy in the background.
type Work struct {
	Changing   bool             // A jump, a new map or a rollback is changing the table's head.
	ChangingTo scstore.Position // That work leads to this position.
	Filling    bool             // The missing blocks are being fetched.
	Flattening bool             // The table is taking over the blocks of its base.

	Backfilling  bool             // An older position is being fetched.
	BackfillFrom scstore.Position // That fetch asks for the changes from this position.
	BackfillRest bool             // The last such fetch has failed, and the next attempt is not due yet.
}

// Read is a position that a program at this host has open.
type Read struct {
	At    scstore.Position
	Since time.Duration
}

// Peers tells a machine what the host knows about other hosts. Its functions must not wait.
type Peers struct {
	RoundTrip func(meta.DiskID) time.Duration
	Hears     func(meta.DiskID) bool // It reports whether packets of a host arrive.
}

func (FlushArrived) ownerEvent()       {}
func (ChangesFollow) ownerEvent()      {}
func (Changed) ownerEvent()            {}
func (ChangesMissed) ownerEvent()      {}
func (SealEnded) ownerEvent()          {}
func (Appended) ownerEvent()           {}
func (Sealed) ownerEvent()             {}
func (PushEnded) ownerEvent()          {}
func (PushSkipped) ownerEvent()        {}
func (Reviewed) ownerEvent()           {}
func (TimerFired) ownerEvent()         {}
func (TenureBegan) ownerEvent()        {}
func (FenceRefused) ownerEvent()       {}
func (TenureEnded) ownerEvent()        {}
func (LastEpochSealed) ownerEvent()    {}
func (FirstCopiesAwaited) ownerEvent() {}

func (CopyReviewed) copyEvent()   {}
func (PushArrived) copyEvent()    {}
func (AppendArrived) copyEvent()  {}
func (AppendFailed) copyEvent()   {}
func (PushStored) copyEvent()     {}
func (HoldsAsked) copyEvent()     {}
func (FetchSucceeded) copyEvent() {}
func (FetchFailed) copyEvent()    {}
func (FillFailed) copyEvent()     {}
func (PinSent) copyEvent()        {}
func (BackfillBegan) copyEvent()  {}
func (BackfillEnded) copyEvent()  {}
