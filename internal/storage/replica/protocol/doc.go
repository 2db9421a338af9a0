// Package protocol is the write path between the hosts of one volume, as two state machines. [Owner] runs at the host that
// writes the volume. [Copy] runs at every host that stores it, including that one. Each takes an event and returns actions.
// They have no I/O, clock or goroutines, so package replica runs them on a real host, and package sim runs the same code
// in simulated worlds. protocol_test.go shows the usual cases as tables of events and actions.
//
// [MayAnswerFlush] decides when a flush in mode sync may be answered. The section on takeovers says why that is enough. In the other
// modes a flush needs only the owner's disk, and never gets here. ARCHITECTURE.md has the vocabulary.
//
// # The obvious design, and why it fails
//
// The obvious way to replicate a disk is to send each write to the copies, and to answer a flush when all of them have
// confirmed the writes before it. That fails in three ways.
//
// First, a copy that stops answering stops the guest. The owner has to go on without it. But if the owner decides that
// alone and is then lost, the other hosts cannot know that this copy lacks flushed writes.
//
// Second, a silent owner may still be running. If a copy takes over while the old owner answers flushes, there are two disks.
//
// Third, after a crash the copies differ by the writes that were in flight, and no host can tell which these were. Across a
// slow link there are many, because guests write faster than the link carries, and often to the same blocks.
//
// # This design
//
// The owner collects writes in epochs. A seal ends the open epoch, and gives the volume's content a position: a fence and an
// epoch's number. Copies move from one position to a later one, so each of them shows a disk that has existed.
//
// The replicated log records three things: which host may write (the fence), which positions are committed (the history, whose newest
// position is the head), and which copies have every flushed write (the members of the in-sync set). The blocks never enter the log.
// A member is one host. In a cluster with early releases it is a site, for which any of its copies may confirm ([Mirror]).
//
// In mode async the owner seals once a second, and proposes the epoch. A copy sees the commit, pins that position so that
// the other hosts keep it, fetches the changes (a jump), and reports the position to the log. A flush waits for none of that.
//
// In mode sync a flush does wait, so it takes a shorter way. The owner pushes the epoch while the log is still committing it:
//
//	guest          Owner                         log                      Copy of a member
//	flush -------> Seal (one sync of the disk)
//	               Propose --------------------> commits the epoch
//	               Push ------------------------------------------------> StorePush (one sync of the disk)
//	               <---------------------------- Reviewed (it is applied) |
//	               <----------------------------------------------------- AnswerPush
//	<------------- Answer, if MayAnswerFlush
//
// A push is only a short cut. If it is too large, is lost, or does not continue the copy's position, the copy fetches the epoch
// as in mode async, and the flush waits for its report.
//
// # Invariants
//
//	P1 A position names one content. An epoch is on the owner's stable storage before it is proposed or pushed, and after a crash
//	   it is proposed again unchanged.
//	P2 In mode sync, a flush is answered only when its epoch is committed, and every member of the in-sync set has that epoch, or a
//	   later committed one, on stable storage. After a move it also waits until two sites have the blocks that the owner still lacks.
//	P3 The in-sync set changes only by entries of the log. The owner waits for a member until it has applied the entry that removes
//	   it. The log admits a copy only if that has reported the head, and the owner asks for that only after the log has all writes
//	   from before it began to wait for copies.
//	P4 Once a fence is revoked, a copy tells a successor its positions only after it durably refuses that fence. It stores no push
//	   under a fence that it refuses, and an owner answers no flush under such a fence (Owner.isFlushed).
//	P5 A host keeps its pin on a position for as long as it fetches or reads that position from other hosts. The pin of a jump stays
//	   until the log has the report of its end.
//	P6 The machines act on the state that this host has applied, never on the reply to a proposal. Every proposal may be lost or
//	   repeated.
//	P7 The log remembers only the latest epochs and the reported ones. So no epoch is sealed that would make it forget a member's
//	   newest position ([Owner.Outruns]).
//
// # Why a takeover loses nothing
//
// The promise is about flushed writes in mode sync, and needs one member of the in-sync set that has survived.
//
// The successor (move.Mover.TakeOver) first asks the hosts for their positions, only to see whether a takeover is worth beginning. Then
// it commits an entry that revokes the owner's fence. From there on the log refuses the old owner's commits and its changes of the in-sync
// set, so the history is final and the set can only shrink. Take any flush that the old owner has answered, or will ever answer.
//
//  1. Its epoch is in that history (P2). If it is from before the volume had mode sync, it was committed before any copy joined (P3).
//  2. Every member of that set has the epoch, or a later committed one. A host that was a member when the flush was answered has it by
//     P2. A host that became one later had the head then, and the head was not before that epoch (P3).
//  3. The log still knows the member's position (P7), so it accepts a report of it.
//  4. The successor asks the hosts again ([HoldsAsked]), and waits until the log has their reports of the newest position (core.Choose).
//     It claims to have lost nothing only if a member has answered (verdict.Judge). So it continues from a position that has the flush.
//
// The word "committed" in P2 matters twice. A push may carry several epochs, of which the copy marks only the last. If that one is
// never committed, the successor discards it, and with it the earlier epochs that the copy had in no other form. So a
// confirmation counts only once the position that it names is in the history.
//
// If no member answers, a takeover may lose flushed writes. It then happens only within the loss that the placement allows, and says so.
//
// A promote by a person takes the same steps, but asks for no verdict: it continues from the best position that it finds, and reports
// what that lacks.
//
// The old owner may have writes that were never flushed. They become a branch, a volume of their own, when it returns. With automatic
// failover it also stops answering requests before the revocation, because its lease ends (device.Handle.Flush waits for that lease).
//
// # What a flush costs
//
// A flush in mode sync takes one sync at the owner, and then the longer of two waits that run at the same time: the commit of an entry,
// and a round trip to each member with one sync there. With one copy and three voters, the hosts together sync their disks eight
// times: once for each store, and twice for each voter's log. Flushes that arrive together share a round, and up to four rounds overlap.
package protocol
