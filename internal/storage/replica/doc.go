// Package replica manages one host's copies of volumes. It is the shell around package protocol, which decides when epochs are sealed,
// when flushes in mode sync are answered, and how a copy follows its owner. This package carries those actions out on the store,
// the log and the network. It also creates, removes and rolls back volumes. Subpackages have the parts that can be read alone:
//
//	protocol  the write path, as two state machines. Start here
//	core      the roles of a host, and what it keeps
//	owner     runs the owner's machine, sends its stream, and has the flushes that wait
//	device    a guest's requests
//	readers   the positions that are being read, and must therefore stay
//	facts     the durable facts of each volume
//	table     the store's table of a volume, by positions
//	transfer  the fetcher: blocks and manifests from other hosts
//	stock     blocks that this host or its site has already, by their content
//	trace     the order in which guests read
//	move      hand-offs, promotes and takeovers; message has their messages
//	propose   proposals and reports to the log, in the background
//	lease     the sessions of owners with automatic failover
//
// # The life of a write
//
// A guest's write is acknowledged once it is in the store's log and map (W2, W3), and a flush once the log is on stable storage (W4).
// Neither waits for another host, unless the placement is sync. The other sites get the write by these steps, each of which a machine of
// package protocol asks for:
//
//	W5  writer.sealLocked  ends the epoch. It hashes the changed blocks, keeps them with a mark, and adds the epoch to Facts.Pending
//	W6  Set.propose        proposes the epoch, repeatedly and unchanged, until the log has it
//	W7  Replica.review     runs when this host has applied the entry: the epoch is part of the history
//	W8  follower.jump      at another site, fetches the newest epoch's manifest and blocks, verifies them, and marks the position.
//	                       In mode sync, the stream has usually brought the blocks before that (tail.go)
//	W9  propose.Proposer   reports the position to the log
//
// After a crash before W7, the next start finds the epoch in facts.Pending and proposes it again.
// Until W9 only this host has the write; Set.lag is the age of the oldest such write. That lag,
// about a second and a round trip, and the hashing are the costs of this design.
//
// # Invariants
//
//	I1 The mark table.Tag(p) of a table shows the volume at position p. Facts.Holds lists the marks
//	   without missing blocks.
//	I2 Facts are on stable storage before this host sends anything that depends on them. For
//	   example, it writes Facts.Draining before it sends RELEASE.
//	I3 This host acts on the state that it has applied, never on the reply to a proposal.
//	I4 It writes only under a fence above Facts.Floor, and not while a hand-off from this host is in
//	   doubt. The floor is on disk before this host confirms the end of a fence to another one.
//	I5 Each position identifies one content. A sealed epoch that may not be in the history is
//	   proposed again unchanged (Facts.Pending).
//	I6 After a start, the state is current once it has a report of this start. Before that, it may
//	   be an old one. Until then this host removes no position, no copy jumps, and no promote is told
//	   that this host has no writes for it.
//	I7 The head of a table shows its newest mark, unless Facts.Jump describes blocks above the mark.
//	   Facts.Jump is in the store's log before the first of these blocks, and its removal comes after
//	   the last one. So the newest mark stays even if no one needs its position.
//
// Lock order: Replica.mu, a clone's before its base's; that of package owner or readers; those of the writer, the follower, a jump, the
// fetcher or package move; Set.mu or that of package propose; the log's own lock. Only Replica.mu and a jump's may be held while the local
// disk works. No mutex is held while this host waits for the network or for an entry of the log. The log's lock is held only to copy a
// volume's part of the state (Set.view). So a slow disk delays the volumes that wait for it, and no group.
package replica
