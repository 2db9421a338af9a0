//go:build plants && !race

// Some bugs need hundreds of worlds. With the race detector they would take too long.

package sim_test

import (
	"testing"

	"scstore/sim"
)

// lastCaught has the seeds at which the search for the rare bugs begins. Others do as well, and take longer.
var lastCaught = map[sim.Bug]uint64{
	sim.BugMovesAlone: 1907, sim.BugRevokedAccepts: 637, sim.BugContinuesEarly: 1027,
	sim.BugFlushUnchecked: 863, sim.BugIgnoresBound: 80, sim.BugTakesAnyCopy: 104, sim.BugCountsUncommitted: 74,
}

//test:slow
func TestWorld_CatchesEachPlantedBug(t *testing.T) {
	for name, bug := range map[string]sim.Bug{
		"the doubt rule is ignored":                 sim.BugIgnoreDoubt,
		"the draining mark is not looked at":        sim.BugForgetMark,
		"a proposal's return is acted on":           sim.BugTrustProposal,
		"the last of hand-off and cancel counts":    sim.BugLastCounts,
		"an epoch's number is used again":           sim.BugReusedEpoch,
		"a frozen source answers forwarded reads":   sim.BugReadsInDoubt,
		"a root is dropped":                         sim.BugDroppedRoot,
		"a confirmed pin is not kept":               sim.BugDroppedPin,
		"data are deleted before the release":       sim.BugReleaseEarly,
		"a revoked fence accepts data":              sim.BugRevokedAccepts,
		"the fence is not looked at after the sync": sim.BugFlushUnchecked,
		"a replica shows half a jump":               sim.BugHalfJump,
		"a promote reports less than is lost":       sim.BugUnderReport,
		"a guest continues because of an old state": sim.BugContinuesEarly,
		"the scheduler moves without a majority":    sim.BugMovesAlone,
		"a host leaves with the only blocks":        sim.BugLeavesBlocks,
		"an owner acknowledges after its lease":     sim.BugOutstaysLease,
		"a successor does not wait":                 sim.BugTakesEarly,
		"a flush does not wait for the sites":       sim.BugFlushesAlone,
		"an owner ignores its bound":                sim.BugIgnoresBound,
		"a copy without a bound takes over":         sim.BugTakesAnyCopy,
		"a copy without a digest is not verified":   sim.BugUnverified,
		"an uncommitted epoch counts for a flush":   sim.BugCountsUncommitted,
		"a flush skips a member of the set":         sim.BugSkipsMember,
		"a pin is released early":                   sim.BugUnpinsEarly,
	} {
		t.Run(name, func(t *testing.T) {
			broken, _ := runAll(max(lastCaught[bug], 1), *seeds, bug)
			if broken == 0 {
				t.Fatalf("not caught in %d worlds", *seeds)
			}
			_, err := sim.Run(sim.Options{Seed: broken, Bug: bug})
			t.Logf("seed %d: %v", broken, err)
		})
	}
}
