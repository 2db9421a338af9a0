// Package invariant has the assertions. A failed assertion is a bug in this program and
// panics. Bytes from disk, network or guest are never subject to assertions: they are
// checked, and errors returned.
package invariant

import "fmt"

// Check panics with the formatted message unless cond holds. It is always on, so
// its condition must be cheap.
func Check(cond bool, format string, args ...any) {
	if !cond {
		panic("invariant: " + fmt.Sprintf(format, args...))
	}
}
