package leaders

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

// testView is a view of hosts "a1", "a2", "b1" and so on, named for their sites, which
// joined in this order. A host whose name ends with
// '?' is joining, with '!' removed.
func testView(names ...string) *view.View {
	v := &view.View{Hosts: map[meta.HostID]meta.Host{}, Members: map[meta.GroupID][]meta.Member{}}
	for i, name := range names {
		state := meta.HostActive
		switch name[len(name)-1] {
		case '?':
			state = meta.HostJoining
		case '!':
			state = meta.HostRemoved
		}
		d, site := meta.HostID(name), meta.SiteID(name[:1])
		v.Hosts[d] = meta.Host{Disk: d, Name: name, Site: site, State: state}
		v.Members[meta.GroupNamespace] = append(v.Members[meta.GroupNamespace], meta.Member{Disk: d, Replica: uint64(i + 1)})
		if !slices.ContainsFunc(v.Sites, func(s meta.Site) bool { return s.Name == site }) {
			v.Sites = append(v.Sites, meta.Site{Name: site})
		}
	}
	return v
}

func TestBusiest_WhoLeadsVolumes(t *testing.T) {
	v := testView("a1", "b1", "c1", "c2")
	voters := []meta.HostID{"a1", "b1", "c1"}
	for _, c := range []struct {
		writers map[meta.HostID]int
		want    meta.HostID
	}{
		{nil, "a1"},
		{map[meta.HostID]int{"b1": 1}, "b1"},
		{map[meta.HostID]int{"b1": 1, "c2": 2}, "c1"},
		{map[meta.HostID]int{"b1": 2, "c1": 1, "c2": 1}, "b1"},
		{map[meta.HostID]int{"stranger": 9}, "a1"},
	} {
		if got := busiest(v, voters, writersBySite(v, c.writers)); got != c.want {
			t.Errorf("%v: got %s, want %s", c.writers, got, c.want)
		}
	}
}

func FuzzParseRequest(f *testing.F) {
	f.Add(make([]byte, RequestBytes))
	f.Add([]byte(strings.Repeat("x", RequestBytes)))
	f.Fuzz(func(t *testing.T, b []byte) {
		g, _, err := ParseRequest(b)
		if err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("got %v", err)
		}
		if err == nil && g == 0 {
			t.Error("group 0")
		}
	})
}

var hostA, hostB, hostC = scstore.StoreID{1}, scstore.StoreID{2}, scstore.StoreID{3}

// fake is the log and the network of a cluster in which hostA and hostB vote. hostC is at the site of hostB.
type fake struct {
	leader      consensus.Leader
	calls       map[meta.SiteID]int
	preferred   scstore.StoreID
	transferred scstore.StoreID
	asked       scstore.StoreID
	request     []byte
}

func (f *fake) manager(self scstore.StoreID) *Manager {
	v := &view.View{Hosts: map[meta.HostID]meta.Host{hostA.Disk(): {Site: "a"}, hostB.Disk(): {Site: "b"}, hostC.Disk(): {Site: "b"}}}
	return New(Options{
		Self: self.Disk(), Raft: f, Net: f, View: func() *view.View { return v }, Logger: slog.New(slog.DiscardHandler),
		Calls: func(map[meta.HostID]meta.Host) map[meta.SiteID]int { return f.calls },
	})
}

func (f *fake) Leader(meta.GroupID) (consensus.Leader, error) { return f.leader, nil }

func (f *fake) Voters(meta.GroupID) (map[consensus.ReplicaID]scstore.StoreID, error) {
	return map[consensus.ReplicaID]scstore.StoreID{1: hostA, 2: hostB}, nil
}

func (f *fake) View(meta.GroupID, func(*meta.State)) error { return scstore.ErrNotFound }

func (f *fake) Prefer(_ meta.GroupID, leader scstore.StoreID) error {
	f.preferred = leader
	return nil
}

func (f *fake) TransferLeader(_ context.Context, _ meta.GroupID, to scstore.StoreID) error {
	f.transferred = to
	return nil
}

func (f *fake) Request(_ context.Context, to scstore.StoreID, _ quicnet.Class, _ quicnet.Kind, payload []byte) ([]byte, error) {
	f.asked, f.request = to, payload
	return nil, nil
}

func TestLost_OnlyAfterMoreThanAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{}
		m := f.manager(hostA)
		for round := range 2 { // The second election gets the whole time again.
			f.leader = consensus.Leader{}
			for range lostAfter / time.Second {
				m.Observe()
				if m.Lost(2) {
					t.Fatalf("round %d: lost during an election", round)
				}
				time.Sleep(time.Second)
			}
			if !m.Lost(2) {
				t.Errorf("round %d: not lost after %v", round, lostAfter)
			}
			f.leader = consensus.Leader{Replica: 1, Disk: hostA}
			if m.Lost(2) {
				t.Errorf("round %d: lost with a leader", round)
			}
			m.Observe()
		}
	})
}

func TestPrefer_TheNamespaceMovesOnlyForClearlyMoreCommands(t *testing.T) {
	for calls, want := range map[int]scstore.StoreID{20 + MinCalls - 1: hostA, 20 + MinCalls: hostB} {
		f := &fake{leader: consensus.Leader{Replica: 1, Disk: hostA}, calls: map[meta.SiteID]int{"a": 10, "b": calls}}
		m := f.manager(hostA)
		m.Prefer(meta.GroupNamespace, m.o.View())
		if f.preferred != want {
			t.Errorf("10 commands against %d: got %s, want %s", calls, f.preferred, want)
		}
	}
}

func TestLead_AHostWithoutAVoteAsksTheLeader(t *testing.T) {
	f := &fake{leader: consensus.Leader{Replica: 1, Disk: hostA}}
	if err := f.manager(hostC).Lead(t.Context(), 2, hostC.Disk()); err != nil {
		t.Fatal(err)
	}
	g, to, err := ParseRequest(f.request)
	if err != nil || f.asked != hostA || g != 2 || to != hostB || f.transferred != (scstore.StoreID{}) {
		t.Errorf("%+v: group %d to %s, %v", f, g, to, err)
	}
	if err := f.manager(hostB).Lead(t.Context(), 2, hostC.Disk()); err != nil || f.transferred != hostB {
		t.Errorf("a voter transferred the lead to %s, %v", f.transferred, err)
	}
}
