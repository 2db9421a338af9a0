package authority

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"scstore"
)

const (
	// AccountLifetime is that of an account's certificate. Programs with a disk read it once,
	// and need it whenever they connect again.
	AccountLifetime = MaxLifetime
	// MaxAccountBytes bounds the name of an account in a certificate.
	MaxAccountBytes = 255
)

// accountPath begins the path in the URI of an account, scstore://CLUSTER/account/NAME. A
// host's identity has its disk id there, so neither is taken for the other.
const accountPath = "/account/"

// RequestServer returns a request for the certificate with which a host serves clients over
// TLS. They reach it under these DNS names and IP addresses, at least one.
func RequestServer(key *ecdsa.PrivateKey, names []string) ([]byte, error) {
	template := &x509.CertificateRequest{}
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	return createRequest(template, key)
}

// RequestedAccount returns the account in a request for a client's certificate: its common
// name. Errors: ErrInvalid for another kind of request.
func RequestedAccount(request []byte) (string, error) {
	r, _, err := parseRequest(request)
	if err != nil {
		return "", err
	}
	name := r.Subject.CommonName
	if len(r.DNSNames)+len(r.IPAddresses) != 0 || name == "" || len(name) > MaxAccountBytes {
		return "", fmt.Errorf("certificate request without the name of an account: %w", scstore.ErrInvalid)
	}
	return name, nil
}

// Certify signs a certificate for what a request names: the servers of a host, or an account. No
// host accepts it as that of another host. Errors: as Issue.
func (a *Authority) Certify(request []byte, now time.Time) ([]byte, error) {
	if a.key == nil {
		return nil, errNoKey()
	}
	r, public, err := parseRequest(request)
	if err != nil {
		return nil, err
	}
	var template *x509.Certificate
	if len(r.DNSNames)+len(r.IPAddresses) != 0 {
		template, err = certificate(now, now.Add(DefaultLifetime), "scstore")
		if err == nil {
			template.DNSNames, template.IPAddresses = r.DNSNames, r.IPAddresses
			template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		}
	} else {
		template, err = a.accountCertificate(request, now)
	}
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, public, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign a certificate: %v: %w", err, scstore.ErrInvalid)
	}
	return der, nil
}

// CheckIssued returns an error unless the authority has signed a certificate. Errors: ErrInvalid; ErrBusy for another issuer.
func (a *Authority) CheckIssued(der []byte) error {
	cert, err := parseCertificate(der)
	if err != nil {
		return err
	}
	if cert.CheckSignatureFrom(a.cert) != nil {
		return fmt.Errorf("the certificate is of another authority, as happens while that is replaced: %w", scstore.ErrBusy)
	}
	return nil
}

// accountCertificate has no key usage: QEMU before 10.2 refuses one without key encipherment,
// which RFC 8813 forbids for these keys.
func (a *Authority) accountCertificate(request []byte, now time.Time) (*x509.Certificate, error) {
	account, err := RequestedAccount(request)
	if err != nil {
		return nil, err
	}
	template, err := certificate(now, now.Add(AccountLifetime), account,
		&url.URL{Scheme: identityScheme, Host: a.cluster.String(), Path: accountPath + account})
	if err == nil {
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	return template, err
}

// Account verifies a client's certificate at the time now and returns the account that it
// names. Whether the account exists is for others to say. Errors: ErrDenied.
func (a *Authority) Account(cert *x509.Certificate, now time.Time) (string, error) {
	if err := a.verify(cert, now, x509.ExtKeyUsageClientAuth); err != nil {
		if errors.As(err, new(x509.UnknownAuthorityError)) && bytes.Equal(cert.RawIssuer, a.cert.RawSubject) {
			err = errors.New("it is of an authority that the cluster has replaced")
		}
		err = fmt.Errorf("certificate of %q: %v: %w", cert.Subject.CommonName, err, scstore.ErrDenied)
		return "", scstore.Hint(err, "get a new certificate with scstore nbd certificate")
	}
	if !cert.IsCA && len(cert.URIs) == 1 && cert.URIs[0].Scheme == identityScheme && cert.URIs[0].Host == a.cluster.String() {
		if account, ok := strings.CutPrefix(cert.URIs[0].Path, accountPath); ok && account != "" {
			return account, nil
		}
	}
	return "", fmt.Errorf("certificate of %q names no account: %w", cert.Subject.CommonName, scstore.ErrDenied)
}

func createRequest(template *x509.CertificateRequest, key *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, template, key)
	if err != nil {
		return nil, fmt.Errorf("make a certificate request: %v: %w", err, scstore.ErrInvalid)
	}
	return der, nil
}

// RequestDoors is RequestServer.
//
// Deprecated: use RequestServer.
func RequestDoors(key *ecdsa.PrivateKey, names []string) ([]byte, error) {
	return RequestServer(key, names)
}
