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
)

func (planted Bug) is(b Bug) bool { return invariant.Plants && planted == b }
