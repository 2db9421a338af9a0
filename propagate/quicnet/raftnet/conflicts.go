package raftnet

import "github.com/lni/dragonboat/v4/raftpb"

// maxConflicts bounds the searches that one stream remembers. A forgotten search starts
// again with short steps.
const maxConflicts = 4096

// conflicts shortens a leader's search for the last entry that it shares with a follower.
//
// A leader that was cut off keeps entries that were never committed. The new leader looks
// for their start by going back one entry for each round trip, and sends the whole rest of
// its log each time. The library goes back further if the follower's log is shorter, so
// conflicts reports a shorter log, and doubles the distance with each rejection. This is
// safe: the hint only chooses the entry that is compared next. It resends at most as many
// entries too many as the follower had wrong.
//
// The keys are groups. It belongs to one stream, and so needs no lock.
type conflicts map[uint64]conflict

// conflict is the first rejection by a follower in a term.
type conflict struct{ replica, term, index uint64 }

// hasten lowers the hint of a message in which a follower rejects an entry that it has with
// another term. It leaves every other message alone.
func (c conflicts) hasten(m *raftpb.Message) {
	if m.Type != raftpb.ReplicateResp || !m.Reject || m.Hint < m.LogIndex {
		return
	}
	first, known := c[m.ShardID]
	if !known || first.replica != m.From || first.term != m.Term || first.index < m.LogIndex {
		if len(c) >= maxConflicts {
			clear(c)
		}
		first = conflict{replica: m.From, term: m.Term, index: m.LogIndex}
		c[m.ShardID] = first
	}
	step := first.index - m.LogIndex + 1
	m.Hint = m.LogIndex - min(step, m.LogIndex)
}
