package overlay

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/net/vswitch"
)

// MaxFlows is how many other ports are counted for each port. The rest are counted by host, without
// a Peer, and beyond as many hosts together, under the empty id.
const MaxFlows = 256

// Flow is the traffic between a port of this host and another port at one host, since the port
// was plugged in.
type Flow struct {
	Host           scstore.DiskID
	Peer           vswitch.MAC
	SentFrames     uint64
	SentBytes      uint64
	ReceivedFrames uint64
	ReceivedBytes  uint64
	Connections    uint64 // of TCP over IPv4, begun at either end
}

// flow is a Flow with the totals to which it contributes.
type flow struct {
	Flow
	sent, received prometheus.Counter
	taken          Flow // at the last call of TakeFlows
}

type flowKey struct {
	host scstore.DiskID
	peer vswitch.MAC
}

// flows counts the traffic of one port.
type flows struct {
	totals func(host scstore.DiskID) (sent, received prometheus.Counter)
	mu     *sync.Mutex
	byPeer map[flowKey]*flow
}

func newFlows(totals func(scstore.DiskID) (sent, received prometheus.Counter)) flows {
	return flows{totals, new(sync.Mutex), map[flowKey]*flow{}}
}

// ofLocked returns the counter for a port at a host.
func (f flows) ofLocked(key flowKey) *flow {
	switch known := f.byPeer[key]; {
	case known != nil:
		return known
	case len(f.byPeer) >= MaxFlows && key.peer != vswitch.MAC{}:
		return f.ofLocked(flowKey{host: key.host})
	case len(f.byPeer) >= 2*MaxFlows && key.host != "":
		return f.ofLocked(flowKey{})
	}
	sent, received := f.totals(key.host)
	f.byPeer[key] = &flow{Host: key.host, Peer: key.peer, sent: sent, received: received}
	return f.byPeer[key]
}

// sent counts frames to one port.
func (f flows) sent(to scstore.DiskID, frames [][]byte) {
	bytes, opened := sumOf(frames)
	f.mu.Lock()
	defer f.mu.Unlock()
	x := f.ofLocked(flowKey{to, vswitch.MAC(frames[0])})
	x.SentFrames, x.SentBytes, x.Connections = x.SentFrames+uint64(len(frames)), x.SentBytes+bytes, x.Connections+opened
	x.sent.Add(float64(bytes))
}

// received counts frames of any ports of a host.
func (f flows) received(from scstore.DiskID, frames [][]byte) {
	source := func(frame []byte) vswitch.MAC { return vswitch.MAC(frame[len(vswitch.MAC{}):]) }
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(frames) > 0 {
		peer, n := source(frames[0]), 1
		for n < len(frames) && source(frames[n]) == peer {
			n++
		}
		bytes, opened := sumOf(frames[:n])
		x := f.ofLocked(flowKey{from, peer})
		x.ReceivedFrames, x.ReceivedBytes, x.Connections = x.ReceivedFrames+uint64(n), x.ReceivedBytes+bytes, x.Connections+opened
		x.received.Add(float64(bytes))
		frames = frames[n:]
	}
}

// sumOf returns the length of frames, and how many of them accept a connection.
func sumOf(frames [][]byte) (bytes, opened uint64) {
	const ipv4, tcp, synAck, flagsAt, fragmentOffset = 0x0800, 6, 0x12, 13, 0x1fff
	for _, frame := range frames {
		bytes += uint64(len(frame))
		if ip := frame[etherBytes:]; len(ip) > 20 && binary.BigEndian.Uint16(frame[12:]) == ipv4 && ip[9] == tcp {
			at := int(ip[0]&0xf)*4 + flagsAt
			if at < len(ip) && ip[at]&synAck == synAck && binary.BigEndian.Uint16(ip[6:])&fragmentOffset == 0 {
				opened++
			}
		}
	}
	return bytes, opened
}

// Flows returns the traffic of a port of this host, by host and port.
func (v *Overlay) Flows(id PortID) []Flow {
	return v.listFlows(id, func(f *flow) Flow { return f.Flow })
}

// TakeFlows is Flows for the time since its last call. It counts bytes and connections, and no frames.
func (v *Overlay) TakeFlows(id PortID) []Flow {
	return v.listFlows(id, func(f *flow) Flow {
		was := f.taken
		f.taken = f.Flow
		return Flow{Host: f.Host, Peer: f.Peer, SentBytes: f.SentBytes - was.SentBytes, ReceivedBytes: f.ReceivedBytes - was.ReceivedBytes, Connections: f.Connections - was.Connections}
	})
}

// HasNewFlows reports whether TakeFlows would count a byte for any port.
func (v *Overlay) HasNewFlows() bool {
	v.mu.RLock()
	ports := slices.AppendSeq(make([]*port, 0, len(v.ports)), maps.Values(v.ports))
	v.mu.RUnlock()
	return slices.ContainsFunc(ports, func(p *port) bool { return p.flows.changed() })
}

// changed reports whether there was traffic since the last call of TakeFlows.
func (f flows) changed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, x := range f.byPeer {
		if x.Flow != x.taken {
			return true
		}
	}
	return false
}

func (v *Overlay) listFlows(id PortID, read func(*flow) Flow) (list []Flow) {
	p := v.port(id)
	if p == nil {
		return nil
	}
	p.flows.mu.Lock()
	defer p.flows.mu.Unlock()
	for _, f := range p.flows.byPeer {
		list = append(list, read(f))
	}
	slices.SortFunc(list, func(a, b Flow) int { return cmp.Or(cmp.Compare(a.Host, b.Host), slices.Compare(a.Peer[:], b.Peer[:])) })
	return list
}
