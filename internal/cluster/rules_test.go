package cluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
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

func TestView_WhoLeadsVolumes(t *testing.T) {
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
		if got := siteThatWrites(v, voters, writersBySite(v, c.writers)); got != c.want {
			t.Errorf("%v: got %s, want %s", c.writers, got, c.want)
		}
	}
}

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

// log is a group's log as a proposer sees it.
type fakeLog struct {
	state *meta.State
	lose  int // answers that are lost, the commands being applied
	drop  int // later commands that are lost unnoticed
	seen  []meta.CommandID
}

func (l *fakeLog) propose(_ context.Context, _ scstore.GroupID, c meta.Command) (meta.Result, error) {
	l.seen = append(l.seen, c.ID)
	switch {
	case l.lose > 0:
		l.lose--
		l.state.Apply(c)
		return meta.Result{}, scstore.ErrIndeterminate
	case l.drop > 0:
		l.drop--
		return meta.Result{}, scstore.ErrNoMajority
	}
	r := l.state.Apply(c)
	return r, r.Err()
}

func newFake() (*Cluster, *session, *fakeLog) {
	c := &Cluster{raft: new(consensus.Cluster), sessions: map[meta.GroupID]*sessions{2: newSessions("")}}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	l := &fakeLog{state: meta.NewGroup(2)}
	s := c.sessions[2].main
	s.replace(meta.ClientID{}, meta.ClientID{1})
	l.state.Apply(meta.Command{ID: meta.CommandID{Client: meta.ClientID{1}}, Op: meta.OpenSession{}})
	return c, s, l
}

func TestPropose_OnceWhateverIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, l := newFake()
		if _, err := c.propose(t.Context(), 2, createVolume(1), l.propose); err != nil {
			t.Fatal(err)
		}
		l.lose, l.drop = 2, 2
		r, err := c.propose(t.Context(), 2, meta.OpenFence{ID: volumeID(1), Holder: "d"}, l.propose)
		if err != nil || r.Fence != 1 {
			t.Errorf("fence %d, %v: applied more than once, or not", r.Fence, err)
		}
		if len(l.seen) != 6 || l.seen[1] != l.seen[5] || l.seen[0] == l.seen[1] {
			t.Errorf("ids %v", l.seen)
		}
		// What never left is not tried again; what may have is not called refused.
		l.seen, l.drop = nil, 1
		_, err = c.propose(t.Context(), 2, meta.OpenFence{ID: volumeID(1), Holder: "d"}, l.propose)
		if !errors.Is(err, scstore.ErrNoMajority) || len(l.seen) != 1 {
			t.Errorf("dropped: %v after %d tries", err, len(l.seen))
		}
		l.seen, l.lose, l.drop = nil, 1, 1000
		_, err = c.propose(within(t, time.Second), 2, meta.OpenFence{ID: volumeID(1), Holder: "d"}, l.propose)
		if !errors.Is(err, scstore.ErrIndeterminate) || len(l.seen) < 5 {
			t.Errorf("lost: %v after %d tries", err, len(l.seen))
		}
		// A command that may be applied twice is proposed once, without a session.
		l.seen, l.lose, l.drop = nil, 1, 0
		_, err = c.propose(t.Context(), 2, meta.Resize{ID: volumeID(1), SizeBytes: 16 * scstore.BlockSize}, l.propose)
		if !errors.Is(err, scstore.ErrIndeterminate) || len(l.seen) != 1 || !l.seen[0].IsZero() {
			t.Errorf("repeatable: %v, ids %v", err, l.seen)
		}
	})
}

func TestPropose_SessionThatExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s, l := newFake()
		s.replace(meta.ClientID{1}, meta.ClientID{2}) // one that the state does not know
		if _, err := c.propose(t.Context(), 2, createVolume(1), l.propose); err != nil {
			t.Errorf("its first command: %v", err)
		}
		if len(l.seen) != 3 || l.seen[1].Seq != 0 || l.seen[2].Client != l.seen[1].Client {
			t.Errorf("ids %v", l.seen)
		}
		// A command that may be applied already is not proposed under another id.
		l.seen, l.lose = nil, 1
		evict := func(ctx context.Context, g scstore.GroupID, command meta.Command) (meta.Result, error) {
			r, err := l.propose(ctx, g, command)
			if l.lose == 0 {
				l.state = meta.NewGroup(2)
			}
			return r, err
		}
		_, err := c.propose(t.Context(), 2, createVolume(2), evict)
		if !errors.Is(err, scstore.ErrIndeterminate) || len(l.seen) != 2 {
			t.Errorf("lost, and the session with it: %v, ids %v", err, l.seen)
		}
		if _, err := c.propose(t.Context(), 2, createVolume(3), l.propose); err != nil {
			t.Errorf("the next command: %v", err)
		}
	})
}

func TestSession_KeepsNoMoreInFlightThanIsRemembered(t *testing.T) {
	s := newSession("")
	if _, wait, ok := s.take(); ok || wait != nil {
		t.Error("an id without a session")
	}
	s.replace(meta.ClientID{}, meta.ClientID{1})
	first, _, _ := s.take()
	for n := 1; n < meta.MaxSessionResults; n++ {
		id, _, ok := s.take()
		if !ok || id.Seq != uint64(n+1) {
			t.Fatalf("command %d: %v, %v", n, id, ok)
		}
		s.done(id)
	}
	_, wait, ok := s.take()
	if ok {
		t.Fatal("the first result may be forgotten, and a retry applied again")
	}
	s.done(first)
	<-wait
	if _, _, ok := s.take(); !ok {
		t.Error("nothing is in flight, and one must wait")
	}
	s.replace(meta.ClientID{2}, meta.ClientID{}) // another's
	if _, _, ok := s.take(); !ok {
		t.Error("the session is gone")
	}
	s.replace(meta.ClientID{1}, meta.ClientID{})
	s.done(first)
	if _, wait, ok := s.take(); ok || wait != nil {
		t.Error("an id of a session that expired")
	}
}

func FuzzParseLead(f *testing.F) {
	f.Add(make([]byte, leadBytes))
	f.Add([]byte(strings.Repeat("x", leadBytes)))
	f.Fuzz(func(t *testing.T, b []byte) {
		g, _, err := parseLead(b)
		if err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("got %v", err)
		}
		if err == nil && g == 0 {
			t.Error("group 0")
		}
	})
}
