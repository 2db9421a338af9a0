// Package meta is the replicated state machine: the decisions of a cluster. One type,
// State, serves every group. The namespace group has the tree of names, sites, hosts, join
// tokens and the members of groups. A volume group has volumes: their owners, history,
// replicas, and the positions to keep, and the virtual machines that use them.
// Commands of another kind of group are refused.
//
// The state consists of subjects: members, names, volumes, VMs, networks, accounts,
// schedules, annex and settings. Each is a package below this one with its records, operations, codec, queries, invariants
// and golden files. No subject imports another: it declares a small interface, and the table in
// subjects.go joins them. This package has the sessions, the level, and the operations that
// span subjects.
//
// A new subject has a State with its queries, a subject.Part and its subject.Ops; package
// networks is a small example. Add its State and a row to subjects.go. Its level and its
// codes are declared in package subject, and its sample commands join those in wire_test.go.
//
// All of it is pure: no goroutines, clock, randomness or I/O. Commands carry the ids and times
// that they need. So all members of a group that apply the same commands in the same order
// reach the same state, byte for byte. No host's wall clock decides anything: whatever expires
// has a Lease, which the leader measures and Expire ends. Only the tokens and reservations of
// accounts end by the clock of the host that reads them. Package consensus orders the commands
// and makes them durable.
//
// In the write path this is step W7: a sealed epoch is part of the history once its
// CommitEpoch is applied. No volume data pass through this package.
//
// If the outcome of a command is unknown, it can be proposed again. In a session
// (CommandID) it is applied once. Without a session, this is safe for operations that may
// be part of a Batch, and for all whose comments say so. Reports of a disk are numbered, so
// a late one cannot undo later ones.
//
// Invariants, checked after every command with the build tag invariants, and whenever a
// state is read (the subjects list the others):
//
//	I7  a command id is applied at most once as long as its session is kept
//	I13 every collection is bounded (the Max constants), and equal states have equal bytes
//
// The formats of commands and states are in wire.go, that of results in package subject.
//
// Sources: D. Ongaro's thesis, section 6.3 (sessions).
package meta
