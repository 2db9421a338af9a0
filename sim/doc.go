// Package sim is a deterministic world. One seed chooses everything: three hosts at two
// or three sites, sometimes a witness, a few volumes with a client each, the links between the
// sites, a replicated log, and all events. There is no goroutine, clock, disk or network.
// Time is a number, which a heap of events advances.
//
// The cores are the real ones: each host applies the log to a meta.State of its own, at
// its own pace; hand-offs are driven by handoff.Source and handoff.Target; replicas
// move by propagate.Jump, through real frames, answered by propagate.Offer and
// propagate.Answerer. Each host runs protocol.Owner and protocol.Copy for each volume, and carries
// out their actions, as a real host does. So seals, flushes, pushes, the in-sync set, pins, jumps, reports
// and deletions happen in the order that real hosts have. Roles and the position of a promote are the
// decisions of internal/storage/replica/core. A virtual machine starts, waits and continues where vmm.Next
// says. The disk, the network, the log and the people are small models.
//
//	event.go    the heap of events, the links
//	log.go      one replicated log as seen from outside
//	host.go     durable state, restart, writes, fences
//	owner.go    the actions of protocol.Owner
//	copy.go     the actions of protocol.Copy
//	move.go     both sides of a hand-off
//	announce.go hand-offs that wait for a write at their destination
//	replica.go  the transfers of jumps, reports, evictions
//	promote.go  forced promotes, and the branches of fenced-out owners
//	failover.go leases, takeovers
//	loss.go     verdicts, the record of what a takeover loses
//	vm.go       the processes of a virtual machine, and its migrations
//	schedule.go the scheduler, and hosts that get a notice (package vmm/schedule)
//	client.go   clients, and the random actions
//	check.go    the checkers
//
// A world first runs with faults: messages are lost, delayed and duplicated, links are cut
// in one or both directions, hosts crash and lose unsynced data, the leader is lost, and a
// host may be lost for good. Then all faults end, and the world has to come to rest within
// SettleTime. After each event the checkers compare it with the guarantees:
//
//	I1  A grant begins exactly where the previous fence ends. Two hosts acknowledge writes
//	    at the same time only after a forced promote of an owner that is cut off (G1).
//	I2  Flushed writes survive a crash, and of the others a prefix (G2).
//	I3  A position has one content, and every replica at that position has it (G3). That also
//	    holds if the log has no digest of the position, and if sources send wrong blocks.
//	I4  The new owner of a volume begins with the last acknowledged write (G4).
//	I5  A forced promote reports the exact number of lost epochs (G5).
//	I6  Writes that were acknowledged under a lost fence are in a branch, if they are on the
//	    disk that came back (G6).
//	I7  A host that is said to have a position has it. No root or confirmed pin becomes
//	    unreadable while every disk exists.
//	I8  A host that has promised to refuse data under a fence answers nothing under it.
//	I9  In the end every volume has one owner, every placed replica is at the head, and all
//	    hosts have the same state, byte for byte.
//	I10 A run of the VM executes at one host at most, and finds its disk as it left it. In the
//	    end the VM runs at the owner of its disk.
//	I11 The scheduler begins no move without a majority.
//	I12 A host that gets a notice while nothing else fails is empty by its deadline: the VM runs
//	    elsewhere, and other hosts have all of its disk.
//	I13 An owner acknowledges nothing once the cluster has revoked its fence, with clocks 1.8 % apart.
//	I14 A takeover from the in-sync set keeps every flush that was answered.
//	I15 No copy lacks the writes of a longer span than its bound in the log. Any other takeover
//	    loses no longer a span than it reports, and than the placement allows.
//	I16 A read at the destination of an announced move sees the last acknowledged write, and an
//	    announcement moves its volumes at most once.
//	I17 When a flush in mode sync is answered, every member of the in-sync set has it on its disk: in a
//	    committed position, or in the tail that a successor would adopt.
//	I18 A pinned position stays readable until its reader has gone, and the pin of a jump stays until
//	    the log knows that the jump has ended.
//	I19 An adopted position has a content that its owner has had at some moment.
//
// Rules for hosts that worlds have shown to be necessary:
//
//   - After a restart, a host may see an older state than the one on which it acted before.
//     So it stores the highest fence that it has seen end (the floor), and owns nothing at
//     or below it.
//   - The floor may then exceed the fence under which the host served, before the state
//     shows why. The host refuses data, and keeps everything until the state shows a fork
//     or a hand-off.
//   - It deletes nothing before a report of this start was applied, and nothing that a
//     report in flight mentions.
//   - For the same reason, it does not let a paused guest continue before that report. The guest may
//     run at another host since.
//   - After a Release was applied, it deletes the data only if it has not reported since
//     the request.
//
// Run(Options) runs a world. Equal options give equal worlds. A planted Bug breaks a rule,
// to show that the checkers notice.
package sim
