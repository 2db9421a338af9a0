// Package network manages the tenants' networks on one host. It carries out the API's calls about them. As
// the log says, it opens this host's devices, gateways and uplinks, relays connections to exposed ports, and
// publishes their names. It knows the network cards of VMs. Package overlay carries the frames.
//
// Concurrency: all methods of Networks are safe for concurrent use.
package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/net/overlay"
	"scstore/net/uplink"
	"scstore/net/vswitch"
	"scstore/propagate/quicnet"
)

var _ api.Networks = (*Networks)(nil)

// Cluster is what the networks need of the cluster and its VMs.
type Cluster interface {
	// View calls f with a group's state as this host has applied it.
	View(g meta.GroupID, f func(*meta.State)) error
	// Propose proposes an operation. It waits for a leader up to the limit of the user's command.
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	// Raise lets a group follow the rules of a later level.
	Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error)
	TryRaise(ctx context.Context, g meta.GroupID, level meta.Level) bool
	// Leader returns the host that leads a group, if that is known.
	Leader(g meta.GroupID) (meta.HostID, bool)
	// Silent returns the hosts that do not answer.
	Silent() map[meta.HostID]bool
	// Watch follows the commands of a group.
	Watch(g meta.GroupID) (*consensus.Watcher, error)
	// Ready starts a command: it returns once this host knows what other hosts were told before.
	Ready(ctx context.Context) (context.Context, error)
	// Outdated updates this host's state of a group, or returns why that is not possible.
	Outdated(ctx context.Context, g meta.GroupID) string
	// Disk finds a volume by name.
	Disk(ctx context.Context, name string) (scstore.VolumeID, meta.GroupID, error)
	// RoomForCard returns an error if the VM with a disk has no place for another card.
	RoomForCard(disk scstore.VolumeID, g meta.GroupID) error
}

// Net connects the hosts. *quicnet.Net is one.
type Net interface {
	overlay.Net
	Request(ctx context.Context, to scstore.StoreID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error)
	Answer(quicnet.Kind, quicnet.AnswerFunc)
}

// Options are the options of New.
type Options struct {
	Cluster    Cluster
	Groups     []meta.GroupID // of volumes
	Here       meta.HostID    // this host
	Name       string         // its name
	Site       meta.SiteID
	Dir        string // of the sockets of VMs
	Net        Net
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Networks is this host's part of the tenants' networks.
type Networks struct {
	o       Options
	overlay *overlay.Overlay
	changed chan struct{}             // has a token when the log has changed networks or owners
	ended   chan struct{}             // has a token when a device has ended
	turn    chan struct{}             // capacity 1: held by update
	ways    atomic.Pointer[exposures] // for the relays, which take no lock
	life    context.Context           // of hand-overs
	end     context.CancelFunc
	tasks   sync.WaitGroup

	mu         sync.Mutex // held during an update
	closed     bool
	devices    map[overlay.PortID]*device
	relays     map[uint16]*exposure
	exits      exits
	neighbours map[overlay.PortID]netip.Addr // see neighboursOf
	kernel     *overlay.Kernel               // nil before the first device of a network that uses it
	bases      map[uint32]basis              // of the last update, by VNI
	sockets    *overlay.Sockets              // nil before the first port of a VM
	unwatched  error                         // why sockets stays nil
}

// New returns the networks of a host, without devices until Serve. Call it before Options.Net is
// started.
func New(o Options) *Networks {
	n := &Networks{o: o, changed: make(chan struct{}, 1), ended: make(chan struct{}, 1), turn: make(chan struct{}, 1), devices: map[overlay.PortID]*device{}, relays: map[uint16]*exposure{}}
	n.overlay = overlay.New(overlay.Options{Here: o.Here, Site: n.siteOf, Net: o.Net, Service: uplink.Service, Registerer: o.Registerer})
	n.life, n.end = context.WithCancel(context.Background())
	n.exits = exits{overlay: n.overlay, here: o.Here, list: map[overlay.PortID]*exit{}, kernel: uplink.Kernel{Table: "scstore-" + n.gatewayName()}}
	n.exits.lost = func(e *exit, err error) {
		n.mu.Lock()
		defer n.mu.Unlock()
		e.err = err
		signal(n.ended)
	}
	o.Net.Answer(quicnet.KindConnections, n.adopt)
	return n
}

func (n *Networks) hosts() (hosts cluster.Hosts, err error) {
	err = n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { hosts = cluster.HostsOf(s) })
	return hosts, err
}

// siteOf returns the site of a host, or "".
func (n *Networks) siteOf(d meta.HostID) (site string) {
	_ = n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { // after an error, it is unknown
		h, _ := s.Host(d)
		site = string(h.Site)
	})
	return site
}

// Close closes relays and devices. Call it after Serve has ended.
func (n *Networks) Close() error {
	n.mu.Lock()
	n.closed = true
	err := n.relayLocked(nil)
	n.mu.Unlock()
	n.end()
	n.tasks.Wait()
	err = errors.Join(err, n.overlay.Close())
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, d := range n.devices {
		err = errors.Join(err, d.namespace.Close())
	}
	return errors.Join(err, n.sockets.Close(), n.kernel.Close(), n.exits.kernel.Close())
}

// update applies the log's state, and creates or removes this host's gateways.
func (n *Networks) update(ctx context.Context) error {
	select {
	case n.turn <- struct{}{}:
		defer func() { <-n.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	list, exposed, err := n.refresh()
	if err != nil {
		return err
	}
	proposed, err := n.setGateways(ctx, list, exposed)
	if proposed {
		_, _, failed := n.refresh()
		err = errors.Join(err, failed)
	}
	return err
}

// read returns the networks, with the hosts of all ports, and the exposed ports.
func (n *Networks) read() (list []meta.Network, exposed []meta.Exposed, err error) {
	err = n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { list, exposed = s.Networks(), s.ExposedPorts() })
	return list, exposed, errors.Join(err, n.locate(list))
}

// refresh updates the overlay to the state that this host has applied, and opens and closes devices
// and relays.
func (n *Networks) refresh() ([]meta.Network, []meta.Exposed, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, nil, fmt.Errorf("networks: %w", scstore.ErrClosed)
	}
	list, exposed, err := n.read()
	if err != nil {
		return nil, nil, err
	}
	public, err := n.public()
	if err == nil {
		err = n.switchLocked(list, public)
	}
	if err == nil {
		err = n.connectLocked(list)
	}
	if err != nil {
		return nil, nil, err
	}
	n.ways.Store(n.waysLocked(list, exposed))
	hosts, _ := n.hosts() // it was just read
	reachable := n.exits.reachable(public, hosts)
	err = errors.Join(n.relayLocked(exposed), n.exits.update(list, public))
	if !maps.Equal(reachable, n.exits.reachable(public, hosts)) { // guests get to an address only once the table has it
		err = errors.Join(err, n.switchLocked(list, public))
	}
	return list, exposed, err
}

// public returns the public addresses.
func (n *Networks) public() (list []meta.Public, err error) {
	err = n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { list = s.PublicAddresses() })
	return list, err
}

// switchLocked gives the overlay its new table. Connections follow the ports that have left.
func (n *Networks) switchLocked(list []meta.Network, public []meta.Public) error {
	hosts, err := n.hosts()
	if err == nil && slices.ContainsFunc(list, func(network meta.Network) bool { return network.Gateway }) {
		n.exits.own, err = ownAddresses()
	}
	var level meta.Level
	if err == nil {
		err = n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { level = s.Level() })
	}
	if err != nil {
		return err
	}
	switched, shield := make([]vswitch.Network, len(list)), protected(list, public, hosts, n.exits.own)
	shield.Public = n.exits.reachable(public, hosts)
	n.bases = make(map[uint32]basis, len(list))
	byName := make(map[string]*meta.Network, len(list))
	for i := range list {
		byName[list[i].Name] = &list[i]
	}
	for i := range list {
		b := basis{shield: shield, hosts: hosts, reach: reachOf(&list[i], byName)}
		if level >= meta.LevelOrigins {
			b.relays = trustedRelays(&list[i])
		}
		n.bases[list[i].VNI], switched[i] = b, b.convert(&list[i], n.o.Here, public)
	}
	for _, d := range n.overlay.SetNetworks(switched) {
		n.tasks.Go(func() { n.handOver(d) })
	}
	return nil
}
