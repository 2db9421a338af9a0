//go:build race

package testkit

// Race says that the race detector is on, under which a test that computes much takes about ten times as long.
const Race = true
