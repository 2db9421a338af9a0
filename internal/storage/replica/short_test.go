//go:build !soak && !race

package replica

import (
	"scstore/consensus/meta"
)

const (
	// promoteSeeds is how many worlds a test with promotes runs.
	promoteSeeds = 8
	// moveSeeds is the same for moves.
	moveSeeds = 6
	// manySnapshots is how many snapshots a volume gets.
	manySnapshots = meta.MaxSnapshots
	// fullRounds is how often a site is full.
	fullRounds = 20
)
