package meta_test

import (
	"net/netip"
	"reflect"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
)

func isolated(name string) meta.CreateIsolated {
	return meta.CreateIsolated{CreateNetwork: createNetwork(name, "10.20.0.0/24")}
}

var (
	toPods     = []meta.Route{{To: netip.MustParsePrefix("10.244.0.0/16"), Via: netip.MustParseAddr("10.20.0.5")}}
	routingOps = map[string]meta.Op{
		"create_isolated": isolated("green"),
		"set_routing": meta.SetRouting{Network: "blue", Routing: meta.Routing{
			Peers: []string{"green"}, Routes: toPods, GuestRoutes: toPods, Router: netip.MustParseAddr("10.20.0.2"), Interface: netip.MustParseAddr("10.20.0.254"),
		}},
		"set_rule_wide":    meta.SetRuleWide{SetRule: meta.SetRule{Network: "blue", Rule: meta.Rule{Port: "web1", Source: true, Peer: toPods[0].To, By: scstore.RankOperator}}},
		"pause_vm":         meta.PauseVM{ID: vmID(1), On: true},
		"add_scoped_token": scopedToken(),
	}
)

func scopedToken() accounts.AddScopedToken {
	op := accounts.AddScopedToken{DeriveToken: childOfAnn(6, 1)}
	op.Token.Parent, op.Token.Scope = accounts.Digest{}, accounts.Scope{Project: accounts.ID{7}, Role: scstore.RoleReader}
	return op
}

func TestRouting_IsolatedNetworksShareASubnetAndNoAlias(t *testing.T) {
	s := networksState(t)
	apply(t, s, isolated("green"), meta.CodeWrongGroup)
	made(t, s, meta.SetLevel{Level: meta.LevelRouting}, isolated("green"), isolated("gray"), meta.RemoveNetwork{Name: "green"}, isolated("green"), isolated("pink"),
		routingOps["set_routing"], routingOps["set_rule_wide"])
	apply(t, s, createNetwork("plain", "10.20.0.0/25"), meta.CodeSubnetTaken)
	apply(t, s, meta.SetRouting{Network: "blue", Routing: meta.Routing{Router: netip.MustParseAddr("10.21.0.1")}}, meta.CodeNotInSubnet)
	read, err := meta.ParseState(s.AppendTo(nil))
	if err != nil || !reflect.DeepEqual(read.Networks(), s.Networks()) {
		t.Fatalf("read %+v: %v", read, err)
	}
	for name, want := range map[string]string{"blue": "10.20.0.0/24", "green": "250.0.0.0/24", "gray": "250.1.0.0/24", "pink": "250.2.0.0/24"} {
		if n, _ := read.Network(name); n.HostSubnet().String() != want {
			t.Errorf("hosts know %s as %s", name, n.HostSubnet())
		}
	}
}

func TestRouting_NoPortGetsTheRoutersAddressByItself(t *testing.T) {
	s := made(t, namesState(t), meta.SetLevel{Level: meta.LevelRouting}, isolated("blue"), routingOps["set_routing"], meta.AttachPort{Network: "blue", Name: "vm", Place: socket(3)})
	if n, _ := s.Network("blue"); n.Addr(n.Ports[0]).String() != "10.20.0.3" {
		t.Errorf("it has %s", n.Addr(n.Ports[0]))
	}
}

func TestPause_IsStoredAndEndsWithTheRun(t *testing.T) {
	s := made(t, leasedVM(t, meta.RestartNo), meta.SetLevel{Level: meta.LevelScopes}, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, routingOps["pause_vm"])
	read, err := meta.ParseState(s.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	if vm, _ := read.VM(vmID(1)); !vm.Paused() {
		t.Errorf("read %+v", vm)
	}
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMStopped})
	apply(t, s, routingOps["pause_vm"], meta.CodeMoving)
	if vm, _ := made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}).VM(vmID(1)); vm.Paused() {
		t.Error("its next run is paused")
	}
}
