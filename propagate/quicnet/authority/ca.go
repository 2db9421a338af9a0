package authority

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"strings"
	"time"

	"scstore"
)

// Times of certificates.
const (
	DefaultLifetime = 30 * 24 * time.Hour       // of a host's certificate
	MinLifetime     = 10 * time.Minute          // with a shorter one, a renewal may come too late
	MaxLifetime     = 366 * 24 * time.Hour      // of a host's certificate
	Backdate        = 24 * time.Hour            // a certificate begins this long before it is issued, because clocks differ
	caLifetime      = 25 * 365 * 24 * time.Hour // of the authority's own
)

// Limits of parsed input, in bytes.
const (
	MaxCertificateBytes = 4 << 10
	MaxRequestBytes     = 4 << 10
)

// Fingerprint is the SHA-256 digest of an authority's certificate.
type Fingerprint [sha256.Size]byte

// String returns the fingerprint as hexadecimal digits.
func (f Fingerprint) String() string { return hex.EncodeToString(f[:]) }

// Authority is a cluster's certificate authority: its certificate and, on hosts that may
// admit others, its key. Authorities are immutable.
type Authority struct {
	cluster scstore.ClusterID
	cert    *x509.Certificate
	key     *ecdsa.PrivateKey // nil if this host does not have it
}

// New creates the authority of a new cluster, with its key. All keys are ECDSA on P-256.
// Errors: ErrInvalid.
func New(cluster scstore.ClusterID, now time.Time) (*Authority, error) {
	if cluster == (scstore.ClusterID{}) {
		return nil, fmt.Errorf("make an authority: cluster id is zero: %w", scstore.ErrInvalid)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make an authority: %w", err)
	}
	name, err := uri(clusterURI(cluster))
	if err != nil {
		return nil, err
	}
	template, err := certificate(now, now.Add(caLifetime), "scstore cluster "+cluster.String(), name)
	if err != nil {
		return nil, err
	}
	template.IsCA, template.MaxPathLenZero = true, true
	template.KeyUsage = x509.KeyUsageCertSign
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("make an authority: %w", err)
	}
	a, err := Parse(der)
	if err != nil {
		return nil, err
	}
	return a.WithKey(key)
}

// Parse parses an authority's certificate; the result has no key. Errors: ErrInvalid.
func Parse(der []byte) (*Authority, error) {
	cert, err := parseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read the authority's certificate: %w", err)
	}
	malformed := fmt.Errorf("not the certificate of a cluster's authority: %w", scstore.ErrInvalid)
	if !cert.IsCA || !cert.BasicConstraintsValid || cert.KeyUsage != x509.KeyUsageCertSign || len(cert.URIs) != 1 {
		return nil, malformed
	}
	if err := cert.CheckSignatureFrom(cert); err != nil {
		return nil, fmt.Errorf("authority is not signed by itself: %w", scstore.ErrInvalid)
	}
	text, ok := strings.CutPrefix(cert.URIs[0].String(), identityScheme+"://")
	a := &Authority{cert: cert}
	if !ok || !parseHex(a.cluster[:], text) || a.cluster == (scstore.ClusterID{}) {
		return nil, malformed
	}
	return a, nil
}

// WithKey returns the authority with its key. Errors: ErrInvalid if the key belongs to
// another authority.
func (a *Authority) WithKey(key *ecdsa.PrivateKey) (*Authority, error) {
	if public, ok := a.cert.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(key.Public()) {
		return nil, fmt.Errorf("the key is not the authority's: %w", scstore.ErrInvalid)
	}
	return &Authority{cluster: a.cluster, cert: a.cert, key: key}, nil
}

// Cluster returns the authority's cluster.
func (a *Authority) Cluster() scstore.ClusterID { return a.cluster }

// HoldsKey reports whether this host can issue certificates.
func (a *Authority) HoldsKey() bool { return a.key != nil }

// Certificate returns the authority's certificate in DER form. Do not modify it.
func (a *Authority) Certificate() []byte { return a.cert.Raw }

// Fingerprint returns the digest that tokens carry.
func (a *Authority) Fingerprint() Fingerprint { return sha256.Sum256(a.cert.Raw) }

// Key returns the key in PKCS 8 form. Errors: ErrNotFound if this host does not have it.
func (a *Authority) Key() ([]byte, error) {
	if a.key == nil {
		return nil, errNoKey()
	}
	return x509.MarshalPKCS8PrivateKey(a.key)
}

// errNoKey is the error of a host that cannot sign.
func errNoKey() error {
	return scstore.Hint(fmt.Errorf("this host does not hold the certificate authority's key: %w", scstore.ErrNotFound), "run the command on a voting host; scstore site ls lists the voters")
}

// Issue signs a certificate for the identity over the request's key. It is valid from now
// minus Backdate until now plus lifetime. Issue uses only the key of the request and
// ignores what it claims. Errors: ErrInvalid; ErrNotFound if this host does not have the
// authority's key.
func (a *Authority) Issue(request []byte, id Identity, now time.Time, lifetime time.Duration) ([]byte, error) {
	if a.key == nil {
		return nil, errNoKey()
	}
	if id.Cluster != a.cluster {
		return nil, fmt.Errorf("issue for %q: it is of cluster %s, not %s: %w", id.Host, id.Cluster, a.cluster, scstore.ErrInvalid)
	}
	if err := id.Validate(); err != nil {
		return nil, err
	}
	if lifetime < MinLifetime || lifetime > MaxLifetime {
		return nil, fmt.Errorf("lifetime %v, want %v to %v: %w", lifetime, MinLifetime, MaxLifetime, scstore.ErrInvalid)
	}
	public, err := ParseRequest(request)
	if err != nil {
		return nil, err
	}
	name, err := uri(id.String())
	if err != nil {
		return nil, err
	}
	end := now.Add(lifetime)
	if end.After(a.cert.NotAfter) {
		end = a.cert.NotAfter
	}
	template, err := certificate(now, end, id.Host, name)
	if err != nil {
		return nil, err
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, public, a.key)
	if err != nil {
		return nil, fmt.Errorf("issue for %q: %w", id.Host, err)
	}
	if got, err := a.Verify(der, now); err != nil || got != id {
		return nil, fmt.Errorf("issue for %q: the certificate reads %q, %v: %w", id.Host, got, err, scstore.ErrInvalid)
	}
	return der, nil
}

// Verify checks a host's certificate against the authority at the time now and returns the
// identity in it. Errors: ErrInvalid; errors.As finds the x509 error if there is one.
func (a *Authority) Verify(der []byte, now time.Time) (Identity, error) {
	cert, err := parseCertificate(der)
	if err != nil {
		return Identity{}, err
	}
	if err := a.verify(cert, now, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth); err != nil {
		wrapped := fmt.Errorf("verify a certificate: %w: %w", err, scstore.ErrInvalid)
		if untimely := (x509.CertificateInvalidError{}); errors.As(err, &untimely) && untimely.Reason == x509.Expired {
			return Identity{}, scstore.Hint(wrapped, "compare the clocks of the two hosts; if a host's certificate expired while it was off, it must join again with a new token")
		}
		return Identity{}, wrapped
	}
	if cert.IsCA || len(cert.URIs) != 1 || len(cert.DNSNames)+len(cert.IPAddresses)+len(cert.EmailAddresses) != 0 {
		return Identity{}, fmt.Errorf("certificate %q is not a host's: %w", cert.Subject.CommonName, scstore.ErrInvalid)
	}
	id, err := ParseIdentity(cert.URIs[0].String())
	if err != nil {
		return Identity{}, err
	}
	if id.Cluster != a.cluster {
		return Identity{}, fmt.Errorf("certificate of %q is of cluster %s, not %s: %w", id.Host, id.Cluster, a.cluster, scstore.ErrInvalid)
	}
	return id, nil
}

// verify checks that the authority has signed a certificate for one of these uses, and that
// it is valid at the time now. The error is the library's.
func (a *Authority) verify(cert *x509.Certificate, now time.Time, uses ...x509.ExtKeyUsage) error {
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	if now.Before(a.cert.NotBefore) && !cert.NotBefore.After(now) { // the clock was ahead on the host that created the authority
		now = a.cert.NotBefore
	}
	_, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, KeyUsages: uses})
	return err
}

// Identify is Verify for callers that check the time themselves: it accepts a certificate
// that has expired or is not yet valid. Errors: as Verify.
func (a *Authority) Identify(der []byte) (Identity, error) {
	cert, err := parseCertificate(der)
	if err != nil {
		return Identity{}, err
	}
	return a.Verify(der, cert.NotAfter)
}

// Claimed returns the identity in a certificate without checking the signature: it proves
// nothing. Errors: ErrInvalid.
func Claimed(cert *x509.Certificate) (Identity, error) {
	if len(cert.URIs) != 1 {
		return Identity{}, fmt.Errorf("certificate %q is not a host's: %w", cert.Subject.CommonName, scstore.ErrInvalid)
	}
	return ParseIdentity(cert.URIs[0].String())
}

// ParseRequest parses a certificate request, checks that the requester has the private key,
// and returns the public key. Errors: ErrInvalid.
func ParseRequest(der []byte) (*ecdsa.PublicKey, error) {
	_, public, err := parseRequest(der)
	return public, err
}

func parseRequest(der []byte) (*x509.CertificateRequest, *ecdsa.PublicKey, error) {
	if len(der) > MaxRequestBytes {
		return nil, nil, fmt.Errorf("certificate request of %d bytes, more than %d: %w", len(der), MaxRequestBytes, scstore.ErrInvalid)
	}
	request, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, nil, fmt.Errorf("read a certificate request: %v: %w", err, scstore.ErrInvalid)
	}
	if err := request.CheckSignature(); err != nil {
		return nil, nil, fmt.Errorf("check a certificate request: %v: %w", err, scstore.ErrInvalid)
	}
	public, ok := request.PublicKey.(*ecdsa.PublicKey)
	if !ok || public.Curve != elliptic.P256() {
		return nil, nil, fmt.Errorf("certificate request without a P-256 key: %w", scstore.ErrInvalid)
	}
	return request, public, nil
}

// newRequest returns a certificate request for the key.
func newRequest(key *ecdsa.PrivateKey) ([]byte, error) {
	return createRequest(&x509.CertificateRequest{}, key)
}

// certificate returns the fields that all certificates here share.
func certificate(now, end time.Time, name string, ids ...*url.URL) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("draw a serial number: %w", err)
	}
	return &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: name}, URIs: ids,
		NotBefore: now.Add(-Backdate), NotAfter: end, BasicConstraintsValid: true,
	}, nil
}

func clusterURI(cluster scstore.ClusterID) string { return identityScheme + "://" + cluster.String() }

func parseCertificate(der []byte) (*x509.Certificate, error) {
	if len(der) > MaxCertificateBytes {
		return nil, fmt.Errorf("certificate of %d bytes, more than %d: %w", len(der), MaxCertificateBytes, scstore.ErrInvalid)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read a certificate: %v: %w", err, scstore.ErrInvalid)
	}
	return cert, nil
}
