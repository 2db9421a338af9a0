package subject

import (
	"scstore"
	"scstore/internal/base/invariant"
)

// Part is a subject as package meta drives it. Every state has every part, whatever its group.
type Part interface {
	// Apply applies an operation of the subject. Precondition: it is valid, and the group takes it.
	Apply(Op) Result
	// Wire walks the subject's part of a state snapshot.
	Wire(*Codec)
	// Check checks the invariants. The parts before it in the table have passed. Errors: ErrCorrupt.
	Check() error
	// Empty reports whether the subject has no records.
	Empty() bool
}

// Lessor is a Part with leases.
type Lessor interface {
	// Leases calls f with each lease and its duration, in no order.
	Leases(f func(l Lease, ms int64))
	// Lapse ends or shortens a lease, unless it was renewed or belongs to another subject.
	// each is added to Result.Each.
	Lapse(l Lapse) (ended bool, each []Result)
}

// Heir is a Part with records that wait for a host, even after its removal.
type Heir interface {
	// AfterRemovals returns the operations that removed hosts will not propose any more.
	AfterRemovals() []Op
}

// Op is the operation of a command.
type Op interface {
	Kind() OpKind
}

// OpKind numbers the operations of all subjects on the wire and on disk: never renumber.
type OpKind uint8

// Row describes a kind of operation.
type Row struct {
	Op     Op    // the zero value
	Scope  Scope // only needed if it is narrower than that of the subject
	Level  Level // only needed if it is higher than that of the subject
	Traits Traits
	About  func(Op) []scstore.VolumeID // the volumes whose data or copies it may concern; nil: any
	Later  string                      // the feature that will propose it; empty: it is proposed
}

// Ops are the operations of a subject.
type Ops struct {
	Rows     []Row
	Validate func(Op) error      // checks that need no state; errors: ErrInvalid
	Wire     func(Op, *Codec) Op // walks the fields; returns the decoded operation
}

// NewOps returns the operations of a subject. O is the interface that all of them implement, so
// its methods need not be exported.
func NewOps[O any](validate func(O) error, wire func(O, *Codec) Op, rows []Row) Ops {
	for _, row := range rows {
		_, ok := row.Op.(O)
		invariant.Check(ok, "%T lacks a method of an operation", row.Op)
	}
	return Ops{
		Rows:     rows,
		Validate: func(op Op) error { return validate(op.(O)) },
		Wire:     func(op Op, c *Codec) Op { return wire(op.(O), c) },
	}
}

// Traits are properties of all operations of a kind.
type Traits uint8

// The traits.
const (
	Batchable  Traits = 1 << iota // may be part of a Batch, and is repeatable
	Repeatable                    // applying it twice has the same effect and result as once
	OfMembers                     // may change sites, hosts or the members of groups
	Makes                         // creates something that needs space
)

// One returns the value of Row.About for an operation on one volume.
func One[O Op](id func(O) scstore.VolumeID) func(Op) []scstore.VolumeID {
	return func(op Op) []scstore.VolumeID {
		o, ok := op.(O)
		invariant.Check(ok, "the row of %T has the column of another operation", op)
		return []scstore.VolumeID{id(o)}
	}
}

// NoVolume is the value of Row.About for an operation that concerns no volume.
func NoVolume(Op) []scstore.VolumeID { return nil }
