//go:build plants

package backup

import (
	"testing"

	"scstore/internal/backup/archive"
)

//test:slow
func TestSimulation_CatchesPlantedBugs(t *testing.T) {
	const mostSeeds = 400
	for name, plant := range map[string]archive.Plant{
		"no confirmation": archive.PlantNoConfirmation, "trust in listings": archive.PlantTrustListings, "trust in the target's clock": archive.PlantTrustClock,
	} {
		t.Run(name, func(t *testing.T) {
			for seed := uint64(1); seed <= mostSeeds; seed++ {
				if out := simulate(t, seed, plant, map[string]int{}); len(out.failures) > 0 {
					t.Logf("seed %d: %s", seed, out.failures[0])
					return
				}
			}
			t.Errorf("%d seeds have not found it", mostSeeds)
		})
	}
}
