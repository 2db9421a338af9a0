package subject

import (
	"fmt"

	"scstore"
)

// MaxLeaseMs is the longest lease: 30 days.
const MaxLeaseMs = 30 * 24 * 3600 * 1000

// TokenHash is the SHA-256 of a join token; the token itself is never stored.
type TokenHash [32]byte

// PinID identifies a pin. It is random.
type PinID [16]byte

// LeaseKind says to what a lease belongs.
type LeaseKind uint8

// The kinds of leases; sent, never renumber.
const (
	LeaseToken LeaseKind = 1 // a join token
	LeaseMove  LeaseKind = 2 // a hand-off that is intended but not decided
	LeasePin   LeaseKind = 3 // a pin
	// LeaseOrphan keeps a file without a name that may be open.
	LeaseOrphan LeaseKind = 4
	// LeaseRest keeps the scheduler from moving VMs.
	LeaseRest LeaseKind = 5
	// LeaseMaintenance keeps other hosts from taking over a host's volumes.
	LeaseMaintenance LeaseKind = 6
)

// Lease identifies a lease and its latest renewal.
//
// The obvious design, a deadline that proposers compare with their clocks, would let one
// host with a wrong clock end the leases of all others. Instead, the state has a duration
// and a number. The leader measures the duration on its monotonic clock from the moment at
// which it first saw the number, and then proposes Expire with that number. If a renewal
// enters the log before, the number has changed and Expire has no effect. A new leader
// starts to measure again. So a lease may last longer than its duration, but never shorter.
type Lease struct {
	Kind    LeaseKind
	Token   TokenHash         // LeaseToken
	Move    scstore.HandOffID // LeaseMove
	Volume  scstore.VolumeID  // LeasePin, LeaseOrphan
	Pin     PinID             // LeasePin
	Renewal uint64            // State.Applied when it was created or last renewed
}

// Lapse is the remaining time of a lease, in milliseconds; 0 ends it.
type Lapse struct {
	Lease
	LeftMs int64
}

// ValidateLease checks the duration of a lease.
func ValidateLease(ms int64) error {
	if ms <= 0 || ms > MaxLeaseMs {
		return fmt.Errorf("lease of %d ms, want 1 to %d: %w", ms, MaxLeaseMs, scstore.ErrInvalid)
	}
	return nil
}

// CheckLease checks a lease in a state.
func (g *Group) CheckLease(ms int64, renewal uint64) error {
	if ValidateLease(ms) != nil || renewal == 0 || renewal > g.Applied {
		return Corruptf("lease of %d ms, renewed at %d", ms, renewal)
	}
	return nil
}

// Shorten reduces the remaining time of a lease, unless the lease was renewed meanwhile.
// It reports whether the lease ends.
func Shorten(ms *int64, renewal uint64, l Lapse) bool {
	if renewal != l.Renewal {
		return false
	}
	if l.LeftMs > 0 {
		*ms = min(*ms, l.LeftMs)
		return false
	}
	return true
}
