package libvirt

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/guests"
	"scstore/nbd"
)

const (
	// OfferSpan is how long QEMU's user can open a disk that was offered to it.
	OfferSpan = 10 * time.Minute
	// MaxOffers limits the disks that are on offer at the same time.
	MaxOffers = 1 << 14
)

// Offers decide which exports QEMU's user can open through the socket for libvirt. It is safe for concurrent use.
//
// Every guest of libvirt runs as that user, and a process can give itself any command line. So a client proves nothing by saying
// which domain it is. Instead, root offers each disk shortly before QEMU opens it: by the hook for a domain that starts or arrives,
// and by scstore nbd url --libvirt for a disk that is added to a running one, because libvirt calls no hook for that. A process
// that has a disk can open it again as long as it runs, which it must after a restart of scstore.
type Offers struct {
	Guests *guests.Registry
	// User returns the id of QEMU's user.
	User func() int
	// NameOf returns the name of an export, which a domain may call by its id. The API gives offers by name.
	NameOf func(export string) (name string, known bool)

	mu    sync.Mutex
	until map[offer]time.Time
}

type offer struct {
	export string
	domain string // empty unless the hook has made the offer
}

// OfferToLibvirt is that of api.LibvirtService.
func (o *Offers) OfferToLibvirt(_ context.Context, req api.LibvirtOffer) error {
	return o.add("", []string{req.Export})
}

// add offers exports. Errors: ErrBusy.
func (o *Offers) add(domain string, exports []string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(o.until, func(_ offer, until time.Time) bool { return now.After(until) })
	if len(o.until)+len(exports) > MaxOffers {
		return fmt.Errorf("more than %d disks were offered to libvirt within %v: %w", MaxOffers, OfferSpan, scstore.ErrBusy)
	}
	if o.until == nil {
		o.until = map[offer]time.Time{}
	}
	for _, export := range exports {
		delete(o.until, offer{export: export}) // it was meant for this domain, and so ends with it
		o.until[offer{export, domain}] = now.Add(OfferSpan)
	}
	return nil
}

// withdraw ends the offers for a domain that has ended. exports are its disks, some of which may have been added while it ran.
func (o *Offers) withdraw(domain string, exports []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.until, func(each offer, _ time.Time) bool { return each.domain == domain })
	for _, export := range exports {
		delete(o.until, offer{export: export})
	}
}

func (o *Offers) isOffered(export string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for each, until := range o.until {
		if each.export == export && time.Now().Before(until) {
			return true
		}
	}
	return false
}

// admits reports whether a process may open an export.
func (o *Offers) admits(pid int, export string) bool {
	sum := guests.ExportSum(export)
	hasIt := func(u guests.Use) bool { return u.PID == pid && u.Export == sum && u.Alive() }
	name, _ := o.NameOf(export)
	return o.isOffered(cmp.Or(name, export)) || len(o.Guests.Find(hasIt)) > 0
}

// limits reports whether the client of ctx gets only what is offered. Root can open the host's own socket anyway, so it is limited
// only if QEMU runs as root.
func (o *Offers) limits(ctx context.Context) bool {
	if !guests.IsManaged(ctx) {
		return false
	}
	uid, known := nbd.UserOf(ctx)
	return !known || uid != 0 || o.User() == 0
}

// Guard returns the exports for an NBD server that also serves the socket for libvirt. It changes nothing for other sockets.
func (o *Offers) Guard(all nbd.Exports) nbd.Exports { return offeredExports{all, o} }

type offeredExports struct {
	all    nbd.Exports
	offers *Offers
}

func (e offeredExports) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	if e.offers.limits(ctx) {
		return nil, nil
	}
	return e.all.List(ctx)
}

func (e offeredExports) Open(ctx context.Context, name string) (nbd.Export, error) {
	if _, pid := nbd.ClientOf(ctx); e.offers.limits(ctx) && !e.offers.admits(pid, name) {
		const remedy = "to add it to a running domain, first run scstore nbd url NAME --libvirt on this host" // NBD carries no hint
		return nbd.Export{}, fmt.Errorf("export %q is not a disk of this domain (%s): %w", name, remedy, scstore.ErrDenied)
	}
	return e.all.Open(ctx, name)
}
