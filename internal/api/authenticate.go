package api

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"path"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api/caller"
)

// Authenticator decides who may enter over the network.
type Authenticator interface {
	// Known returns the context for a client with TLS: that of the account (internal/api/caller) of its
	// token, or else of its certificate. The context ends soon after the account loses a right.
	// Errors: ErrDenied.
	Known(ctx context.Context, client *tls.ConnectionState, token string) (context.Context, error)
	// Certify signs a client's certificate for an account. Errors: ErrNotFound, ErrInvalid, ErrUnreachable.
	Certify(ctx context.Context, account string, req NewCertificate) (Certificate, error)
}

// NewCertificate asks for a client's certificate.
type NewCertificate struct {
	Request  []byte `json:"request"`            // PKCS 10 in DER form, with a P-256 key; its common name is the account
	Password string `json:"password,omitempty"` // as in NewUserToken
}

// Certificate proves that a client belongs to an account.
type Certificate struct {
	ID          string    `json:"id"` // as in UserToken
	Account     string    `json:"account"`
	Certificate string    `json:"certificate"` // PEM
	Authority   string    `json:"authority"`   // of the cluster, PEM
	ExpiresAt   time.Time `json:"expires_at"`
}

// Certify creates a key and has the host sign its certificate for an account. It returns the
// key in PEM form, too.
func (c *Client) Certify(ctx context.Context, account string) (cert Certificate, key []byte, err error) {
	return c.CertifyWith(ctx, account, "")
}

// CertifyWith is Certify with the password of NewCertificate.
func (c *Client) CertifyWith(ctx context.Context, account, password string) (cert Certificate, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return cert, nil, fmt.Errorf("make a key: %w", err)
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: account}}, private)
	if err != nil {
		return cert, nil, fmt.Errorf("make a certificate request for %q: %v: %w", account, err, scstore.ErrInvalid)
	}
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return cert, nil, fmt.Errorf("encode a key: %w", err)
	}
	cert, err = c.Calls.Certify(ctx, account, NewCertificate{Request: request, Password: password})
	return cert, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

// connContext marks the requests of a connection with the host, or the local user, that has opened it.
func (s *Server) connContext(ctx context.Context, c net.Conn) context.Context {
	if peer, ok := c.(interface{ Host() scstore.StoreID }); ok {
		return caller.Via(ctx, peer.Host())
	}
	if user := localUser(c); user != "" {
		return caller.With(ctx, user+"@"+path.Base(s.jobs.host))
	}
	return caller.With(ctx, c.RemoteAddr().String())
}

// identify returns the context of a request with its caller. Errors: ErrDenied.
func (s *Server) identify(r *http.Request, rule Rule) (context.Context, error) {
	ctx := r.Context()
	switch _, host := caller.Host(ctx); {
	case host:
		return caller.With(ctx, r.Header.Get(callerHeader)), nil
	case r.TLS == nil: // the mode of the socket admits the client, or --insecure
		return ctx, nil
	case rule.In == InPublic:
		return caller.As(ctx, r.RemoteAddr, caller.Rights{}), nil
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		token = ""
	}
	return s.service.Known(ctx, r.TLS, strings.TrimSpace(token))
}
