package archive

import "scstore/internal/base/invariant"

// Plant is a deliberate bug, with which a test shows that its checks find it. Only the build tag plants makes it effective.
type Plant int

// The bugs.
const (
	PlantNothing Plant = iota
	// PlantNoConfirmation makes a writer believe that the target has what it has accepted.
	PlantNoConfirmation
	// PlantTrustListings makes a pruner believe that only the listed backups exist.
	PlantTrustListings
	// PlantTrustClock makes a pruner take attempts and holds for abandoned by the times of their objects.
	PlantTrustClock
)

func (a *Archive) planted(p Plant) bool { return invariant.Plants && a.o.Plant == p }
