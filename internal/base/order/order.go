// Package order has the comparison that package cmp lacks.
package order

// TrueFirst compares two conditions for a sort, so that the element for which its condition holds comes first.
func TrueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
