// Package consensus keeps the replicated state of package meta and orders its commands.
// Steps W6 and W7 of the write path happen here. No volume data passes through this
// package.
//
// A Cluster is this host's part of some groups. Each group has a replicated log (Raft, by
// the library dragonboat). A group with one voter runs the same code, but elects itself at
// once (campaign.go). The library is visible only in ClusterOptions.Transport, so that it
// can be replaced.
//
// Invariants:
//
//	I1 A result is what this host's own state machine returned for the command, at a place
//	   in the log that a majority has on disk.
//	I2 An error other than ErrIndeterminate means that the command is not in the log and
//	   never will be. A proposal that was sent is never reported as refused.
//	I3 Replicas that have applied the same entries have equal states, byte for byte. One
//	   that cannot read an entry halts before it.
//	I4 A replica id belongs to one log for ever. If the log is lost, no new one is started
//	   under the same id.
//	I5 A Watcher's events are numbered without a gap, or report that there is one.
//	I6 Replicas that have applied the entry with the same index have the same digest of
//	   their history there, also after a snapshot (Fingerprint). If they differ, a host was set
//	   back to an older copy of its disk.
//
// The library has some properties that its users must know:
//
//   - It ends the process when a write fails. space.go keeps the disk from filling. An I/O
//     error of the device does end this process, and the other hosts continue.
//   - It ties its folder to the address and the host name, and records absolute paths.
//     Here the disk id and the cluster id decide, so folders can move and hosts can be
//     renamed (adoptLog, place.go).
//   - It reads settings from files in the current folder. folder.go refuses to start then.
//   - It lets a voter whose log was deleted vote again. Such a start is refused (Group).
//   - Calls after its end fail in undefined ways. Cluster.enter admits none.
//   - It does not report the outcome of a transfer of leadership. TransferLeader polls and
//     repeats the request.
//   - It has one logger for the process (raftlog.go).
//
// Lock order: queue.turn, then Cluster.mu or queue.flights; group.mu, then queue.flights,
// Cluster.mu or Watcher.mu. queue.turn and group.mu are never held together. The library is
// called under queue.turn. When it calls back, it holds no lock of its own that a proposal
// takes.
//
// Concurrency: a Cluster owns two goroutines, one for each Alone group until it leads, one
// for each entry in flight (at most MaxFlights for each group), and the library's. Close
// waits for all of them.
//
// Sources: Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm,
// 2014; Ongaro's thesis, sections 3.10 (transfer), 4 (members), 6.4 (reads), 9.6
// (pre-vote).
package consensus
