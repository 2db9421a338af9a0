package quicnet

import (
	"context"
	"time"

	"scstore"
)

// The congestion control of a connection treats every lost packet as the sign of a full
// link. So on a long path that loses packets for other reasons, even the pool leaves most
// of the link idle. A full link has a queue in front of it, which shows in the round trip
// times. The pool grows while packets are lost without such a queue.
const (
	// widenPeriod is the time between two checks.
	widenPeriod = time.Second
	// widenPackets is how many packets must be sent before their losses count.
	widenPackets = 500
	// widenLoss: the pool grows if at least one in this many packets is lost.
	widenLoss = 5000
	// widenQueue is by how many percent a queue lengthens round trips.
	widenQueue = 25
)

// traffic is the number of packets sent on connections, and of those lost.
type traffic struct{ sent, lost int64 }

// widen adds connections to pools at intervals, and watches all of them.
func (n *Net) widen() {
	ticker := time.NewTicker(widenPeriod)
	defer ticker.Stop()
	for {
		select {
		case now := <-ticker.C:
			for _, p := range n.all() {
				p.widen()
				p.watch(now)
				p.watchUDP()
			}
		case <-n.ctx.Done():
			return
		}
	}
}

// Fill connects the whole pool to a peer, as far as that is possible now. Call it before a transfer
// that opens several streams at once: each of them then gets its own connection.
func (n *Net) Fill(ctx context.Context, disk scstore.StoreID) {
	p, err := n.peer(disk)
	if err != nil {
		return // OpenStream returns the error
	}
	var attempts []*attempt
	p.mu.Lock()
	for slot := 1; slot <= n.o.Bulk; slot++ {
		if p.slots[slot] != nil {
			continue
		}
		if a, err := p.dialLocked(slot); err == nil {
			attempts = append(attempts, a)
		}
	}
	p.mu.Unlock()
	for _, a := range attempts {
		select {
		case <-a.done:
		case <-ctx.Done():
			return
		}
	}
}

// widen adds half as many connections as are busy in the pool, if that would help. They are
// closed like the rest of the pool when they are idle.
func (p *peer) widen() {
	p.mu.Lock()
	defer p.mu.Unlock()
	pool, least, mean := p.lookLocked()
	t := p.recent
	if pool == 0 || t.sent < widenPackets {
		return
	}
	p.recent = traffic{}
	if t.lost*widenLoss < t.sent || mean > least+least*widenQueue/100 {
		return
	}
	more := max(pool/2, 1)
	for slot := 1; slot < slotTest && more > 0; slot++ {
		if p.slots[slot] == nil && p.attempts[slot] == nil {
			if _, err := p.dialLocked(slot); err != nil {
				return
			}
			more--
		}
	}
}

// lookLocked counts the busy connections of the pool and the traffic on them since the last
// check. It returns the lowest round trip time of all connections, and the mean of the busy
// ones.
func (p *peer) lookLocked() (pool int, least, mean time.Duration) {
	for l := range p.links {
		s := l.conn.ConnectionStats()
		if s.MinRTT > 0 && (least == 0 || s.MinRTT < least) {
			least = s.MinRTT
		}
		now := traffic{int64(s.PacketsSent), int64(s.PacketsLost)}
		since := traffic{now.sent - l.seen.sent, now.lost - l.seen.lost}
		l.seen = now
		if l.slot == 0 || l.slot == slotDatagrams || l.active == 0 {
			continue
		}
		p.recent.sent += since.sent
		p.recent.lost += since.lost // negative if packets thought lost arrived later
		pool++
		mean += s.SmoothedRTT
	}
	if pool > 0 {
		mean /= time.Duration(pool)
	}
	return pool, least, mean
}
