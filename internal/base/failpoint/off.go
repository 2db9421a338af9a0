//go:build !failpoints

package failpoint

import "time"

// Enabled reports whether fail points are active.
const Enabled = false

// Hit marks a fail point. It does nothing.
func Hit(string) {}

// Planted reports whether a test has planted a bug: never.
func Planted(string) bool { return false }

// Ahead returns how far a test has set this process's wall clock ahead: 0.
func Ahead() time.Duration { return 0 }
