package authority

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"time"
)

// MaxPredecessors is how many of its earlier keys a host proves to have had.
const MaxPredecessors = 3

// successorPrefix begins the common name of a succession. A succession is a self-signed certificate of a host's previous key that names
// the next key. It lets peers that know only the previous key authenticate the host.
const successorPrefix = "succeeded by "

// KeyID is the SHA-256 digest of a public key. RequestID returns the same for a request.
type KeyID [sha256.Size]byte

// KeyOf returns the id of the key in a certificate.
func KeyOf(cert *x509.Certificate) KeyID { return sha256.Sum256(cert.RawSubjectPublicKeyInfo) }

// Lineage returns the key of the first certificate in a host's TLS chain, and then the earlier keys that have named it as their
// successor, the newest first. It ignores all other certificates, and does not check who has signed the first one.
func Lineage(chain []*x509.Certificate) []KeyID {
	keys := []KeyID{KeyOf(chain[0])}
	for _, cert := range successions(keys[0], chain[1:]) {
		keys = append(keys, KeyOf(cert))
	}
	return keys
}

// successions returns those of the certificates that lead to a key, the newest first.
func successions(key KeyID, certs []*x509.Certificate) (found []*x509.Certificate) {
	const others = 1 // The authority's certificate, or a succession whose renewal a crash has interrupted.
	for _, cert := range certs[:min(len(certs), MaxPredecessors+others)] {
		if cert.Subject.CommonName != successorName(key) || len(found) == MaxPredecessors {
			continue
		}
		if cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) != nil {
			continue
		}
		found = append(found, cert)
		key = KeyOf(cert)
	}
	return found
}

func successorName(key KeyID) string { return successorPrefix + hex.EncodeToString(key[:]) }

// newSuccession lets a key name its successor. Nobody checks the times in the result.
func newSuccession(old *ecdsa.PrivateKey, next KeyID, now time.Time) (*x509.Certificate, error) {
	template, err := certificate(now, now, successorName(next))
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, old.Public(), old)
	if err != nil {
		return nil, fmt.Errorf("sign the host's next key: %w", err)
	}
	return parseCertificate(der)
}
