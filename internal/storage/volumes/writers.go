package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
)

// guestsName is the folder of the guests.Registry, in the store's folder.
const guestsName = "guests"

// Writers finds out who can write a volume, apart from the VMs that scstore runs itself.
type Writers struct {
	*state
	records *records
	names   *Names
	uses    *uses
	guests  *guests.Registry
}

// here names the NBD clients, the guests that will connect again, and the users of the mount at this host.
func (w *Writers) here(id scstore.VolumeID) []string {
	list := append(w.uses.clients(id), w.Mount.Writers(id, w.records.pathOf)...)
	for _, u := range w.guests.Find(func(u guests.Use) bool { return u.Volume == id }) {
		if !u.Displaced {
			list = append(list, u.String())
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// VolumeWriters is that of api.Announcing.
func (w *Writers) VolumeWriters(ctx context.Context, name string) (api.Writers, error) {
	p, err := w.names.findVolume(ctx, name)
	if err != nil {
		return api.Writers{}, err
	}
	return w.at(ctx, w.Here, p)
}

// at returns the writers of a volume at any host.
func (w *Writers) at(ctx context.Context, host meta.HostID, p place) (out api.Writers, err error) {
	if host != w.Here {
		there, err := w.Hosts.Client(ctx, host)
		if err != nil {
			return out, err
		}
		return there.VolumeWriters(ctx, p.Name)
	}
	out.Writers = append([]string{}, w.here(p.ID)...)
	for _, u := range w.guests.Find(func(u guests.Use) bool { return u.Volume == p.ID && u.Managed }) {
		if !u.Displaced {
			out.Domain = cmp.Or(out.Domain, u.Domain)
		}
	}
	return out, nil
}

// checkNoDomain refuses a command that would harm a guest of libvirt at a host. It must not keep people from dealing with
// a host that is lost, so it passes if that host does not answer. Errors: ErrBusy.
func (w *Writers) checkNoDomain(ctx context.Context, host meta.HostID, p place, hint string) error {
	if p.readOnly() || host == "" || w.Hosts.Silent()[host] {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if found, _ := w.at(ctx, host, p); found.Domain != "" {
		return &scstore.HintError{Err: fmt.Errorf("it is a disk of libvirt domain %q at host %s: %w", found.Domain, w.hostName(host), scstore.ErrBusy), Hint: hint}
	}
	return nil
}

// checkNone returns an error if a volume has a writer at a host that does not end within closePatience. Errors: ErrBusy;
// those of the host.
func (w *Writers) checkNone(ctx context.Context, host meta.HostID, p place, except ...string) (err error) {
	var list []string
	retry.Until(ctx, closePatience, func() bool {
		var found api.Writers
		found, err = w.at(ctx, host, p)
		list = slices.DeleteFunc(found.Writers, func(writer string) bool { return slices.Contains(except, writer) })
		return err != nil || len(list) == 0
	})
	if err != nil || len(list) == 0 {
		return err
	}
	return scstore.Hint(fmt.Errorf("volume %q is in use at host %s, by %s: %w", p.Name, w.hostName(host), strings.Join(list, ", "), scstore.ErrBusy),
		"shut that guest or program down first, or migrate the guest; scstore volume info %s shows the owner", shell.Operand(p.Name))
}
