package host

import (
	"context"
	"fmt"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/machine"
	"scstore/nbd"
)

// exports admits the clients of the NBD server to the volumes' exports.
type exports struct{ h *Host }

// List returns all names.
func (e exports) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	if _, err := e.h.Known(ctx, nbd.TLSOf(ctx)); err != nil {
		return nil, err
	}
	return e.h.Exports.List(ctx)
}

// Open opens an export for one connection.
func (e exports) Open(ctx context.Context, name string) (nbd.Export, error) {
	if name == "" {
		name = e.h.o.NBDDefault
	}
	client := nbd.TLSOf(ctx)
	ctx, err := e.h.Known(ctx, client)
	if err == nil && client != nil && strings.HasPrefix(name, machine.ByID) { // for the machines of this host
		err = scstore.ErrNotFound
	}
	if err != nil {
		return nbd.Export{}, fmt.Errorf("open export: %w", err)
	}
	return e.h.Exports.Open(ctx, name)
}

// NBD lists the exports with their URLs.
func (h *Host) NBD(ctx context.Context) (api.NBD, error) { return h.Exports.NBD(ctx) }
