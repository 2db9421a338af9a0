package protocol

import "scstore/internal/base/invariant"

// Bug is a fault that a test plants in the machines, to show that the simulation finds it. It has no effect without the build tag plants.
type Bug int

// The bugs.
const (
	NoBug                Bug = iota
	BugCountsUncommitted     // A confirmation counts for a flush although its epoch is not committed, as it did in release 0.4.
	BugSkipsMember           // A flush does not wait for one of several members of the in-sync set.
	BugUnpinsEarly           // A host ends the pin of a position that it is still reading.
	BugJoinsUnawaited        // The owner asks the log to admit a copy for which its flushes do not wait yet.
	BugTakesRevoked          // A copy takes writes under a fence that it has promised to refuse.
	BugKeepsSurplus          // A copy offers a successor writes that an earlier one has left out.
	BugForgetsTail           // A copy ends its tail as soon as the volume has another owner.
	BugVouchesForLost        // A member that has lost its data answers a successor like any other.
	BugSendsEarlyMark        // The owner sends a position to the copies before that is durable.
	BugHidesTail             // A copy tells a successor only of its committed positions, such as a moment of its VM.
	BugStreamsCommit         // The stream answers a command that is about to name a position in the log.
	BugFlushAwaitsCommit     // A flush waits for the log although the whole in-sync set answers.
)

func (planted Bug) is(b Bug) bool { return invariant.Plants && planted == b }
