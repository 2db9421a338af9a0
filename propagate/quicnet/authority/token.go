package authority

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"net"
	"strings"
	"time"

	"scstore"
)

// A token's text is TokenPrefix and then, in unpadded base64url, these
// bytes. Integers are big-endian.
//
//	 0   1  version: 1, or 2 after a recovery
//	 1  16  cluster id
//	17  32  SHA-256 digest of the authority's certificate
//	49  32  secret
//	81   8  time of expiry, seconds since 1970
//	89   1  number of addresses, 1 to MaxTokenAddresses
//	90      each address: 1 byte of length, then "host:port"
//	     8  in version 2: the cluster's incarnation, from 2
//	 n   4  CRC-32C of all before, so that a typing error is recognized
const (
	TokenPrefix       = "scstore-join-"
	MaxTokenAddresses = 16
	MaxTokenText      = 4 << 10 // bytes of the text
	maxAddressBytes   = 255     // enough for a DNS name and a port
	tokenVersion      = 1
	recoveredVersion  = 2
	tokenHeadBytes    = 90
	tokenSumBytes     = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// TokenID is what the cluster stores of a token: a one-way digest of its secret.
type TokenID [sha256.Size]byte

// String returns the id as hexadecimal digits.
func (t TokenID) String() string { return hex.EncodeToString(t[:]) }

// Token admits one new host. Anyone who has its text can join until it is used or expires.
// The text also says which authority to trust, so it must reach the new host in a way that
// nobody else can tamper with.
type Token struct {
	Cluster   scstore.ClusterID
	Authority Fingerprint
	Secret    [32]byte
	Expires   time.Time // whole seconds
	Addresses []string  // host:port of hosts that admit others, 1 to MaxTokenAddresses
	// Incarnation is that of a cluster that was recovered, else 0. Members of earlier ones join again.
	Incarnation uint64
}

// NewToken creates a random token. Errors: ErrInvalid.
func NewToken(a *Authority, expires time.Time, addresses []string) (Token, error) {
	t := Token{Cluster: a.Cluster(), Authority: a.Fingerprint(), Expires: expires.Truncate(time.Second).UTC(), Addresses: addresses}
	if _, err := rand.Read(t.Secret[:]); err != nil {
		return Token{}, fmt.Errorf("draw a secret: %w", err)
	}
	if err := t.validate(); err != nil {
		return Token{}, err
	}
	return t, nil
}

// SecretID returns the id of the token with this secret.
func SecretID(secret [32]byte) TokenID {
	return sha256.Sum256(append([]byte("scstore join token\x00"), secret[:]...))
}

// ID returns the id under which the cluster stores the token.
func (t Token) ID() TokenID { return SecretID(t.Secret) }

// String describes the token without its secret.
func (t Token) String() string {
	return fmt.Sprintf("token %.8s of cluster %s, valid until %s", t.ID(), t.Cluster, t.Expires.UTC().Format(time.RFC3339))
}

// GoString is String, so that no format verb prints the secret.
func (t Token) GoString() string { return t.String() }

// Encode returns the token, including its secret, as one printable word.
func (t Token) Encode() string {
	b := make([]byte, 0, 256)
	b = append(b, tokenVersion)
	b = append(b, t.Cluster[:]...)
	b = append(b, t.Authority[:]...)
	b = append(b, t.Secret[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(t.Expires.Unix()))
	b = append(b, byte(len(t.Addresses)))
	for _, address := range t.Addresses {
		b = append(append(b, byte(len(address))), address...)
	}
	if t.Incarnation > 1 {
		b[0] = recoveredVersion
		b = binary.BigEndian.AppendUint64(b, t.Incarnation)
	}
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	return TokenPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// ParseToken parses the text of Encode and ignores surrounding blanks. It does not check
// the expiry. Errors: ErrInvalid; ErrVersion.
func ParseToken(text string) (Token, error) {
	malformed := scstore.Hint(fmt.Errorf("the token is incomplete or mistyped: %w", scstore.ErrInvalid), "copy the whole token that `scstore host token` printed")
	text = strings.TrimSpace(text)
	body, ok := strings.CutPrefix(text, TokenPrefix)
	if !ok || len(text) > MaxTokenText {
		return Token{}, malformed
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(body)
	if err != nil || strings.ContainsAny(body, "\r\n") || len(b) < tokenHeadBytes+tokenSumBytes {
		return Token{}, malformed
	}
	sum := binary.BigEndian.Uint32(b[len(b)-tokenSumBytes:])
	if b = b[:len(b)-tokenSumBytes]; crc32.Checksum(b, castagnoli) != sum {
		return Token{}, malformed
	}
	if b[0] != tokenVersion && b[0] != recoveredVersion {
		return Token{}, fmt.Errorf("token of version %d, want up to %d: %w", b[0], recoveredVersion, scstore.ErrVersion)
	}
	t := Token{
		Cluster: scstore.ClusterID(b[1:17]), Authority: Fingerprint(b[17:49]), Secret: [32]byte(b[49:81]),
		Expires: time.Unix(int64(binary.BigEndian.Uint64(b[81:89])), 0).UTC(),
	}
	count, rest := int(b[89]), b[tokenHeadBytes:]
	for range count {
		if len(rest) == 0 || len(rest) <= int(rest[0]) {
			return Token{}, malformed
		}
		var address []byte
		address, rest = rest[1:1+int(rest[0])], rest[1+int(rest[0]):]
		t.Addresses = append(t.Addresses, string(bytes.Clone(address)))
	}
	if b[0] == recoveredVersion && len(rest) == 8 {
		t.Incarnation, rest = binary.BigEndian.Uint64(rest), nil
	}
	if len(rest) != 0 || (b[0] == recoveredVersion) != (t.Incarnation > 1) || t.validate() != nil {
		return Token{}, malformed
	}
	return t, nil
}

func (t Token) validate() error {
	if t.Cluster == (scstore.ClusterID{}) || t.Secret == ([32]byte{}) || t.Authority == (Fingerprint{}) {
		return fmt.Errorf("token without cluster, authority or secret: %w", scstore.ErrInvalid)
	}
	if n := len(t.Addresses); n == 0 || n > MaxTokenAddresses {
		return fmt.Errorf("token with %d addresses, want 1 to %d: %w", n, MaxTokenAddresses, scstore.ErrInvalid)
	}
	for _, address := range t.Addresses {
		host, port, err := net.SplitHostPort(address)
		if err != nil || host == "" || port == "" || len(address) > maxAddressBytes {
			return fmt.Errorf("address %.80q: want host:port: %w", address, scstore.ErrInvalid)
		}
	}
	return nil
}
