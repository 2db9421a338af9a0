//go:build soak && !race

package replica

import (
	"scstore/consensus/meta"
)

const (
	promoteSeeds  = 200
	moveSeeds     = 6
	manySnapshots = meta.MaxSnapshots
	fullRounds    = 100
)
