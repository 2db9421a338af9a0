package transfer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/internal/base/order"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// Source is a place from which positions of volumes can be read. Host is one.
type Source interface {
	// Name is for messages.
	Name() string
	Distance() Distance
	// Open opens a stream for one request and its answer.
	Open(ctx context.Context, class quicnet.Class) (propagate.Stream, error)
	// HasSums is that of propagate.SumSource.
	HasSums() bool
}

// Distance says what reading from a source costs.
type Distance struct {
	Silent bool // it has not answered lately
	Remote bool // its bytes cross the WAN, where they may have to be paid for
	RTT    time.Duration
}

// nearestFirst returns the sources in the order in which reads try them.
func nearestFirst(sources []Source) []Source {
	return slices.SortedStableFunc(slices.Values(sources), func(x, y Source) int {
		a, b := x.Distance(), y.Distance()
		return cmp.Or(order.TrueFirst(!a.Silent, !b.Silent), order.TrueFirst(!a.Remote, !b.Remote), cmp.Compare(a.RTT, b.RTT))
	})
}

// Classed is a source whose streams all have one class.
type Classed struct {
	Source
	Class quicnet.Class
}

// Open is that of propagate.Source.
func (c Classed) Open(ctx context.Context) (propagate.Stream, error) {
	return c.Source.Open(ctx, c.Class)
}

// Net opens streams to other hosts.
type Net interface {
	OpenStream(ctx context.Context, to scstore.DiskID, class quicnet.Class, kind quicnet.Kind) (propagate.Stream, error)
	Version(to scstore.DiskID) uint16
}

// Hosts has what all other hosts have in common as sources.
type Hosts struct {
	Net      Net
	Name     func(scstore.DiskID) string
	RTT      func(scstore.DiskID) time.Duration
	Hears    func(scstore.DiskID) bool
	Received Counter // of bytes
}

// Host is another host as a Source.
type Host struct {
	Hosts  *Hosts
	Disk   scstore.DiskID
	Remote bool // it is at another site
}

// Name is that of Source.
func (h Host) Name() string { return "host " + h.Hosts.Name(h.Disk) }

// Distance is that of Source.
func (h Host) Distance() Distance {
	return Distance{Silent: !h.Hosts.Hears(h.Disk), Remote: h.Remote, RTT: h.Hosts.RTT(h.Disk)}
}

// HasSums is that of Source.
func (h Host) HasSums() bool { return h.Hosts.Net.Version(h.Disk) >= quicnet.WireSums }

// Open is that of Source.
func (h Host) Open(ctx context.Context, class quicnet.Class) (propagate.Stream, error) {
	stream, err := h.Hosts.Net.OpenStream(ctx, h.Disk, class, quicnet.KindVolumes)
	if err != nil {
		return nil, err
	}
	return Counted{Stream: stream, Received: h.Hosts.Received}, nil
}
