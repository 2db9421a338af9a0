package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/clusterfile"
)

const (
	// maxOwnAddresses is how many of the machine's addresses other hosts are told. They try
	// one after another.
	maxOwnAddresses = 8
	// maxAdvertised leaves room for the address from which other hosts see this one.
	maxAdvertised = meta.MaxAddresses - 1
	// maxRoutes is for how many addresses of other hosts the routing table is consulted.
	maxRoutes = 32
)

// socket opens the UDP socket and returns the address it was asked to listen on. That is
// empty for a host without a port: none was requested, and it joins no cluster. Errors:
// those of ExplainListen; ErrInvalid for --advertise without a port.
func (c *Cluster) socket(ctx context.Context) (net.PacketConn, string, error) {
	listen := cmp.Or(c.o.Listen, c.file.Get().Listen)
	if listen == "" && (c.o.Join != "" || c.o.OpenPort) {
		listen = DefaultListen
	}
	if c.o.Conn != nil {
		return c.o.Conn, cmp.Or(c.o.Listen, c.o.Conn.LocalAddr().String()), nil
	}
	if listen == "" {
		if len(c.o.Advertise) > 0 {
			return nil, "", scstore.Hint(fmt.Errorf("--advertise %s, but this host does not listen for other hosts: %w", c.o.Advertise[0], scstore.ErrInvalid),
				"%s", shell.Host().RestartWith("listen", DefaultListen))
		}
		return newNoPort(), "", nil
	}
	conn, err := new(net.ListenConfig).ListenPacket(ctx, "udp", listen)
	if err != nil {
		return nil, "", ExplainListen("--listen", listen, err)
	}
	return conn, listen, nil
}

// anyHost reports whether a listening address has no host part.
func anyHost(listen string) bool {
	host, _, err := net.SplitHostPort(listen)
	if err != nil {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

// findable returns the addresses at which others find this host: those in the options, else
// those from earlier options, else those that addresses finds. fixed reports that a user
// chose them. to has addresses of other hosts, in addition to those in p.
func (c *Cluster) findable(listen string, local net.Addr, p *clusterfile.Content, to []string) (list []string, fixed bool) {
	auto := slices.Equal(c.o.Advertise, []string{AdvertiseAuto})
	switch {
	case len(c.o.Advertise) > 0 && !auto:
		return compact(c.o.Advertise), true
	case p.Advertised && !auto:
		return p.Advertise, true
	}
	if listen == "" {
		return nil, false
	}
	targets := slices.Clone(to)
	for _, h := range p.Known.Hosts {
		if h.Disk != c.disk {
			targets = append(targets, h.Addresses...)
		}
	}
	return addresses(listen, local, likeliest(ownIPs(), sources(targets)), p.Seen), false
}

// addresses returns the addresses at which others find a socket: the one it was asked to
// listen on if that has a host part, else the machine's own and the one from which other
// hosts see it.
func addresses(listen string, local net.Addr, own []netip.Addr, seen string) []string {
	_, port, err := net.SplitHostPort(local.String())
	if err != nil {
		return nil
	}
	if !anyHost(listen) {
		host, _, _ := net.SplitHostPort(listen)
		return []string{net.JoinHostPort(host, port)}
	}
	var list []string
	for _, ip := range own {
		list = append(list, net.JoinHostPort(ip.String(), port))
	}
	if seen != "" {
		list = append(list, net.JoinHostPort(seen, port))
	}
	if len(list) == 0 {
		list = append(list, net.JoinHostPort("127.0.0.1", port))
	}
	return compact(list)
}

// compact removes duplicates and keeps the order.
func compact(list []string) []string {
	var once []string
	for _, a := range list {
		if !slices.Contains(once, a) {
			once = append(once, a)
		}
	}
	return once
}

// ownIP is an address of the machine.
type ownIP struct {
	netip.Addr
	virtual bool // of a bridge or a tunnel: others rarely reach it
}

// ownIPs returns the machine's addresses that other hosts may be able to reach.
func ownIPs() (list []ownIP) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil
	}
	for _, i := range interfaces {
		found, err := i.Addrs()
		if err != nil || i.Flags&net.FlagUp == 0 {
			continue
		}
		_, noDevice := os.Stat(filepath.Join("/sys/class/net", i.Name, "device"))
		for _, a := range found {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
				list = append(list, ownIP{prefix.Addr().Unmap(), noDevice != nil})
			}
		}
	}
	return list
}

// likeliest returns the addresses to tell other hosts, the likeliest first: those from
// which this machine sends to them, then those of network cards; IPv4 before IPv6.
func likeliest(own []ownIP, sources []netip.Addr) []netip.Addr {
	place := func(ip ownIP) int {
		if i := slices.Index(sources, ip.Addr); i >= 0 {
			return i
		}
		if ip.virtual {
			return len(sources) + 1
		}
		return len(sources)
	}
	slices.SortStableFunc(own, func(a, b ownIP) int {
		return cmp.Or(cmp.Compare(place(a), place(b)), cmp.Compare(a.BitLen(), b.BitLen()))
	})
	var list []netip.Addr
	for _, ip := range own[:min(len(own), maxOwnAddresses)] {
		list = append(list, ip.Addr)
	}
	return list
}

// sources returns the addresses from which this machine sends to some other hosts and,
// last, to an unknown network. It consults the routing table and sends no packet.
func sources(targets []string) (list []netip.Addr) {
	targets = append(targets[:min(len(targets), maxRoutes)], "192.0.2.1:9", "[2001:db8::1]:9") // RFC 5737, RFC 3849: nobody's
	for _, target := range targets {
		to, err := netip.ParseAddrPort(target)
		if err != nil {
			continue // a name; resolving it may take long
		}
		conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
		if err != nil {
			continue
		}
		from := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		_ = conn.Close() // nothing was sent
		if from.IsGlobalUnicast() && !slices.Contains(list, from) {
			list = append(list, from)
		}
	}
	return list
}
