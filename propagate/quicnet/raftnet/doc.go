// Package raftnet carries the messages and state snapshots of the Raft library over package
// quicnet. A host's Raft address is its disk id in hexadecimal and never changes; quicnet
// finds the host.
//
// # Invariants
//
//	I1 A batch is delivered only if its source is the disk that the connection's certificate
//	   proves, and only with those of its messages that Options.Owner lets that disk send.
//	   So no host can impersonate another one's replicas.
//	I2 After Close of a transport, none of the library's handlers is running or is called
//	   again.
//	I3 Messages of one connection arrive in the order sent, or the connection fails. If the
//	   receiver has restarted, the connection goes on with its new start, and what was in
//	   flight is lost. Raft repeats that.
//	   Heartbeats that no read waits for are excepted: those of all groups for one host
//	   are combined and have a stream of their own.
//	I4 A snapshot's stream is closed only when the receiver has all of it, or has refused it.
//
// Messages arrive as they were sent, but for the hint of a follower whose log conflicts with
// the leader's: see conflicts.
//
// Messages go in class raft, on the control connection; snapshots in class repair, on
// the pool, paced.
//
// # Format
//
// A stream is a sequence of frames of quicnet: 4 bytes of length, then a MessageBatch
// or a Chunk as the library encodes it.
//
// Concurrency: the goroutines belong to quicnet and the library. There is also a timer for
// each host with queued heartbeats; it calls no handler.
package raftnet
