// Package protocol is the write path between the hosts of one volume, as two state machines. [Owner] runs at the host that
// writes the volume. [Copy] runs at every host that stores it, including that one. Each takes an event and returns actions.
// They have no I/O, clock or goroutines, so package replica runs them on a real host, and package sim runs the same code
// in simulated worlds. stream_test.go and protocol_test.go show the usual cases as tables of events and actions.
//
// Owner.covers decides when a flush in mode sync may be answered. The section on takeovers says why that is enough. In the other
// modes a flush needs only the owner's disk, and never gets here. Local copies have mode sync, whichever mode the other sites have
// (meta.Placement.ModeAt). ARCHITECTURE.md has the vocabulary.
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
// In mode sync the owner also streams each write to the members, in the order of its store (stream.go). A flush asks them to sync, and
// neither seals nor proposes anything:
//
//	guest          Owner                                      Copy of a member
//	write -------> Changed, Append -------------------------> StoreWrites
//	flush -------> Append with Sync ------------------------> one sync of the disk
//	               one sync of the disk                       |
//	               Appended <-------------------------------- AnswerAppend
//	<------------- Answer
//
// Epochs are still sealed once a second, and their marks travel in the stream. So a member has a position, and after it some writes that
// the log does not know: its tail (tail.go). A guest that is too far ahead of a member is slowed down (pace.go).
//
// # Flushes that commit
//
// A flush has a second way to end, in a round (flush.go). The owner seals an epoch, proposes it, and pushes it to the members that do not
// follow the stream. If the push is too large or is lost, they fetch the epoch as in mode async. [MayAnswerFlush] decides when the round
// has ended. Commands take this way, because they are about to name a position. A guest's flush takes it while a member cannot follow the
// stream, while the owner lacks blocks after a move, and in a cluster with a host of release 0.5.
//
// # Invariants
//
//	P1 A position names one content. An epoch is on the owner's stable storage before it is proposed or sent, and after a crash
//	   it is proposed again unchanged.
//	P2 In mode sync, a flush is answered only when every member of the in-sync set has its writes on stable storage. Either each
//	   has confirmed the stream up to the flush, or the flush's epoch is committed and each has that or a later committed one.
//	   After a move a flush also waits until two sites have the blocks that the owner still lacks.
//	P3 The in-sync set changes only by entries of the log. The owner waits for a member until it has applied the entry that removes
//	   it. It asks the log to admit a copy only when that has all answered flushes, and waits for the copy from then on, for as long
//	   as the log may accept the entry: until the head changes or the owner restarts.
//	P4 Once a fence is revoked, a copy tells a successor what it has only after it durably refuses that fence. It stores nothing
//	   under a fence that it refuses, and an owner answers no flush under such a fence.
//	P5 A host keeps its pin on a position for as long as it fetches or reads that position from other hosts. The pin of a jump stays
//	   until the log has the report of its end.
//	P6 The machines act on the state that this host has applied, never on the reply to a proposal. Every proposal may be lost or
//	   repeated.
//	P7 The log remembers only the latest epochs and the reported ones. So no epoch is sealed that would make it forget a member's
//	   newest position ([Owner.Outruns]).
//	P8 A copy keeps its tail until it has a later position, which then has all flushes of that tail, or until the history has gone on
//	   without the tail (core.Obsolete). A member that has lost data answers no successor, and fetches nothing until it has left the set.
//
// # Why a takeover loses nothing
//
// The promise is about flushed writes in mode sync, and needs one member of the in-sync set that has survived.
//
// The successor (move.Mover.TakeOver) first asks the hosts what they have, only to see whether a takeover is worth beginning. Then it
// commits an entry that revokes the owner's fence. From there on the log refuses the old owner's commits and its changes of the in-sync
// set, so the set can only shrink. The successor asks the hosts again ([HoldsAsked]). Take a member that answers, and any flush that the
// old owner has answered or will ever answer.
//
//  1. The member has confirmed that flush. If the owner was waiting for it then, that is P2. Otherwise the member has joined later, and
//     had all answered flushes before the owner asked for that (P3).
//  2. It has confirmed the flush before it answered the successor, because it stores nothing afterwards (P4).
//  3. It still has the flush, in a committed position or in its tail (P8). The log still knows that position (P7).
//  4. The successor takes the newest committed position that the hosts have (core.Choose). If the member's tail does not begin before that,
//     it adopts the tail (core.Adoption). Otherwise that position is later than the tail, and has all its writes.
//
// The successor claims to have lost nothing only if a member has answered (verdict.Judge). The history stays one line, because a single
// entry names the committed position, adopts a single tail, and grants the new fence.
//
// The other members that have answered stay in the set. Their tails differ from the adopted one, but only by writes whose flush was never
// answered. Each keeps its tail until it has fetched the adopted position, so it can stand in if the successor is lost at once. It cannot
// confirm a flush of the new owner before that, so the tail of the old fence is never adopted after such a flush. A silent member leaves
// the set. It may not know of the revocation, and exchange its tail for a committed position that the adoption takes out of the history.
//
// In P2, the word "committed" matters. A push may carry several epochs, of which the copy marks only the last. If that one is never
// committed, the successor discards it, and with it the earlier epochs that the copy had in no other form. So the confirmation of a push
// counts only once the position that it names is in the history.
//
// If no member answers, a takeover may lose flushed writes. It then happens only within the loss that the placement allows, and says so.
//
// A promote by a person takes the same steps, but asks for no verdict: it continues from the best that it finds, and reports what that
// lacks.
//
// The old owner may have writes that the successor has not adopted. They become a branch, a volume of their own, when it returns. With
// automatic failover it also stops answering requests before the revocation, because its lease ends (device.Handle.Flush waits for that
// lease).
//
// model_test.go checks this argument in every state of a small cluster.
//
// # What a flush costs
//
// A flush in mode sync takes the longer of two waits that run at the same time: one sync at the owner, and a round trip to each member with
// one sync there. Flushes that arrive together share these syncs, also those of different volumes. Once a second a seal delays the flushes
// behind it by one more sync, and the log gets a commit and a report.
package protocol
