package authority

import (
	"crypto/x509"
	"os"
	"slices"
	"testing"
	"time"

	"scstore"
)

var (
	renewing = Identity{Cluster: scstore.ClusterID{1}, Disk: scstore.StoreID{2}, Host: "renewing"}
	someDay  = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func createKeys(t *testing.T) *Keys {
	t.Helper()
	k, err := Create(t.TempDir(), renewing, someDay)
	noError(t, err)
	return k
}

func renewUnder(t *testing.T, k *Keys, a *Authority) {
	t.Helper()
	r, err := k.Renew()
	noError(t, err)
	der, err := a.Issue(r.Request(), renewing, someDay, DefaultLifetime)
	noError(t, err)
	noError(t, r.CompleteUnder(a, der, someDay))
}

// shown returns the chain that a peer gets in a handshake.
func shown(t *testing.T, k *Keys) (chain []*x509.Certificate) {
	t.Helper()
	for _, der := range k.Certificate().Certificate {
		cert, err := x509.ParseCertificate(der)
		noError(t, err)
		chain = append(chain, cert)
	}
	return chain
}

func TestLineage_HasTheLatestKeysAlsoAfterAStart(t *testing.T) {
	k := createKeys(t)
	keys := []KeyID{KeyOf(k.Certificate().Leaf)}
	for range MaxPredecessors + 2 {
		renewUnder(t, k, k.Authority())
		keys = slices.Insert(keys, 0, KeyOf(k.Certificate().Leaf))
		loaded, err := Load(k.folder.dir)
		noError(t, err)
		want := keys[:min(len(keys), MaxPredecessors+1)]
		if !slices.Equal(Lineage(shown(t, k)), want) || !slices.Equal(Lineage(shown(t, loaded)), want) {
			t.Fatalf("after %d renewals the chain does not prove the last %d keys", len(keys)-1, len(want))
		}
	}
}

func TestLineage_NeedsTheSignatureOfTheEarlierKey(t *testing.T) {
	member, other := createKeys(t), createKeys(t)
	renewUnder(t, member, member.Authority())
	leaf := other.Certificate().Leaf
	template, err := certificate(someDay, someDay, successorName(KeyOf(leaf)))
	noError(t, err)
	der, err := x509.CreateCertificate(nil, template, template, member.key.Public(), other.key)
	noError(t, err)
	claimed, err := x509.ParseCertificate(der)
	noError(t, err)
	for name, rest := range map[string][]*x509.Certificate{"copied from the member": shown(t, member), "signed by another key": {claimed}} {
		if got := Lineage(append([]*x509.Certificate{leaf}, rest...)); len(got) != 1 {
			t.Errorf("successions %s prove %d keys", name, len(got))
		}
	}
}

// Each state is what a crash leaves after one more file was changed.
func TestCompleteUnder_ACrashLeavesTheOldAuthorityOrTheNewOne(t *testing.T) {
	for _, withKey := range []bool{true, false} {
		for steps := range 6 {
			k := createKeys(t)
			f, old, listed := k.folder, k.Authority(), KeyOf(k.Certificate().Leaf)
			next, err := New(renewing.Cluster, someDay)
			noError(t, err)
			r, err := k.Renew()
			noError(t, err)
			der, err := next.Issue(r.Request(), renewing, someDay, DefaultLifetime)
			noError(t, err)
			leaf, err := leafFor(r.key, der)
			noError(t, err)
			changeKey := func() error { return f.saveAuthorityKey(next) }
			if !withKey {
				next.key, changeKey = nil, func() error { return f.remove(authorityKeyFile) }
			}
			for _, step := range []func() error{
				func() error { _, err := k.extendLineage(KeyOf(leaf), someDay); return err },
				func() error { return f.saveNext(next) }, func() error { return f.saveHost(r.key, der) },
				changeKey, func() error { return f.saveAuthority(next) },
			}[:steps] {
				noError(t, step())
			}
			want := map[bool]*Authority{false: old, true: next}[steps >= 3]
			for range 2 { // The first start finishes the change.
				_, err = Check(f.dir)
				noError(t, err)
				loaded, err := Load(f.dir)
				noError(t, err)
				got := loaded.Authority()
				if got.Fingerprint() != want.Fingerprint() || got.HoldsKey() != want.HoldsKey() ||
					!slices.Contains(Lineage(shown(t, loaded)), listed) {
					t.Errorf("after %d steps, with the key %v: another authority, or no proof of the listed key", steps, withKey)
				}
			}
			if _, err := os.Stat(f.path(authorityKeyFile)); (err == nil) != want.HoldsKey() {
				t.Errorf("after %d steps, with the key %v: the file of the key: %v", steps, withKey, err)
			}
		}
	}
}

func TestSuccessor_StaysTheSameUntilItIsAdopted(t *testing.T) {
	k := createKeys(t)
	first, err := k.Successor(someDay)
	noError(t, err)
	k, err = Load(k.folder.dir)
	noError(t, err)
	again, err := k.Successor(someDay)
	noError(t, err)
	public, err := Parse(first.Certificate())
	noError(t, err)
	prepared, err := k.Prepared(public)
	noError(t, err)
	if again.Fingerprint() != first.Fingerprint() || !prepared.HoldsKey() || k.Authority().Fingerprint() == first.Fingerprint() {
		t.Fatal("a start has lost the proposed authority, or has put it in force")
	}
	renewUnder(t, k, prepared)
	if later, err := k.Successor(someDay); err != nil || later.Fingerprint() == first.Fingerprint() {
		t.Errorf("the successor of an authority is itself: %v", err)
	}
}
