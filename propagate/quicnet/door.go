package quicnet

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"time"

	"github.com/quic-go/quic-go"

	"scstore"
)

// reason is why a connection was refused. It is the label of the counter.
type reason string

const (
	reasonCertificate reason = "certificate" // the certificate at either end is missing, expired, or from another authority
	reasonHandshake   reason = "handshake"   // aborted before either end had proved anything
	reasonCluster     reason = "cluster"     // of another cluster
	reasonIncarnation reason = "incarnation" // from before or after a recovery
	reasonVersion     reason = "version"     // no wire version in common
	reasonIdentity    reason = "identity"    // claims another identity than its certificate
	reasonSelf        reason = "self"        // a copy of this host
	reasonDenied      reason = "denied"      // removed, or started from an old copy
	reasonUnlisted    reason = "unlisted"    // has a certificate of the authority, but a key that the cluster does not list
	reasonMalformed   reason = "malformed"   // malformed bytes
	reasonTimeout     reason = "timeout"     // did not send enough in time
	reasonLimit       reason = "limit"       // too many at once
	reasonToken       reason = "token"       // a join with an invalid token
	reasonName        reason = "name"        // a join under the name, or with the disk, of another host
	reasonJoin        reason = "join"        // a join that is impossible, here or in general
	reasonKind        reason = "kind"        // a stream of a kind that is not served here
	reasonCorrupt     reason = "corrupt"     // a stream with corrupt data, or one that requests corrupt data
)

// reasons lists the reasons for connections.
var reasons = []reason{
	reasonCertificate, reasonHandshake, reasonCluster, reasonIncarnation, reasonVersion, reasonIdentity, reasonSelf, reasonDenied,
	reasonUnlisted, reasonMalformed, reasonTimeout, reasonLimit, reasonToken, reasonName, reasonJoin,
}

// streamReasons lists the reasons for streams.
var streamReasons = []reason{reasonKind, reasonMalformed, reasonCorrupt, reasonVersion, reasonTimeout, reasonLimit}

// refusal is the error of a refused connection or stream.
type refusal struct {
	reason  reason
	err     error
	host    string // the name that a joining host gives itself
	stream  bool   // of a stream, not of a connection
	foreign bool   // of a host that says it is in another cluster
}

func refuse(r reason, err error) error { return &refusal{reason: r, err: err} }

func refuseStream(r reason, err error) error { return &refusal{reason: r, err: err, stream: true} }

// Error returns the cause's text.
func (r *refusal) Error() string { return r.err.Error() }

// Unwrap returns the cause.
func (r *refusal) Unwrap() error { return r.err }

// hello returns this host's hello.
func (n *Net) hello(slot int) hello {
	id := n.o.Keys.Identity()
	return hello{
		min: n.wireMin, max: n.wireMax, cluster: id.Cluster, incarnation: n.o.Incarnation, disk: id.Disk,
		boot: n.o.Boot, clock: n.clocks.wall(), slot: uint8(slot), host: id.Host,
	}
}

// check compares a hello with the peer's certificate and with this host.
func (n *Net) check(h hello, id credential, addr net.Addr) (Peer, error) {
	own := n.o.Keys.Identity()
	switch {
	case h.min > n.wireMax:
		return Peer{}, refuse(reasonVersion, fmt.Errorf("%s speaks wire versions %d to %d, %s at most %d: %w", id.Host, h.min, h.max, own.Host, n.wireMax, scstore.ErrVersion))
	case h.max < n.wireMin:
		return Peer{}, refuse(reasonVersion, fmt.Errorf("%s speaks wire versions %d to %d, %s at least %d: %w", id.Host, h.min, h.max, own.Host, n.wireMin, scstore.ErrVersion))
	case h.cluster != own.Cluster:
		return Peer{}, refuse(reasonCluster, fmt.Errorf("%s is of cluster %s, %s of %s: %w", id.Host, h.cluster, own.Host, own.Cluster, scstore.ErrInvalid))
	case h.incarnation != n.o.Incarnation:
		return Peer{}, refuse(reasonIncarnation, fmt.Errorf("%s is of incarnation %d of the cluster, %s of %d: %w",
			id.Host, h.incarnation, own.Host, n.o.Incarnation, scstore.ErrFenced))
	case h.disk != id.Disk || h.host != id.Host:
		return Peer{}, refuse(reasonIdentity, fmt.Errorf("%s with disk %s says that it is %q with disk %s: %w", id.Host, id.Disk, h.host, h.disk, scstore.ErrInvalid))
	case h.disk == own.Disk:
		return Peer{}, refuse(reasonSelf, fmt.Errorf("%s has the disk id of %s: one is a copy of the other: %w", addr, own.Host, scstore.ErrInvalid))
	case int(h.slot) >= slotCount:
		return Peer{}, refuse(reasonMalformed, fmt.Errorf("slot %d of at most %d: %w", h.slot, slotCount-1, scstore.ErrInvalid))
	}
	p := Peer{Disk: id.Disk, Host: id.Host, Boot: h.boot, Version: min(h.max, n.wireMax), Addr: addr.String()}
	if err := n.o.Allowed(p); err != nil {
		return Peer{}, refuse(reasonDenied, err)
	}
	return p, n.checkStanding(id)
}

// meet reads the peer's hello from the control stream and checks it.
func (n *Net) meet(s *quic.Stream, conn *quic.Conn) (Peer, hello, error) {
	b, err := ReadFrame(s, maxHelloBytes)
	if err != nil {
		return Peer{}, hello{}, err
	}
	h, err := parseHello(b)
	if err != nil {
		return Peer{}, hello{}, refuse(reasonMalformed, err)
	}
	id, err := n.identify(conn.ConnectionState().TLS)
	if err != nil {
		return Peer{}, hello{}, refuse(reasonCertificate, err)
	}
	p, err := n.check(h, id, conn.RemoteAddr())
	if err != nil {
		return Peer{}, hello{}, err
	}
	n.clocks.heard(p.Disk, h.clock.Add(conn.ConnectionStats().SmoothedRTT/2), time.Since(n.clocks.begun))
	if id.standing == KeyListed {
		return p, h, nil
	}
	return p, h, n.timely(p, id.cert)
}

// timely refuses a certificate that is not valid now. By then both ends know the difference
// between their clocks, and this host has corrected its own by those of the others. Most clocks can be
// wrong, so it is enough if one clock says that the certificates of both ends are valid. An old
// certificate gains little by a false clock: it must have been valid together with the present one
// of this host.
func (n *Net) timely(p Peer, cert *x509.Certificate) error {
	now := n.clocks.now()
	if within(cert, now) || n.clocks.validBySome(cert, n.o.Keys.Certificate().Leaf) {
		return nil
	}
	skew, _ := n.clocks.skew(p.Disk)
	err := fmt.Errorf("the certificate of %s is valid from %s to %s, and here it is %s; its clock is %s this host's: %w", p.Host,
		stamp(cert.NotBefore), stamp(cert.NotAfter), stamp(now), Apart(skew), scstore.ErrInvalid)
	return refuse(reasonCertificate, scstore.Hint(err,
		"compare the clocks of the two hosts; if a host's certificate expired while it was off, it must join again with a new token"))
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// Apart describes a clock's offset: "3s ahead of", "1h0m0s behind".
func Apart(skew time.Duration) string {
	if skew < 0 {
		return (-skew).Round(time.Second).String() + " behind"
	}
	return skew.Round(time.Second).String() + " ahead of"
}

// greet sends this host's hello on a connection that it dialed.
func (n *Net) greet(ctx context.Context, conn *quic.Conn, slot int) (Peer, error) {
	s, err := conn.OpenStreamSync(ctx)
	if err != nil {
		return Peer{}, translate(err)
	}
	defer s.CancelRead(0)
	if err := s.SetDeadline(time.Now().Add(HelloTimeout)); err != nil {
		return Peer{}, translate(err)
	}
	if _, err := s.Write(n.hello(slot).encode()); err != nil {
		return Peer{}, translate(err)
	}
	_ = s.Close() // a fast peer may have closed it already
	p, h, err := n.meet(s, conn)
	if err != nil {
		return Peer{}, translate(err)
	}
	if int(h.slot) != slot {
		return Peer{}, refuse(reasonMalformed, fmt.Errorf("%s answers for slot %d, dialed was %d: %w", p.Host, h.slot, slot, scstore.ErrInvalid))
	}
	return p, nil
}

// welcome answers the hello on a connection that a peer dialed.
func (n *Net) welcome(ctx context.Context, conn *quic.Conn) (Peer, int, error) {
	ctx, cancel := context.WithTimeout(ctx, HelloTimeout)
	defer cancel()
	s, err := conn.AcceptStream(ctx)
	if err != nil {
		return Peer{}, 0, notInTime(translate(err), "no hello")
	}
	defer s.CancelRead(0)
	if err := s.SetDeadline(time.Now().Add(HelloTimeout)); err != nil {
		return Peer{}, 0, translate(err)
	}
	p, h, err := n.meet(s, conn)
	if err != nil {
		return Peer{}, 0, notInTime(translate(err), "half a hello")
	}
	if _, err := s.Write(n.hello(int(h.slot)).encode()); err != nil {
		return Peer{}, 0, translate(err)
	}
	_ = s.Close() // the peer has its answer and may have closed it already
	return p, int(h.slot), nil
}

// notInTime returns the error for a message that did not arrive in time.
func notInTime(err error, what string) error {
	if timedOut(err) {
		return refuse(reasonTimeout, fmt.Errorf("%s within %v: %w", what, HelloTimeout, scstore.ErrUnreachable))
	}
	return err
}

// turnAway closes a connection and sends the reason.
func turnAway(conn *quic.Conn, err error) {
	_ = conn.CloseWithError(quic.ApplicationErrorCode(codeOf(err)), reasonText(err)) // nothing more can be done
}
