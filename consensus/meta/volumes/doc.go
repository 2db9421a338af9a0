// Package volumes is the subject of the replicated state (package meta) that has the volumes
// of a group: their owners, history, replicas, and the positions to keep.
//
// Invariants, numbered across the subjects:
//
//	I3  the base of a record, if it is in this state, is an image, a branch or a snapshot at
//	    the position in the record, and has a reference to the record; a base with references
//	    is not removed. From subject.LevelHistory on, the reference alone may keep that position
//	I4  one history: fences increase by one; a grant names the exact position where the
//	    previous fence ends, and no later position of that fence is in the history; at most
//	    one disk holds a fence, and none between Revoke and Promote
//	I5  the parent of a head is the head that it replaced, and is lower; a number identifies
//	    only one position
//	I6  an image or a branch never changes, except for its name and its removal
//	I8  the position of every root is in the history or on a line that left it; the positions
//	    of a replica are roots or its newest position
//	I9  an owner is complete at the head, or a hand-off's position is kept
//	I10 positions that left the history are after the fork of the revoked fence; a fork that
//	    waits for its old owner is kept, and so is its volume
//	I11 a volume is in at most one move, whose source is its owner; a hand-off is decided
//	    once, and is not intended any more after that
//	I12 a record that is moving between groups is changed only by removals of disks and by
//	    the end of leases
//
// Hand-off: of HandOff, Cancel and DropIntent (or Expire) with the same id, the first one
// in the log decides. The others change nothing and return that decision, as long as it is
// among the latest MaxDecided. After that there is no intent with this id, so even later
// commands change nothing. Hosts act on the entry that their own state has applied.
//
// Known positions are the latest MaxRecent of the history, every root, and the reported
// positions of replicas. For others, ancestry is unknown. A replica keeps a version as long
// as a root refers to it (Roots), or until its Release is applied.
//
// A rollback creates a normal position: its parent is the head, its content that of a
// snapshot. Point.Content tells replicas that have both that they need no data.
//
// A removed record stays as a tombstone until Forget confirms that its data are deleted. So
// a crash in between leaves work to do, but never data without a record. A tombstone still
// counts as a clone of its base. Across groups, references are created first and removed
// last (create: volume, then Make; remove: Unlink, then Remove; clone: AddRef, then
// CreateVolume; delete: clone, then DropRef). Orphans finds the remainders of a crash.
//
// A volume changes its group in numbered steps, which can be repeated (regroup.go): Freeze,
// Import, Forward, Relink, Activate. Forward, in the old group, decides. At any time at
// most one group allows changes of the volume.
package volumes
