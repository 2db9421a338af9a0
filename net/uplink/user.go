package uplink

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"gvisor.dev/gvisor/pkg/buffer"
	"gvisor.dev/gvisor/pkg/tcpip"
	"gvisor.dev/gvisor/pkg/tcpip/adapters/gonet"
	"gvisor.dev/gvisor/pkg/tcpip/header"
	"gvisor.dev/gvisor/pkg/tcpip/link/channel"
	"gvisor.dev/gvisor/pkg/tcpip/network/ipv4"
	"gvisor.dev/gvisor/pkg/tcpip/stack"
	"gvisor.dev/gvisor/pkg/tcpip/transport/tcp"
	"gvisor.dev/gvisor/pkg/tcpip/transport/udp"
	"gvisor.dev/gvisor/pkg/waiter"

	"scstore"
	"scstore/internal/base/share"
	"scstore/net/overlay"
	"scstore/net/relay"
	"scstore/net/vswitch"
)

const (
	// MaxSockets is how many TCP connections a network has through user space at one host; one port gets three quarters
	// of those that the others leave. It has as many exchanges by UDP, of which the idlest make room for new ones.
	MaxSockets = 2048

	nic          = 1
	queued       = 1024 // packets for the guests
	dialTimeout  = 30 * time.Second
	datagramLife = 3 * time.Minute
	maxDatagram  = 1 << 14 // bytes; the rest of a longer one is lost
)

// User is an uplink in user space. It carries TCP and UDP.
type User struct {
	stack   *stack.Stack
	link    *channel.Endpoint
	mac     vswitch.MAC
	macOf   func(netip.Addr) [6]byte
	frames  [][]byte
	streams *share.Pool // by the guest's address

	mu         sync.Mutex                   // held while a task is added
	exchanges  map[tcpip.Address]*list.List // of each guest, the idlest first; each is the function that ends it
	exchanging int
	life       context.Context
	end        context.CancelFunc
	tasks      sync.WaitGroup
}

// OpenUser returns the uplink of a network. macOf returns the Ethernet address of an address in it.
func OpenUser(mac vswitch.MAC, macOf func(netip.Addr) [6]byte, mtu int) (overlay.Device, error) {
	u := &User{
		stack: stack.New(stack.Options{
			NetworkProtocols: []stack.NetworkProtocolFactory{ipv4.NewProtocol}, TransportProtocols: []stack.TransportProtocolFactory{tcp.NewProtocol, udp.NewProtocol},
		}),
		link: channel.New(queued, uint32(mtu), ""), mac: mac, macOf: macOf, streams: share.New(MaxSockets), exchanges: map[tcpip.Address]*list.List{},
	}
	u.life, u.end = context.WithCancel(context.Background())
	u.stack.SetTransportProtocolHandler(tcp.ProtocolNumber, tcp.NewForwarder(u.stack, 0, MaxSockets, u.stream).HandlePacket)
	u.stack.SetTransportProtocolHandler(udp.ProtocolNumber, udp.NewForwarder(u.stack, u.datagrams).HandlePacket)
	for _, err := range []tcpip.Error{
		u.stack.SetTransportProtocolOption(tcp.ProtocolNumber, new(tcpip.TCPSACKEnabled(true))), u.stack.CreateNIC(nic, u.link),
		u.stack.SetPromiscuousMode(nic, true), u.stack.SetSpoofing(nic, true), // it has every address
	} {
		if err != nil {
			_ = u.Close() // always nil
			return nil, fmt.Errorf("make a TCP/IP stack: %s: %w", err, scstore.ErrInvalid)
		}
	}
	u.stack.SetRouteTable([]tcpip.Route{{Destination: header.IPv4EmptySubnet, NIC: nic}})
	return u, nil
}

// ReadFrames is that of overlay.Device.
func (u *User) ReadFrames() ([][]byte, error) {
	u.frames = u.frames[:0]
	for p := u.link.ReadContext(u.life); p != nil; p = u.link.Read() {
		to := u.macOf(netip.AddrFrom4(header.IPv4(p.NetworkHeader().Slice()).DestinationAddress().As4()))
		u.frames = append(u.frames, slices.Concat(append([][]byte{to[:], u.mac[:], {0x08, 0}}, p.AsSlices()...)...))
		if p.DecRef(); len(u.frames) == overlay.MaxBatch {
			break
		}
	}
	if len(u.frames) == 0 {
		return nil, fmt.Errorf("uplink: %w", scstore.ErrClosed)
	}
	return u.frames, nil
}

// WriteFrames is that of overlay.Device. It takes no pings: the stack would answer them itself, for any address.
func (u *User) WriteFrames(frames [][]byte) (dropped int) {
	for _, frame := range frames {
		ip := header.IPv4(vswitch.Packet(frame))
		if len(ip) < header.IPv4MinimumSize || ip.TransportProtocol() == header.ICMPv4ProtocolNumber && !isError(ip) {
			dropped++
			continue
		}
		p := stack.NewPacketBuffer(stack.PacketBufferOptions{Payload: buffer.MakeWithData(ip)})
		u.link.InjectInbound(ipv4.ProtocolNumber, p)
		p.DecRef()
	}
	return dropped
}

// isError reports whether a message of ICMP is an error, such as the one about the size of a packet.
func isError(ip header.IPv4) bool {
	at := int(ip.HeaderLength())
	return ip.FragmentOffset() == 0 && at < len(ip) && header.ICMPv4Type(ip[at]) == header.ICMPv4DstUnreachable
}

// spawn runs the task of a connection, unless the uplink is closed.
func (u *User) spawn(task func()) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.life.Err() == nil {
		u.tasks.Go(task)
	}
	return u.life.Err() == nil
}

// enter counts an exchange of a guest. UDP has no end, so at the limit the idlest one of the guest with most ends.
func (u *User) enter(guest tcpip.Address, end context.CancelFunc) (used, leave func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	mine := cmp.Or(u.exchanges[guest], list.New())
	if u.exchanges[guest] = mine; u.exchanging == MaxSockets {
		most := slices.MaxFunc(slices.Collect(maps.Values(u.exchanges)), func(a, b *list.List) int { return a.Len() - b.Len() })
		most.Remove(most.Front()).(context.CancelFunc)() //nolint:forcetypeassert // see below
		u.exchanging--
	}
	e := mine.PushBack(end)
	u.exchanging++
	used = func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		mine.MoveToBack(e)
	}
	return used, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.exchanging -= mine.Len()
		mine.Remove(e) // no effect if it has made room
		u.exchanging += mine.Len()
	}
}

// dial opens a socket to where a guest wants to go.
func (u *User) dial(network string, id stack.TransportEndpointID) (net.Conn, error) {
	return (&net.Dialer{Timeout: dialTimeout}).DialContext(u.life, network, net.JoinHostPort(id.LocalAddress.String(), strconv.Itoa(int(id.LocalPort))))
}

// stream accepts a guest's connection once its peer has accepted ours.
func (u *User) stream(r *tcp.ForwarderRequest) {
	release, ok := u.streams.Take(r.ID().RemoteAddress.String())
	if !ok || !u.spawn(func() {
		defer release()
		peer, err := u.dial("tcp4", r.ID())
		if err != nil {
			r.Complete(true)
			return
		}
		var events waiter.Queue
		end, failed := r.CreateEndpoint(&events)
		if r.Complete(failed != nil); failed != nil {
			_ = peer.Close() // the guest is gone
			return
		}
		end.SocketOptions().SetKeepAlive(true) // a guest may lose its power
		relay.Splice(u.life, gonet.NewTCPConn(&events, end), peer)
	}) {
		r.Complete(true)
	}
}

// datagrams carries those between two ports, until there were none for a while. A datagram that it cannot carry is lost, and
// counts as handled too: the stack would otherwise tell the guest that the peer's port is closed.
func (u *User) datagrams(r *udp.ForwarderRequest) (handled bool) {
	var events waiter.Queue
	end, failed := r.CreateEndpoint(&events)
	if failed != nil {
		return true
	}
	guest, id := gonet.NewUDPConn(&events, end), r.ID()
	life, evict := context.WithCancel(u.life)
	used, leave := u.enter(id.RemoteAddress, evict)
	if !u.spawn(func() {
		defer evict()
		defer leave()
		defer guest.Close()
		peer, err := u.dial("udp4", id)
		if err != nil {
			return
		}
		stop := func() { _, _ = guest.Close(), peer.Close() }
		idle := time.AfterFunc(datagramLife, stop)
		defer idle.Stop()
		defer context.AfterFunc(life, stop)()
		touch := func() { idle.Reset(datagramLife); used() }
		var back sync.WaitGroup
		back.Go(func() { carry(guest, peer, touch); stop() })
		carry(peer, guest, touch)
		stop()
		back.Wait()
	}) {
		evict()
		_ = guest.Close() // the uplink is closed
	}
	return true
}

func carry(to io.Writer, from io.Reader, touch func()) {
	for b := make([]byte, maxDatagram); ; touch() {
		n, err := from.Read(b)
		if err != nil {
			return
		}
		_, _ = to.Write(b[:n]) // datagrams may be lost
	}
}

// Close ends all connections.
func (u *User) Close() error {
	u.mu.Lock()
	u.end()
	u.mu.Unlock()
	u.stack.Close()
	u.tasks.Wait()
	u.stack.Wait()
	u.link.Close()
	return nil
}
