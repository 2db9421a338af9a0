package cluster

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/listing"
	"scstore/internal/cluster/trust"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

func (h *host) key() authority.KeyID { return authority.KeyOf(h.c.keys.Certificate().Leaf) }

func (h *host) authority() string { return h.c.keys.Authority().Fingerprint().String() }

// renew renews the certificates of some hosts, and waits until the log lists their keys.
func (w *world) renew(hosts ...*host) {
	w.t.Helper()
	for _, h := range hosts {
		w.eventually(h.name()+" renews its certificate", func() bool { return h.c.Net().RenewCertificate(w.t.Context()) == nil })
		w.eventually("the key of "+h.name()+" is listed", func() bool { return listing.HasKey(h.c.view.Load().Hosts[h.id()], h.key()) })
	}
}

// meetAs connects to a host with a certificate that the authority has signed for a fresh key.
func (w *world) meetAs(target *host, by *authority.Authority, disk scstore.StoreID, name string) error {
	w.t.Helper()
	id := authority.Identity{Cluster: by.Cluster(), Disk: disk, Host: name}
	admission, err := authority.NewAdmission(w.t.TempDir(), time.Now())
	wantErr(w.t, "a key", err, nil)
	der, err := by.Issue(admission.Request(), id, time.Now(), authority.DefaultLifetime)
	wantErr(w.t, "a certificate", err, nil)
	keys, err := admission.Install(by, id, der)
	wantErr(w.t, "its files", err, nil)
	network, err := quicnet.Open(w.t.Context(), quicnet.Options{
		Keys: keys, Conn: simnet.NewBlockingSimConn(w.add().addr(), w.wan), Incarnation: 1, Boot: 100,
		Resolve: func(context.Context, scstore.StoreID) ([]string, error) { return []string{target.addr().String()}, nil },
	})
	wantErr(w.t, "a network", err, nil)
	defer network.Close()
	return second(network.Meet(w.t.Context(), target.disk()))
}

func TestTrust_TheAuthoritysSignatureAdmitsNobody(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		signer := a.c.keys.Authority()
		refuses := func(when string) {
			wantErr(t, "a host that never joined, "+when, w.meetAs(b, signer, scstore.StoreID{9}, "new"), scstore.ErrInvalid)
			wantErr(t, "a member with another key, "+when, w.meetAs(b, signer, c.disk(), c.name()), scstore.ErrInvalid)
		}
		refuses("in a healthy cluster")
		w.stop(a)
		w.stop(b)
		w.stop(c)
		w.open(b, nil)
		refuses("after a start without a majority")
	})
}

func TestTrust_AHostThatWasAwayRecognizesRenewedKeys(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		w.stop(c)
		time.Sleep(time.Minute)
		before := a.key()
		for range 2 * authority.MaxPredecessors {
			w.renew(a, b)
		}
		if a.key() != before {
			t.Error("a host has changed its key while a member was away")
		}
		w.open(c, nil)
		w.voters(a, b, c)

		w.wan.setCut(true, c) // The others take some seconds to notice that, and draw fresh keys meanwhile.
		w.renew(a, b)
		if a.key() == before {
			t.Fatal("a renewal has kept the key although all members were there")
		}
		w.stop(c)
		w.wan.setCut(false, c)
		w.open(c, nil)
		w.decided(c, 2, createVolume(1))
	})
}

func TestTrust_AHostThatWasAwayLearnsOfANewLeader(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.begin()
		b, away := w.join(a, "b"), w.add()
		w.active(b)
		token := w.token(a, "a", 0)
		w.open(away, func(o *Options) { o.Join, o.Spot = token, true }) // It gets no vote.
		w.active(away)
		w.stop(away)
		c := w.join(a, "c")
		w.voters(a, b, c)
		for range 200 { // The leader follows the writers.
			w.decided(c, meta.GroupNamespace, meta.SetSite{Name: "spare"})
		}
		w.eventually("the new host leads", func() bool {
			_ = c.c.Lead(t.Context(), meta.GroupNamespace, c.id())
			leader, _ := a.c.Leader(meta.GroupNamespace)
			return leader == c.id()
		})
		w.open(away, nil)
		w.decided(away, meta.GroupNamespace, meta.SetSite{Name: "back"})
		if leader, _ := away.c.Leader(meta.GroupNamespace); leader != c.id() {
			t.Errorf("the leader is %s, so the test shows nothing", leader)
		}
	})
}

func TestTrust_AHostThatKnowsNoMemberReturnsWithAToken(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.begin()
		away := w.join(a, "a")
		w.active(away)
		w.stop(away)
		b := w.join(a, "b")
		w.active(b)
		wantErr(t, "remove", second(b.c.RemoveHost(within(t, 5*time.Minute), a.name(), false)), nil)
		w.stop(a)
		w.open(away, nil)
		time.Sleep(time.Minute)
		if away.c.Hears(b.id()) {
			t.Error("a host accepts a peer that nobody has vouched for")
		}
		w.stop(away)
		token := w.token(b, "a", 0)
		w.open(away, joining(token))
		w.decided(away, 2, createVolume(1))
		w.stop(away)
		w.stop(b)
		began := time.Now()
		w.open(away, joining(token))
		if waited := time.Since(began); waited >= quicnet.HandshakeTimeout {
			t.Errorf("a start with a token that was used has waited %v for the cluster", waited)
		}
	})
}

func TestTrust_HostsThatWereOffForMonthsReturnByThemselves(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		spare := w.join(a, "c")
		w.active(spare)
		for _, h := range w.hosts {
			w.stop(h)
		}
		time.Sleep(200 * 24 * time.Hour)
		for _, h := range w.hosts {
			w.open(h, nil)
		}
		w.voters(a, b, c)
		w.decided(spare, 2, createVolume(1))
		w.eventually("its certificate is renewed", func() bool { return spare.c.keys.Certificate().Leaf.NotAfter.After(time.Now()) })
	})
}

func TestReplaceAuthority_WaitsForAHostThatIsDownAndResumes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		spare := w.join(a, "c")
		w.active(spare)
		former, unused := a.authority(), w.token(a, "c", 0)
		w.stop(c)
		var waited []trust.Laggard
		_, err := spare.c.ReplaceAuthority(within(t, 30*time.Second), false, func(l []trust.Laggard) { waited = l })
		wantErr(t, "while a host is down", err, context.DeadlineExceeded)
		if want := []trust.Laggard{{Host: c.name(), Reason: "it does not answer"}}; !slices.Equal(waited, want) {
			t.Errorf("it has waited for %v, want %v", waited, want)
		}
		next := a.authority()
		w.open(c, nil)
		r, err := b.c.ReplaceAuthority(t.Context(), false, func([]trust.Laggard) {})
		if err != nil || !r.Resumed || r.Fingerprint != next || next == former {
			t.Fatalf("repeated: %+v, %v; want %s instead of %s", r, err, next, former)
		}
		for _, h := range []*host{a, b, c, spare} {
			_, err := os.Stat(filepath.Join(h.dir, keysName, "authority.key"))
			if h.authority() != next || h == spare && err == nil && !a.c.view.Load().KeepsKey(h.id()) {
				t.Errorf("%s has the authority %s, and its key: %v", h.name(), h.authority(), err == nil)
			}
		}
		if w.try(w.add(), joining(unused)) == nil {
			t.Error("a token of the former authority admits a host")
		}
		w.active(w.join(c, "b"))
		if r, err = b.c.ReplaceAuthority(t.Context(), false, func([]trust.Laggard) {}); err != nil || r.Resumed || r.Fingerprint == next {
			t.Errorf("after the end: %+v, %v; want another authority", r, err)
		}
	})
}

func TestReplaceAuthority_BeginsAnewIfAHolderOfTheNewKeyIsRemoved(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		down := w.join(a, "a")
		w.active(down)
		w.stop(down)
		_, err := a.c.ReplaceAuthority(within(t, 30*time.Second), false, func([]trust.Laggard) {})
		wantErr(t, "while a host is down", err, context.DeadlineExceeded)
		exposed := c.authority()
		removal, err := a.c.RemoveHost(within(t, 5*time.Minute), c.name(), false)
		if err != nil || !removal.ExposesAuthority || !slices.Equal(removal.Unaware, []string{down.name()}) {
			t.Fatalf("the removal of a voter: %+v, %v", removal, err)
		}
		if removal, err = a.c.RemoveHost(within(t, 5*time.Minute), down.name(), false); err != nil || removal.ExposesAuthority {
			t.Fatalf("the removal of a host that never voted: %+v, %v", removal, err)
		}
		r, err := b.c.ReplaceAuthority(t.Context(), false, func([]trust.Laggard) {})
		if err != nil || r.Resumed || r.Fingerprint == exposed {
			t.Errorf("%+v, %v; the removed host has the key of %s", r, err, exposed)
		}
		if removal, err = a.c.RemoveHost(t.Context(), c.name(), true); err != nil || removal.ExposesAuthority {
			t.Errorf("the same removal afterwards: %+v, %v", removal, err)
		}
	})
}

func TestReplaceAuthority_AKeyThatIsLostWithItsMakerIsReportedAndReplaced(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		w.eventually("the listing of the maker", func() bool { return listing.MayHoldAuthority(a.c.view.Load().Hosts[c.id()]) })
		lost, err := c.c.net.NextAuthority()
		if err != nil {
			t.Fatal(err)
		}
		ctx := retry.Begin(within(t, 5*time.Minute), 0, nil)
		if _, err := a.c.Raise(ctx, meta.GroupNamespace, meta.LevelAuthority); err != nil {
			t.Fatal(err)
		}
		w.stop(c)
		replace := meta.ReplaceAuthority{Certificate: string(lost.Certificate())}
		if _, err := a.c.client.ProposeRetrying(ctx, meta.GroupNamespace, replace); err != nil {
			t.Fatal(err)
		}
		w.eventually("the problem", func() bool { return a.c.Status().Authority != nil && b.c.Status().Authority != nil })
		if _, err := a.c.RemoveHost(within(t, 5*time.Minute), c.name(), false); err != nil {
			t.Fatal(err)
		}
		if _, err := a.c.ReplaceAuthority(within(t, 5*time.Minute), false, func([]trust.Laggard) {}); err != nil {
			t.Fatal(err)
		}
		w.eventually("the end of the problem", func() bool { return a.c.Status().Authority == nil && b.c.Status().Authority == nil })
		w.active(w.join(b, "c"))
	})
}
