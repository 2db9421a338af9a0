// Package core has the rules by which a host acts on the replicated state. They are pure
// functions of two values: a volume's part of that state (View), and this host's copy of the
// volume (Here). The package has no goroutines, clock, disk or network. The state machines of package
// protocol build on it, and have the rules for seals, flushes and the in-sync set.
//
// Retain decides which positions a host keeps and fetches, and what it gives up when space is short.
//
// A host has one Role for each volume. RoleOf derives it from the host's facts on disk and from
// the work that is running, so there is no second record that could differ. Next compares the role
// with the applied state and returns one step. The host carries it out and calls Next again, until
// the step is Stay.
//
//	role      meaning                                        ends with
//	--------------------------------------------------------------------------------------------
//	absent    the host has nothing of the volume             a placement, a clone, PREPARE, a promote
//	making    it creates the volume; the log may not have    the right to write, or a refusal
//	          the record yet
//	copy      it follows the owner, with all data or a map   PREPARE, a promote, the end of its use
//	target    the owner hands the volume over to it          the log's decision
//	learner   it owns the volume, and lacks the map          the arrival of the map; another owner
//	owner     it writes the volume                           a hand-off, a promote, a removal
//	source    it writes the volume, and hands it over        the draining mark; a cancelled hand-off
//	in doubt  RELEASE or the entry may have been sent        the log's decision, and nothing else
//	fenced    its fence was revoked for an unknown reason    a fork or a hand-off in the log
//	branching it keeps writes under a lost fence             a branch with them; no promote needs them
//	doubtful  its facts are not reliable                     an applied state that proves enough
//
//	absent    → making, copy, target, learner, owner
//	making    → owner, copy (an image), absent
//	copy      → target, learner, owner, branching (after a recovery), absent
//	target    → owner, learner, copy, absent
//	learner   → owner, target, copy, absent
//	owner     → source, fenced, branching, copy, absent
//	source    → in doubt, owner, fenced, branching, copy, absent
//	in doubt  → copy, owner, fenced, branching, absent
//	fenced    → branching, copy, owner, absent
//	branching → copy, absent
//	doubtful  → branching, copy, absent; and every role → doubtful
//
// A copy that jumps to another position stays a copy. An owner that rolls back stays an owner.
package core
