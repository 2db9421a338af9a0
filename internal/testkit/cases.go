package testkit

import (
	"cmp"
	"os"
	"strconv"
	"testing"
)

// Cases returns how many cases a test tries: at most few under -short, as in make test, and otherwise all.
func Cases[N cmp.Ordered](few, all N) N {
	if testing.Short() {
		return min(few, all)
	}
	return all
}

// Seed returns the seed of a test's random input, or the first of its seeds: SCSTORE_SEED, or 1.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("SCSTORE_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("read SCSTORE_SEED: %v", err)
	}
	return seed
}
