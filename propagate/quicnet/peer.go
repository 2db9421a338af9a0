package quicnet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"scstore"
)

// minBandwidthBytes is the lowest cap at which a frame still passes in acceptable time.
const minBandwidthBytes = 16 << 10

// peer is this host's state for another host.
type peer struct {
	n        *Net
	disk     scstore.StoreID
	limiter  *rate.Limiter // nil: no cap
	requests *semaphore.Weighted

	mu       sync.Mutex // guards everything below; never held while waiting
	links    map[*link]struct{}
	slots    [slotCount]*link
	attempts [slotCount]*attempt
	accepted int // open streams that the peer opened
	failures int // failed attempts in a row
	nextDial time.Time
	lastErr  error
	who      Peer      // of the newest link
	past     LinkStats // of closed links
	recent   traffic   // of the pool, since the last check
	answers  answers
	testing  bool      // the path is being tested
	tested   time.Time // when that last ended

	datagrams chan<- *datagram // nil before the first one
}

// connected reports whether there is a control connection.
func (p *peer) connected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.slots[0] != nil
}

// attempt is a connection in progress; done is closed when err is final.
type attempt struct {
	done chan struct{}
	err  error
	// outdated says that the peer has connected or got other addresses since it began, so its failure tells nothing.
	// Guarded by peer.mu until done.
	outdated bool
}

func newPeer(n *Net, disk scstore.StoreID) *peer {
	p := &peer{n: n, disk: disk, requests: semaphore.NewWeighted(MaxRequestBytesPerPeer), links: map[*link]struct{}{}}
	if b := n.o.BandwidthBytes; b > 0 {
		p.limiter = rate.NewLimiter(rate.Limit(b), int(max(writeStep, b/20)))
	}
	return p
}

// maxRounds bounds the attempts to get a link, in case each one is lost at once. A stream
// that waits because all links are crowded may wait for as many new links as the pool has
// by default.
const maxRounds = DefaultBulk + 2

// link returns a link for the class, with one more stream counted on it. It creates a link
// if there is none.
func (p *peer) link(ctx context.Context, class Class) (*link, error) {
	for round := range maxRounds {
		p.mu.Lock()
		l, wanted, wait := p.pickLocked(class)
		var a *attempt
		var err error
		if wanted >= 0 {
			a, err = p.dialLocked(wanted)
		}
		if l != nil && (!wait || a == nil || round == maxRounds-1) {
			l.enterLocked(false)
			p.mu.Unlock()
			return l, nil
		}
		p.mu.Unlock()
		if _, gone := p.n.o.Resolve(ctx, p.disk); errors.Is(gone, scstore.ErrRemoved) { // the last attempt may be older
			return nil, fmt.Errorf("find %s: %w", p.name(), gone)
		}
		if err != nil {
			return nil, err
		}
		select {
		case <-a.done:
			if a.err != nil && l == nil && !a.outdated {
				return nil, a.err
			}
		case <-ctx.Done():
			return nil, notSent(fmt.Errorf("connect to %s: %w", p.name(), context.Cause(ctx)))
		}
	}
	return nil, fmt.Errorf("connect to %s: connections do not last: %w", p.name(), scstore.ErrUnreachable)
}

// name returns the peer's name for people, once it is known.
func (p *peer) name() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.who.Host != "" {
		return "host " + p.who.Host
	}
	return "disk " + p.disk.String()
}

// crowdedStreams is how many streams a link has before background streams wait for a new
// link instead. A stream stays on its link until it ends, however slow the link becomes.
const crowdedStreams = 4

// pickLocked returns the best link for the class, or nil; the slot that should be dialed,
// or -1; and whether to wait for that new link even if there is a best one. Urgent small
// requests use the control connection rather than wait for one of the pool.
func (p *peer) pickLocked(class Class) (best *link, wanted int, wait bool) {
	if class == ClassRaft || class == classDatagrams {
		slot := 0
		if class == classDatagrams {
			slot = slotDatagrams
		}
		if l := p.slots[slot]; l != nil {
			return l, -1, false
		}
		return nil, slot, true
	}
	wanted, coming := -1, -1 // the last of those being dialed: most of the others are ready by then
	for slot := 1; slot <= MaxBulk; slot++ {
		switch l := p.slots[slot]; {
		case l != nil && (best == nil || l.active < best.active):
			best = l
		case l != nil:
		case p.attempts[slot] != nil:
			coming = slot
		case wanted < 0 && slot <= p.n.o.Bulk:
			wanted = slot
		}
	}
	switch {
	case best != nil && best.active == 0:
		return best, -1, false
	case best != nil && best.active >= crowdedStreams && class >= ClassAsync:
		if wanted < 0 {
			wanted = coming
		}
		return best, wanted, true
	case best != nil:
		return best, wanted, false
	case p.slots[0] != nil && (class == ClassDemand || class == ClassManifest):
		return p.slots[0], wanted, false
	}
	return nil, 1, true
}

// dialLocked starts connecting for a slot, unless an attempt is in progress or has just
// failed.
func (p *peer) dialLocked(slot int) (*attempt, error) {
	if a := p.attempts[slot]; a != nil {
		return a, nil
	}
	if time.Now().Before(p.nextDial) {
		return nil, p.lastErr
	}
	a := &attempt{done: make(chan struct{})}
	if !p.n.spawn(func() { p.dial(slot, a) }) {
		return nil, errClosed()
	}
	p.attempts[slot] = a
	return a, nil
}

// dial creates the link of a slot.
func (p *peer) dial(slot int, a *attempt) {
	before, _ := p.n.o.Resolve(p.n.ctx, p.disk) // dial reports it
	l, err := p.n.dial(p, slot)
	after, _ := p.n.o.Resolve(p.n.ctx, p.disk)
	if err == nil && !p.add(l) {
		err = errClosed()
	}
	p.mu.Lock()
	p.attempts[slot] = nil
	if a.outdated = a.outdated || !slices.Equal(before, after); err != nil && !a.outdated {
		p.failedLocked(err)
	}
	p.mu.Unlock()
	p.n.metrics.dialed(err)
	a.err = err
	close(a.done)
}

// failedLocked delays the next attempt, longer each time.
func (p *peer) failedLocked(err error) {
	p.lastErr = err
	p.nextDial = time.Now().Add(min(maxBackoff, minBackoff<<min(p.failures, 10)))
	p.failures++
}

// add puts a link into its slot and starts serving it. It returns false if the Net is
// closed. If both ends dialed the slot at once, the link dialed by the lower disk id stays;
// both ends see both links and decide the same way. If one end dialed twice, the newer link
// stays, because that end opens no more streams on the older one. The other link is retired: its
// streams continue, unless the peer has certainly abandoned it or was restarted.
func (p *peer) add(l *link) bool {
	if l.slot == slotDatagrams {
		l.startDatagrams()
	}
	p.mu.Lock()
	l.idleSince = time.Now()
	for _, a := range p.attempts {
		if a != nil && (len(p.links) == 0 || l.who.Boot != p.who.Boot) { // it is back
			a.outdated = true
		}
	}
	p.links[l], p.who = struct{}{}, l.who
	p.failures, p.nextDial, p.lastErr = 0, time.Time{}, nil
	var dead *link
	ended := p.dropEarlierLocked(l.who.Boot)
	switch old := p.slots[l.slot]; {
	case l.slot == slotTest: // the peer closes it at once, which would end any stream that this host had opened on it
		l.retired = true
	case old == nil:
		p.slots[l.slot] = l
	case old.who.Boot != l.who.Boot, old.dialed == l.dialed:
		old.retired = true
		if !l.dialed && !old.outlivesLocked(l) {
			old.closing = true // the close promises that no further stream was served
			dead = old
		}
		p.slots[l.slot] = l
	case l.dialed == p.lower():
		old.retired = true
		p.slots[l.slot] = l
	default:
		l.retired = true
	}
	p.mu.Unlock()
	p.n.metrics.links.Inc()
	if dead != nil {
		dead.close(codeDuplicate, "dialed again")
	}
	for _, old := range ended {
		old.close(codeDuplicate, "started again")
	}
	if !p.n.spawn(l.serve) {
		l.close(codeClosing, "host is stopping")
		p.remove(l, errClosed())
		return false
	}
	if l.slot == slotDatagrams {
		p.n.spawn(l.receiveDatagrams)
		p.n.spawn(l.searchRoom)
	}
	if err := p.n.o.Allowed(l.who); err != nil { // it was removed during the handshake
		l.close(codeOf(err), reasonText(err))
	}
	return true
}

// dropEarlierLocked takes the links with earlier starts of the peer out of their slots, and returns them. Their other
// end is gone. Each of them would cost one request, whose outcome would be unknown.
func (p *peer) dropEarlierLocked(boot uint64) (ended []*link) {
	for slot, l := range p.slots {
		if l != nil && l.who.Boot < boot {
			l.retired, p.slots[slot], ended = true, nil, append(ended, l)
		}
	}
	return ended
}

// distrustPool keeps new streams off the pool's links after the peer has shown that it does not know one link. It has
// probably started again. That is not certain, so their streams continue.
func (p *peer) distrustPool(boot uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for slot := 1; slot <= MaxBulk; slot++ {
		if l := p.slots[slot]; l != nil && l.who.Boot == boot {
			l.retired, p.slots[slot] = true, nil
		}
	}
}

// lower reports whether this host's disk id is lower than the peer's.
func (p *peer) lower() bool {
	own := p.n.o.Keys.Identity().Disk
	return string(own[:]) < string(p.disk[:])
}

// remove removes a link whose connection ended with err.
func (p *peer) remove(l *link, err error) {
	stats := linkStats(l.conn)
	p.mu.Lock()
	l.closing = true
	delete(p.links, l)
	if p.slots[l.slot] == l {
		p.slots[l.slot] = nil
	}
	p.past.add(stats)
	if denied(err) {
		p.failedLocked(err)
	}
	p.mu.Unlock()
	p.n.windows.release(l.conn)
	p.n.metrics.links.Dec()
	p.n.log.Debug("connection ended", "peer", l.who.Host, "slot", l.slot, "err", err)
}

// lose removes a link with a closed connection from its slot, before the link's own
// goroutine does.
func (p *peer) lose(l *link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	l.closing = true
	if p.slots[l.slot] == l {
		p.slots[l.slot] = nil
	}
}

// sweep closes idle links.
func (p *peer) sweep(now time.Time) {
	var idle []*link
	p.mu.Lock()
	for l := range p.links {
		if l.idleLocked(now) {
			l.closing = true
			if p.slots[l.slot] == l {
				p.slots[l.slot] = nil
			}
			idle = append(idle, l)
		}
	}
	p.mu.Unlock()
	for _, l := range idle {
		l.close(codeNone, "idle")
	}
}

// disconnect closes all links.
func (p *peer) disconnect(c code, text string) int {
	p.mu.Lock()
	var all []*link
	for l := range p.links {
		all = append(all, l)
		if p.slots[l.slot] == l {
			p.slots[l.slot] = nil
		}
	}
	p.mu.Unlock()
	for _, l := range all {
		l.close(c, text)
	}
	return len(all)
}
