package guard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/compute/lifecycle"
	"scstore/nbd"
)

// Exports guards the exports of an NBD server. Clients with TLS need the certificate of an account: a
// reader reads, an operator writes, too. byDefault is the export for clients that name none.
func (g Guard) Exports(all nbd.Exports, byDefault string) nbd.Exports {
	return exports{g, all, byDefault}
}

type exports struct {
	g         Guard
	all       nbd.Exports
	byDefault string
}

func (e exports) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	client := nbd.TLSOf(ctx)
	if client == nil {
		return e.all.List(ctx)
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	ctx, err := e.g.Known(ctx, client, "")
	if err != nil {
		return nil, err
	}
	list, err := e.all.List(ctx)
	return slices.DeleteFunc(list, func(x nbd.ExportInfo) bool { return !caller.RightsOf(ctx).Sees(x.Name) }), err
}

func (e exports) Open(ctx context.Context, name string) (x nbd.Export, err error) {
	client := nbd.TLSOf(ctx)
	if client == nil {
		return e.all.Open(ctx, cmp.Or(name, e.byDefault))
	}
	connection, end := context.WithCancel(context.WithoutCancel(ctx))
	connection, err = e.g.Known(connection, client, "")
	if err == nil {
		x, err = e.open(caller.As(ctx, caller.Of(connection), caller.RightsOf(connection)), name)
	}
	if err != nil {
		end()
		return x, err
	}
	// Revoked must end before the device fails, so it stays a child of the volume's own.
	revoked, revoke := context.WithCancel(cmp.Or(x.Revoked, context.Background()))
	context.AfterFunc(connection, revoke)
	closeExport := x.Close
	x.Revoked, x.Close = revoked, func() error {
		end()
		return closeExport()
	}
	return x, nil
}

// open opens an export for an account. The exports themselves let a reader only read.
func (e exports) open(ctx context.Context, name string) (nbd.Export, error) {
	if name == "" && caller.RightsOf(ctx).Sees(e.byDefault) {
		name = e.byDefault
	}
	if name == "" || strings.HasPrefix(name, lifecycle.ByID) { // these are for the VMs of this host
		return nbd.Export{}, fmt.Errorf("export %q: %w", name, scstore.ErrNotFound)
	}
	name = e.g.NameOf(ctx, api.RecordVolume, name)
	refusal := caller.Need(ctx, reader, name)
	if refusal == nil && e.g.lockedDisk(ctx, name) {
		ctx = caller.As(ctx, caller.Of(ctx), caller.Rights{Projects: map[string]scstore.Role{caller.ProjectOf(name): reader}})
	}
	return pass(ctx, e.g.behind, refusal, func() (nbd.Export, error) { return e.all.Open(ctx, name) })
}
