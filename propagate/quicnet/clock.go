package quicnet

import (
	"context"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/propagate/quicnet/authority"
)

// Times of the comparison of clocks.
const (
	clockPeriod  = 5 * time.Second // between two requests to each peer
	clockTimeout = 4 * time.Second // for an answer
	clockFresh   = time.Minute     // older answers do not count

	// maxApart is how far apart clocks may be for a certificate to be issued. It is then
	// valid at once on every host, because certificates begin earlier by Backdate.
	maxApart = authority.Backdate / 2
)

// clocks knows the offsets of other hosts' wall clocks from this host's. Their only use is
// to correct the time by which this host issues and judges certificates: among three or
// more hosts, one with a wrong clock follows the others.
//
// Offsets are stored relative to this host's monotonic clock, so they stay right when this
// host's wall clock is changed.
type clocks struct {
	wall  func() time.Time
	begun time.Time // with a monotonic reading

	mu   sync.Mutex
	seen map[scstore.StoreID]sample
}

// sample is one reading of a peer's clock.
type sample struct {
	offset time.Duration // of its wall clock from begun plus the monotonic time
	at     time.Duration // since begun
}

func newClocks(wall func() time.Time) *clocks {
	return &clocks{wall: wall, begun: time.Now(), seen: map[scstore.StoreID]sample{}}
}

// offset returns how far a wall clock's reading is from the monotonic clock.
func (c *clocks) offset(reading time.Time, elapsed time.Duration) time.Duration {
	return reading.Sub(c.begun.Round(0)) - elapsed
}

// heard records a reading of a peer's wall clock, taken when elapsed had passed since
// begun.
func (c *clocks) heard(disk scstore.StoreID, reading time.Time, elapsed time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen[disk] = sample{offset: c.offset(reading, elapsed), at: elapsed}
}

// own returns the offset of this host's wall clock from the monotonic one, and the time
// since begun.
func (c *clocks) own() (offset, elapsed time.Duration) {
	elapsed = time.Since(c.begun)
	return c.offset(c.wall(), elapsed), elapsed
}

// skew returns how far a peer's wall clock is ahead of this host's. ok is false without a
// recent reading.
func (c *clocks) skew(disk scstore.StoreID) (ahead time.Duration, ok bool) {
	own, elapsed := c.own()
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.seen[disk]
	if !ok || elapsed-s.at > clockFresh {
		return 0, false
	}
	return s.offset - own, true
}

// skews returns how far each clock with a recent reading is ahead of this host's, with 0
// for this host itself, in ascending order.
func (c *clocks) skews() []time.Duration {
	own, elapsed := c.own()
	c.mu.Lock()
	defer c.mu.Unlock()
	list := []time.Duration{0}
	for _, s := range c.seen {
		if elapsed-s.at <= clockFresh {
			list = append(list, s.offset-own)
		}
	}
	slices.Sort(list)
	return list
}

// median returns the middle of an ascending list, or the one nearer to 0 of two middle
// elements.
func median(list []time.Duration) time.Duration {
	low, high := list[(len(list)-1)/2], list[len(list)/2]
	if low.Abs() < high.Abs() {
		return low
	}
	return high
}

// now returns the time by which certificates are judged and issued: this host's wall clock,
// corrected to the median of all clocks.
func (c *clocks) now() time.Time { return c.wall().Add(median(c.skews())) }

// within reports whether a certificate is valid at a time.
func within(cert *x509.Certificate, now time.Time) bool {
	return !now.Before(cert.NotBefore) && !now.After(cert.NotAfter)
}

// validBySome reports whether there is a known clock by which all the certificates are valid. While
// clocks differ, nobody knows which one is right.
func (c *clocks) validBySome(certs ...*x509.Certificate) bool {
	now := c.wall()
	return slices.ContainsFunc(c.skews(), func(skew time.Duration) bool {
		return !slices.ContainsFunc(certs, func(cert *x509.Certificate) bool { return !within(cert, now.Add(skew)) })
	})
}

// agreed returns an error unless this host may issue certificates now. Errors: ErrBusy if
// there are other hosts but none of their clocks is known, or if no majority of clocks
// agrees.
func (c *clocks) agreed(alone bool) error {
	list := c.skews()
	if len(list) == 1 && !alone {
		return fmt.Errorf("no other host's clock is known: %w", scstore.ErrBusy)
	}
	middle, near := median(list), 0
	for _, skew := range list {
		if (skew - middle).Abs() <= maxApart {
			near++
		}
	}
	if 2*near <= len(list) {
		return scstore.Hint(fmt.Errorf("clocks are up to %s apart: %w", (list[len(list)-1]-list[0]).Round(time.Second), scstore.ErrBusy),
			"synchronize the clocks of the hosts; scstore doctor shows which clocks are wrong")
	}
	return nil
}

// compareClocks requests the time from the connected peers at intervals, until the Net is
// closed.
func (n *Net) compareClocks() {
	ticker := time.NewTicker(clockPeriod)
	defer ticker.Stop()
	for {
		for _, p := range n.all() {
			if p.connected() && !n.spawn(func() { n.askTime(p) }) {
				return
			}
		}
		select {
		case <-ticker.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// askTime requests the time from one peer. It assumes that the clock was read in the middle
// of the request, so the error is at most half of its duration.
func (n *Net) askTime(p *peer) {
	ctx, cancel := context.WithTimeout(n.ctx, clockTimeout)
	defer cancel()
	before := time.Since(n.clocks.begun)
	b, err := n.Request(ctx, p.disk, ClassRaft, kindClock, nil)
	if err != nil {
		return // the next request will tell
	}
	after := time.Since(n.clocks.begun)
	if reading, err := parseClock(b); err == nil {
		n.clocks.heard(p.disk, reading, before+(after-before)/2)
	}
}

// answerTime answers with this host's wall clock.
func (n *Net) answerTime(context.Context, Peer, []byte) ([]byte, error) {
	return encodeClock(n.clocks.wall()), nil
}

// encodeClock encodes a time as 8 bytes, nanoseconds since 1970.
func encodeClock(t time.Time) []byte { return binary.BigEndian.AppendUint64(nil, uint64(t.UnixNano())) }

// parseClock decodes the result of encodeClock. Errors: ErrInvalid.
func parseClock(b []byte) (time.Time, error) {
	if len(b) != 8 {
		return time.Time{}, fmt.Errorf("time of %d bytes, want 8: %w", len(b), scstore.ErrInvalid)
	}
	return time.Unix(0, int64(binary.BigEndian.Uint64(b))), nil
}
