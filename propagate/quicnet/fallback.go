package quicnet

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"scstore"
)

const (
	// MaxTunnelsPerPeer bounds the tunnels that one host has dialed to this one. A further one ends the oldest.
	MaxTunnelsPerPeer = 4
	// fallbackDelay is how long a handshake by UDP may take before TCP is tried too.
	fallbackDelay = 500 * time.Millisecond
	// fallbackPause is the shortest time between two attempts for one address of a host.
	fallbackPause = 2 * time.Second
	// unansweredPackets is how many packets must get no answer. One or two may be confirmations.
	unansweredPackets = 3
)

// takeProbe takes a packet that may be a probe. It returns false for one that belongs to no tunnel.
func (u *udpPort) takeProbe(packet []byte, from net.Addr) bool {
	if len(packet) != shortestPacketBytes {
		return false
	}
	found := u.tunnels.where(func(t *tunnel) bool { return t.id == probeID(packet[1:]) })
	for _, t := range found {
		t.heardProbe(u, packet, from)
	}
	return len(found) > 0
}

// listenTCP takes the number of the UDP port for TCP. A host works without it.
func (n *Net) listenTCP() {
	if n.port == nil {
		return
	}
	l, err := new(net.ListenConfig).Listen(n.ctx, "tcp", n.conn.LocalAddr().String())
	if err != nil {
		n.log.Warn("hosts that cannot use UDP will not reach this one", "err", err)
		return
	}
	n.tcp = l
	if !n.spawn(n.acceptTCP) {
		_ = l.Close() // nothing was accepted
	}
}

func (n *Net) acceptTCP() {
	waiting := make(chan struct{}, MaxHandshakes) // apart from those of UDP, which they must not crowd out
	for {
		conn, err := n.tcp.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, no more files can be opened
			sleep(n.ctx, minBackoff)
			continue
		}
		select {
		case waiting <- struct{}{}:
			if n.spawn(func() { n.serveTCP(conn, sync.OnceFunc(func() { <-waiting })) }) {
				continue
			}
		default:
			n.admission.refused(conn.RemoteAddr(), refuse(reasonLimit, fmt.Errorf("%d handshakes in progress: %w", MaxHandshakes, scstore.ErrBusy)))
		}
		_ = conn.Close() // nothing was said
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// serveTCP serves a join or a tunnel. It calls known once the other end has proved that it is a host.
func (n *Net) serveTCP(tcp net.Conn, known func()) {
	defer known()
	defer tcp.Close()
	defer context.AfterFunc(n.ctx, func() { _ = tcp.Close() })()
	conn := tls.Server(tcp, n.serverTLS())
	if tcp.SetDeadline(time.Now().Add(HandshakeTimeout)) != nil || conn.Handshake() != nil {
		return // checks of ports end here too; a wrong certificate was counted
	}
	if conn.ConnectionState().NegotiatedProtocol == protocolJoin {
		n.serveJoinByTCP(conn)
		return
	}
	t, err := n.welcomeTunnel(conn)
	if err != nil {
		n.log.Debug("tunnel refused", "peer", tcp.RemoteAddr().String(), "err", err)
		return
	}
	known()
	n.carry(t, func() { t.trains <- make([]byte, 4) })
}

// welcomeTunnel reads the hello of a tunnel. It checks only what a route needs: every connection in the
// tunnel has its own handshake and hello.
func (n *Net) welcomeTunnel(conn *tls.Conn) (*tunnel, error) {
	id, err := n.identify(conn.ConnectionState())
	if err == nil {
		err = n.checkStanding(id)
	}
	if err != nil {
		return nil, err
	}
	if err := n.o.Allowed(Peer{Disk: id.Disk, Host: id.Host, Boot: ^uint64(0), Addr: conn.RemoteAddr().String()}); err != nil {
		return nil, err
	}
	b, err := ReadFrame(conn, 2)
	if err != nil || len(b) != 2 {
		return nil, errors.Join(err, fmt.Errorf("no hello: %w", scstore.ErrInvalid))
	}
	others := n.port.tunnels.where(func(t *tunnel) bool { return t.disk == id.Disk && !t.dialed })
	if len(others) >= MaxTunnelsPerPeer {
		others[0].stop()
	}
	return n.newTunnel(conn, id.Disk, netip.AddrPortFrom(addrPort(conn.RemoteAddr()).Addr(), binary.BigEndian.Uint16(b)), false)
}

// carry runs a tunnel until it ends. manage runs beside it, once probes are handled.
func (n *Net) carry(t *tunnel, manage func()) {
	ts := &n.port.tunnels
	ts.change(func() { ts.open = append(ts.open, t) })
	var wg sync.WaitGroup
	wg.Go(t.write)
	wg.Go(manage)
	err := errors.Join(tuneTunnel(t.tcp), t.tcp.SetDeadline(time.Time{}))
	if err == nil {
		err = t.read(n.port, func() { n.use(t) })
	}
	t.stop()
	wg.Wait()
	ts.change(func() {
		if ts.used[t] {
			n.log.Info("packets for a host go by UDP again", "peer", t.disk.String(), "addr", t.addr.String(), "err", err)
		}
		ts.open = slices.DeleteFunc(ts.open, func(o *tunnel) bool { return o == t })
		delete(ts.used, t)
	})
}

func (n *Net) use(t *tunnel) {
	ts := &n.port.tunnels
	ts.change(func() {
		if !ts.used[t] {
			n.log.Warn("UDP does not reach a host, so its packets go by TCP, which is slower", "peer", t.disk.String(), "addr", t.addr.String())
		}
		ts.used[t] = true
	})
}

// fallBack opens a tunnel to a host that does not answer at an address, in the background, unless it has one.
func (n *Net) fallBack(disk scstore.StoreID, addr net.Addr) {
	to := addrPort(addr)
	if n.port == nil || n.port.tunnels.of(disk) != nil {
		return
	}
	ts, target, running := &n.port.tunnels, tunnelTarget{disk, to}, false
	if ts.change(func() { running, ts.dialing[target] = ts.dialing[target], true }); running {
		return
	}
	n.spawn(func() {
		defer ts.change(func() { delete(ts.dialing, target) })
		t, rtt, err := n.dialTunnel(disk, to)
		if err != nil {
			n.log.Debug("no tunnel", "addr", to.String(), "err", err)
			sleep(n.ctx, fallbackPause)
			return
		}
		n.carry(t, func() {
			defer t.stop()
			if !t.needless(n.port, rtt) {
				t.send(nil, 0) // tells the other end
				n.use(t)
				t.awaitUDP(n.port)
			}
		})
	})
}

func (n *Net) dialTunnel(disk scstore.StoreID, to netip.AddrPort) (_ *tunnel, rtt time.Duration, err error) {
	ctx, cancel := context.WithTimeout(n.ctx, HandshakeTimeout)
	defer cancel()
	own := addrPort(n.conn.LocalAddr())
	conn, err := dialTLS(ctx, own.Addr(), to.String(), n.clientTLS(disk))
	if err != nil {
		return nil, 0, err
	}
	t, err := n.newTunnel(conn, disk, to, true)
	if err != nil {
		return nil, 0, errors.Join(err, conn.NetConn().Close())
	}
	defer context.AfterFunc(ctx, t.stop)()
	begun := time.Now()
	if _, err = conn.Write(binary.BigEndian.AppendUint16([]byte{0, 0, 0, 2}, own.Port())); err == nil {
		_, err = ReadFrame(conn, 0)
	}
	if err != nil {
		t.stop()
		return nil, 0, err
	}
	return t, time.Since(begun), nil
}

// dialTLS connects by TCP, from the address of the UDP port if that has one.
func dialTLS(ctx context.Context, from netip.Addr, to string, config *tls.Config) (*tls.Conn, error) {
	var d net.Dialer
	if from.IsValid() && !from.IsUnspecified() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
	}
	tcp, err := d.DialContext(ctx, "tcp", to)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, scstore.ErrUnreachable)
	}
	conn := tls.Client(tcp, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = tcp.Close() // nothing was said
		return nil, fmt.Errorf("handshake by TCP: %w", err)
	}
	return conn, nil
}

// answers counts the packets of a peer's connections at the last check that saw one arrive.
type answers struct {
	sent, received uint64
	checks         int // since then
}

// missing reports whether the peer has answered nothing for two checks.
func (a *answers) missing(sent, received uint64) bool {
	if received != a.received || sent < a.sent {
		*a = answers{sent: sent, received: received}
	}
	if sent-a.sent >= unansweredPackets {
		a.checks++
	}
	return a.checks >= silentChecks
}

// watchUDP tries TCP if the peer has fallen silent.
func (p *peer) watchUDP() {
	var sent, received uint64
	var addr net.Addr
	deaf := false // it does not hear this host, which still hears it
	p.mu.Lock()
	for l := range p.links {
		s := l.conn.ConnectionStats()
		sent, received, deaf = sent+s.PacketsSent, received+s.PacketsReceived, deaf || l.delivery.silent >= silentChecks
		if addr == nil || l.dialed { // a NAT may have made up the address of the others
			addr = l.conn.RemoteAddr()
		}
	}
	silent := p.answers.missing(sent, received) || deaf
	p.mu.Unlock()
	if silent && addr != nil {
		p.n.fallBack(p.disk, addr)
	}
}
