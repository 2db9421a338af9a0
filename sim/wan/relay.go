package wan

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"sync"
	"sync/atomic"

	"scstore"
)

// Limits of the relay.
const (
	// MaxRelayPaths limits the number of different paths that Via opens.
	MaxRelayPaths = 1024
	// MaxRelayFlows limits the clients of one path. If there are more, the one that has
	// been silent for the longest time is dropped.
	MaxRelayFlows = 256
	// maxDatagram is the largest UDP payload over IPv4, in bytes.
	maxDatagram = 65507
	// headerBytes is what IPv4 and UDP add to a payload.
	headerBytes = 20 + 8
	// relayBufferBytes is requested for each socket; the kernel may grant less.
	relayBufferBytes = 4 << 20
)

// relay is the carrier of UDP datagrams over loopback. Safe for concurrent use.
type relay struct {
	pairs   [][]*pair
	pool    *packets
	hosts   int
	starter *starter
	strays  []atomic.Uint64 // by site

	mu     sync.Mutex
	paths  map[question]*relayPath
	closed bool
}

// question has the arguments of Via.
type question struct {
	from, to int
	target   netip.AddrPort
}

func openRelay(o Options, pairs [][]*pair, pool *packets) (*relay, error) {
	k, err := newStarter(func() error { return nil })
	if err != nil {
		return nil, err
	}
	return &relay{
		pairs: pairs, pool: pool, hosts: o.HostsPerSite, starter: k,
		strays: make([]atomic.Uint64, len(o.Sites)), paths: make(map[question]*relayPath),
	}, nil
}

func (r *relay) addrs(site int) []netip.Addr { return siteAddrs(relayNetwork, site, r.hosts) }

func (r *relay) do(_ int, f func() error) error {
	r.mu.Lock()
	closed := r.closed
	r.mu.Unlock()
	if closed {
		return fmt.Errorf("enter site: %w", scstore.ErrClosed)
	}
	return f()
}

func (r *relay) start(_ int, cmd *exec.Cmd) error { return r.starter.start(cmd) }

func (r *relay) siteStats(site int) (SiteStats, error) {
	return SiteStats{Stray: r.strays[site].Load()}, nil
}

func (r *relay) via(from, to int, target netip.AddrPort) (netip.AddrPort, error) {
	if !target.Addr().IsLoopback() || target.Port() == 0 {
		return netip.AddrPort{}, fmt.Errorf("no address and port of this machine's loopback: %w", scstore.ErrInvalid)
	}
	if from == to {
		return target, nil
	}
	q := question{from, to, target}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return netip.AddrPort{}, scstore.ErrClosed
	}
	p, known := r.paths[q]
	if !known {
		if len(r.paths) == MaxRelayPaths {
			return netip.AddrPort{}, fmt.Errorf("%d ways are open: %w", MaxRelayPaths, scstore.ErrBusy)
		}
		var err error
		if p, err = r.openPath(q); err != nil {
			return netip.AddrPort{}, err
		}
		r.paths[q] = p
	}
	return p.addr, nil
}

func (r *relay) close() error {
	r.mu.Lock()
	r.closed = true
	paths := r.paths
	r.mu.Unlock()
	r.starter.close()
	var err error
	for _, p := range paths {
		err = errors.Join(err, p.close())
	}
	return err
}

// relayPath is a path that Via opened: a socket to which clients at one site send instead
// of a target at another.
type relayPath struct {
	target  netip.AddrPort
	front   *net.UDPConn
	addr    netip.AddrPort // of front
	there   *pair          // to the target
	back    *pair          // from it
	pool    *packets
	stray   *atomic.Uint64
	readers sync.WaitGroup

	mu     sync.Mutex
	flows  map[netip.AddrPort]*flow // by client
	clock  uint64                   // counts datagrams from clients
	closed bool
}

func (r *relay) openPath(q question) (*relayPath, error) {
	own := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 0)
	front, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(own))
	if err != nil {
		return nil, fmt.Errorf("open a socket of the relay: %w", err)
	}
	addr, err := netip.ParseAddrPort(front.LocalAddr().String())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open a socket of the relay: %w", err), front.Close())
	}
	enlarge(front)
	p := &relayPath{
		target: q.target, front: front, addr: addr, there: r.pairs[q.from][q.to], back: r.pairs[q.to][q.from], pool: r.pool,
		stray: &r.strays[q.from], flows: make(map[netip.AddrPort]*flow),
	}
	p.readers.Go(p.readClients)
	return p, nil
}

// enlarge requests large socket buffers, so that the model decides which packets of a burst
// are dropped, not the kernel. It ignores errors.
func enlarge(c *net.UDPConn) {
	_ = c.SetReadBuffer(relayBufferBytes)
	_ = c.SetWriteBuffer(relayBufferBytes)
}

// flow is one client of a path, with the socket that the target sees as the client.
type flow struct {
	path   *relayPath
	client netip.AddrPort
	back   *net.UDPConn
	used   uint64 // path.clock at the client's last datagram
}

// toTarget and toClient are the ends of a flow.
type (
	toTarget struct{ flow *flow }
	toClient struct{ flow *flow }
)

func (e toTarget) deliver(p []byte) error {
	_, err := e.flow.back.Write(p)
	return err
}

func (e toClient) deliver(p []byte) error {
	_, err := e.flow.path.front.WriteToUDPAddrPort(p, e.flow.client)
	return err
}

// readClients forwards datagrams of clients until front is closed.
func (p *relayPath) readClients() {
	buffer := make([]byte, maxDatagram)
	for {
		n, client, err := p.front.ReadFromUDPAddrPort(buffer)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			p.stray.Add(1)
			continue
		}
		f, err := p.flow(client)
		if err != nil {
			p.stray.Add(1) // no socket available: treated as packet loss
			continue
		}
		p.there.send(p.datagram(buffer[:n], toTarget{f}))
	}
}

// datagram returns a packet with a copy of the payload.
func (p *relayPath) datagram(payload []byte, e exit) *packet {
	pk := p.pool.get()
	pk.bytes = append(pk.room[:0], payload...) // longer ones leave room
	pk.size, pk.exit = len(payload)+headerBytes, e
	return pk
}

// flow returns the flow of a client, and opens it if it is new.
func (p *relayPath) flow(client netip.AddrPort) (*flow, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clock++
	if f, known := p.flows[client]; known {
		f.used = p.clock
		return f, nil
	}
	if p.closed {
		return nil, scstore.ErrClosed
	}
	back, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(p.target))
	if err != nil {
		return nil, fmt.Errorf("open a socket of the relay: %w", err)
	}
	enlarge(back)
	if len(p.flows) == MaxRelayFlows {
		p.forgetLocked()
	}
	f := &flow{path: p, client: client, back: back, used: p.clock}
	p.flows[client] = f
	p.readers.Go(func() { p.readTarget(f) })
	return f, nil
}

// forgetLocked drops the flow of the client that was silent for the longest time.
func (p *relayPath) forgetLocked() {
	var oldest *flow
	for _, f := range p.flows {
		if oldest == nil || f.used < oldest.used {
			oldest = f
		}
	}
	delete(p.flows, oldest.client)
	_ = oldest.back.Close() // its reader ends; closing a UDP socket has no useful error
}

// readTarget forwards datagrams of the target to a client until the flow is closed.
func (p *relayPath) readTarget(f *flow) {
	buffer := make([]byte, maxDatagram)
	for {
		n, err := f.back.Read(buffer)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // an earlier datagram was answered with "port unreachable"
			continue
		}
		p.back.send(p.datagram(buffer[:n], toClient{f}))
	}
}

func (p *relayPath) close() error {
	p.mu.Lock()
	p.closed = true
	flows := p.flows
	p.flows = nil
	p.mu.Unlock()
	err := p.front.Close()
	for _, f := range flows {
		err = errors.Join(err, f.back.Close())
	}
	p.readers.Wait()
	return err
}
