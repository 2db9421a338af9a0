package consensus

import (
	"slices"
	"testing"

	"scstore/consensus/meta"
)

// pastOf is the history of entries with these indexes; each holds its index and a salt.
func pastOf(salt byte, indexes ...uint64) *past {
	p := &past{}
	for _, i := range indexes {
		p.add(i, []byte{salt, byte(i)}, []meta.Result{{Code: meta.CodeOK}})
	}
	return p
}

func TestPast_TellsHistoriesApart(t *testing.T) {
	own := pastOf(1, 3, 4, 7, 9)
	for what, row := range map[string]struct {
		m    Fingerprint
		want relation
	}{
		"nothing applied":               {Fingerprint{}, fingerprintSame},
		"the same":                      {pastOf(1, 3, 4, 7, 9).last(), fingerprintSame},
		"a part":                        {pastOf(1, 3, 4).last(), fingerprintSame},
		"another entry at one index":    {pastOf(2, 3, 4, 7, 9).last(), fingerprintDiffers},
		"another start":                 {pastOf(1, 4, 7, 9).last(), fingerprintDiffers},
		"an entry that is not one here": {pastOf(1, 3, 4, 5).last(), fingerprintDiffers},
		"further":                       {pastOf(1, 3, 4, 7, 9, 10).last(), fingerprintAhead},
		"older than what is known":      {Fingerprint{Index: 2, Digest: 1}, fingerprintForgotten},
	} {
		if got := own.relate(row.m); got != row.want {
			t.Errorf("%s: got %d, want %d", what, got, row.want)
		}
	}
	other := &past{}
	other.add(3, []byte{1, 3}, []meta.Result{{Code: meta.CodeOK + 1}})
	if own.relate(other.last()) != fingerprintDiffers {
		t.Error("another result of the same entry gives the same digest")
	}
}

func TestPast_IsBoundedAndGoesOnFromASnapshot(t *testing.T) {
	whole := &past{}
	restored := &past{}
	for i := uint64(1); i <= 3*MaxFingerprints; i++ {
		for _, p := range []*past{whole, restored} {
			p.add(i, []byte{byte(i), byte(i >> 8)}, nil)
		}
		if i%5000 == 0 {
			b := groupSnapshot(testCluster, 7, restored.recent(), meta.NewGroup(7))
			_, fingerprints, _, err := parseGroupSnapshot(b, testCluster)
			if err != nil {
				t.Fatal(err)
			}
			restored = &past{fingerprints}
		}
		if len(whole.fingerprints) > 2*MaxFingerprints || len(whole.recent()) > MaxFingerprints {
			t.Fatalf("%d fingerprints are kept", len(whole.fingerprints))
		}
	}
	if !slices.Equal(whole.recent(), restored.recent()) || len(whole.recent()) != MaxFingerprints {
		t.Error("what went through snapshots has a different history")
	}
	if got := whole.relate(Fingerprint{Index: 1, Digest: 1}); got != fingerprintForgotten {
		t.Errorf("the first entry: got %d, want that it is forgotten", got)
	}
}
