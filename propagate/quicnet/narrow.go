package quicnet

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/quic-go/quic-go"

	"scstore"
)

// A path can begin to carry less than before, for example when another link takes over. QUIC's
// library finds the largest packet of a new connection, and goes on to send that size. Then long
// packets vanish for ever, while short ones keep the connection alive.
//
// So this host watches its connections, which costs no packet. If long packets are lost on one, or
// nothing is confirmed, it connects again with a packet of the same length. If there is no answer, then
// one to the shortest packet, and again none to the long one, the connections with such long packets
// are closed. The third attempt tells this from a cut that has ended meanwhile. Requests fail as after
// any lost connection, and the next connections find the size again.
const (
	// shortestPacketBytes is what every path carries (RFC 9000 14).
	shortestPacketBytes = 1200
	// packetOverheadBytes is how much longer a packet is than the longest datagram that the
	// library accepts for it.
	packetOverheadBytes = 37
	// silentChecks is for how many checks in a row a connection may confirm nothing.
	silentChecks = 2
	// testPause is the shortest time between two tests of a peer's path. Connections that carry
	// much lose long packets all the time.
	testPause = 5 * time.Second
	// slotTest is the slot of the connections that test a path. No stream is opened on them.
	slotTest = MaxBulk
)

// delivery is what a host has seen of the packets that it sent on a connection.
type delivery struct {
	lostPackets, lostBytes uint64
	confirmed              [3]time.Duration // round trip times; each confirmation changes them
	sentBytes              uint64           // until the last confirmation
	silent                 int              // checks since then
}

// stalls compares with the last check. It reports whether long packets may vanish.
func (d *delivery) stalls(s quic.ConnectionStats) bool {
	packets, bytes := int64(s.PacketsLost-d.lostPackets), int64(s.BytesLost-d.lostBytes) // negative if they came late
	d.lostPackets, d.lostBytes = s.PacketsLost, s.BytesLost
	if times := [3]time.Duration{s.LatestRTT, s.SmoothedRTT, s.MeanDeviation}; times != d.confirmed {
		d.confirmed, d.sentBytes, d.silent = times, s.BytesSent, 0
	} else if s.BytesSent-d.sentBytes > 2*shortestPacketBytes {
		d.silent++
	}
	return packets > 0 && bytes > packets*shortestPacketBytes || d.silent >= silentChecks
}

// packetBytes returns the length of the longest packets on the link, or less if it has ended.
func (l *link) packetBytes() int { return l.measureRoom() + datagramHeaderBytes + packetOverheadBytes }

// watch tests the path of a connection on which long packets may vanish.
func (p *peer) watch(now time.Time) {
	var found *link
	p.mu.Lock()
	for l := range p.links {
		if l.delivery.stalls(l.conn.ConnectionStats()) {
			found = l
		}
	}
	due := found != nil && !p.testing && now.Sub(p.tested) >= testPause
	p.testing = p.testing || due
	p.mu.Unlock()
	if due {
		p.n.spawn(func() {
			p.test(found)
			p.mu.Lock()
			defer p.mu.Unlock()
			p.testing, p.tested = false, time.Now()
		})
	}
}

// test finds out whether the path of a link still carries its longest packets. If not, it closes
// all links that send such packets there.
func (p *peer) test(l *link) {
	size, address := l.packetBytes(), l.conn.RemoteAddr().String()
	vanish := func() bool { return unanswered(p.knockWith(address, size)) }
	if size <= shortestPacketBytes || !vanish() || p.knockWith(address, shortestPacketBytes) != nil || !vanish() {
		return
	}
	closed := 0
	for _, l := range p.linksTo(address) {
		if l.packetBytes() < size {
			continue
		}
		p.lose(l)
		l.close(codeOf(scstore.ErrUnreachable), fmt.Sprintf("packets of %d bytes do not arrive any more", size))
		closed++
		if l.slot == slotDatagrams { // at once, so that the next sender of a long one is told what fits
			p.mu.Lock()
			_, _ = p.dialLocked(slotDatagrams) // after an error, the next datagram dials
			p.mu.Unlock()
		}
	}
	p.n.log.Info("the path to a host carries less than before, and is connected again", "peer", p.name(), "addr", address, "packet_bytes", size, "connections", closed)
}

// knockWith connects once, and begins with a packet of the given length.
func (p *peer) knockWith(address string, packetBytes int) error {
	l, err := p.n.dialAddress(p, slotTest, address, packetBytes)
	if err == nil {
		l.close(codeNone, "test of the path")
	}
	return err
}

// unanswered reports whether a connection failed because nothing came back. A slow peer is no reason.
func unanswered(err error) bool {
	return errors.As(err, new(*quic.IdleTimeoutError)) || errors.Is(err, syscall.EMSGSIZE)
}

// linksTo returns the links with an address.
func (p *peer) linksTo(address string) (list []*link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		if l.conn.RemoteAddr().String() == address {
			list = append(list, l)
		}
	}
	return list
}
