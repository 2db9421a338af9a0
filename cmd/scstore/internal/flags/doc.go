// Package flags declares and parses the flags that commands of several subjects share: sizes, durations, moments and places.
package flags
