package libvirt

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api"
)

// The operations of libvirt's hook on which scstore acts (https://libvirt.org/hooks.html).
const (
	OpMigrate = "migrate" // at the destination of a migration, just before OpPrepare
	OpRestore = "restore" // before the OpPrepare of a guest with saved memory
	OpPrepare = "prepare" // before each start of QEMU; a failure refuses the start
	OpRelease = "release" // after QEMU has ended, or has not started
)

const (
	// arrivalSpan is how long after OpMigrate an OpPrepare counts as that migration.
	arrivalSpan = time.Minute
	// MaxArrivals limits the migrations that are between these two operations.
	MaxArrivals = 4096
)

// Disks brings volumes to this host. volumes.Platform says more.
type Disks interface {
	Start(ctx context.Context, domain string, names []string) error
	Receive(ctx context.Context, domain string, names []string) error
	Release(ctx context.Context, domain string, names []string) error
}

// Memory binds saved memory to the content of its disks. volumes.SavedMemory says more.
type Memory interface {
	// Stopped records the content on which a run of a domain has ended.
	Stopped(ctx context.Context, e api.LibvirtEvent) error
	// Restore returns an error unless the disks have the content on which the saved run has ended. Errors: ErrBusy.
	Restore(ctx context.Context, e api.LibvirtEvent) error
}

// Cards makes the network devices of guests. network.GuestCards says more.
type Cards interface {
	Add(ctx context.Context, device string) error
	Remove(device string) error
}

// Hook is a host's side of libvirt's hook. It is safe for concurrent use.
type Hook struct {
	Disks  Disks
	Cards  Cards
	Memory Memory
	Offers *Offers

	mu       sync.Mutex
	arrivals map[string]time.Time // by domain, the time of its OpMigrate
	refused  sync.Map             // as keys, the domains whose OpPrepare has failed, until the OpRelease that follows
}

// LibvirtHook is that of api.LibvirtService.
func (h *Hook) LibvirtHook(ctx context.Context, e api.LibvirtEvent) error {
	switch e.Operation {
	case OpMigrate:
		return h.expect(e)
	case OpRestore:
		return h.Memory.Restore(ctx, e)
	case OpPrepare:
		h.refused.Store(e.Domain, nil)
		if err := h.prepare(ctx, e); err != nil {
			return err
		}
		h.refused.Delete(e.Domain)
		return nil
	case OpRelease:
		h.Offers.withdraw(e.Domain, slices.Concat(e.Volumes, e.Reads))
		err := h.Disks.Release(ctx, e.Domain, e.Volumes)
		for _, card := range e.Cards {
			err = errors.Join(err, h.Cards.Remove(card))
		}
		if _, neverRan := h.refused.LoadAndDelete(e.Domain); !neverRan {
			err = errors.Join(err, h.Memory.Stopped(ctx, e))
		}
		return err
	}
	return fmt.Errorf("operation %q of libvirt's hook: %w", e.Operation, scstore.ErrInvalid)
}

// expect only takes a note, because libvirt also calls it for an offline migration, which nothing follows. If a restart
// loses the note, the migration looks like a start, and is refused because the guest writes its disks.
func (h *Hook) expect(e api.LibvirtEvent) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.arrivals, func(_ string, since time.Time) bool { return time.Since(since) > arrivalSpan })
	if len(h.arrivals) >= MaxArrivals {
		return fmt.Errorf("%d migrations have begun within %v: %w", MaxArrivals, arrivalSpan, scstore.ErrBusy)
	} else if h.arrivals == nil {
		h.arrivals = map[string]time.Time{}
	}
	h.arrivals[e.Domain] = time.Now()
	return nil
}

func (h *Hook) arrives(domain string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	since, ok := h.arrivals[domain]
	delete(h.arrivals, domain)
	return ok && time.Since(since) <= arrivalSpan
}

func (h *Hook) prepare(ctx context.Context, e api.LibvirtEvent) error {
	bring := h.Disks.Start
	if h.arrives(e.Domain) {
		bring = h.Disks.Receive
	}
	for _, card := range e.Cards {
		if err := h.Cards.Add(ctx, card); err != nil {
			return err
		}
	}
	if len(e.Volumes) > 0 {
		if err := bring(ctx, e.Domain, e.Volumes); err != nil {
			return err
		}
	}
	return h.Offers.add(e.Domain, slices.Concat(e.Volumes, e.Reads))
}
