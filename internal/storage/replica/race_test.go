//go:build race

package replica

// The race detector makes everything ten times slower: fewer worlds show it what there is
// to see, and the numbers that matter are tried without it.
const (
	promoteSeeds  = 3
	moveSeeds     = 2
	manySnapshots = 100
	fullRounds    = 4
)
