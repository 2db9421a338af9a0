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
			return a.distrusted(errOtherAuthority, state)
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
		return a.distrusted(err, state)
	}
	return nil
}

// distrusted explains why a host's certificate is refused. It never prints the fingerprint that the host shows: an impostor's would
// be copied as readily.
func (a Addr) distrusted(why error, state tls.ConnectionState) error {
	refusal := func(why error) error {
		return fmt.Errorf("the certificate of %s is not trusted: %v: %w", a.Place(), why, scstore.ErrInvalid)
	}
	shown := state.PeerCertificates[len(state.PeerCertificates)-1]
	foreign := errors.Is(why, errOtherAuthority) || errors.As(why, new(x509.UnknownAuthorityError))
	switch {
	case a.Authority == "" || !foreign || !isOfCluster(shown):
		return scstore.Hint(refusal(why), "add the fingerprint that scstore status shows on the host: https://HOST:PORT#FINGERPRINT")
	case a.hasFolder():
		return scstore.Hint(refusal(errOtherAuthority), "if the cluster's authority was replaced, get a new certificate with "+
			"scstore nbd certificate USER DIR")
	}
	return scstore.Hint(refusal(errOtherAuthority), "if the cluster's authority was replaced, get the new fingerprint that scstore status "+
		"shows on a host, and use it: scstore login https://HOST:PORT#FINGERPRINT")
}

var errOtherAuthority = errors.New("its authority is another one")

// isOfCluster reports whether a certificate says that it is a cluster's authority.
func isOfCluster(cert *x509.Certificate) bool {
	return len(cert.URIs) == 1 && cert.URIs[0].Scheme == clusterScheme
}

// SameCluster reports whether two authorities in PEM form are of one cluster.
func SameCluster(a, b []byte) bool {
	cluster := func(text []byte) string {
		block, _ := pem.Decode(text)
		if block == nil {
			return ""
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil || !isOfCluster(cert) {
			return ""
		}
		return cert.URIs[0].Host
	}
	return cluster(a) != "" && cluster(a) == cluster(b)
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
		if isOfCluster(root) {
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
