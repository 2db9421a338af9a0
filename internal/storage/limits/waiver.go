package limits

import (
	"maps"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// The credit of a VM for waivers at one host (I3).
const (
	MaxWaiver    = 2 * time.Minute // the full credit
	WaiverPeriod = time.Hour       // in which an empty credit becomes full
)

// credit is the time for which the limits of a VM may still be waived. It runs down while the VM has a waiver, however
// many there are, and else it grows.
type credit struct {
	left    time.Duration // at the time at
	at      time.Time
	waivers int // that have not ended
}

// advance brings the credit up to date, and returns it.
func (c *credit) advance() time.Duration {
	now := time.Now()
	if passed := now.Sub(c.at); c.waivers > 0 {
		c.left = max(c.left-passed, 0)
	} else {
		c.left = min(c.left+passed/(WaiverPeriod/MaxWaiver), MaxWaiver)
	}
	c.at = now
	return c.left
}

// Waive lets all requests for the volumes of a VM pass, also those that wait, until end is called or the VM's credit
// is used up. A hypervisor completes the requests of a guest before it pauses the guest or changes its disks, and it
// has more of them in flight than this host has read. So it is not enough to release those that wait. end is
// idempotent.
func (e *Enforcer) Waive(vm *meta.VM) (end func()) {
	volumes := vm.Volumes()
	if !vm.CD.IsZero() {
		volumes = append(volumes, vm.CD)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.credits, func(_ meta.VMID, c *credit) bool { return c.advance() == MaxWaiver && c.waivers == 0 })
	c := e.credits[vm.ID]
	if c == nil {
		c = &credit{left: MaxWaiver, at: time.Now()}
		e.credits[vm.ID] = c
	}
	c.waivers++
	e.countWaivers(volumes, 1)
	finish := sync.OnceFunc(func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		c.advance()
		c.waivers--
		e.countWaivers(volumes, -1)
	})
	timer := time.AfterFunc(c.left, finish)
	return func() {
		timer.Stop()
		finish()
	}
}

// countWaivers adds n to the waivers of volumes. Precondition: mu is held.
func (e *Enforcer) countWaivers(volumes []scstore.VolumeID, n int) {
	for _, id := range volumes {
		if e.waived[id] += n; e.waived[id] == 0 {
			delete(e.waived, id)
		}
		e.update(id)
	}
}
