package quicnet

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"scstore"
	"scstore/internal/base/wallclock"
	"scstore/propagate/quicnet/authority"
)

// joinLinger is how long a reply may take to arrive.
const joinLinger = 5 * time.Second

// beginJoin counts a join until the caller calls endJoin. Errors: ErrBusy.
func (n *Net) beginJoin() error {
	select {
	case n.joins <- struct{}{}:
		return nil
	default:
		return refuse(reasonLimit, fmt.Errorf("%d hosts are joining: %w", MaxJoins, scstore.ErrBusy))
	}
}

func (n *Net) endJoin() { <-n.joins }

// serveJoinByTCP answers a host that wants to join, and cannot use UDP.
func (n *Net) serveJoinByTCP(conn *tls.Conn) {
	ctx, cancel := context.WithTimeout(n.ctx, JoinTimeout)
	defer cancel()
	if conn.SetDeadline(time.Now().Add(JoinTimeout)) != nil {
		return
	}
	var answer []byte
	err := n.beginJoin()
	if err == nil {
		defer n.endJoin()
		answer, err = n.join(ctx, conn, conn.RemoteAddr())
	}
	if err != nil {
		n.admission.refused(conn.RemoteAddr(), err)
	}
	_, _ = conn.Write(encodeReply(answer, err)) // a joiner that is gone will repeat its request
}

// serveJoin answers a host that wants to join.
func (n *Net) serveJoin(conn *quic.Conn) {
	if err := n.beginJoin(); err != nil {
		n.turnAway(conn, err)
		return
	}
	defer n.endJoin()
	ctx, cancel := context.WithTimeout(n.ctx, JoinTimeout)
	defer cancel()
	s, err := conn.AcceptStream(ctx)
	if err == nil {
		err = s.SetDeadline(time.Now().Add(JoinTimeout))
	}
	if err != nil {
		n.turnAway(conn, notInTime(translate(err), "no join request"))
		return
	}
	answer, err := n.join(ctx, s, conn.RemoteAddr())
	if err != nil {
		n.admission.refused(conn.RemoteAddr(), err)
	}
	if _, err := s.Write(encodeReply(answer, err)); err != nil {
		n.log.Debug("join answer not sent", "peer", conn.RemoteAddr().String(), "err", translate(err))
	}
	_ = s.Close() // a joiner that is gone will repeat its request
	linger := time.NewTimer(joinLinger)
	defer linger.Stop()
	select { // the joiner closes the connection once it has the reply
	case <-conn.Context().Done():
	case <-linger.C:
	case <-ctx.Done():
	}
	_ = conn.CloseWithError(quic.ApplicationErrorCode(codeNone), "done") // no longer needed
}

// join decides one request.
func (n *Net) join(ctx context.Context, s io.Reader, addr net.Addr) ([]byte, error) {
	b, err := ReadFrame(s, maxJoinRequestBytes)
	if err != nil {
		return nil, translate(err)
	}
	r, err := parseJoinRequest(b)
	if errors.Is(err, scstore.ErrVersion) {
		return nil, refuse(reasonVersion, err)
	}
	if err != nil {
		return nil, refuse(reasonMalformed, err)
	}
	own := n.o.Keys.Identity()
	id := authority.Identity{Cluster: own.Cluster, Disk: r.disk, Host: r.host}
	if err := id.Validate(); err != nil {
		return nil, refuse(reasonJoin, err)
	}
	key, err := authority.RequestID(r.request)
	if err != nil {
		return nil, refuse(reasonJoin, err)
	}
	if n.o.Joiner == nil || !n.o.Keys.Authority().HoldsKey() {
		return nil, refuse(reasonJoin, fmt.Errorf("%s cannot let hosts join: %w", own.Host, scstore.ErrBusy))
	}
	if id.Disk == own.Disk {
		return nil, refuse(reasonSelf, fmt.Errorf("disk id %s is %s's own: one is a copy of the other: %w", id.Disk, own.Host, scstore.ErrExists))
	}
	request := JoinRequest{
		Token: authority.SecretID(r.secret), Key: key, Disk: r.disk, Host: r.host, Payload: r.payload, Addr: addr.String(),
	}
	reply, err := n.o.Joiner.Join(ctx, request)
	if err != nil {
		return nil, &refusal{reason: joinReason(err), err: err, host: r.host}
	}
	if len(reply.Membership) > MaxMembershipBytes {
		return nil, fmt.Errorf("membership of %d bytes, more than %d: %w", len(reply.Membership), MaxMembershipBytes, scstore.ErrInvalid)
	}
	a := n.o.Keys.Authority()
	der, err := a.Issue(r.request, id, n.clocks.now(), n.o.Lifetime)
	if err != nil {
		return nil, fmt.Errorf("admit %s: %w", r.host, err)
	}
	n.log.Info("host admitted", "peer", r.host, "peer_id", r.disk.String(), "addr", addr.String(), "token", fmt.Sprintf("%.8s", request.Token))
	answer := joinAnswer{incarnation: n.o.Incarnation, certificate: der, authority: a.Certificate(), membership: reply.Membership}
	return answer.encode(), nil
}

// joinReason maps the error of a Joiner to a reason.
func joinReason(err error) reason {
	switch {
	case errors.Is(err, scstore.ErrExists):
		return reasonName
	case errors.Is(err, scstore.ErrFenced):
		return reasonDenied
	case errors.Is(err, scstore.ErrVersion):
		return reasonVersion
	case errors.Is(err, scstore.ErrInvalid):
		return reasonToken
	}
	return reasonJoin
}

// JoinOptions are the options of Join.
type JoinOptions struct {
	Token authority.Token
	Dir   string // folder for the keys
	Disk  scstore.StoreID
	Host  string
	Again bool // the host is a member of an earlier incarnation
	// Keys are those of a member that joins again, which keeps its key; nil for any other host.
	Keys    *authority.Keys
	Payload []byte         // sent to the cluster: site, addresses; at most MaxJoinPayloadBytes
	Conn    net.PacketConn // socket to use; nil: any UDP port. It stays open
	// Keep, if not nil, is called with the cluster's reply before the keys are stored.
	// Whatever it stores durably therefore exists whenever the keys do. If it returns an
	// error, the join fails.
	Keep   func(incarnation uint64, membership []byte) error
	Logger *slog.Logger // nil discards
}

// Joined is the result of Join.
type Joined struct {
	Keys        *authority.Keys
	Incarnation uint64
	Membership  []byte // JoinReply's
}

// Join asks the hosts in the token, one after another, to admit this host. The other end
// has to prove that it belongs to the authority whose fingerprint is in the token, before
// this host sends the secret. An interrupted join can be repeated with the same token,
// folder and disk.
//
// Durability: the keys are on stable storage when Join returns.
// Errors: ErrInvalid for a token that was used or has expired, or a cluster that does not
// match the token; ErrExists if the folder belongs to a host already, or the name is taken;
// ErrUnreachable.
func Join(ctx context.Context, o JoinOptions) (Joined, error) {
	id := authority.Identity{Cluster: o.Token.Cluster, Disk: o.Disk, Host: o.Host}
	if err := id.Validate(); err != nil {
		return Joined{}, fmt.Errorf("join: %w", err)
	}
	if len(o.Payload) > MaxJoinPayloadBytes {
		return Joined{}, fmt.Errorf("join with %d bytes, more than %d: %w", len(o.Payload), MaxJoinPayloadBytes, scstore.ErrInvalid)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if now := wallclock.Now(); now.After(o.Token.Expires) {
		o.Logger.Warn("token has expired by this host's clock", "expires", o.Token.Expires, "now", now)
	}
	admission, err := o.admission()
	if err != nil {
		return Joined{}, fmt.Errorf("join: %w", err)
	}
	conn := o.Conn
	if conn == nil {
		if conn, err = new(net.ListenConfig).ListenPacket(ctx, "udp", ":0"); err != nil {
			return Joined{}, fmt.Errorf("join: open a UDP port: %w", err)
		}
		defer conn.Close()
	}
	transport := &quic.Transport{Conn: conn}
	defer transport.Close()
	request := joinRequest{secret: o.Token.Secret, disk: o.Disk, clock: wallclock.Now(), host: o.Host, request: admission.Request(), payload: o.Payload}
	var failed []error
	for _, address := range o.Token.Addresses {
		joined, err := joinThrough(ctx, transport, address, o, request, admission)
		if err == nil {
			return joined, nil
		}
		err = fmt.Errorf("join through %s: %w", address, err)
		if final(err) {
			return Joined{}, err
		}
		o.Logger.Info("join: next address", "err", err)
		failed = append(failed, err)
	}
	return Joined{}, all(failed)
}

// admission returns the key with which the host asks to join.
func (o JoinOptions) admission() (*authority.Admission, error) {
	if o.Keys != nil {
		return o.Keys.Readmission()
	}
	admission, err := authority.NewAdmission(o.Dir, wallclock.Now())
	if errors.Is(err, scstore.ErrExists) && o.Again {
		return authority.NewReadmission(o.Dir)
	}
	return admission, err
}

// final reports whether every host would give the same answer.
func final(err error) bool {
	var remote *RemoteError
	return errors.As(err, &remote) && !slices.ContainsFunc([]error{scstore.ErrBusy, scstore.ErrUnreachable, scstore.ErrIndeterminate, scstore.ErrClosed},
		func(transient error) bool { return errors.Is(err, transient) })
}

// joinThrough sends the request to one host.
func joinThrough(ctx context.Context, t *quic.Transport, address string, o JoinOptions, r joinRequest, admission *authority.Admission) (Joined, error) {
	token := o.Token
	ctx, cancel := context.WithTimeout(ctx, 2*HandshakeTimeout+JoinTimeout)
	defer cancel()
	addr, err := resolveUDP(ctx, address)
	if err != nil {
		return Joined{}, err
	}
	var from *authority.Authority
	config := baseTLS(protocolJoin)
	config.InsecureSkipVerify = true // VerifyConnection pins the authority
	config.VerifyConnection = func(state tls.ConnectionState) (err error) {
		from, err = pinned(token, state.PeerCertificates)
		return err
	}
	var b []byte
	conn, err := t.Dial(ctx, addr, config, &quic.Config{
		HandshakeIdleTimeout: HandshakeTimeout, MaxIdleTimeout: IdleTimeout, KeepAlivePeriod: KeepAlive, MaxIncomingStreams: -1, MaxIncomingUniStreams: -1,
		InitialPacketSize: shortestPacketBytes,
	})
	_, isUDP := t.Conn.(*net.UDPConn)
	switch {
	case err == nil:
		defer func() { _ = conn.CloseWithError(quic.ApplicationErrorCode(codeNone), "done") }() // no longer needed
		b, err = askToJoin(ctx, conn, r)
	case isUDP && errors.Is(translate(err), scstore.ErrUnreachable): // no answer, or this host's firewall has refused
		byUDP := translate(err)
		if b, err = askToJoinByTCP(ctx, addrPort(t.Conn.LocalAddr()).Addr(), addr.String(), config, r); errors.Is(err, scstore.ErrUnreachable) {
			return Joined{}, notSent(fmt.Errorf("%w; %w", byUDP, err))
		}
	}
	if err != nil {
		return Joined{}, notSent(translate(err))
	}
	body, remote, err := parseReply(b)
	if err = errors.Join(err, remote); err != nil {
		return Joined{}, err
	}
	answer, err := parseJoinAnswer(body)
	if err != nil {
		return Joined{}, err
	}
	membership := slices.Clone(answer.membership)
	if o.Keep != nil {
		if err := o.Keep(answer.incarnation, membership); err != nil {
			return Joined{}, err
		}
	}
	keys, err := admission.Install(from, authority.Identity{Cluster: token.Cluster, Disk: r.disk, Host: r.host}, answer.certificate)
	if err != nil {
		return Joined{}, err
	}
	return Joined{Keys: keys, Incarnation: answer.incarnation, Membership: membership}, nil
}

// askToJoin sends the request and returns the reply's frame.
func askToJoin(ctx context.Context, conn *quic.Conn, r joinRequest) ([]byte, error) {
	s, err := conn.OpenStreamSync(ctx)
	if err != nil {
		return nil, err
	}
	defer s.CancelRead(0)
	defer context.AfterFunc(ctx, func() { cancelStream(s, scstore.ErrClosed) })()
	if _, err := s.Write(r.encode()); err != nil {
		return nil, err
	}
	_ = s.Close() // a fast host may have closed it already
	return ReadFrame(s, MaxFrameBytes)
}

// askToJoinByTCP is askToJoin where UDP is blocked.
func askToJoinByTCP(ctx context.Context, from netip.Addr, to string, config *tls.Config, r joinRequest) ([]byte, error) {
	dialing, cancel := context.WithTimeout(ctx, HandshakeTimeout)
	defer cancel()
	conn, err := dialTLS(dialing, from, to, config)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.NetConn().Close() })()
	if _, err := conn.Write(r.encode()); err != nil {
		return nil, err
	}
	return ReadFrame(conn, MaxFrameBytes)
}

// pinned returns the authority in the token if the peer's chain has that authority's
// certificate and one that it signed.
func pinned(token authority.Token, chain []*x509.Certificate) (*authority.Authority, error) {
	for _, cert := range chain {
		if sha256.Sum256(cert.Raw) != token.Authority {
			continue
		}
		a, err := authority.Parse(cert.Raw)
		if err != nil {
			return nil, err
		}
		if a.Cluster() != token.Cluster {
			return nil, fmt.Errorf("authority of cluster %s, the token is of %s: %w", a.Cluster(), token.Cluster, scstore.ErrInvalid)
		}
		if _, err = a.Identify(chain[0].Raw); err != nil {
			return nil, err
		}
		if now := wallclock.Now(); now.Before(chain[0].NotBefore) || now.After(chain[0].NotAfter) {
			return nil, scstore.Hint(fmt.Errorf("the certificate of %s is valid from %s to %s, and here it is %s: %w", chain[0].Subject.CommonName,
				stamp(chain[0].NotBefore), stamp(chain[0].NotAfter), stamp(now), scstore.ErrInvalid), "set the clock of this host, and join again; the token was not used")
		}
		return a, nil
	}
	return nil, scstore.Hint(fmt.Errorf("the responding host does not have the certificate authority that the token expects: %w", scstore.ErrInvalid),
		"create a token on a host of the cluster that you want to join, and check the address which that host advertises; "+
			"a token from before the authority was replaced no longer works")
}
