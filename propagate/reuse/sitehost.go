package reuse

import (
	"context"

	"scstore"
	"scstore/propagate"
	"scstore/propagate/wire"
)

// SiteHost is a Host that also knows its guests and the other hosts of its site. A Getter uses these methods if its Host
// has all of them.
type SiteHost interface {
	Host
	// Awaited reports whether a guest may be waiting for the transfers of a volume.
	Awaited(id scstore.VolumeID) bool
	// Staging says that a Getter writes to a volume until end is called, and adds these blocks to the Index.
	Staging(id scstore.VolumeID) (end func())
	// Nearby asks the hosts that are nearer than the source for blocks. It returns the content of each, verified,
	// or nil for it; the list is nil if none was found. sure is false if nobody has looked through all that it has.
	Nearby(ctx context.Context, source propagate.Source, q Query) (blocks [][]byte, sure bool)
}

// Query names blocks by their content.
type Query struct {
	Volume scstore.VolumeID // that needs them; its project decides where they may come from
	Salt   uint64
	Sums   wire.Sums
}

// Awaited is that of the SiteHost; false without one.
func (g *Getter) Awaited(id scstore.VolumeID) bool {
	host, ok := g.Host.(SiteHost)
	return ok && host.Awaited(id)
}

// Staging is that of the SiteHost, if there is one.
func (g *Getter) Staging(id scstore.VolumeID) (end func()) {
	if host, ok := g.Host.(SiteHost); ok {
		return host.Staging(id)
	}
	return func() {}
}

// Nearby is that of the SiteHost. Without one it finds nothing.
func (g *Getter) Nearby(ctx context.Context, source propagate.Source, q Query) (blocks [][]byte, sure bool) {
	if host, ok := g.Host.(SiteHost); ok {
		return host.Nearby(ctx, source, q)
	}
	return nil, true
}
