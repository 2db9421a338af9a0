package core

// Priority orders what a host keeps. It fetches higher priorities first, and gives up lower ones first.
type Priority uint8

// The priorities, in ascending order. The first two are given up for space. Of the others, only a position
// from which another copy continues, or the moment that it lacks, may go for a write that has waited (Pressure.Lagging).
// The former also goes for this copy's next position.
const (
	PriorityCache    Priority = iota // blocks of a map, which a read can fetch again
	PrioritySpare                    // it only saves a later transfer
	PriorityInUse                    // a read, a transfer or a hand-off needs it until it ends
	PriorityPromised                 // a placement, a snapshot or a clone promises it
	PriorityGuest                    // guests of this host use it, or it exists nowhere else
)

// String names the priority. The API uses these names.
func (p Priority) String() string {
	return [...]string{"cache", "spare", "in-use", "promised", "guest"}[p]
}

// Reason says why a host keeps a position.
type Reason uint8

// The reasons.
const (
	ReasonOwner        Reason = iota // this host writes the volume, and the position is its newest or is not committed yet
	ReasonBranch                     // it has writes under a lost fence, or such writes are based on it
	ReasonSnapshot                   // a snapshot names it
	ReasonClone                      // a clone is based on it
	ReasonPlacement                  // the placement wants a complete copy here
	ReasonRequest                    // a command, a VM's drive or a promote wants the copy, or no other host that stays has one
	ReasonHandOff                    // the new owner still fetches it
	ReasonMoment                     // all disks of a VM have it in common
	ReasonReader                     // it is being read
	ReasonTransfer                   // it is being fetched, or is the start of a running transfer
	ReasonReported                   // the log says that this host has it
	ReasonFollower                   // another host's copy shows it, and will ask for the changes since
	ReasonAbsentHost                 // a host that does not answer was using it
	ReasonUnplacedCopy               // no placement wants this complete copy, which makes a move to this host quick
	ReasonCache                      // it is a map, with the blocks that were read here
	ReasonHistory                    // it is a restore point
	ReasonBackup                     // the next backup sends the changes since then
)

// String names the reason. The API uses these names.
func (r Reason) String() string {
	return [...]string{
		"owner", "branch", "snapshot", "clone", "placement", "request", "hand-off", "moment", "reader", "transfer", "reported", "follower",
		"absent-host", "unplaced-copy", "cache", "history", "backup",
	}[r]
}
