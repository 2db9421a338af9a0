package protocol

import (
	"strings"
	"testing"

	"scstore/consensus/meta"
	"scstore/internal/base/invariant"
)

// wantSafe searches all states within some budgets. Each search also tries every takeover from each of its states, beyond its budget.
func wantSafe(t *testing.T, budgets map[string]budget) {
	for name, b := range budgets {
		t.Run(name, func(t *testing.T) {
			states, story := explore(b, NoBug, meta.BugNone)
			if story != "" {
				t.Fatalf("after %d states:\n%s", states, story)
			}
			t.Logf("%d states", states)
		})
	}
}

func TestModel_LosesNoFlush(t *testing.T) {
	wantSafe(t, map[string]budget{
		"two flushes":                       {flushes: 2},
		"two flushes without a quorum":      {flushes: 2, noQuorum: true},
		"a flush and two takeovers":         {flushes: 1, takeovers: 1},
		"a flush and a lost message":        {flushes: 1, losses: 1},
		"a flush and a crash":               {flushes: 1, crashes: 1},
		"a flush and then one of a command": {flushes: 2, commits: true},
	})
}

//test:slow
func TestModel_LosesNoFlushInLargerSearches(t *testing.T) {
	wantSafe(t, map[string]budget{
		"two flushes and two takeovers":             {flushes: 2, takeovers: 1},
		"two flushes and a lost message":            {flushes: 2, losses: 1},
		"two flushes and a crash":                   {flushes: 2, crashes: 1},
		"a flush and a lost disk":                   {flushes: 1, lostDisks: 1},
		"a flush and changes of the set":            {flushes: 1, timeouts: 1},
		"a flush and a recovery":                    {flushes: 1, timeouts: 1, recovers: true},
		"a flush, a lost message and two takeovers": {flushes: 1, losses: 1, takeovers: 1},
		"a flush, a crash and two takeovers":        {flushes: 1, crashes: 1, takeovers: 1},
	})
}

// The traps are those of replication with an in-sync set in general. Kafka's KIP-101 and KIP-966 describe the first and the third.
//
//test:slow
func TestModel_FindsPlantedBugs(t *testing.T) {
	if !invariant.Plants {
		t.Fatal("this test needs the build tag plants")
	}
	for name, c := range map[string]struct {
		bug    Bug
		inLog  meta.Bug
		budget budget
		want   string
	}{
		"a member that is ahead passes its surplus on": {
			bug: BugKeepsSurplus, budget: budget{flushes: 2, takeovers: 1}, want: "left out",
		},
		"a member that is behind is lost as a candidate": {
			bug: BugForgetsTail, budget: budget{flushes: 2, takeovers: 1}, want: "flushed writes",
		},
		"a member that has lost its data still counts": {
			bug: BugVouchesForLost, budget: budget{flushes: 1, lostDisks: 1}, want: "flushed writes",
		},
		"an owner that has lost power reuses a position": {
			bug: BugSendsEarlyMark, budget: budget{flushes: 2, timeouts: 1, crashes: 1}, want: "position",
		},
		"a committed position wins over a member's tail": {
			bug: BugHidesTail, budget: budget{flushes: 1}, want: "flushed writes",
		},
		"a command names a position that is not committed": {
			bug: BugStreamsCommit, budget: budget{flushes: 2, commits: true}, want: "command",
		},
		"the set is trusted after a recovery": {
			inLog: meta.BugRecoversSet, budget: budget{flushes: 2, timeouts: 1, recovers: true}, want: "recovery",
		},
		"a slow log stops flushes": {
			bug: BugFlushAwaitsCommit, budget: budget{flushes: 2, noQuorum: true}, want: "waits for the log",
		},
		"a flush skips a member": {
			bug: BugSkipsMember, budget: budget{flushes: 2}, want: "flushed writes",
		},
		"a copy joins before flushes wait for it": {
			bug: BugJoinsUnawaited, budget: budget{flushes: 2, timeouts: 2}, want: "flushed writes",
		},
		"a copy takes writes under a fence that it refuses": {
			bug: BugTakesRevoked, budget: budget{flushes: 2, takeovers: 1}, want: "left out",
		},
	} {
		t.Run(name, func(t *testing.T) {
			states, story := explore(c.budget, c.bug, c.inLog)
			verdict := story[strings.LastIndex(story, "\n")+1:]
			if !strings.Contains(verdict, c.want) {
				t.Fatalf("after %d states the search says %q, want something about %q", states, verdict, c.want)
			}
			t.Logf("after %d states: %s", states, verdict)
		})
	}
}
