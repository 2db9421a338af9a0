package cluster

import (
	"slices"
	"time"

	"scstore/consensus/meta"
	"scstore/propagate/quicnet"
)

// quietAfter is how long a host may send no packet before it is Quiet. A connection outlives its peer for much longer.
const quietAfter = quicnet.KeepAlive + 3*time.Second

// lastPacket is how many bytes had come from a host when that number was first seen.
type lastPacket struct {
	bytes uint64
	at    time.Time
}

// noteArrivals records when packets of each host have last come.
func (c *Cluster) noteArrivals() {
	for _, peer := range c.net.Status() {
		if last, ok := c.arrivals.Load(peer.Disk.Disk()); !ok || last.(lastPacket).bytes != peer.ReceivedBytes {
			c.arrivals.Store(peer.Disk.Disk(), lastPacket{peer.ReceivedBytes, time.Now()})
		}
	}
}

// quiet reports whether a host, from which so many bytes have come, has sent none for a while.
func (c *Cluster) quiet(d meta.HostID, bytes uint64) bool {
	last, ok := c.arrivals.Load(d)
	return ok && last.(lastPacket).bytes == bytes && time.Since(last.(lastPacket).at) > quietAfter
}

// Hears is HostStatus.Answers for one other host. It takes no lock of the log.
func (c *Cluster) Hears(d meta.HostID) bool {
	return slices.ContainsFunc(c.net.Status(), func(p quicnet.PeerStatus) bool {
		return p.Disk.Disk() == d && p.Links > 0 && !c.quiet(d, p.ReceivedBytes)
	})
}

// Answers reports whether the host is connected, and has sent a packet lately.
func (h HostStatus) Answers() bool { return h.Reachable && !h.Quiet }
