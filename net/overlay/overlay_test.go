package overlay_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"scstore"
	"scstore/net/overlay"
	"scstore/net/vswitch"
	"scstore/net/vxlan"
	"scstore/propagate/quicnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const blue = 7

func storeID(n byte) scstore.StoreID { return scstore.StoreID{15: n} }

// hosts connects hosts in memory: datagrams are there when SendDatagrams returns.
type hosts struct {
	mu       sync.Mutex
	handlers map[scstore.StoreID]map[quicnet.Kind]quicnet.DatagramFunc
	refuse   error
}

// wire is one host's end.
type wire struct {
	*hosts
	id scstore.StoreID
}

func (w wire) HandleDatagrams(k quicnet.Kind, f quicnet.DatagramFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.handlers[w.id] == nil {
		w.handlers[w.id] = map[quicnet.Kind]quicnet.DatagramFunc{}
	}
	w.handlers[w.id][k] = f
}

func (w wire) SendDatagrams(to scstore.StoreID, k quicnet.Kind, prefix []byte, payloads [][]byte) (int, error) {
	w.mu.Lock()
	f, err := w.handlers[to][k], w.refuse
	w.mu.Unlock()
	if f == nil || err != nil {
		return 0, errors.Join(err, fmt.Errorf("host %s: %w", to, scstore.ErrUnreachable))
	}
	var arrived [][]byte
	for _, p := range payloads {
		arrived = append(arrived, slices.Concat(prefix, p))
	}
	f(quicnet.Peer{Disk: w.id}, arrived)
	return len(payloads), nil
}

func (w wire) DatagramRoom(scstore.StoreID) int { return 1400 }

// cable is a device whose other end the test holds.
type cable struct {
	out    chan [][]byte // frames of the VM
	in     chan []byte   // frames for it
	closed chan struct{}
	once   sync.Once
}

func newCable() *cable {
	return &cable{out: make(chan [][]byte), in: make(chan []byte, 16), closed: make(chan struct{})}
}

func (c *cable) ReadFrames() ([][]byte, error) {
	select {
	case frames := <-c.out:
		return frames, nil
	case <-c.closed:
		return nil, io.ErrClosedPipe
	}
}

func (c *cable) WriteFrames(frames [][]byte) (dropped int) {
	for _, frame := range frames {
		c.in <- bytes.Clone(frame)
	}
	return 0
}

func (c *cable) Close() error {
	c.once.Do(func() { close(c.closed) })
	return nil
}

// next returns the next frame for the VM.
func (c *cable) next(t *testing.T) []byte {
	t.Helper()
	select {
	case b := <-c.in:
		return b
	case <-time.After(time.Minute):
		t.Fatal("no frame")
		return nil
	}
}

func port(n byte, host scstore.StoreID) vswitch.Port {
	return vswitch.Port{Name: string('a' + rune(n)), MAC: vswitch.MAC{2, 5: n}, Addr: netip.AddrFrom4([4]byte{10, 0, 0, n}), Host: host.Disk()}
}

func network(ports ...vswitch.Port) []vswitch.Network {
	return []vswitch.Network{{Name: "blue", VNI: blue, Subnet: netip.MustParsePrefix("10.0.0.0/24"), MTU: 1350, Service: netip.MustParseAddr("10.0.0.1"), ServiceMAC: vswitch.MAC{2, 5: 1}, Ports: ports}}
}

func frame(t *testing.T, from, to vswitch.Port, text string) []byte {
	t.Helper()
	out := gopacket.NewSerializeBuffer()
	ip := &layers.IPv4{Version: 4, TTL: 64, Flags: layers.IPv4DontFragment, Protocol: 253, SrcIP: from.Addr.AsSlice(), DstIP: to.Addr.AsSlice()}
	eth := &layers.Ethernet{SrcMAC: from.MAC[:], DstMAC: to.MAC[:], EthernetType: layers.EthernetTypeIPv4}
	if err := gopacket.SerializeLayers(out, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, eth, ip, gopacket.Payload(text)); err != nil {
		t.Fatal(err)
	}
	return bytes.Clone(out.Bytes())
}

// world is three hosts with the overlay.
func world(t *testing.T) (*hosts, []*overlay.Overlay) {
	t.Helper()
	h := &hosts{handlers: map[scstore.StoreID]map[quicnet.Kind]quicnet.DatagramFunc{}}
	list := make([]*overlay.Overlay, 4)
	for n := byte(1); n < 4; n++ {
		o := overlay.New(overlay.Options{Here: storeID(n).Disk(), Site: func(d scstore.DiskID) string { return string(d) }, Net: wire{h, storeID(n)}, Registerer: prometheus.NewPedanticRegistry()})
		t.Cleanup(func() {
			if err := o.Close(); err != nil {
				t.Error(err)
			}
		})
		list[n] = o
	}
	return h, list
}

func plug(t *testing.T, o *overlay.Overlay, p vswitch.Port) *cable {
	t.Helper()
	c := newCable()
	if err := o.Plug(overlay.PortID{VNI: blue, MAC: p.MAC}, c, func(error) {}); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestOverlay_FramesReachAPortBeforeAndAfterItMoves(t *testing.T) {
	_, o := world(t)
	web, db := port(2, storeID(1)), port(3, storeID(2))
	for _, o := range o[1:] {
		o.SetNetworks(network(web, db))
	}
	atWeb, atDB := plug(t, o[1], web), plug(t, o[2], db)
	sent := frame(t, web, db, "first")
	atWeb.out <- [][]byte{sent}
	if got := atDB.next(t); !bytes.Equal(got, sent) {
		t.Errorf("got % x", got)
	}

	moved := db
	moved.Host = storeID(3).Disk()
	o[2].SetNetworks(network(web, moved)) // host 1 does not know yet
	o[3].SetNetworks(network(web, moved))
	there := plug(t, o[3], moved)
	sent = frame(t, web, db, "straggler")
	atWeb.out <- [][]byte{sent}
	if got := there.next(t); !bytes.Equal(got, sent) {
		t.Errorf("after the move: got % x", got)
	}
	o[1].SetNetworks(network(web, moved))
	if got := atWeb.next(t); !bytes.Equal(got[:6], []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}) || !bytes.Equal(got[6:12], db.MAC[:]) {
		t.Errorf("announcement: % x", got)
	}
	var flows []overlay.Flow
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) { // a frame is counted once it has gone
		flows = o[1].Flows(overlay.PortID{VNI: blue, MAC: web.MAC})
		if len(flows) == 1 && flows[0].SentFrames == 2 || time.Now().After(deadline) {
			break
		}
	}
	if len(flows) != 1 || flows[0].Host != storeID(2).Disk() || flows[0].SentFrames != 2 || flows[0].SentBytes < 60 {
		t.Errorf("flows: %+v", flows)
	}
	if err := o[3].Unplug(overlay.PortID{VNI: blue, MAC: db.MAC}); err != nil {
		t.Error(err)
	}
}

func TestOverlay_APathThatIsTooNarrowSaysSo(t *testing.T) {
	h, o := world(t)
	web, db := port(2, storeID(1)), port(3, storeID(2))
	o[1].SetNetworks(network(web, db))
	atWeb := plug(t, o[1], web)
	h.mu.Lock()
	h.refuse = &quicnet.TooLargeError{MaxBytes: 1000}
	h.mu.Unlock()
	atWeb.out <- [][]byte{frame(t, web, db, "large")}
	p := gopacket.NewPacket(atWeb.next(t), layers.LayerTypeEthernet, gopacket.Default)
	if icmp, ok := p.Layer(layers.LayerTypeICMPv4).(*layers.ICMPv4); !ok || icmp.Seq != 1000-vxlan.HeaderBytes-14 {
		t.Errorf("got %v", p)
	}
}

func TestOverlay_ALostDeviceIsReportedOnce(t *testing.T) {
	_, o := world(t)
	web := port(2, storeID(1))
	o[1].SetNetworks(network(web))
	c, lost := newCable(), make(chan error, 2)
	id := overlay.PortID{VNI: blue, MAC: web.MAC}
	if err := o[1].Plug(id, c, func(err error) { lost <- err }); err != nil {
		t.Fatal(err)
	}
	if err := o[1].Plug(id, newCable(), nil); !errors.Is(err, scstore.ErrExists) {
		t.Errorf("a second device: got %v, want ErrExists", err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-lost; !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v", err)
	}
	if err := o[1].Unplug(id); err != nil || len(lost) > 0 {
		t.Errorf("unplug: %v, %d more reports", err, len(lost))
	}
}
