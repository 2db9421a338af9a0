// Package probe finds out whether a guest accepts TCP connections. It is a device for a port of the overlay, and needs
// neither privileges nor a network stack: it sends the first packet of a connection, and resets that when the guest agrees.
//
// Concurrency: all methods of Probe are safe for concurrent use.
package probe

import (
	"crypto/rand"
	"encoding/binary"
	"net"
	"net/netip"
	"sync"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
)

// MaxQueued limits the frames that wait for the overlay. Further ones are dropped, and the caller knocks again.
const MaxQueued = 64

// Source ports are from the dynamic range of RFC 6335.
const firstPort, ports = 49152, 16384

// Probe is an overlay.Device.
type Probe struct {
	mac    [6]byte
	addr   netip.Addr
	frames chan []byte
	closed chan struct{}
	once   sync.Once

	mu       sync.Mutex
	accepted map[netip.AddrPort]bool // has an entry for each target of Knock
}

// New returns a probe with the addresses of its port.
func New(mac [6]byte, addr netip.Addr) *Probe {
	return &Probe{mac: mac, addr: addr, frames: make(chan []byte, MaxQueued), closed: make(chan struct{}), accepted: map[netip.AddrPort]bool{}}
}

// Knock reports whether a target has accepted an earlier call's connection, and otherwise begins another one.
func (p *Probe) Knock(mac [6]byte, to netip.AddrPort) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.accepted[to] {
		return true
	}
	p.accepted[to] = false
	var random [4]byte
	rand.Read(random[:])
	seq := binary.BigEndian.Uint32(random[:])
	p.send(mac[:], to, &layers.TCP{SrcPort: layers.TCPPort(firstPort + seq%ports), Seq: seq, SYN: true, Window: 1024})
	return false
}

func (p *Probe) send(mac net.HardwareAddr, to netip.AddrPort, tcp *layers.TCP) {
	ethernet := &layers.Ethernet{SrcMAC: p.mac[:], DstMAC: mac, EthernetType: layers.EthernetTypeIPv4}
	ip := &layers.IPv4{Version: 4, TTL: 64, Protocol: layers.IPProtocolTCP, SrcIP: p.addr.AsSlice(), DstIP: to.Addr().AsSlice()}
	tcp.DstPort = layers.TCPPort(to.Port())
	frame := gopacket.NewSerializeBuffer()
	if tcp.SetNetworkLayerForChecksum(ip) != nil || gopacket.SerializeLayers(frame, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, ethernet, ip, tcp) != nil {
		return // the target is no IPv4 address, and never answers
	}
	select {
	case p.frames <- frame.Bytes():
	default:
	}
}

// ReadFrames is that of overlay.Device.
func (p *Probe) ReadFrames() ([][]byte, error) {
	select {
	case frame := <-p.frames:
		return [][]byte{frame}, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// WriteFrames is that of overlay.Device.
func (p *Probe) WriteFrames(frames [][]byte) (dropped int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, frame := range frames {
		packet := gopacket.NewPacket(frame, layers.LayerTypeEthernet, gopacket.NoCopy)
		ethernet, _ := packet.LinkLayer().(*layers.Ethernet)
		ip, _ := packet.NetworkLayer().(*layers.IPv4)
		tcp, _ := packet.TransportLayer().(*layers.TCP)
		if ethernet == nil || ip == nil || tcp == nil || !tcp.SYN || !tcp.ACK {
			continue
		}
		addr, _ := netip.AddrFromSlice(ip.SrcIP)
		from := netip.AddrPortFrom(addr, uint16(tcp.SrcPort))
		if _, asked := p.accepted[from]; asked {
			p.accepted[from] = true
			p.send(ethernet.SrcMAC, from, &layers.TCP{SrcPort: tcp.DstPort, Seq: tcp.Ack, RST: true})
		}
	}
	return 0
}

// Close is that of overlay.Device.
func (p *Probe) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}
