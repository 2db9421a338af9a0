package host

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/control"
	"scstore/propagate/quicnet/authority"
)

const (
	// MaxSecureConnections is how many clients of the API with TLS may be connected.
	MaxSecureConnections = 1024
	// renewPeriod is how often the certificate of the servers is checked.
	renewPeriod = time.Minute
	// firstCertificate is how long a start waits for it.
	firstCertificate = 5 * time.Second
	// maxServerNames bounds the names in it, which must fit into authority.MaxRequestBytes.
	maxServerNames = 64
)

// serverTLS returns how the listeners with TLS prove who they are, and how clients recognize the
// API there. Clients may show a certificate, which Known checks. Errors: ErrInvalid for the
// files of a certificate.
func (h *Host) serverTLS(ctx context.Context) (config *tls.Config, err error) {
	if h.apiTLS == nil && h.nbdTLS == nil && h.openStack == nil {
		return nil, nil
	}
	root, err := x509.ParseCertificate(h.cluster.Net().Authority().Certificate())
	if err != nil {
		return nil, fmt.Errorf("read the authority's certificate: %w", err)
	}
	config = &tls.Config{ClientAuth: tls.RequestClientCert, ClientCAs: x509.NewCertPool()}
	// Without this, browsers would ask people to choose among all their certificates. Only the name is sent, which a new authority keeps.
	config.ClientCAs.AddCert(root)
	if h.o.TLSCert != "" {
		own := &ownCertificate{cert: h.o.TLSCert, key: h.o.TLSKey, log: h.log}
		config.GetCertificate = own.get
		_, err = own.get(nil)
		return config, err
	}
	issued := &issuedCertificate{h: h}
	config.GetCertificate = issued.get
	ctx, cancel := context.WithTimeout(ctx, firstCertificate)
	defer cancel()
	issued.keep(ctx)
	h.loop.Add(control.NewQueue(control.Every("certificate", renewPeriod, func(ctx context.Context) error {
		issued.keep(ctx)
		return nil
	})))
	return config, nil
}

// pinnedAPI returns the address of the API with TLS, with the fingerprint of the authority that has issued its certificate.
func (h *Host) pinnedAPI() api.Addr {
	addr := h.o.apiTLS
	if addr.Address != "" && h.o.TLSCert == "" {
		addr.Authority = h.cluster.Net().Authority().Fingerprint().String()
	}
	return addr
}

// issuedCertificate is a certificate of the cluster's authority, which this host renews.
type issuedCertificate struct {
	h       *Host
	keeping sync.Mutex // held while keep runs
	names   []string   // for which it was issued; only keep uses them
	now     atomic.Pointer[tls.Certificate]
}

// get returns the certificate for a handshake. The first one after the authority was replaced waits for a new certificate.
func (c *issuedCertificate) get(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if cert := c.now.Load(); cert != nil && c.outdated(cert) {
		ctx, cancel := context.WithTimeout(hello.Context(), firstCertificate)
		defer cancel()
		c.keep(ctx)
	}
	if cert := c.now.Load(); cert != nil {
		return cert, nil
	}
	return nil, fmt.Errorf("this host has no certificate for clients yet: %w", scstore.ErrUnreachable)
}

// outdated reports whether a certificate is of a former authority.
func (c *issuedCertificate) outdated(cert *tls.Certificate) bool {
	return !bytes.Equal(cert.Certificate[1], c.h.cluster.Net().Authority().Certificate())
}

// keep renews the certificate at half of its life, when the host gets other addresses, and when the authority is replaced. If
// that fails, the old one stays in force.
func (c *issuedCertificate) keep(ctx context.Context) {
	c.keeping.Lock()
	defer c.keeping.Unlock()
	names := c.h.doorNames()
	old := c.now.Load()
	young := old != nil && wallclock.Now().Before(old.Leaf.NotAfter.Add(-authority.DefaultLifetime/2))
	if young && slices.Equal(names, c.names) && !c.outdated(old) {
		return
	}
	cert, err := c.h.issue(ctx, names)
	if err != nil {
		c.h.log.Warn("no new certificate for clients", "err", err)
		return
	}
	c.names = names
	c.now.Store(cert)
}

// issue returns a new certificate for the servers. Errors: ErrUnreachable.
func (h *Host) issue(ctx context.Context, names []string) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make a key: %w", err)
	}
	request, err := authority.RequestServer(key, names)
	if err != nil {
		return nil, err
	}
	issuer := h.cluster.Net().Authority() // If it is replaced meanwhile, the result is outdated, and is issued again.
	der, err := h.cluster.Net().Certify(ctx, request)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read the new certificate: %w", err)
	}
	// The authority's certificate follows, so that clients can pin its fingerprint.
	return &tls.Certificate{Certificate: [][]byte{der, issuer.Certificate()}, PrivateKey: key, Leaf: leaf}, nil
}

// doorNames returns the names and addresses under which clients may reach this host, sorted.
func (h *Host) doorNames() []string {
	log := h.cluster
	names := []string{"localhost", log.Host()}
	if name, err := os.Hostname(); err == nil {
		names = append(names, name)
	}
	given := []string{h.o.apiTLS.Address, h.o.nbdTLS.Address, h.o.openStack.Address}
	_ = h.cluster.View(meta.GroupNamespace, func(s *meta.State) { // without it the names above have to do
		if own, ok := s.Host(log.Disk()); ok {
			given = append(given, own.Addresses...)
		}
	})
	for _, address := range given {
		if host, _, err := net.SplitHostPort(address); err == nil {
			names = append(names, host)
		}
	}
	found, _ := net.InterfaceAddrs() // as above
	for _, address := range found {
		if ip, _, err := net.ParseCIDR(address.String()); err == nil && !ip.IsLinkLocalUnicast() {
			names = append(names, ip.String())
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" || strings.Contains(name, "%") })
	names = names[:min(len(names), maxServerNames)]
	slices.Sort(names)
	return slices.Compact(names)
}

// limited accepts a limited number of connections at the same time. Others wait in the
// backlog. So strangers cannot use up the files that the process may open.
type limited struct {
	net.Listener
	free chan struct{} // one token for each connection
}

// Accept waits for a connection.
func (l limited) Accept() (net.Conn, error) {
	l.free <- struct{}{}
	leave := sync.OnceFunc(func() { <-l.free })
	conn, err := l.Listener.Accept()
	if err != nil {
		leave()
		return nil, err
	}
	return &limitedConn{conn, leave}, nil
}

type limitedConn struct {
	net.Conn
	leave func()
}

// Close closes the connection.
func (c *limitedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}
