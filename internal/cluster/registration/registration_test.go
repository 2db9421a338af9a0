package registration

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

var self, other = scstore.StoreID{1}, scstore.StoreID{2}

// fake is the groups, which apply each command at once, and the cluster.json of a host that has been admitted.
type fake struct {
	t          *testing.T
	states     map[meta.GroupID]*meta.State
	unreadable meta.GroupID
	leaderless bool
	peers      []quicnet.PeerStatus
	content    clusterfile.Content
	failure    error
}

func newFake(t *testing.T) *fake {
	t.Helper()
	f := &fake{t: t, states: map[meta.GroupID]*meta.State{}}
	f.content = clusterfile.Content{Stage: clusterfile.StageMember, Incarnation: 1, Site: "a"}
	f.content.Boot = clusterfile.Boot{N: 1, Nonce: [16]byte{1}}
	for _, g := range groups.All() {
		f.states[g] = meta.NewGroup(g)
	}
	f.apply(meta.SetSite{Name: "a"})
	f.apply(meta.AddHost{Disk: self.Disk(), Name: "self", Site: "a"})
	f.apply(meta.AllocReplica{Group: meta.GroupNamespace, Disk: self.Disk()})
	return f
}

func (f *fake) apply(op meta.Op) {
	f.t.Helper()
	if _, err := f.ProposeRetrying(f.t.Context(), meta.GroupNamespace, op); err != nil {
		f.t.Fatalf("%T: %v", op, err)
	}
}

func (f *fake) registrar(spot bool) *Registrar {
	return New(Options{
		Self: self.Disk(), Spot: spot, Addresses: []string{"self:1"}, Fingerprint: func() meta.Fingerprint { return meta.Fingerprint{1} },
		Log: f, File: f, View: f.view, Fail: func(err error) { f.failure = err }, Logger: slog.New(slog.DiscardHandler),
		Leader: func(meta.GroupID) (meta.HostID, bool) { return other.Disk(), !f.leaderless },
		Peers:  func() []quicnet.PeerStatus { return f.peers },
		Raise: func(_ context.Context, _ meta.GroupID, level meta.Level) (bool, error) {
			f.apply(meta.SetLevel{Level: level})
			return true, nil
		},
	})
}

func (f *fake) view() *view.View {
	v := &view.View{}
	v.Read(f.states[meta.GroupNamespace])
	return v
}

func (f *fake) Read(_ context.Context, g meta.GroupID, _ func(*meta.State)) error {
	if g == f.unreadable {
		return scstore.ErrNoMajority
	}
	return nil
}

func (f *fake) ProposeRetrying(_ context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	r := f.states[g].Apply(meta.Command{Op: op})
	return r, r.Err()
}

func (f *fake) Get() clusterfile.Content { return f.content }

func (f *fake) Change(edit func(*clusterfile.Content)) error {
	edit(&f.content)
	return nil
}

// step takes a step, checks its results, and returns the record of this host.
func (f *fake) step(r *Registrar, wantCurrent bool, wantErr error) meta.Host {
	f.t.Helper()
	current, err := r.Step(f.t.Context())
	if current != wantCurrent || !errors.Is(err, wantErr) {
		f.t.Fatalf("got %v, %v, want %v, %v", current, err, wantCurrent, wantErr)
	}
	return f.view().Hosts[self.Disk()]
}

func TestStep_ASpotHostIsMarkedAndCatchesUpBeforeItIsActive(t *testing.T) {
	f := newFake(t)
	r := f.registrar(true)
	if h := f.step(r, false, nil); h.Boots != 1 || !h.Spot || h.State != meta.HostJoining {
		t.Errorf("after the first step: %+v", h)
	}
	f.unreadable = 5
	if h := f.step(r, false, scstore.ErrNoMajority); h.State != meta.HostJoining {
		t.Errorf("without one group: %+v", h)
	}
	f.unreadable = 0
	if h := f.step(r, false, nil); h.State != meta.HostActive || !slices.Equal(h.Addresses, []string{"self:1"}) {
		t.Errorf("with all groups: %+v", h)
	}
	f.step(r, true, nil)
	if saved := f.content.Known.Hosts; len(saved) != 1 || saved[0].Joining {
		t.Errorf("cluster.json has %+v", saved)
	}
}

func TestStep_AStartFromACopyEndsAndChangesNothing(t *testing.T) {
	f := newFake(t)
	f.apply(meta.Boot{Disk: self.Disk(), N: 1, Nonce: [16]byte{2}})
	h := f.step(f.registrar(false), false, scstore.ErrFenced)
	if !errors.Is(f.failure, scstore.ErrFenced) || h.State != meta.HostJoining {
		t.Errorf("failure %v, record %+v", f.failure, h)
	}
}

func TestStep_WithoutALeaderOnlyARefusalInThisIncarnationEndsTheHost(t *testing.T) {
	for what, row := range map[string]struct {
		incarnation uint64
		last, want  error
	}{
		"down":                          {1, scstore.ErrUnreachable, nil},
		"refused":                       {1, scstore.ErrFenced, scstore.ErrFenced},
		"refused by a host left behind": {2, scstore.ErrFenced, nil},
	} {
		f := newFake(t)
		f.leaderless, f.content.Incarnation = true, row.incarnation
		f.peers = []quicnet.PeerStatus{{Disk: other, LastErr: row.last}}
		f.step(f.registrar(false), false, nil)
		if !errors.Is(f.failure, row.want) {
			t.Errorf("%s: got %v, want %v", what, f.failure, row.want)
		}
	}
}
