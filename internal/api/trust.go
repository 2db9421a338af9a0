package api

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"

	"scstore"
)

// The files in the folder of a client's certificate, in PEM form. QEMU and libnbd use the same.
const (
	FileAuthority   = "ca-cert.pem"
	FileCertificate = "client-cert.pem"
	FileKey         = "client-key.pem"
)

// clusterScheme begins the URI in the certificate of a cluster's authority.
const clusterScheme = "scstore"

// Pin returns the address with the fingerprint of the authority that the host shows. Nothing
// proves that this is the right one: a person has to compare the fingerprint, or to trust the
// network once. An address that has an authority, or needs none, is returned unchanged.
// Errors: ErrUnreachable, ErrInvalid.
func (a Addr) Pin(ctx context.Context) (Addr, error) {
	if a.Scheme == "" || a.Authority != "" {
		return a, nil
	}
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, a.Network, a.Address)
	if err != nil {
		return a, fmt.Errorf("connect to %s: %v: %w", a, err, scstore.ErrUnreachable)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	secure := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, ServerName: a.host()}) // it only asks for the certificate
	if err := secure.HandshakeContext(ctx); err != nil {
		return a, fmt.Errorf("connect to %s: %v: %w", a, err, scstore.ErrUnreachable)
	}
	state := secure.ConnectionState()
	if a.verify(state, nil) == nil {
		return a, nil
	}
	last := state.PeerCertificates[len(state.PeerCertificates)-1]
	a.Authority = fingerprint(last)
	return a, a.check(state)
}

func fingerprint(cert *x509.Certificate) string {
	digest := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(digest[:])
}

// secure begins TLS on a connection to the host, as a client. If that fails, it closes the
// connection. Errors: ErrInvalid if the host's certificate, or what the address says about it,
// is not good.
func (a Addr) secure(ctx context.Context, conn net.Conn) (net.Conn, error) {
	// check does more than the library, which knows no authorities of clusters.
	config := &tls.Config{InsecureSkipVerify: true, VerifyConnection: a.check, ServerName: a.host()}
	if a.hasFolder() {
		own, err := tls.LoadX509KeyPair(filepath.Join(a.Authority, FileCertificate), filepath.Join(a.Authority, FileKey))
		if err != nil {
			return nil, errors.Join(fmt.Errorf("read the client's certificate: %v: %w", err, scstore.ErrInvalid), conn.Close())
		}
		config.Certificates = []tls.Certificate{own}
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secure, nil
}

// hasFolder reports whether the authority is given by the folder of a client's certificate.
func (a Addr) hasFolder() bool {
	info, err := os.Stat(a.Authority)
	return err == nil && info.IsDir()
}

// check verifies the certificate of the host.
func (a Addr) check(state tls.ConnectionState) error {
	var roots []*x509.Certificate
	switch {
	case a.Authority == "":
	case isFingerprint(a.Authority):
		for _, cert := range state.PeerCertificates {
			if fingerprint(cert) == a.Authority {
				roots = append(roots, cert)
			}
		}
		if roots == nil {
			return a.distrusted(errors.New("its authority is another one"))
		}
	default:
		path := a.Authority
		if a.hasFolder() {
			path = filepath.Join(path, FileAuthority)
		}
		var err error
		if roots, err = readCertificates(path); err != nil {
			return err
		}
	}
	if err := a.verify(state, roots); err != nil {
		return a.distrusted(err)
	}
	return nil
}

func (a Addr) distrusted(err error) error {
	return scstore.Hint(fmt.Errorf("the certificate of %s is not trusted: %v: %w", a.Place(), err, scstore.ErrInvalid),
		"add the fingerprint that scstore status shows on the host: https://HOST:PORT#FINGERPRINT")
}

// host returns the host's name or IP address.
func (a Addr) host() string {
	host, _, _ := net.SplitHostPort(a.Address) // ParseAddr has checked it
	return host
}

// verify verifies the certificate of the host by one of the roots; nil: those of the system.
// The authority of a cluster signs certificates of servers for its hosts only, so their names
// do not matter.
func (a Addr) verify(state tls.ConnectionState, roots []*x509.Certificate) error {
	o := x509.VerifyOptions{Intermediates: x509.NewCertPool(), DNSName: a.host()}
	for _, cert := range state.PeerCertificates[1:] {
		o.Intermediates.AddCert(cert)
	}
	if roots == nil {
		_, err := state.PeerCertificates[0].Verify(o)
		return err
	}
	var err error
	for _, root := range roots {
		by := o
		by.Roots = x509.NewCertPool()
		by.Roots.AddCert(root)
		if len(root.URIs) == 1 && root.URIs[0].Scheme == clusterScheme {
			by.DNSName = ""
		}
		if _, err = state.PeerCertificates[0].Verify(by); err == nil {
			return nil
		}
	}
	return err
}

// maxAuthoritiesBytes bounds a file of authorities. That of Debian's system has 220 KiB.
const maxAuthoritiesBytes = 4 << 20

// readCertificates reads a PEM file with at least one certificate. Errors: ErrInvalid.
func readCertificates(path string) (list []*x509.Certificate, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read the authority: %v: %w", err, scstore.ErrInvalid)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxAuthoritiesBytes))
	for err == nil {
		var block *pem.Block
		if block, text = pem.Decode(text); block == nil {
			break
		}
		var cert *x509.Certificate
		if cert, err = x509.ParseCertificate(block.Bytes); err == nil {
			list = append(list, cert)
		}
	}
	if err == nil && list == nil {
		err = errors.New("there is no certificate in it")
	}
	if err != nil {
		return nil, fmt.Errorf("read the authority %q: %v: %w", path, err, scstore.ErrInvalid)
	}
	return list, nil
}
