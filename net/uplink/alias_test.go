package uplink

import (
	"bytes"
	"net"
	"net/netip"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
)

// packets returns a segment, a datagram, and an error about that datagram, for a guest with an address.
func packets(t testing.TB, guest string) (frames [][]byte) {
	ip := func(protocol layers.IPProtocol, from, to string) *layers.IPv4 {
		return &layers.IPv4{Version: 4, TTL: 64, Protocol: protocol, SrcIP: net.ParseIP(from), DstIP: net.ParseIP(to)}
	}
	add := func(header *layers.IPv4, inner gopacket.SerializableLayer, payload []byte) {
		if summed, is := inner.(interface {
			SetNetworkLayerForChecksum(gopacket.NetworkLayer) error
		}); is {
			_ = summed.SetNetworkLayerForChecksum(header) // it is one of IP
		}
		out, link := gopacket.NewSerializeBuffer(), &layers.Ethernet{SrcMAC: make([]byte, 6), DstMAC: make([]byte, 6), EthernetType: layers.EthernetTypeIPv4}
		if err := gopacket.SerializeLayers(out, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, link, header, inner, gopacket.Payload(payload)); err != nil {
			t.Fatal(err)
		}
		frames = append(frames, out.Bytes())
	}
	text := bytes.Repeat([]byte("text "), 9)
	add(ip(layers.IPProtocolTCP, "192.0.2.1", guest), &layers.TCP{SrcPort: 1, DstPort: 2}, text)
	add(ip(layers.IPProtocolUDP, guest, "192.0.2.1"), &layers.UDP{SrcPort: 1, DstPort: 2}, text)
	add(ip(layers.IPProtocolICMPv4, "192.0.2.1", guest), &layers.ICMPv4{TypeCode: layers.CreateICMPv4TypeCode(3, 3)}, frames[1][14:])
	return frames
}

var toAlias = renaming{netip.MustParsePrefix("10.20.3.0/24"), [2]byte{250, 7}}

func TestAlias_ARenamedPacketIsAsIfItWasSentSo(t *testing.T) {
	want := packets(t, "250.7.3.9")
	for i, frame := range packets(t, "10.20.3.9") {
		if toAlias.frame(frame); !bytes.Equal(frame, want[i]) {
			t.Errorf("packet %d:\n%x\n%x", i, frame, want[i])
		}
	}
}

func FuzzAlias(f *testing.F) {
	for _, frame := range packets(f, "10.20.3.9") {
		f.Add(frame)
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		toAlias.frame(frame)
		again := bytes.Clone(frame)
		if toAlias.frame(again); !bytes.Equal(again, frame) {
			t.Errorf("an address was left: %x", frame)
		}
	})
}
