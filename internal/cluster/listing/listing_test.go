package listing

import (
	"encoding/hex"
	"testing"

	"scstore/consensus/meta"
	"scstore/propagate/quicnet/authority"
)

func TestListing_KeepsItsStoredForm(t *testing.T) {
	l := Listing{Key: KeyOf(authority.KeyID{0: 0xaa, 25: 0xbb, 26: 0xcc}), Own: true, MayHoldAuthority: true, Encryption: Device}
	f := l.Fingerprint()
	if got, want := hex.EncodeToString(f[:]), "53434b45590baa000000000000000000000000000000000000000000000000bb"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, ok := Of(meta.Host{Fingerprint: f}); !ok || got != l {
		t.Errorf("read back %+v, %v", got, ok)
	}
}

func TestAdmitted_RemembersThatADiskMayHaveTheAuthoritysKey(t *testing.T) {
	for name, c := range map[string]struct {
		before meta.Host
		holds  bool
	}{
		"a new host":             {meta.Host{}, false},
		"a host without the key": {meta.Host{Disk: "a", Fingerprint: Listing{Own: true}.Fingerprint()}, false},
		"a voter":                {meta.Host{Disk: "a", Fingerprint: Listing{MayHoldAuthority: true}.Fingerprint()}, true},
		"a host of release 0.5":  {meta.Host{Disk: "a", Fingerprint: meta.Fingerprint{7}}, true},
	} {
		after := meta.Host{Disk: "a", Fingerprint: Admitted(c.before, authority.KeyID{1})}
		if MayHoldAuthority(after) != c.holds || !HasKey(after, authority.KeyID{1}) || HasKey(after, authority.KeyID{2}) {
			t.Errorf("%s is listed as %x", name, after.Fingerprint)
		}
	}
}
