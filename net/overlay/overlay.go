// Package overlay carries the frames of tenants' networks between the ports of this host and
// those of other hosts. It reads frames from a port's device, asks package vswitch for their
// destination, and writes them to another device or sends them to another host. Frames that wait
// together are handled together. With network devices the kernel exchanges TCP packets of up to
// 64 KiB, which package offload divides into frames and joins.
//
// Between hosts, a frame is a VXLAN packet in a QUIC datagram. It is encrypted, uses the one UDP
// port of the cluster, and is never split or repeated.
//
// When a port moves, an entry in the log has its new host. Hosts that have not applied the entry
// yet still send frames to the old host, which forwards them.
//
// Concurrency: each port has a goroutine that reads its device. Frames of other hosts arrive in
// the goroutines of package quicnet. None of them waits for a slow receiver: frames that do not
// fit into a queue are dropped, and counted by reason.
package overlay

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"scstore"
	"scstore/net/vswitch"
	"scstore/net/vxlan"
	"scstore/propagate/quicnet"
)

const (
	// etherBytes is the length of an Ethernet header.
	etherBytes = 14
	// maxFrameBytes is the longest frame that a virtual machine can send.
	maxFrameBytes = 1 << 16
	// MTU is the size of packets for which every path of 1460 bytes or more has room: the
	// default of a network. The rest are the headers of QUIC, VXLAN and Ethernet.
	MTU = 1350
)

// MaxBatch is how many frames a device returns together.
const MaxBatch = 256

// Device connects a port with its VM.
type Device interface {
	// ReadFrames returns the next frames of the VM, from 1 to MaxBatch. They are valid until
	// the next call. It waits for the first one only.
	ReadFrames() ([][]byte, error)
	// WriteFrames sends frames to the VM, and returns how many the device did not take. It
	// does not wait, and keeps nothing. It is safe for concurrent use.
	WriteFrames(frames [][]byte) (dropped int)
	// Close ends ReadFrames.
	Close() error
}

// Net carries datagrams between hosts (*quicnet.Net).
type Net interface {
	HandleDatagrams(quicnet.Kind, quicnet.DatagramFunc)
	SendDatagrams(to scstore.StoreID, kind quicnet.Kind, prefix []byte, payloads [][]byte) (sent int, err error)
	DatagramRoom(scstore.StoreID) int
}

// PortID identifies a port.
type PortID struct {
	VNI uint32
	MAC vswitch.MAC
}

// Options are the options of New.
type Options struct {
	Here       scstore.DiskID              // this host
	Site       func(scstore.DiskID) string // of a host, for the metrics; "" if it is unknown
	Net        Net
	Service    Service               // for networks with a gateway
	Registerer prometheus.Registerer // nil: none
}

// Overlay is this host's part of all networks.
//
// Concurrency: all methods are safe for concurrent use.
type Overlay struct {
	o       Options
	metrics *metrics
	table   atomic.Pointer[vswitch.Table]
	readers sync.WaitGroup // and the answers to their questions
	begun   time.Time
	life    context.Context
	end     context.CancelFunc

	mu       sync.RWMutex // guards the rest
	ports    map[PortID]*port
	trackers map[PortID]*tracker
}

// port is a port of this host whose device is open.
type port struct {
	id     PortID
	device Device
	flows  flows
}

// New returns an overlay without networks. Call it before Options.Net is started.
func New(o Options) *Overlay {
	v := &Overlay{o: o, metrics: newMetrics(o.Registerer), ports: map[PortID]*port{}, trackers: map[PortID]*tracker{}, begun: time.Now()}
	v.life, v.end = context.WithCancel(context.Background())
	v.table.Store(vswitch.NewTable(o.Here, nil))
	o.Net.HandleDatagrams(quicnet.KindFrame, func(from quicnet.Peer, packets [][]byte) { v.arrive(from, packets, false) })
	o.Net.HandleDatagrams(quicnet.KindStraggler, func(from quicnet.Peer, packets [][]byte) { v.arrive(from, packets, true) })
	return v
}

// SetNetworks replaces all networks with newer ones, which it keeps. Ports that have moved to
// another host are announced to the ports of this host. Its calls must not overlap.
func (v *Overlay) SetNetworks(networks []vswitch.Network) []Departure {
	table := vswitch.NewTable(v.o.Here, networks)
	left := v.track(networks, table, v.table.Load())
	for _, a := range table.Announcements(v.table.Swap(table)) {
		for _, p := range v.portsOf(a.VNI) {
			if p.id.MAC == a.Port {
				continue
			}
			v.write(p, a.Frames[:])
		}
	}
	return left
}

// AddPort adds a new port to a network, at a cost that does not depend on the other ports. It returns false if that
// takes SetNetworks, with whose calls it must not overlap.
func (v *Overlay) AddPort(vni uint32, p vswitch.Port) bool {
	table := v.table.Load().With(vni, p)
	if table == nil {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if table.Guard(vni, p.MAC).Policy != nil {
		v.trackers[PortID{vni, p.MAC}] = &tracker{}
	}
	v.table.Store(table)
	return true
}

// portsOf returns the ports of this host in a network.
func (v *Overlay) portsOf(vni uint32) (list []*port) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for _, p := range v.ports {
		if p.id.VNI == vni {
			list = append(list, p)
		}
	}
	return list
}

// Plug connects a port with its device, which the overlay then owns. lost is called if the
// device ends before Unplug. Errors: ErrExists.
func (v *Overlay) Plug(id PortID, device Device, lost func(error)) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.ports[id] != nil {
		return fmt.Errorf("port %x of network %d has a device: %w", id.MAC, id.VNI, scstore.ErrExists)
	}
	p := &port{id: id, device: device, flows: newFlows(v.countersFor)}
	v.ports[id] = p
	v.metrics.ports.Inc()
	v.readers.Go(func() {
		err := v.read(p)
		if v.remove(p) {
			_ = device.Close() // it has failed already
			lost(err)
		}
	})
	return nil
}

// countersFor returns the totals of all traffic with a host's site.
func (v *Overlay) countersFor(host scstore.DiskID) (sent, received prometheus.Counter) {
	site := v.o.Site(host)
	return v.metrics.bytes.WithLabelValues(site, "sent"), v.metrics.bytes.WithLabelValues(site, "received")
}

// remove removes a port. It returns false if that was done before.
func (v *Overlay) remove(p *port) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.ports[p.id] != p {
		return false
	}
	delete(v.ports, p.id)
	v.metrics.ports.Dec()
	return true
}

// Unplug closes the device of a port, if there is one.
func (v *Overlay) Unplug(id PortID) error {
	p := v.port(id)
	if p == nil || !v.remove(p) {
		return nil
	}
	if err := p.device.Close(); err != nil {
		return fmt.Errorf("close the device of port %x: %w", id.MAC, err)
	}
	return nil
}

func (v *Overlay) port(id PortID) *port {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.ports[id]
}

// Close closes all devices and waits for their readers.
func (v *Overlay) Close() error {
	v.mu.RLock()
	var ids []PortID
	for id := range v.ports {
		ids = append(ids, id)
	}
	v.mu.RUnlock()
	var errs []error
	for _, id := range ids {
		errs = append(errs, v.Unplug(id))
	}
	v.end()
	v.readers.Wait()
	v.metrics.unregister(v.o.Registerer)
	return errors.Join(errs...)
}

// PathMTU returns the largest packet that the path to a host carries at this moment, or 0 if
// there was no traffic yet.
func (v *Overlay) PathMTU(to scstore.DiskID) int {
	id, err := to.Store()
	if err != nil {
		return 0
	}
	return max(0, v.o.Net.DatagramRoom(id)-vxlan.HeaderBytes-etherBytes)
}

// read handles the frames that a port sends, until its device ends.
func (v *Overlay) read(p *port) error {
	header, err := vxlan.Header(p.id.VNI)
	if err != nil {
		return err
	}
	r := reader{v: v, port: p, inspector: vswitch.NewInspector(), header: header, questions: make(chan struct{}, MaxQuestions), copies: rate.NewLimiter(vswitch.MaxCopies, vswitch.MaxCopies)}
	for {
		frames, err := p.device.ReadFrames()
		if err != nil {
			return fmt.Errorf("read frames: %w", err)
		}
		r.handle(v.table.Load(), frames)
	}
}

// reader has what one port's goroutine uses again for each frame.
type reader struct {
	v         *Overlay
	port      *port
	inspector *vswitch.Inspector
	header    []byte        // before each frame that is sent
	questions chan struct{} // has a token for each that is being answered
	copies    *rate.Limiter // of frames for many ports
}

// handle decides about frames of the port. Consecutive frames with the same verdict stay together.
func (r *reader) handle(table *vswitch.Table, frames [][]byte) {
	begin, run := 0, vswitch.Verdict{}
	for i, frame := range frames {
		if i > begin && !run.Single() && vswitch.Continues(frames[i-1], frame) {
			continue
		}
		next := r.inspector.Inspect(table, r.port.id.VNI, r.port.id.MAC, frame)
		if !next.Same(run) {
			r.pass(table, run, frames[begin:i])
			begin, run = i, next
		}
	}
	r.pass(table, run, frames[begin:])
}

// act executes a verdict about frames of the port.
func (r *reader) act(table *vswitch.Table, verdict vswitch.Verdict, frames [][]byte) {
	if len(frames) == 0 {
		return
	}
	vni, header := r.port.id.VNI, r.header
	if verdict.VNI != 0 {
		vni = verdict.VNI
		header, _ = vxlan.Header(vni) // it is that of a network
		for _, frame := range frames {
			copy(frame, verdict.To[:])
		}
	}
	switch verdict.Action {
	case vswitch.Copy:
		r.copy(table, *verdict.Targets, frames)
	case vswitch.Drop, vswitch.Leave:
		r.v.metrics.drop(verdict.Reason, len(frames))
	case vswitch.Ask:
		r.ask(verdict.Question)
	case vswitch.Answer:
		r.v.metrics.answered.Inc()
		r.v.write(r.port, [][]byte{verdict.Frame})
	case vswitch.Deliver:
		r.port.flows.sent(r.v.o.Here, frames)
		r.v.deliver(vni, verdict.To, r.v.o.Here, frames)
	case vswitch.Send:
		r.send(table, verdict.Host, header, frames)
	}
}

// fewCopies is how many copies of each frame a port may cause. Beyond that it has vswitch.MaxCopies a second.
const fewCopies = 8

// copy gives one frame to several ports.
func (r *reader) copy(table *vswitch.Table, targets []vswitch.Verdict, frames [][]byte) {
	if len(targets) > fewCopies && !r.copies.AllowN(time.Now(), len(targets)) {
		r.v.metrics.drop(vswitch.ReasonQueueFull, 1)
		return
	}
	for _, to := range targets {
		r.act(table, to, [][]byte{frames[0]})
	}
}

// send sends frames of the port to another host.
func (r *reader) send(table *vswitch.Table, to scstore.DiskID, header []byte, frames [][]byte) {
	for len(frames) > 0 {
		sent, err := r.v.send(to, quicnet.KindFrame, header, frames)
		if sent > 0 {
			r.port.flows.sent(to, frames[:sent])
		}
		large := (*quicnet.TooLargeError)(nil)
		switch {
		case err == nil:
			return
		case errors.As(err, &large):
			verdict := r.inspector.TooLarge(table, r.port.id.VNI, r.port.id.MAC, frames[sent], large.MaxBytes-vxlan.HeaderBytes-etherBytes)
			r.act(table, verdict, frames[sent:sent+1])
			frames = frames[sent+1:]
		default:
			r.v.metrics.drop(reasonOf(err), len(frames)-sent)
			return
		}
	}
}

// reasonOf returns why a frame was not sent.
func reasonOf(err error) vswitch.Reason {
	switch {
	case errors.Is(err, scstore.ErrBusy):
		return vswitch.ReasonQueueFull
	case errors.Is(err, scstore.ErrInvalid):
		return vswitch.ReasonTooLarge
	}
	return vswitch.ReasonUnreachable
}

func (v *Overlay) send(to scstore.DiskID, kind quicnet.Kind, header []byte, frames [][]byte) (sent int, err error) {
	id, err := to.Store()
	if err != nil {
		return 0, err
	}
	return v.o.Net.SendDatagrams(id, kind, header, frames)
}

// deliver gives frames to a port of this host.
func (v *Overlay) deliver(vni uint32, to vswitch.MAC, from scstore.DiskID, frames [][]byte) {
	p := v.port(PortID{vni, to})
	if p == nil {
		v.metrics.drop(vswitch.ReasonNoDevice, len(frames))
		return
	}
	if frames = v.admit(p.id, from, frames); len(frames) > 0 {
		p.flows.received(from, frames)
		v.write(p, frames)
	}
}

func (v *Overlay) write(p *port, frames [][]byte) {
	if dropped := p.device.WriteFrames(frames); dropped > 0 {
		v.metrics.drop(vswitch.ReasonDevice, dropped)
	}
}

// arrive handles packets of another host, and uses their list for the frames in them.
func (v *Overlay) arrive(from quicnet.Peer, packets [][]byte, forwarded bool) {
	table := v.table.Load()
	begin, vni, run := 0, uint32(0), vswitch.Verdict{}
	for i, packet := range packets {
		nextVNI, frame, err := vxlan.Decode(packet)
		next := vswitch.Verdict{Reason: vswitch.ReasonMalformed}
		if err == nil {
			next = table.Arrive(nextVNI, frame, forwarded)
		}
		packets[i] = frame
		if nextVNI != vni || !next.Same(run) {
			v.take(from, vni, run, packets[begin:i])
			begin, vni, run = i, nextVNI, next
		}
	}
	v.take(from, vni, run, packets[begin:])
}

// take executes a verdict about frames of another host.
func (v *Overlay) take(from quicnet.Peer, vni uint32, verdict vswitch.Verdict, frames [][]byte) {
	if len(frames) == 0 {
		return
	}
	switch verdict.Action {
	case vswitch.Deliver:
		v.deliver(vni, verdict.To, from.Disk.Disk(), frames)
	case vswitch.Send:
		v.metrics.forwarded.Add(float64(len(frames)))
		header, err := vxlan.Header(vni)
		sent := 0
		if err == nil {
			sent, err = v.send(verdict.Host, quicnet.KindStraggler, header, frames)
		}
		if err != nil {
			v.metrics.drop(reasonOf(err), len(frames)-sent)
		}
	default:
		v.metrics.drop(verdict.Reason, len(frames))
	}
}
