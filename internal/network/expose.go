package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/net/filter"
	"scstore/net/overlay"
	"scstore/net/relay"
)

// gatewayIDDigits is how much of a host's disk id is in the name of its gateways.
const gatewayIDDigits = 8

// exposure is a port that this host makes reachable from outside.
type exposure struct {
	meta.Exposed
	relay *relay.Relay
	err   error     // why it does not listen
	due   time.Time // when it is tried again
	pace  retries
}

// way is the path from a relay to its port: it starts at the host's gateway in the network.
type way struct {
	gateway *overlay.Namespace
	to      netip.AddrPort
	policy  filter.Policy // of the port
}

// exposures are the ways by the port on which the host listens.
type exposures map[uint16]way

// gatewayName returns the name of this host's port for relayed connections.
func (n *Networks) gatewayName() string {
	id := n.o.Here
	return "gateway-" + string(id[:min(len(id), gatewayIDDigits)])
}

// hasGateway reports whether this host has a port for relayed connections in a network.
func (n *Networks) hasGateway(network meta.Network) bool {
	return slices.ContainsFunc(network.Ports, func(p meta.Port) bool { return p.Kind == meta.PortGateway && p.Host == n.o.Here })
}

// setGateways creates a port of this host in each network with exposed ports, and removes it
// from others. It reports whether it has changed anything.
func (n *Networks) setGateways(ctx context.Context, list []meta.Network, exposed []meta.Exposed) (changed bool, err error) {
	for _, network := range list {
		wanted := slices.ContainsFunc(exposed, func(e meta.Exposed) bool { return e.Network == network.Name })
		if wanted == n.hasGateway(network) || network.CopyOf.Name != "" { // that port of a copy is for Knock
			continue
		}
		var op meta.Op = meta.DetachPort{Network: network.Name, Name: n.gatewayName()}
		if wanted {
			op = meta.AttachPort{Network: network.Name, Name: n.gatewayName(), Place: meta.Place{Kind: meta.PortGateway, Host: n.o.Here}}
		}
		var failed error
		if wanted && network.Free() == 0 { // the log would refuse it, each time
			failed = meta.Result{Code: meta.CodeSubnetFull}.Err()
		} else {
			_, failed = n.o.Cluster.Propose(ctx, meta.GroupNamespace, op)
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("gateway of network %q: %w", network.Name, failed))
			continue
		}
		changed = true
	}
	return changed, err
}

// checkRoom returns an error if a network has no address for the gateway of each host.
func (n *Networks) checkRoom(name string) error {
	list, _, err := n.read()
	if err != nil {
		return err
	}
	hosts, err := n.hosts()
	for _, network := range list {
		missing := 0
		for _, h := range hosts {
			if h.State != meta.HostRemoved && !slices.ContainsFunc(network.Ports, func(p meta.Port) bool { return p.Kind == meta.PortGateway && p.Host == h.Disk }) {
				missing++
			}
		}
		if free := network.Free(); network.Name == name && free < missing {
			return fmt.Errorf("%d hosts need an address in it to relay from, %d are free: %w", missing, free, meta.Result{Code: meta.CodeSubnetFull}.Err())
		}
	}
	return err
}

// waysLocked returns the ways to the exposed ports.
func (n *Networks) waysLocked(list []meta.Network, exposed []meta.Exposed) *exposures {
	ways := exposures{}
	for i := range list {
		network := &list[i]
		var gateway *overlay.Namespace
		addrs, rules := map[string]netip.Addr{}, network.RulesByPort()
		for _, p := range network.Ports {
			addrs[p.Name] = network.Addr(p)
			if d := n.devices[portID(network, p)]; d != nil && p.Kind == meta.PortGateway && d.err == nil {
				gateway = d.namespace
			}
		}
		for _, e := range exposed {
			if e.Network == network.Name && gateway != nil {
				ways[e.Listen] = way{gateway, netip.AddrPortFrom(addrs[e.Port], e.Target), filter.Policy{Subnet: network.Subnet, Rules: filterRules(rules[e.Port])}}
			}
		}
	}
	return &ways
}

// relayLocked opens and closes relays, so that there is one for each exposed port. It opens one
// only once this host has a way to the port, so that no client is accepted in vain.
func (n *Networks) relayLocked(exposed []meta.Exposed) error {
	var errs []error
	wanted := map[uint16]bool{}
	for _, e := range exposed {
		wanted[e.Listen] = true
		r := n.relays[e.Listen]
		if r != nil {
			if r.Exposed == e && (r.err == nil || time.Now().Before(r.due)) {
				if r.relay != nil {
					r.relay.Recheck()
				}
				continue
			}
			errs = append(errs, r.close())
			delete(n.relays, e.Listen)
		}
		if _, ready := (*n.ways.Load())[e.Listen]; ready {
			n.relays[e.Listen] = n.expose(e, r)
		}
	}
	for listen, r := range n.relays {
		if !wanted[listen] {
			errs = append(errs, r.close())
			delete(n.relays, listen)
		}
	}
	return errors.Join(errs...)
}

// expose listens for an exposed port. last is the attempt before, or nil. If another process has the
// address, such as another host on this machine, the log says so once.
func (n *Networks) expose(e meta.Exposed, last *exposure) *exposure {
	out := &exposure{Exposed: e}
	out.relay, out.err = relay.Open(context.Background(), relay.Options{
		Listen: fmt.Sprintf(":%d", e.Listen), Proxy: e.Proxy, Clients: e.Clients(), Logger: n.o.Logger,
		Admit: func(client netip.Addr) bool {
			w := (*n.ways.Load())[e.Listen]
			return w.policy.AllowsRelayed(w.to.Port(), client)
		},
		Dial: func(ctx context.Context) (net.Conn, error) { return n.dial(ctx, e.Listen) },
	})
	if out.err == nil {
		return out
	}
	level := slog.LevelWarn
	if last != nil && last.Exposed == e && last.err != nil {
		out.pace = last.pace
		if last.err.Error() == out.err.Error() {
			level = slog.LevelDebug
		}
	}
	out.due = time.Now().Add(out.pace.next(time.Now()))
	n.o.Logger.Log(context.Background(), level, "cannot expose a port", "network", e.Network, "port", e.Port, "err", out.err)
	return out
}

func (e *exposure) close() error {
	if e.relay == nil {
		return nil
	}
	return e.relay.Close()
}

// dial connects with an exposed port, from this host's gateway.
func (n *Networks) dial(ctx context.Context, listen uint16) (conn net.Conn, err error) {
	w, known := (*n.ways.Load())[listen]
	if !known {
		return nil, fmt.Errorf("no gateway yet: %w", scstore.ErrUnreachable)
	}
	err = w.gateway.Do(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp4", w.to.String())
		return err
	})
	return conn, err
}
