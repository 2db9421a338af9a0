// Package plural puts numbers into sentences, so that no message says "1 hosts".
package plural

import "fmt"

// Number is a count of things.
type Number interface {
	~int | ~int32 | ~int64 | ~uint32 | ~uint64
}

// Count returns a number with a noun whose plural ends in an added s, as in "1 host" and "2 hosts".
func Count[N Number](n N, noun string) string { return Phrase(n, noun, noun+"s") }

// Phrase returns a number with the words that agree with it, as in "1 copy is" and "2 copies are".
func Phrase[N Number](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}
