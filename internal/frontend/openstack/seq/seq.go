// Package seq has the functions on slices that package slices lacks.
package seq

import (
	"slices"
)

// OrEmpty returns a list that is [] and not null in JSON.
func OrEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

// Map returns the results of f.
func Map[T, U any](list []T, f func(T) U) []U {
	out := make([]U, len(list))
	for i, item := range list {
		out[i] = f(item)
	}
	return out
}

// Where returns the items for which f is true.
func Where[T any](list []T, f func(T) bool) (out []T) {
	for _, item := range list {
		if f(item) {
			out = append(out, item)
		}
	}
	return out
}

// Find returns the first item for which f is true.
func Find[T any](list []T, f func(T) bool) (item T, found bool) {
	if i := slices.IndexFunc(list, f); i >= 0 {
		return list[i], true
	}
	return item, false
}
