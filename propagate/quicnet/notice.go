package quicnet

import (
	"context"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/quic-go/quic-go"

	"scstore"
	"scstore/propagate/quicnet/authority"
)

// A host that lost its folder and was started as if it were the first one begins a new
// cluster. It and its old cluster can no longer authenticate each other, because neither
// knows the other's authority. So when a host dials a member and a host of another cluster
// answers at that address, it refuses the connection and sends a notice with the name of
// the member. A notice proves nothing. Its receiver reports it to people, and acts on it
// only where that does no harm.

// maxNoticeBytes bounds a notice.
const maxNoticeBytes = 1 << 10

// Notice comes from a host of another cluster that dialed this address in search of one of
// its own members. Nothing in it is proved.
type Notice struct {
	From authority.Identity // the sender
	To   authority.Identity // the member that it dialed
	Site string             // the member's site
}

// noticeWire is the JSON form of a notice.
type noticeWire struct {
	From string `json:"from"`
	To   string `json:"to"`
	Site string `json:"site"`
}

// encode returns the notice as a frame.
func (m Notice) encode() ([]byte, error) {
	b, err := json.Marshal(noticeWire{m.From.String(), m.To.String(), m.Site})
	if err == nil && len(b) > maxNoticeBytes {
		err = fmt.Errorf("notice of %d bytes, more than %d: %w", len(b), maxNoticeBytes, scstore.ErrInvalid)
	}
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...), err
}

// parseNotice parses a notice's frame without its length. Errors: ErrInvalid.
func parseNotice(b []byte) (m Notice, err error) {
	var w noticeWire
	if err := json.Unmarshal(b, &w); err != nil {
		return Notice{}, fmt.Errorf("not a notice: %v: %w", err, scstore.ErrInvalid)
	}
	if m.From, err = authority.ParseIdentity(w.From); err != nil {
		return Notice{}, err
	}
	if m.To, err = authority.ParseIdentity(w.To); err != nil {
		return Notice{}, err
	}
	if m.From.Cluster != m.To.Cluster {
		return Notice{}, fmt.Errorf("notice of %s about %s: %w", m.From, m.To, scstore.ErrInvalid)
	}
	m.Site = w.Site
	return m, nil
}

// foreign returns the error for a peer whose handshake proved no identity.
func (n *Net) foreign(cert *x509.Certificate, cause error) error {
	r := &refusal{reason: reasonCertificate, err: cause}
	if cert == nil {
		return r
	}
	claimed, err := authority.Claimed(cert)
	if err == nil && claimed.Cluster != n.o.Keys.Identity().Cluster {
		r.foreign = true
		r.err = fmt.Errorf("host %q of another cluster, %s, answers: %w", claimed.Host, claimed.Cluster, cause)
	}
	return r
}

// IsForeign reports whether a peer was not reached because a host of another cluster
// answered at its address.
func IsForeign(err error) bool {
	r, ok := errors.AsType[*refusal](err)
	return ok && r.foreign
}

// notify tells a host of another cluster that answered a dial which member was dialed.
func (n *Net) notify(disk scstore.StoreID, addr net.Addr, cause error) {
	if n.o.Expected == nil || !IsForeign(cause) {
		return
	}
	host, site, ok := n.o.Expected(disk)
	if !ok {
		return
	}
	own := n.o.Keys.Identity()
	m := Notice{From: own, To: authority.Identity{Cluster: own.Cluster, Disk: disk, Host: host}, Site: site}
	if err := n.sendNotice(m, addr); err != nil {
		n.log.Debug("notice not sent", "peer", addr.String(), "err", err)
	}
}

func (n *Net) sendNotice(m Notice, addr net.Addr) error {
	b, err := m.encode()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(n.ctx, HelloTimeout)
	defer cancel()
	config := baseTLS(protocolNotice)
	config.InsecureSkipVerify = true // the notice is no secret, and the reply is not used
	conn, err := n.transport.Dial(ctx, addr, config, n.quicConfig(true))
	if err != nil {
		return translate(err)
	}
	defer n.windows.release(conn)
	defer func() { _ = conn.CloseWithError(quic.ApplicationErrorCode(codeNone), "done") }() // no longer needed
	s, err := conn.OpenStreamSync(ctx)
	if err != nil {
		return translate(err)
	}
	if _, err := s.Write(b); err != nil {
		return translate(err)
	}
	_ = s.Close() // sends the notice before the other end can close the connection
	select {
	case <-conn.Context().Done(): // it was received
	case <-ctx.Done():
	}
	return nil
}

// hearNotice receives a notice on a connection that was opened for it.
func (n *Net) hearNotice(conn *quic.Conn) {
	ctx, cancel := context.WithTimeout(n.ctx, HelloTimeout)
	defer cancel()
	m, err := readNotice(ctx, conn)
	if err == nil && m.From.Cluster == n.o.Keys.Identity().Cluster {
		err = fmt.Errorf("a notice from host %q of this cluster: %w", m.From.Host, scstore.ErrInvalid)
	}
	if err != nil {
		n.turnAway(conn, refuse(reasonMalformed, err))
		return
	}
	_ = conn.CloseWithError(quic.ApplicationErrorCode(codeNone), "done") // no longer needed
	n.admission.notices.do(func(leftOut int) {
		n.log.Warn("another cluster looks for one of its hosts here", more([]any{
			"peer", conn.RemoteAddr().String(), "cluster", m.To.Cluster.String(), "from", m.From.Host, "host", m.To.Host, "site", m.Site,
		}, leftOut)...)
	})
	if n.o.Noticed != nil {
		n.o.Noticed(m)
	}
}

func readNotice(ctx context.Context, conn *quic.Conn) (Notice, error) {
	s, err := conn.AcceptStream(ctx)
	if err == nil {
		err = s.SetDeadline(time.Now().Add(HelloTimeout))
	}
	if err != nil {
		return Notice{}, notInTime(translate(err), "no notice")
	}
	b, err := ReadFrame(s, maxNoticeBytes)
	if err != nil {
		return Notice{}, notInTime(translate(err), "half a notice")
	}
	return parseNotice(b)
}
