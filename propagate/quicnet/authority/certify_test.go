package authority

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"strings"
	"testing"
	"time"

	"scstore"
)

// requestFor returns a request for the servers of a host, or for an account.
func requestFor(t *testing.T, account string, names ...string) []byte {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	if len(names) > 0 {
		der, err := RequestServer(key, names)
		if err != nil {
			t.Fatal(err)
		}
		return der
	}
	der, err := createRequest(&x509.CertificateRequest{Subject: pkix.Name{CommonName: account}}, key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}

// certify returns the certificate for a request.
func certify(t *testing.T, a *Authority, request []byte, now time.Time) *x509.Certificate {
	t.Helper()
	der, err := a.Certify(request, now)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

func TestCertify_AccountsAndServersAndHostsAreNotMistakenForEachOther(t *testing.T) {
	a, err := New(testCluster, testNow)
	if err != nil {
		t.Fatal(err)
	}
	stranger, err := New(testCluster, testNow)
	if err != nil {
		t.Fatal(err)
	}
	der, err := a.Issue(request(t), testIdentity(1), testNow, DefaultLifetime)
	if err != nil {
		t.Fatal(err)
	}
	host, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"bob", "bob@example.com", "jörg müller", "a/b%2F?#", strings.Repeat("x", MaxAccountBytes)} {
		cert := certify(t, a, requestFor(t, name), testNow)
		if got, err := a.Account(cert, testNow); err != nil || got != name {
			t.Errorf("account %q: got %q, %v", name, got, err)
		}
		if id, err := a.Verify(cert.Raw, testNow); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("account %q is taken for host %v, %v", name, id, err)
		}
		if _, err := a.Account(cert, testNow.Add(AccountLifetime+time.Second)); !errors.Is(err, scstore.ErrDenied) {
			t.Errorf("account %q after its end: %v", name, err)
		}
		if _, err := stranger.Account(cert, testNow); !errors.Is(err, scstore.ErrDenied) {
			t.Errorf("account %q elsewhere: %v", name, err)
		}
	}
	door := certify(t, a, requestFor(t, "", "ams1", "192.0.2.1", "::1"), testNow)
	for name, good := range map[string]bool{"ams1": true, "192.0.2.1": true, "::1": true, "ams2": false, "192.0.2.2": false} {
		if err := door.VerifyHostname(name); (err == nil) != good {
			t.Errorf("front end as %s: %v", name, err)
		}
	}
	if id, err := a.Verify(door.Raw, testNow); err == nil {
		t.Errorf("a front end is taken for host %v", id)
	}
	for name, cert := range map[string]*x509.Certificate{"door": door, "host": host, "authority": a.cert} {
		if got, err := a.Account(cert, testNow); !errors.Is(err, scstore.ErrDenied) {
			t.Errorf("the %s is taken for account %q, %v", name, got, err)
		}
	}
}

func TestRequestedAccount_RefusesOtherRequests(t *testing.T) {
	for name, der := range map[string][]byte{
		"no name": requestFor(t, ""), "a long one": requestFor(t, strings.Repeat("x", MaxAccountBytes+1)), "a front end": requestFor(t, "", "ams1"), "no request": []byte("x"),
	} {
		if got, err := RequestedAccount(der); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
