// Package reach knows which other hosts this one reaches, and at which addresses.
//
// Invariants:
//
//   - A host is heard only while it has a connection on which packets have come lately. Monitor.Hears sends no request.
//   - Addresses that another host has reported count only while they are of a later start than those in the view.
//   - A host that was removed has no address.
//
// Concurrency: all methods are safe for concurrent use. Monitor.mu and Directory.mu are leaves, and are not held during a request.
package reach

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/propagate/quicnet"
)

const (
	// Timeout limits a request that only checks that a host answers.
	Timeout = 3 * time.Second

	// quietAfter is how long a host may send no packet before it is quiet. A connection outlives its peer for much longer.
	quietAfter = quicnet.KeepAlive + 3*time.Second

	// helloBytes is the length of the answer to quicnet.KindHello, which is the highest level that the host knows.
	helloBytes = 8
)

// Net is the network between hosts; see quicnet.Net.
type Net interface {
	Status() []quicnet.PeerStatus
	Request(ctx context.Context, to scstore.StoreID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error)
}

// Monitor watches the connections with other hosts, and opens those that are missing.
type Monitor struct {
	self      meta.HostID
	net       Net
	directory *Directory

	mu       sync.Mutex
	arrivals map[meta.HostID]arrival
}

// arrival is how many bytes had come from a host when that number was first seen.
type arrival struct {
	bytes uint64
	at    time.Time
}

// NewMonitor returns the monitor of the host self. directory is the one in which the network looks up addresses.
func NewMonitor(self meta.HostID, network Net, directory *Directory) *Monitor {
	return &Monitor{self: self, net: network, directory: directory, arrivals: map[meta.HostID]arrival{}}
}

// Observe records when packets of each host have last come. Call it about once a second.
func (m *Monitor) Observe() {
	peers := m.net.Status()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, peer := range peers {
		host := peer.Disk.Disk()
		if last, ok := m.arrivals[host]; !ok || last.bytes != peer.ReceivedBytes {
			m.arrivals[host] = arrival{peer.ReceivedBytes, time.Now()}
		}
	}
}

// Quiet reports whether a peer has sent no packet for a while.
func (m *Monitor) Quiet(peer quicnet.PeerStatus) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	last, ok := m.arrivals[peer.Disk.Disk()]
	return ok && last.bytes == peer.ReceivedBytes && time.Since(last.at) > quietAfter
}

// Hears reports whether another host is connected, and has sent a packet lately.
func (m *Monitor) Hears(host meta.HostID) bool {
	return slices.ContainsFunc(m.net.Status(), func(p quicnet.PeerStatus) bool {
		return p.Disk.Disk() == host && p.Links > 0 && !m.Quiet(p)
	})
}

// Connected returns the hosts with an open connection, and this one.
func (m *Monitor) Connected() map[meta.HostID]bool {
	connected := map[meta.HostID]bool{m.self: true}
	for _, p := range m.net.Status() {
		if p.Links > 0 {
			connected[p.Disk.Disk()] = true
		}
	}
	return connected
}

// Answers reports whether a host answers a request now.
func (m *Monitor) Answers(ctx context.Context, host meta.HostID) bool {
	if host == m.self {
		return true
	}
	_, err := m.Hello(ctx, host)
	return err == nil
}

// Hello asks another host for the highest level that it knows. Errors: those of Net; ErrInvalid.
func (m *Monitor) Hello(ctx context.Context, host meta.HostID) (meta.Level, error) {
	store, err := host.Store()
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	answer, err := m.net.Request(ctx, store, quicnet.ClassRaft, quicnet.KindHello, nil)
	if err != nil || len(answer) == 0 { // The answer of release 0.1 is empty.
		return meta.LevelFirst, err
	}
	if len(answer) != helloBytes {
		return 0, fmt.Errorf("an answer of %d bytes: %w", len(answer), scstore.ErrInvalid)
	}
	return meta.Level(binary.BigEndian.Uint64(answer)), nil
}

// AnswerHello answers quicnet.KindHello with the highest level that this host knows.
func AnswerHello(context.Context, quicnet.Peer, []byte) ([]byte, error) {
	return binary.BigEndian.AppendUint64(nil, uint64(meta.MaxLevel)), nil
}

// Connect connects to the active hosts to which there is no connection. Hosts that lead no group have nothing to say to each other,
// and without this they would take each other for lost. While the namespace has a leader, its log brings new addresses. Otherwise
// Connect first asks the connected hosts for them.
func (m *Monitor) Connect(ctx context.Context, hasLeader bool) {
	connected := m.Connected()
	hosts := slices.SortedFunc(maps.Values(m.directory.view().Hosts), func(a, b meta.Host) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Disk, b.Disk))
	})
	others := slices.DeleteFunc(slices.Clone(hosts), func(h meta.Host) bool { return h.Disk == m.self || !connected[h.Disk] })
	var connecting sync.WaitGroup
	for _, h := range hosts {
		if connected[h.Disk] || h.State != meta.HostActive {
			continue
		}
		connecting.Go(func() {
			if !hasLeader {
				m.directory.locate(ctx, m.net, h, others)
			}
			m.Answers(ctx, h.Disk) // The request opens the connection, and the network's status shows a failure.
		})
	}
	connecting.Wait()
}
