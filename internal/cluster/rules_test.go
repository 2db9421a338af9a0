package cluster

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"scstore"
)

func TestAddresses(t *testing.T) {
	local := &net.UDPAddr{IP: net.IPv6zero, Port: 7401}
	own := []netip.Addr{netip.MustParseAddr("10.1.2.3"), netip.MustParseAddr("2001:db8::7")}
	if got := addresses("db1.example:7400", local, own, "192.0.2.1"); !slices.Equal(got, []string{"db1.example:7401"}) {
		t.Errorf("a name: %v", got)
	}
	for _, listen := range []string{":7400", "0.0.0.0:7400", "[::]:7400"} {
		got := addresses(listen, local, own, "192.0.2.1")
		if want := []string{"10.1.2.3:7401", "[2001:db8::7]:7401", "192.0.2.1:7401"}; !slices.Equal(got, want) || !anyHost(listen) {
			t.Errorf("%s: %v, want %v", listen, got, want)
		}
	}
	if got := addresses(":7400", local, nil, ""); !slices.Equal(got, []string{"127.0.0.1:7401"}) {
		t.Errorf("without any: %v", got)
	}
	if got := compact([]string{"a", "b", "a"}); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("compact: %v", got)
	}
}

// TestLikeliest_ChoosesAmongMany gives a host more addresses than it announces. The first
// are those from which it sends to the others; bridges come last.
func TestLikeliest_ChoosesAmongMany(t *testing.T) {
	ip := netip.MustParseAddr
	var own []ownIP
	for n := range byte(maxOwnAddresses + 4) {
		own = append(own, ownIP{netip.AddrFrom4([4]byte{172, 17, n, 1}), true})
	}
	own = append(own, ownIP{ip("2001:db8::5"), false}, ownIP{ip("10.0.0.5"), false}, ownIP{ip("10.8.0.5"), true}, ownIP{ip("192.168.1.5"), false})
	got := likeliest(own, []netip.Addr{ip("10.8.0.5"), ip("192.168.1.5")})
	want := []netip.Addr{ip("10.8.0.5"), ip("192.168.1.5"), ip("10.0.0.5"), ip("2001:db8::5")}
	if len(got) != maxOwnAddresses || !slices.Equal(got[:4], want) {
		t.Errorf("got %v, want %v and bridges", got, want)
	}
}

func TestSources_FollowTheRoutingTable(t *testing.T) {
	if got := sources([]string{"nonsense", "127.0.0.1:7400"}); slices.Contains(got, netip.MustParseAddr("127.0.0.1")) {
		t.Errorf("others are told of the loopback: %v", got)
	}
}

func TestOptions_Advertise(t *testing.T) {
	for list, want := range map[string]bool{
		"198.51.100.7:7400": true, "db1.example:7400": true, "[2001:db8::7]:1": true, "auto": true, "a:1,b:2": true,
		"198.51.100.7": false, ":7400": false, "0.0.0.0:7400": false, "h:0": false, "h:65536": false, "h:x": false, "a b:1": false, "auto,a:1": false,
	} {
		err := (Options{Disk: scstore.StoreID{1}, Advertise: strings.Split(list, ",")}).validate()
		if (err == nil) != want || err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: %v", list, err)
		}
	}
	many := Options{Disk: scstore.StoreID{1}, Advertise: slices.Repeat([]string{"a:1"}, maxAdvertised+1)}
	if err := many.validate(); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("too many: %v", err)
	}
}

func TestMachineName(t *testing.T) {
	if err := (Options{Disk: scstore.StoreID{1}, Host: machineName()}).validate(); err != nil {
		t.Error(err)
	}
}
