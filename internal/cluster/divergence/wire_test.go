package divergence

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus"
)

func TestParseRequest_RefusesWhatIsNoRequest(t *testing.T) {
	fingerprints := []consensus.Fingerprint{{Index: 9, Digest: 1}, {Index: 4, Digest: 2}}
	good := encodeRequest(3, fingerprints)
	if g, got, err := parseRequest(good); err != nil || g != 3 || !slices.Equal(got, fingerprints) {
		t.Errorf("got %d, %v, %v", g, got, err)
	}
	for what, b := range map[string][]byte{
		"empty": nil, "no fingerprint": good[:8], "cut": good[:len(good)-1],
		"rising":    encodeRequest(3, []consensus.Fingerprint{{Index: 4}, {Index: 9}}),
		"index 0":   encodeRequest(3, []consensus.Fingerprint{{}}),
		"too many":  encodeRequest(3, make([]consensus.Fingerprint, consensus.MaxAsked+1)),
		"one twice": encodeRequest(3, []consensus.Fingerprint{{Index: 4}, {Index: 4}}),
	} {
		_, _, err := parseRequest(b)
		wantErr(t, what, err, scstore.ErrInvalid)
	}
}

func FuzzParseRequest(f *testing.F) {
	f.Add(encodeRequest(3, []consensus.Fingerprint{{Index: 9, Digest: 1}, {Index: 4, Digest: 2}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		g, fingerprints, err := parseRequest(b)
		if err == nil && !bytes.Equal(encodeRequest(g, fingerprints), b) {
			t.Fatal("another encoding")
		}
	})
}

func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}
