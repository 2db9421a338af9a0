package target

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"time"

	"scstore"
)

const (
	defaultStall = 20 * time.Second
	largeUpload  = 64 << 10
	// MaxIdleConnections limits the connections of each kind to one endpoint that stay open between requests.
	MaxIdleConnections = 32
)

// transport counts and paces the requests to an endpoint. It has no proxy (I3).
type transport struct {
	// Large uploads have their own connections, whose congestion windows have grown. On one that has only carried small
	// requests, a pack takes twice as long.
	small, large *http.Transport
	meter        *Meter
	simulated    http.RoundTripper // as in Config.Network
}

func newTransport(c Config, m *Meter) (transport, error) {
	stall, secure := cmp.Or(c.Stall, defaultStall), &tls.Config{MinVersion: tls.VersionTLS12}
	if c.Authority != "" {
		if secure.RootCAs = x509.NewCertPool(); !secure.RootCAs.AppendCertsFromPEM([]byte(c.Authority)) {
			return transport{}, fmt.Errorf("the certificate authority is not a PEM certificate: %w", scstore.ErrInvalid)
		}
	}
	small := &http.Transport{
		TLSClientConfig: secure, MaxIdleConnsPerHost: MaxIdleConnections, IdleConnTimeout: stall * 3 / 4, DisableCompression: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: stall}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return impatientConn{conn, stall}, nil
		},
	}
	return transport{small, small.Clone(), m, c.Network}, nil
}

func (t transport) closeIdleConnections() {
	t.small.CloseIdleConnections()
	t.large.CloseIdleConnections()
}

// RoundTrip is that of http.RoundTripper.
func (t transport) RoundTrip(req *http.Request) (*http.Response, error) {
	switch {
	case req.Method == http.MethodPut:
		t.meter.Writes.Add(1)
	case req.Method == http.MethodPost, req.Method == http.MethodDelete:
		t.meter.Deletes.Add(1)
	case req.URL.Query().Has("prefix"):
		t.meter.Lists.Add(1)
	default:
		t.meter.Reads.Add(1)
	}
	ctx := req.Context()
	if req.ContentLength > 0 {
		req = req.Clone(ctx)
		req.Body = t.meter.pace(ctx, req.Body, &t.meter.SentBytes)
	}
	var connections http.RoundTripper = t.small
	if t.simulated != nil {
		connections = t.simulated
	} else if req.ContentLength >= largeUpload {
		connections = t.large
	}
	resp, err := connections.RoundTrip(req)
	if err == nil {
		err = checkAnswer(req, resp)
	}
	if ctx.Err() == nil && (err != nil || mayPass(resp.StatusCode)) {
		t.meter.Failures.Add(1)
	}
	if err != nil {
		return nil, err
	}
	resp.Body = t.meter.pace(ctx, resp.Body, &t.meter.ReceivedBytes)
	return resp, nil
}

// mayPass reports whether the status of an answer says that the same request may succeed later.
func mayPass(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusRequestTimeout || status >= http.StatusInternalServerError && status != http.StatusNotImplemented
}

// impatientConn fails when no byte has moved in either direction for some time. A limit on the whole request would be
// too short for a slow link, or too long for a dead one.
type impatientConn struct {
	net.Conn
	stall time.Duration
}

func (c impatientConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.stall)) // the read reports a closed connection
	return c.Conn.Read(p)
}

func (c impatientConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.stall)) // the write reports a closed connection
	return c.Conn.Write(p)
}
