package subject

import (
	"bytes"
	"maps"
	"slices"

	"scstore"
)

// CompareBytes orders ids of 16 bytes.
func CompareBytes[K ~[16]byte](x, y K) int {
	a, b := [16]byte(x), [16]byte(y)
	return bytes.Compare(a[:], b[:])
}

// SortedBy returns a map's keys in order.
func SortedBy[K comparable, V any](m map[K]V, compare func(a, b K) int) []K {
	return slices.SortedFunc(maps.Keys(m), compare)
}

// Rising reports whether the items are in strictly ascending order.
func Rising[T any](items []T, compare func(a, b T) int) bool {
	for i := 1; i < len(items); i++ {
		if compare(items[i-1], items[i]) >= 0 {
			return false
		}
	}
	return true
}

// Find returns the item with this key in a sorted slice, and its index.
func Find[T, K any](items []T, key K, compare func(item T, key K) int) (*T, int) {
	i, found := slices.BinarySearchFunc(items, key, compare)
	if !found {
		return nil, i
	}
	return &items[i], i
}

// Tally stands for a set of volumes: how many there are, and their random ids combined by XOR. Two
// sets with the same tally are the same set.
type Tally struct {
	N   int
	IDs scstore.VolumeID
}

// With returns the tally of two sets that have no volume in common.
func (t Tally) With(u Tally) Tally {
	t.Change(u.IDs, u.N)
	return t
}

// Change adds a volume, or removes it if n is -1.
func (t *Tally) Change(id scstore.VolumeID, n int) {
	t.N += n
	for i := range id {
		t.IDs[i] ^= id[i]
	}
}
