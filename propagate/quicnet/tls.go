package quicnet

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/quic-go/quic-go"

	"scstore"
	"scstore/propagate/quicnet/authority"
)

// The ALPN protocols.
const (
	protocolPeer   = "scstore/1"
	protocolJoin   = "scstore-join/1"
	protocolNotice = "scstore-notice/1"
)

// serverName is sent in place of a name. Peers are identified by disk id, which stays
// private until the handshake is encrypted.
const serverName = "scstore"

// baseTLS is the common configuration: TLS 1.3, with a full handshake each time, so that
// every certificate is checked.
func baseTLS(protocol string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, ServerName: serverName, SessionTicketsDisabled: true,
	}
}

// serverTLS accepts peers, which prove their identity, and two kinds of hosts that cannot:
// those that want to join, and those of other clusters with a notice. These get no further
// than that.
func (n *Net) serverTLS() *tls.Config {
	config := baseTLS(protocolPeer)
	config.GetCertificate = n.certificate
	config.ClientAuth = tls.RequireAnyClientCert
	config.GetConfigForClient = func(client *tls.ClientHelloInfo) (*tls.Config, error) {
		for _, open := range []string{protocolJoin, protocolNotice} {
			if slices.Equal(client.SupportedProtos, []string{open}) {
				config := baseTLS(open)
				config.GetCertificate = n.certificate
				return config, nil
			}
		}
		addr := client.Conn.RemoteAddr()
		peer := baseTLS(protocolPeer)
		peer.GetCertificate = n.certificate
		peer.ClientAuth = tls.RequireAnyClientCert
		peer.VerifyConnection = func(state tls.ConnectionState) error {
			_, err := n.identify(state) // A key that is not listed is refused after the hello, where the reason can be told.
			if err != nil && heard(client.Context()) {
				n.admission.refused(addr, refuse(reasonCertificate, err))
			}
			return err
		}
		return peer, nil
	}
	return config
}

// certificate returns this host's current certificate to the TLS library.
func (n *Net) certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return n.o.Keys.Certificate(), nil
}

// clientTLS connects only to the host with this disk id. VerifyConnection does all the
// checks, because names and public authorities have no meaning here.
func (n *Net) clientTLS(disk scstore.StoreID) *tls.Config {
	config := baseTLS(protocolPeer)
	config.InsecureSkipVerify = true // VerifyConnection checks more than the name
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return n.o.Keys.Certificate(), nil }
	config.VerifyConnection = func(state tls.ConnectionState) error {
		c, err := n.identify(state)
		if err != nil {
			return n.foreign(c.cert, err)
		}
		if c.Disk != disk {
			return refuse(reasonIdentity,
				fmt.Errorf("dialed disk %s, but %s with disk %s answers: %w", disk, c.Host, c.Disk, scstore.ErrInvalid))
		}
		return n.checkStanding(c)
	}
	return config
}

// credential holds the certificate that a peer has presented in a TLS handshake, its identity, and the standing of its key.
type credential struct {
	authority.Identity
	cert     *x509.Certificate
	standing Standing
}

// identify accepts a listed key, or a certificate of this host's authority at any time. That admits nobody yet: checkStanding
// follows, and timely once the difference between the clocks is known. The result has the certificate also after an error.
func (n *Net) identify(state tls.ConnectionState) (c credential, err error) {
	if len(state.PeerCertificates) == 0 {
		return c, fmt.Errorf("no certificate: %w", scstore.ErrInvalid)
	}
	c.cert = state.PeerCertificates[0]
	if c.Identity, err = authority.Claimed(c.cert); err == nil && c.Cluster == n.o.Keys.Identity().Cluster {
		c.standing = n.o.Standing(c.Identity, authority.Lineage(state.PeerCertificates))
	}
	if c.standing == KeyListed {
		return c, nil
	}
	c.Identity, err = n.o.Keys.Authority().Identify(c.cert.Raw)
	return c, err
}

// checkStanding refuses a peer that has only the authority's signature. Whoever has the disk of a former voter can make that.
func (n *Net) checkStanding(c credential) error {
	if c.standing != KeyUnlisted {
		return nil
	}
	err := fmt.Errorf("the key of %s is not in the list of hosts that %s has: %w", c.Host, n.o.Keys.Identity().Host, scstore.ErrInvalid)
	return refuse(reasonUnlisted, scstore.Hint(err, "if this lasts, join the host that was away again, "+
		"with its data directory and a new token"))
}

// quicConfig returns the configuration of an end. Only the dialing end keeps a connection
// alive.
func (n *Net) quicConfig(dialing bool) *quic.Config {
	c := &quic.Config{
		HandshakeIdleTimeout:           HandshakeTimeout,
		MaxIdleTimeout:                 IdleTimeout,
		InitialStreamReceiveWindow:     initialStreamWindowBytes,
		MaxStreamReceiveWindow:         MaxStreamWindowBytes,
		InitialConnectionReceiveWindow: initialConnWindowBytes,
		MaxConnectionReceiveWindow:     MaxConnWindowBytes,
		AllowConnectionWindowIncrease:  n.windows.allow,
		MaxIncomingStreams:             MaxStreamsPerConn,
		MaxIncomingUniStreams:          -1,
		EnableDatagrams:                true,
		InitialPacketSize:              shortestPacketBytes, // by default the library's first packets are too long for some paths
	}
	if dialing {
		c.KeepAlivePeriod = KeepAlive
	}
	return c
}
