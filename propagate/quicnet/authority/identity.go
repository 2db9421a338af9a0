package authority

import (
	"encoding/hex"
	"fmt"
	"net/url"
	"strings"

	"scstore"
)

// MaxHostBytes bounds a host's name, in bytes.
const MaxHostBytes = 64

// identityScheme begins the URI of an identity and of an authority.
const identityScheme = "scstore"

// Identity is the content of a host's certificate, and names a peer.
type Identity struct {
	Cluster scstore.ClusterID
	Disk    scstore.StoreID // identifies the host's disk; a new disk is a new identity
	Host    string          // for people; the cluster keeps it unique
}

// String returns the identity as the URI in a certificate: scstore://CLUSTER/DISK/HOST,
// with both ids in lower-case hexadecimal.
func (i Identity) String() string {
	return identityScheme + "://" + i.Cluster.String() + "/" + i.Disk.String() + "/" + i.Host
}

// Validate checks that the identity fits into a certificate: no id is zero, and the host's
// name has 1 to MaxHostBytes letters, digits, '.', '-' and '_', beginning with a letter or
// digit. Errors: ErrInvalid.
func (i Identity) Validate() error {
	if i.Cluster == (scstore.ClusterID{}) {
		return fmt.Errorf("identity %q: cluster id is zero: %w", i.Host, scstore.ErrInvalid)
	}
	if i.Disk == (scstore.StoreID{}) {
		return fmt.Errorf("identity %q: disk id is zero: %w", i.Host, scstore.ErrInvalid)
	}
	if i.Host == "" || len(i.Host) > MaxHostBytes {
		return fmt.Errorf("host name of %d bytes, want 1 to %d: %w", len(i.Host), MaxHostBytes, scstore.ErrInvalid)
	}
	for at, c := range []byte(i.Host) {
		alphanumeric := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if !alphanumeric && (at == 0 || c != '.' && c != '-' && c != '_') {
			return scstore.Hint(fmt.Errorf("host name %q: character %d is not allowed: %w", i.Host, at+1, scstore.ErrInvalid),
				"use letters, digits, '.', '-' and '_', beginning with a letter or digit")
		}
	}
	return nil
}

// ParseIdentity parses the text of Identity.String. Errors: ErrInvalid.
func ParseIdentity(text string) (Identity, error) {
	malformed := fmt.Errorf("identity %.160q: want %s://CLUSTER/DISK/HOST: %w", text, identityScheme, scstore.ErrInvalid)
	rest, ok := strings.CutPrefix(text, identityScheme+"://")
	if !ok {
		return Identity{}, malformed
	}
	parts := strings.Split(rest, "/")
	if len(parts) != 3 {
		return Identity{}, malformed
	}
	i := Identity{Host: parts[2]}
	if !parseHex(i.Cluster[:], parts[0]) || !parseHex(i.Disk[:], parts[1]) {
		return Identity{}, malformed
	}
	if err := i.Validate(); err != nil {
		return Identity{}, err
	}
	return i, nil
}

// parseHex decodes exactly len(dst) bytes from lower-case digits.
func parseHex(dst []byte, text string) bool {
	if len(text) != hex.EncodedLen(len(dst)) || text != strings.ToLower(text) {
		return false
	}
	_, err := hex.Decode(dst, []byte(text))
	return err == nil
}

// uri returns the text as a URL for a certificate. The text comes from this package, so it
// always parses.
func uri(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("write %q into a certificate: %w", text, err)
	}
	return u, nil
}
