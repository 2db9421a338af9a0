package vswitch

import (
	"net"
	"net/netip"
	"slices"

	"github.com/google/gopacket/layers"
)

// A port may have further source addresses, which it shares with others: a virtual IP that one of them holds at a
// time, or the addresses of its containers. The table does not know who holds one now. So the ports that could
// hold it get a copy of the frame, and settle that among themselves, as on a real link.

// MaxCopies is how many ports get a copy of one frame.
const MaxCopies = 4096

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}
}

// covers returns the length of the smallest of a port's further sources that has an address; -1 if none has.
func (p *Port) covers(a netip.Addr) int {
	longest := -1
	for _, source := range p.Sources {
		if source.Contains(a) {
			longest = max(longest, source.Bits())
		}
	}
	return longest
}

// sendsFrom reports whether a port may use an address. It never may use that of another port, or of the hosts (I1).
func (n *network) sendsFrom(p *Port, a netip.Addr) bool {
	return a == p.Addr || p.covers(a) >= 0 && n.byAddr.get(a) == nil && !n.routesAt(a)
}

// candidates returns the ports that name an address most exactly.
func (n *network) candidates(a netip.Addr) (list []*Port) {
	longest := 0
	for _, p := range n.sharing {
		if bits := p.covers(a); bits > longest {
			list, longest = []*Port{p}, bits
		} else if bits == longest {
			list = append(list, p)
		}
	}
	return list
}

// copyTo returns the verdict for a frame that some ports of a network get, but for its sender.
func (t *Table) copyTo(n *network, from *Port, ports []*Port) Verdict {
	v := Verdict{Action: Copy, Targets: new([]Verdict)}
	for _, p := range ports {
		if p != from && len(*v.Targets) < MaxCopies {
			*v.Targets = append(*v.Targets, t.routeTo(n, p))
		}
	}
	if len(*v.Targets) == 0 {
		return drop(ReasonNoPort)
	}
	return v
}

// relayARP passes on the ARP that the table cannot answer. ok is false if it concerns no shared address.
func (i *Inspector) relayARP(t *Table, n *network, p *Port, from, wanted netip.Addr) (_ Verdict, ok bool) {
	shared, asker := from != p.Addr && !from.IsUnspecified(), n.byMAC.get(MAC(i.eth.DstMAC))
	switch {
	case p == n.uplink:
	case shared && from == wanted: // it has taken the address over
		return t.copyTo(n, p, n.all()), true
	case i.arp.Operation == layers.ARPReply && asker != nil && (shared || asker.covers(wanted) >= 0 && wanted != asker.Addr):
		return t.copyTo(n, p, []*Port{asker}), true
	case i.arp.Operation == layers.ARPRequest && n.byAddr.get(wanted) == nil && !n.routesAt(wanted):
		holders := slices.DeleteFunc(slices.Clone(n.sharing), func(q *Port) bool { return q == p || q.covers(wanted) < 0 })
		return t.copyTo(n, p, holders), len(holders) > 0
	}
	return Verdict{}, false
}

// IsARP reports whether a frame is ARP, which no rule filters.
func IsARP(frame []byte) bool {
	return len(frame) >= etherBytes && frame[12] == 0x08 && frame[13] == 0x06
}
