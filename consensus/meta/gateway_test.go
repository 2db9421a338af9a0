package meta_test

import (
	"net/netip"
	"testing"

	"scstore/consensus/meta"
)

var public = netip.MustParseAddr("198.51.100.7")

func rule(port, group string) meta.SetRule {
	return meta.SetRule{Network: "blue", Rule: meta.Rule{Port: port, Group: group, Protocol: meta.TCP, Low: 443, High: 443, Peer: netip.MustParsePrefix("0.0.0.0/0")}}
}

func without(o meta.SetRule) meta.SetRule {
	o.Remove = true
	return o
}

func exposeWith(listen uint16, from string) meta.ExposeWith {
	o := meta.ExposeWith(expose(listen))
	o.Terms = meta.Terms{From: from, Name: "web.example.org", Server: "192.0.2.53", Key: "hmac-sha256:k:c2VjcmV0"}
	return o
}

// gatewayState has a port db with a rule, a group and a public address.
func gatewayState(t testing.TB) *meta.State {
	return made(t, networksState(t), meta.SetLevel{Level: meta.LevelGateways}, meta.SetGateway{Network: "blue", On: true},
		rule("db", ""), rule("", "web"), meta.SetRule{Network: "blue", Rule: meta.Rule{Port: "db", Group: "web"}},
		meta.AddPublic{Addr: public, Host: diskA}, meta.AttachPublic{Addr: public, Network: "blue", Port: "db"}, exposeWith(443, "192.0.2.0/24"))
}

func TestGolden_GatewaysNeedTheirLevel(t *testing.T) {
	apply(t, networksState(t), meta.SetGateway{Network: "blue", On: true}, meta.CodeWrongGroup)
	golden(t, "v2/state_gateways", reopen(t, gatewayState(t)).AppendTo(nil))
	alone := made(t, namesState(t), meta.SetLevel{Level: meta.LevelGateways}, meta.AddPublic{Addr: public, Host: diskA})
	if got := reopen(t, alone).PublicAddresses(); len(got) != 1 {
		t.Errorf("without a network, a snapshot has the addresses %v", got)
	}
}

// The next port of that name may belong to somebody else.
func TestGateways_APortTakesItsRulesAndAddressAlong(t *testing.T) {
	s := gatewayState(t)
	if blue, _ := s.Network("blue"); len(blue.RulesByPort()["db"]) != 2 {
		t.Errorf("db has the rules %+v", blue.RulesByPort())
	}
	made(t, s, meta.DetachPort{Network: "blue", Name: "db"}, meta.AttachPort{Network: "blue", Name: "db", Place: device(diskB, "")})
	if blue, _ := s.Network("blue"); len(blue.RulesByPort()) != 0 || len(blue.Rules) != 1 || s.PublicAddresses()[0].Port != "" {
		t.Errorf("a new port has %+v and %+v", blue.Rules, s.PublicAddresses())
	}
}

func TestGateways_Refusals(t *testing.T) {
	s, other := gatewayState(t), netip.MustParseAddr("198.51.100.8")
	unfiltered, backwards := rule("", "web"), rule("db", "")
	unfiltered.Network, backwards.Rule.Low = "red", 500
	made(t, s, meta.AddPublic{Addr: other, Host: diskB}, meta.AttachPort{Network: "red", Name: "a", Place: device(diskA, "")})
	for op, want := range map[meta.Op]meta.Code{
		rule("db", ""): meta.CodeOK, rule("nobody", ""): meta.CodeNoPort, without(rule("web1", "")): meta.CodeNoRule,
		unfiltered: meta.CodeUnfiltered, backwards: meta.CodeInvalid,

		meta.SetRule{Network: "blue", Rule: meta.Rule{Port: "db", Group: "wbe"}}: meta.CodeNoGroup,
		meta.AddPublic{Addr: public, Host: diskB}:                                meta.CodePublicTaken,
		meta.AttachPublic{Addr: public, Network: "blue", Port: "web1"}:           meta.CodePublicUsed,
		meta.AttachPublic{Addr: other, Network: "blue", Port: "db"}:              meta.CodePublicUsed,
		meta.AttachPublic{Addr: other, Network: "red", Port: "a"}:                meta.CodeNoGateway,
		meta.RemovePublic{Addr: public}:                                          meta.CodePublicUsed,
		meta.SetGateway{Network: "blue"}:                                         meta.CodePublicUsed,
		expose(443):                                                              meta.CodeListenTaken, // it would open the port to all
	} {
		apply(t, s, op, want)
	}
}
