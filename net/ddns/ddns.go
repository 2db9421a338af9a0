// Package ddns sets the addresses of a name at a name server, by updates (RFC 2136) that a key signs (RFC 8945).
package ddns

import (
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"scstore"
)

const (
	// TTL is how long resolvers may remember an address, in seconds.
	TTL = 30

	timeout = 5 * time.Second
	fudge   = 300 // seconds by which the clocks may differ
)

// bindKey is a key as tsig-keygen prints it.
var bindKey = regexp.MustCompile(`(?s)key\s+"?([^\s"{]+)"?\s*\{.*algorithm\s+"?([^\s";]+)"?\s*;.*secret\s+"([^"]+)"`)

// Key returns a key as ALGORITHM:NAME:SECRET, from that form or from that of tsig-keygen. Errors: ErrInvalid,
// which does not quote the text.
func Key(text string) (string, error) {
	parts := strings.Split(strings.TrimSpace(text), ":")
	if m := bindKey.FindStringSubmatch(text); m != nil {
		parts = []string{m[2], m[1], m[3]}
	}
	if len(parts) == 3 {
		parts[0] = strings.ToLower(parts[0])
		_, named := dns.IsDomainName(parts[1])
		secret, err := base64.StdEncoding.DecodeString(parts[2])
		known := slices.Contains([]string{dns.HmacSHA1, dns.HmacSHA224, dns.HmacSHA256, dns.HmacSHA384, dns.HmacSHA512}, dns.Fqdn(parts[0]))
		if named && !strings.Contains(parts[1], ":") && err == nil && len(secret) > 0 && known {
			return strings.Join(parts, ":"), nil
		}
	}
	return "", scstore.Hint(fmt.Errorf("it is not a valid TSIG key: %w", scstore.ErrInvalid), "use the output of tsig-keygen, or a line such as hmac-sha256:NAME:SECRET")
}

// Name is a name at a server.
type Name struct {
	Name   string
	Server string // host, or host:port
	Key    string // a result of Key
}

// Set replaces the addresses of the name, all at once. It can be repeated. Errors: ErrUnreachable; ErrInvalid
// if the server refuses.
func (n Name) Set(ctx context.Context, addresses []netip.Addr) error {
	name := dns.Fqdn(n.Name)
	if _, ok := dns.IsDomainName(name); !ok {
		return fmt.Errorf("name %q: %w", n.Name, scstore.ErrInvalid)
	}
	zone, err := n.zone(ctx, name)
	if err != nil {
		return err
	}
	head := func(kind uint16) dns.RR_Header {
		return dns.RR_Header{Name: name, Rrtype: kind, Class: dns.ClassINET, Ttl: TTL}
	}
	update := new(dns.Msg).SetUpdate(zone)
	update.RemoveRRset([]dns.RR{&dns.A{Hdr: head(dns.TypeA)}, &dns.AAAA{Hdr: head(dns.TypeAAAA)}})
	for _, a := range addresses {
		if a.Is4() {
			update.Insert([]dns.RR{&dns.A{Hdr: head(dns.TypeA), A: a.AsSlice()}})
		} else {
			update.Insert([]dns.RR{&dns.AAAA{Hdr: head(dns.TypeAAAA), AAAA: a.AsSlice()}})
		}
	}
	answer, err := n.ask(ctx, update)
	if err == nil && answer.Rcode != dns.RcodeSuccess {
		err = fmt.Errorf("name server %s refuses the update of %s: %s: %w", n.Server, n.Name, dns.RcodeToString[answer.Rcode], scstore.ErrInvalid)
	}
	return err
}

// zone asks the server for the zone of a name.
func (n Name) zone(ctx context.Context, name string) (string, error) {
	answer, err := n.ask(ctx, new(dns.Msg).SetQuestion(name, dns.TypeSOA))
	if err != nil {
		return "", err
	}
	for _, r := range slices.Concat(answer.Answer, answer.Ns) {
		if r.Header().Rrtype == dns.TypeSOA && dns.IsSubDomain(r.Header().Name, name) {
			return r.Header().Name, nil
		}
	}
	return "", scstore.Hint(fmt.Errorf("name server %s has no zone for %s: %w", n.Server, n.Name, scstore.ErrInvalid), "use the primary name server of the zone")
}

// ask sends a signed message.
func (n Name) ask(ctx context.Context, m *dns.Msg) (*dns.Msg, error) {
	algorithm, rest, _ := strings.Cut(n.Key, ":")
	key, secret, _ := strings.Cut(rest, ":")
	key, server := dns.CanonicalName(key), n.Server
	if _, _, err := net.SplitHostPort(server); err != nil {
		server = net.JoinHostPort(server, "53")
	}
	c := dns.Client{Net: "tcp", Timeout: timeout, TsigSecret: map[string]string{key: secret}}
	answer, _, err := c.ExchangeContext(ctx, m.SetTsig(key, dns.Fqdn(algorithm), fudge, time.Now().Unix()), server)
	switch {
	case answer != nil && (err != nil || answer.Rcode == dns.RcodeNotAuth):
		return nil, scstore.Hint(fmt.Errorf("name server %s does not accept the key: %w", n.Server, scstore.ErrInvalid), "check the key, and that the clocks of this host and the name server agree")
	case err != nil:
		return nil, fmt.Errorf("name server %s: %v: %w", n.Server, err, scstore.ErrUnreachable)
	}
	return answer, nil
}
